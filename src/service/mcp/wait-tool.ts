/** A long-polling tool for changes, since few clients let a model follow a subscription. */
import { object, string } from '../../base/schema.ts'
import { pickFields, tool, defaultToolSpace, type Tool } from './tool.ts'
import { maxToolWaitMs } from './work-tools.ts'

const fields = ['kind', 'key', 'type', 'deleted', 'agent', 'reason', 'at', 'conflict']
/**
 * Maximum total length of the values in one response, which keeps the response below the size limit for tool results.
 * Further values are omitted, and the agent must read them itself.
 */
const maxValueCharacters = 30_000

export const waitTools: readonly Tool[] = [
  tool({
    name: 'wait_for_changes',
    access: 'read',
    description:
      'Wait up to 25 seconds for entries to change. Pass the token of the last result as `since`, so that no change is missed.',
    input: object({
      'prefix?': { ...string, description: 'Only keys that begin with this' },
      'since?': string,
      'waitMs?': { type: 'integer', minimum: 0, maximum: maxToolWaitMs },
      'space?': string,
    }),
    async run(context, { space = defaultToolSpace, waitMs = maxToolWaitMs, ...range }) {
      const { changes, token } = await context.read('changes', { space, waitMs, ...range, values: true })
      let characters = 0
      const items = changes.map((change) => {
        const length = JSON.stringify('value' in change ? change.value : null).length
        if (characters + length > maxValueCharacters) return pickFields(fields, change)
        characters += length
        return pickFields([...fields, 'value'], change)
      })
      return { changes: items, token }
    },
  }),
]
