/** Similar conflicts of a space form a group, which is listed as one item and can be decided at once. */
import { taskPrefix } from '../../base/reserved-keys.ts'
import { escalationReasonOf, type DerivedConflict } from './derived-conflict.ts'

/**
 * Names the group of a conflict by its rules and its key prefix, as in `field+race:page/`. An escalated task has the
 * reason for its escalation in place of the rules.
 */
export function groupNameOf(conflict: DerivedConflict): string {
  const { subject, keys, reasons } = conflict
  const key = subject[0] === 'entry' ? subject[1] : (keys[0] ?? '')
  const escalation = escalationReasonOf(conflict)
  if (escalation !== undefined) return `task-${escalation}:${keyPrefixOf(key.slice(taskPrefix.length))}`
  return `${[...new Set(reasons.map(({ rule }) => rule.name))].join('+')}:${keyPrefixOf(key)}`
}

/** The rest of a key is often a name or a URL, with separators of its own. A segment with a digit is taken for an id. */
export function keyPrefixOf(key: string): string {
  return (/^\D+?[/:]/.exec(key) ?? /^\D+?[-._]/.exec(key))?.[0] ?? ''
}
