/**
 * The `question` rule: a task is escalated and waits for a decision. That is derived from the task's record.
 * The rule is in force in every space. Declaring it changes how the
 * matching escalations are treated.
 */
import { none } from '../../base/collections/short-lists.ts'
import { defineRule, invalidSetting, nonEmptyString, plainRule, type ConflictRule } from './rule-interface.ts'
import { boolean } from '../../base/schema.ts'
import { pathOf, type Path } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { cite, type Reason } from './finding.ts'
import { record } from '../../crdt/types/record.ts'
import { parseTask, type Task } from '../../tasks/task-record.ts'
import { brokenRequests, phaseOf, type Escalation } from '../../tasks/task-state.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'

export const question = defineRule({
  name: 'question',
  description: 'a task is escalated and awaits a decision',
  severity: 'medium',
  needsPerson: true,
  advice: 'Decide how the task should proceed.',
  hasOneSide: true,
  // `needsPerson` is repeated here, because its default depends on the escalation.
  settings: { 'reason?': nonEmptyString, 'needsPerson?': boolean },
  check: ({ hold }) => {
    // An escalation must not block writes to its task, because a worker that was presumed lost must still be able to
    // record its result.
    if (hold === true) throw invalidSetting('hold', 'false, because an escalation must not block writes to its task')
  },
})

const defaultRule: ConflictRule = plainRule(question)

/** Returns the first declared rule that matches an escalation, or else the default one. */
function escalationRuleFor(key: string, reason: string, rules: readonly ConflictRule[]): ConflictRule {
  const applies = (rule: ConflictRule): boolean =>
    rule.kind === question &&
    key.startsWith(rule.prefix) &&
    !rule.except.some((prefix) => key.startsWith(prefix)) &&
    (rule.settings['reason'] ?? reason) === reason
  const rule = rules.find(applies) ?? defaultRule
  // If the task has merely used up its attempts, anyone may decide. The decision needs no knowledge that only
  // a person would have.
  const isForAnyone = reason === 'attempts_exhausted' && rule.settings['needsPerson'] === undefined
  return isForAnyone ? { ...rule, needsPerson: false, isEscalated: true } : rule
}

const inputPath = pathOf(['input'])
const optionsPath = pathOf(['options'])
const decisionPath = pathOf(['decision'])
const endPath = pathOf('end')
/** Fields of a task's record that change often and never cause an escalation. */
const harmless = ['start', 'beat', 'note', 'written', 'priority', 'notBefore', 'after'].map((name) => pathOf(name))

/** Reports a task that is escalated, and cites the writes that caused the escalation. */
export function findEscalation(entry: Entry, rules: readonly ConflictRule[]): readonly Reason[] {
  const { key } = entry
  const { task, escalation } = readEscalation(entry) ?? {}
  if (task === undefined || escalation === undefined) return none
  const cited = evidencePaths(task, escalation).flatMap((path) =>
    Array.from(entry.cells(record.id).get(path), (sibling) => cite({ key, type: record.id, path }, sibling)),
  )
  const { reason, fence } = escalation
  return [{ rule: escalationRuleFor(key, reason, rules), cited, keys: [key], mark: `${reason} ${fence}` }]
}

export function readEscalation(entry: Entry): { readonly task: Task; readonly escalation: Escalation } | undefined {
  const task = parseTask(record.read(entry.cells(record.id)))
  const phase = task && phaseOf(task)
  return task !== undefined && phase?.kind === 'escalated' ? { task, escalation: phase.escalation } : undefined
}

/**
 * A cheap filter that reports whether this write could escalate the task. It avoids parsing the records of ordinary
 * tasks, which have one input, no options and one result. The caller passes the written `value`, because looking it up
 * in `cells` would cost more than the rest of the check.
 */
export function mayEscalate(path: Path, value: Uint8Array | undefined, cells: Cells): boolean {
  if (harmless.some((end) => path.endsWith(end))) return false
  if (path === inputPath) return cells.get(path).length > 1
  if (!path.endsWith(endPath) || cells.get(optionsPath).length > 0 || cells.get(inputPath).length > 1) return true
  const decoded = value && tryDecodeValue(value)
  const end = Array.isArray(decoded) ? (decoded as readonly Value[])[0] : undefined
  return !isObject(end) || end['kind'] !== 'done'
}

function evidencePaths(task: Task, { reason, options, fence }: Escalation): readonly Path[] {
  // Decide whether to show the task's attempts. For an escalation about conflicting inputs, they matter only if an
  // attempt has already completed. The escalation offers the option `keep` in exactly that situation.
  const isAboutWork = reason !== 'input' || options.includes('keep')
  const tried = isAboutWork ? task.attempts.filter((attempt) => attempt.fence <= fence) : none
  const ends = tried.slice(-limits.conflictWrites).flatMap(({ id, end, isLost }) => {
    const last = end !== undefined ? 'end' : isLost ? 'lost' : 'start'
    return [last, 'requestsEscalation', 'kept', 'undone'].map((name) => pathOf(['attempts', id, name]))
  })
  // Show the write of the task's input if the escalation is about the input, or if there are no attempts to show. Also
  // show it for an approval, because the input's author counts as the requester of the approval.
  const isAboutInput = reason === 'input' || reason === 'approve' || ends.length === 0
  const requests = brokenRequests(task).map(({ caller, stamp }) => pathOf(['for', caller, stamp, 'requested']))
  return [...(isAboutInput ? [inputPath] : none), ...ends, ...requests, decisionPath]
}
