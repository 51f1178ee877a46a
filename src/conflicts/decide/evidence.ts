/**
 * The evidence for a case: everything needed to decide it, on one screen for an operator or in one JSON document for an
 * agent.
 */
import { equalBytes } from '../../base/bytes.ts'
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/msgpack.ts'
import { listText } from '../../base/readable.ts'
import type { Value } from '../../base/value.ts'
import { hasDot, type Sibling } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import { written, type Written } from '../../crdt/type.ts'
import { valueOfPath } from '../../crdt/types/reading.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { duplicateRisk } from '../../tasks/answers.ts'
import { taskView, type TaskView } from '../../tasks/view.ts'
import { keysOf, type Branch, type BranchPart, type Case } from '../record/case.ts'
import { snapshotMergeRule } from '../find/below-log.ts'
import { uncheckedMergeRule } from '../find/unchecked.ts'
import { plainDot } from '../dots.ts'
import { dot } from '../record/choice.ts'
import { decisionFields, handlingFields, type Handling } from '../record/case-queue.ts'
import { hasFields } from '../rules/deletion.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { siblingsAt } from './dispute.ts'
import { deletedSpace } from '../record/rescued.ts'
import { isTaskEscalation } from './questions.ts'
import { takesPick, takesValue } from './resolve.ts'
import { deciders, safeOutcomes, severities, type RuleKind } from '../rules/rule.ts'
import { conflictVerdict } from '../record/verdicts.ts'
import { meaning, agentRaisedRule } from '../rules/meaning.ts'
import { question } from '../rules/question.ts'
import { ruleKind } from '../rules/all-rules.ts'
import {
  jsonValue,
  listOf,
  object,
  oneOf,
  string,
  boolean,
  integer,
  type Serializable,
  type ValueOf,
} from '../../base/schema.ts'

const changedPart = object({
  key: string,
  type: string,
  path: jsonValue,
  act: string,
  'value?': jsonValue,
  cutBytes: { ...integer, description: 'The size of a value that was too long to keep.' },
  over: listOf(dot),
})
export interface PartEvidence extends Serializable<ValueOf<typeof changedPart>> {}

export const branchEvidence = object({
  dot: { ...dot, description: 'Names the branch. `pick` takes it.' },
  agent: string,
  'reason?': string,
  at: integer,
  did: { ...listOf(changedPart), description: 'Its changes to the subject of the conflict.' },
  beside: { ...listOf(changedPart), description: 'Its other changes to the same entries.' },
  hadSeen: { ...listOf(dot), description: 'The writes of others that its writer had newly seen.' },
  'supersededBy?': dot,
  settled: boolean,
})
export interface BranchEvidence extends Serializable<ValueOf<typeof branchEvidence>> {}

/** One cell, and the change that each branch made to it. */
export const disputedCell = object({
  key: string,
  type: string,
  path: jsonValue,
  agreed: { ...boolean, description: 'All branches wrote it, with the same result.' },
  before: {
    ...listOf(object({ dot, agent: string, at: integer, 'value?': jsonValue })),
    description: 'The values before, as far as history still has them.',
  },
  branches: listOf(object({ dot, act: string, 'value?': jsonValue })),
  current: {
    ...listOf(object({ dot, agent: string, at: integer, 'value?': jsonValue })),
    description:
      'Of an open conflict about a record or register: the values that the cell holds now, the visible one last. Long values are left out.',
  },
})
export interface Difference extends Serializable<ValueOf<typeof disputedCell>> {}

export type Earlier = Written<Value | undefined>

const decision = object({ ...decisionFields, settles: listOf(dot) })
export interface DecisionEvidence extends Serializable<ValueOf<typeof decision>> {}

