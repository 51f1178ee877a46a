/** The keys that reconcilers write. A node checks every delta for them, before it loads any code that decodes drift. */
import { reservedPrefix } from '../../base/reserved-keys.ts'

export const recordedStatePrefix: string = `${reservedPrefix}seen/`
export const desiredStatePrefix = 'want/'
/** The suffix that turns a resource kind into the name of its repair task. */
export const repairSuffix = ':repair'
/** The same for the task that asks an operator what to do about a difference. */
export const choiceSuffix = ':choice'
