/** What the audit log keeps of a decision or proposal. No purge reaches that log, so it gets no value of a caller. */
import type { Fields } from '../../base/encoding/value.ts'
import { auditedOption } from '../../tasks/audit-facts.ts'
import { choiceValue, type Choice } from './choice.ts'

/**
 * `taskKey` is the task that the choice decides, if any. `isAbridged` is set if the choice has more, such as a correction
 * or an answer. The conflict's record has all of it.
 */
export function auditedChoice(choice: Choice, taskKey?: string): Fields {
  const { kind, side, value } = choice
  const option = taskKey !== undefined && typeof value === 'string' ? auditedOption(taskKey, value) : undefined
  if (option !== undefined) return { kind, value: option }
  // A `write` has no side, so the one that a caller may have added was not validated.
  const kept = { kind, ...(side !== undefined && kind !== 'write' && { side }) }
  const isAbridged = Object.keys(choiceValue(choice)).some((name) => !(name in kept))
  return { ...kept, ...(isAbridged && { isAbridged }) }
}