export const conflictFields = {
  space: string,
  id: string,
  rule: string,
  kind: string,
  says: { ...string, description: 'What this kind of conflict is.' },
  summary: { ...string, description: 'What happened here, with the agents and the entries involved.' },
  severity: oneOf(severities),
  safe: oneOf(safeOutcomes, 'What holds until there is a decision.'),
  decides: oneOf(deciders),
  state: oneOf(['open', 'settled']),
  revision: {
    ...string,
    description: 'Changes with each branch, each decision, and each write to one of the entries.',
  },
  subject: listOf(jsonValue),
  'task?': {
    ...taskView,
    description: 'For an open question: the task that asks, with its attempts and the answers that it takes.',
  },
  keys: { ...listOf(string), description: 'The entries that are involved.' },
  branches: listOf(branchEvidence),
  more: { ...boolean, description: 'There were more branches than are kept.' },
  differences: listOf(disputedCell),
  'verdicts?': {
    ...listOf(conflictVerdict),
    description: 'The agents or the detector that raised it, with their reasons.',
  },
  duplicateRisk: oneOf(['none', 'high'], '`high`: each branch may have acted on the outside world.'),
  advice: { ...string, description: 'What to do next.' },
  takesPick: { ...boolean, description: '`pick` is possible: one branch can replace all.' },
  takesValue: { ...boolean, description: '`write` is possible with a value: the conflict is about one.' },
  decisions: listOf(decision),
  contradictory: boolean,
  repeats: { ...integer, description: 'How often a conflict about this subject was settled before.' },
  alike: {
    ...integer,
    description: 'How many conflicts of the same rule and prefix were settled in the day before, as far as known here.',
  },
  isEscalated: {
    ...boolean,
    description: 'It blocks writes, and no policy or resolver will decide it, so it waits for people.',
  },
  isRepeated: { ...boolean, description: 'It recurs so often that its cause should be fixed.' },
  firstAt: integer,
  lastAt: integer,
  ...handlingFields,
}
export const conflict = { ...object(conflictFields), title: 'Conflict' }
export interface Conflict extends Serializable<ValueOf<typeof conflict>> {}

export function buildEvidence(
  space: Pick<SpaceView, 'entry'> & { readonly name: string },
  conflictCase: Case,
  { repeats, alike, isEscalated }: Pick<Conflict, 'repeats' | 'alike' | 'isEscalated'>,
  handling: Handling,
  task?: TaskView,
): Conflict {
  const kind: Partial<RuleKind> | undefined =
    [snapshotMergeRule, deletedSpace, agentRaisedRule, uncheckedMergeRule].find(
      ({ name }) => name === conflictCase.kind,
    ) ?? ruleKind(conflictCase.kind)
  const { branches, decisions, unsettled, ancestors: _, target: __, after: ___, ...facts } = conflictCase
  // Many tasks waiting for approval are normal, so escalations never count as repeated.
  const isRepeated =
    !isTaskEscalation(conflictCase) && (repeats >= limits.repeatedConflicts || alike >= limits.alikeConflicts)
  const times = branches.map(({ time }) => timeToMs(time))
  const keys = keysOf(conflictCase)
  const says = kind?.says ?? 'found by a rule that this version does not know'
  return {
    ...handling,
    // The escalation names an owner, but an operator may have reassigned it.
    owner: handling.owner ?? task?.question?.owner,
    space: space.name,
    ...facts,
    says,
    summary: task === undefined ? summaryOf(conflictCase, keys, says) : `${task.id}: ${task.says}`,
    ...(task !== undefined && { task }),
    keys,
    branches: branches.map((branch) => {
      const later = branches.find((other) => replaces(other, branch))
      return {
        dot: plainDot(branch),
        agent: branch.agent,
        reason: branch.reason,
        at: timeToMs(branch.time),
        did: branch.parts.map(partEvidence),
        beside: branch.beside.map(partEvidence),
        hadSeen: branch.news,
        supersededBy: later && plainDot(later),
        settled: !unsettled.includes(branch),
      }
    }),
    differences: differencesOf(space, conflictCase),
    duplicateRisk: isTaskEscalation(conflictCase)
      ? duplicateRisk(conflictCase.subject[1])
      : kind?.actsOutside === true
        ? 'high'
        : 'none',
    advice: task?.question?.advice ?? adviceOf(conflictCase, kind, isRepeated),
    takesPick: takesPick(conflictCase),
    takesValue: takesValue(conflictCase),
    decisions: decisions.map(({ choice, agent, reason, settles, revision, time, ...dot }) => {
      return { dot: plainDot(dot), choice, agent, at: timeToMs(time), reason, settles, revision }
    }),
    repeats,
    alike,
    isEscalated,
    isRepeated,
    firstAt: Math.min(...times),
    lastAt: Math.max(...times),
  }
}

/**
 * Selects up to `max` branches, preferring those that are neither resolved nor superseded, then the newest. Preserves
 * their order.
 */
export function selectTopBranches<Item extends Pick<BranchEvidence, 'settled' | 'supersededBy'>>(
  branches: readonly Item[],
  max: number,
): readonly Item[] {
  const weight = ({ settled, supersededBy }: Item): number => (settled ? 2 : 0) + (supersededBy === undefined ? 0 : 1)
  const chosen = branches.toReversed().sort((a, b) => weight(a) - weight(b))
  return branches.filter((branch) => chosen.indexOf(branch) < max)
}

function adviceOf(conflictCase: Case, kind: Partial<RuleKind> | undefined, isRepeated: boolean): string {
  if (conflictCase.contradictory) return 'Two decisions contradict each other. Agree, and decide once more.'
  if (isRepeated) return 'This comes back again and again. Find out what causes it, and fix that.'
  return kind?.advice ?? 'Look at it on a node of a newer version.'
}

function partEvidence({ type, path, value, ...part }: BranchPart): PartEvidence {
  return { ...part, ...describeLocation({ type, path }), value: value && tryDecodeValue(value) }
}

function describeLocation({ type, path }: Pick<BranchPart, 'type' | 'path'>): {
  readonly type: string
  readonly path: Value
} {
  const name = type === 0 ? 'any' : (typeOf(type)?.name ?? `unknown ${type}`)
  return { type: name, path: path === '' ? null : (valueOfPath(path) ?? null) }
}

function replaces({ parts }: Branch, earlier: Branch): boolean {
  return parts.some(({ over }) => hasDot(over, earlier))
}

function cellName({ key, type, path }: BranchPart): string {
  return `${key} ${type} ${path}`
}

function differencesOf(space: Pick<SpaceView, 'entry'>, { branches, ancestors, state }: Case): Difference[] {
  const cells = new Map<
    string,
    { readonly cell: BranchPart; readonly changes: { branch: Branch; part: BranchPart }[] }
  >()
  for (const side of ['parts', 'beside'] as const) {
    for (const branch of branches) {
      for (const part of branch[side]) {
        const existing = cells.get(cellName(part))
        if (existing === undefined) cells.set(cellName(part), { cell: part, changes: [{ branch, part }] })
        else existing.changes.push({ branch, part })
      }
    }
  }
  // The other values of an entry that a branch deleted.
  for (const cell of ancestors.flatMap(({ parts }) => parts)) {
    if (cells.has(cellName(cell))) continue
    const changes = branches.flatMap((branch) => {
      const part = branch.parts.find(({ act, key }) => act === 'delete' && key === cell.key)
      return part === undefined ? [] : [{ branch, part }]
    })
    if (changes.length > 0) cells.set(cellName(cell), { cell, changes })
  }
  return Array.from(cells.values(), ({ cell, changes }) => ({
    key: cell.key,
    ...describeLocation(cell),
    agreed: changes.length === branches.length && changes.every(({ part }) => isSameChange(part, cell)),
    before: ancestors.flatMap((ancestor): Earlier[] => {
      const part = hasDot(branches, ancestor)
        ? undefined
        : ancestor.parts.find((candidate) => cellName(candidate) === cellName(cell))
      if (part === undefined) return []
      const { agent, time } = ancestor
      return [{ dot: plainDot(ancestor), agent, at: timeToMs(time), value: part.value && tryDecodeValue(part.value) }]
    }),
    branches: changes.map(({ branch, part: { act, value } }) => {
      return { dot: plainDot(branch), act, value: value && tryDecodeValue(value) }
    }),
    current:
      state === 'open' && hasFields(cell.type)
        ? siblingsAt(space, cell).slice(-limits.caseBranches).map(currentValue)
        : [],
  }))
}

function currentValue(sibling: Sibling): Earlier {
  return written(sibling, sibling.value.length > limits.caseValueBytes ? undefined : tryDecodeValue(sibling.value))
}

function isSameChange(a: BranchPart, b: BranchPart): boolean {
  if (a.act !== b.act || a.value === undefined || b.value === undefined) return a.act === b.act && a.act !== 'put'
  return equalBytes(a.value, b.value)
}

function summaryOf({ kind, branches, subject }: Case, keys: readonly string[], says: string): string {
  const keyList = listText(keys)
  if (kind === uncheckedMergeRule.name)
    return `Not checked by ${listText(subject.filter((name) => typeof name === 'string'))}: ${says}.`
  if ([question, snapshotMergeRule, deletedSpace, agentRaisedRule, meaning].some(({ name }) => name === kind))
    return `${keyList}: ${says}.`
  const agents = [...new Set(branches.map(({ agent }) => agent))]
  const last = branches.at(-1)?.agent ?? ''
  const others = agents.filter((agent) => agent !== last)
  if (others.length > 0 && branches.every((branch, at) => at === 0 || replaces(branch, branches[at - 1] as Branch))) {
    return `${last} acted on ${keyList} after ${listText(others)} had: ${says}.`
  }
  const agentList = agents.length === 1 ? `${agents[0] ?? ''}, at ${branches.length} places,` : listText(agents)
  return `${agentList} acted on ${keyList} without knowing of one another: ${says}.`
}
