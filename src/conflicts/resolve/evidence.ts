/**
 * The evidence for a case: everything needed to decide it, on one screen for an operator or in one JSON document for an
 * agent.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { listText } from '../../base/text/format.ts'
import type { Value } from '../../base/encoding/value.ts'
import { hasDot, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { written, type Written } from '../../crdt/crdt-type-interface.ts'
import { valueOfPath } from '../../crdt/types/cell-helpers.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { duplicateRisk } from '../../tasks/escalation-choices.ts'
import { taskView, type TaskView } from '../../tasks/task-view.ts'
import { keysOf, type Branch, type BranchPart, type Case } from '../record/case.ts'
import { snapshotMergeRule } from '../detect/snapshot-conflicts.ts'
import { uncheckedMergeRule } from '../detect/unchecked-merges.ts'
import { plainDot } from '../dot-codec.ts'
import { dot } from '../record/choice.ts'
import { decisionFields, triageFields, type TriageState } from '../record/case-triage.ts'
import { hasFields } from '../rules/deletion.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { siblingsAt } from './disputed-cells.ts'
import { deletedSpace } from '../record/deleted-space-writes.ts'
import { escalationReason, isTaskEscalation } from './task-escalations.ts'
import { canPick, canWriteValue } from './stage-decision.ts'
import { deciders, safeOutcomes, severities, type RuleKind } from '../rules/rule-interface.ts'
import { passage } from '../meaning/edited-passages.ts'
import { conflictVerdict } from '../record/raised-case-verdicts.ts'
import { meaning, agentRaisedRule } from '../rules/meaning.ts'
import { question } from '../rules/task-escalation.ts'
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
  omittedBytes: { ...integer, description: 'The size of a value that was too long to record, otherwise 0.' },
  supersedes: listOf(dot),
})
export interface PartEvidence extends Serializable<ValueOf<typeof changedPart>> {}

export const branchEvidence = object({
  dot: { ...dot, description: 'Identifies the branch. Pass it to `pick`.' },
  agent: string,
  'reason?': string,
  at: integer,
  changes: { ...listOf(changedPart), description: "The branch's changes to the subject of the conflict." },
  otherChanges: { ...listOf(changedPart), description: "The branch's other changes to the same entries." },
  hadSeen: {
    ...listOf(dot),
    description: 'The deltas from other origins that the writer had received since its previous write.',
  },
  'supersededBy?': dot,
  isResolved: boolean,
})
export interface BranchEvidence extends Serializable<ValueOf<typeof branchEvidence>> {}

/** One cell, and the change that each branch made to it. */
export const disputedCell = object({
  key: string,
  type: string,
  path: jsonValue,
  agreed: { ...boolean, description: 'All branches wrote the same result to this cell.' },
  before: {
    ...listOf(object({ dot, agent: string, at: integer, 'value?': jsonValue })),
    description: 'The previous values, where the log still has them.',
  },
  branches: listOf(object({ dot, act: string, 'value?': jsonValue })),
  current: {
    ...listOf(object({ dot, agent: string, at: integer, 'value?': jsonValue })),
    description:
      'For an open conflict on a record or register: the current values of the cell, with the visible one last. Long values are omitted.',
  },
})
export interface Difference extends Serializable<ValueOf<typeof disputedCell>> {}

export type PreviousValue = Written<Value | undefined>

const decision = object({ ...decisionFields, resolves: listOf(dot) })
export interface DecisionEvidence extends Serializable<ValueOf<typeof decision>> {}

export const conflictFields = {
  space: string,
  id: string,
  rule: string,
  kind: string,
  description: { ...string, description: 'A description of this kind of conflict.' },
  summary: { ...string, description: 'What happened, naming the agents and entries involved.' },
  severity: oneOf(severities),
  safe: oneOf(safeOutcomes, 'How the entries are treated until the conflict is decided.'),
  decides: oneOf(deciders),
  state: oneOf(['open', 'closed']),
  revision: {
    ...string,
    description:
      'Changes with each branch, each decision, and each write to one of the entries, except in a `text` conflict.',
  },
  subject: listOf(jsonValue),
  'task?': {
    ...taskView,
    description: 'For an open task escalation: the task, with its attempts and the available options.',
  },
  keys: { ...listOf(string), description: 'The keys of the entries involved.' },
  branches: listOf(branchEvidence),
  isTruncated: { ...boolean, description: 'There were more branches than the case records.' },
  differences: listOf(disputedCell),
  'passages?': {
    ...listOf(passage),
    description:
      "For an open `text` conflict that is read by its id: each disputed paragraph, with every writer's version.",
  },
  'verdicts?': {
    ...listOf(conflictVerdict),
    description: 'The agents or detector that raised the conflict, with their reasons.',
  },
  duplicateRisk: oneOf(['none', 'high'], '`high`: each branch may have had an external effect.'),
  advice: { ...string, description: 'What to do next.' },
  canPick: { ...boolean, description: '`pick` is allowed: one side can win in all disputed fields.' },
  canWriteValue: { ...boolean, description: '`write` with a value is allowed: the conflict is about a single value.' },
  decisions: listOf(decision),
  contradictory: boolean,
  repeats: { ...integer, description: 'The number of earlier decisions on this subject.' },
  similar: {
    ...integer,
    description:
      'The number of conflicts with the same rule and key prefix that this node saw closed in the preceding day.',
  },
  isEscalated: {
    ...boolean,
    description: 'The conflict blocks writes and no policy or resolver will decide it, so it needs an approver.',
  },
  isRepeated: { ...boolean, description: 'The conflict recurs so often that its cause should be fixed.' },
  firstAt: integer,
  lastAt: integer,
  ...triageFields,
}
export const conflict = { ...object(conflictFields), title: 'Conflict' }
export interface Conflict extends Serializable<ValueOf<typeof conflict>> {}

export function buildEvidence(
  space: Pick<SpaceView, 'entry'> & { readonly name: string },
  conflictCase: Case,
  { repeats, similar, isEscalated }: Pick<Conflict, 'repeats' | 'similar' | 'isEscalated'>,
  triage: TriageState,
  task?: TaskView,
): Conflict {
  const kind: Partial<RuleKind> | undefined =
    [snapshotMergeRule, deletedSpace, agentRaisedRule, uncheckedMergeRule].find(
      ({ name }) => name === conflictCase.kind,
    ) ?? ruleKind(conflictCase.kind)
  const { branches, decisions, unresolved, ancestors: _, target: __, after: ___, ...facts } = conflictCase
  // Never mark a task escalation as a recurring conflict, because it is normal for many tasks to wait for approval.
  const isRepeated =
    !isTaskEscalation(conflictCase) && (repeats >= limits.repeatedConflicts || similar >= limits.similarConflicts)
  const times = branches.map(({ time }) => timeToMs(time))
  const keys = keysOf(conflictCase)
  const description = kind?.description ?? 'detected by a rule that this version does not know'
  return {
    ...triage,
    // A task escalation names a default owner. An explicit assignment of the conflict takes precedence.
    owner: triage.owner ?? task?.escalation?.owner,
    space: space.name,
    ...facts,
    description,
    summary: task === undefined ? summaryOf(conflictCase, keys, description) : `${task.id}: ${task.summary}`,
    ...(task !== undefined && { task }),
    keys,
    branches: branches.map((branch) => {
      const later = branches.find((other) => replaces(other, branch))
      return {
        dot: plainDot(branch),
        agent: branch.agent,
        reason: branch.reason,
        at: timeToMs(branch.time),
        changes: branch.parts.map(partEvidence),
        otherChanges: branch.otherChanges.map(partEvidence),
        hadSeen: branch.newlySeen,
        supersededBy: later && plainDot(later),
        isResolved: !unresolved.includes(branch),
      }
    }),
    differences: differencesOf(space, conflictCase),
    duplicateRisk: isTaskEscalation(conflictCase)
      ? duplicateRisk(escalationReason(conflictCase).escalationReason)
      : kind?.hasExternalEffects === true
        ? 'high'
        : 'none',
    advice: task?.escalation?.advice ?? adviceOf(conflictCase, kind, isRepeated),
    canPick: canPick(conflictCase),
    canWriteValue: canWriteValue(conflictCase),
    decisions: decisions.map(({ choice, agent, reason, resolves, revision, time, ...dot }) => {
      return { dot: plainDot(dot), choice, agent, at: timeToMs(time), reason, resolves, revision }
    }),
    repeats,
    similar,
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
export function selectTopBranches<Item extends Pick<BranchEvidence, 'isResolved' | 'supersededBy'>>(
  branches: readonly Item[],
  max: number,
): readonly Item[] {
  const weight = ({ isResolved, supersededBy }: Item): number =>
    (isResolved ? 2 : 0) + (supersededBy === undefined ? 0 : 1)
  const chosen = branches.toReversed().sort((a, b) => weight(a) - weight(b))
  return branches.filter((branch) => chosen.indexOf(branch) < max)
}

function adviceOf(conflictCase: Case, kind: Partial<RuleKind> | undefined, isRepeated: boolean): string {
  if (conflictCase.contradictory)
    return 'Two concurrent decisions contradict each other. Agree on one, and decide again.'
  if (isRepeated) return 'This conflict keeps recurring. Find and fix its cause.'
  return kind?.advice ?? 'Inspect it on a node that runs a newer version.'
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
  return parts.some(({ supersedes }) => hasDot(supersedes, earlier))
}

function cellName({ key, type, path }: BranchPart): string {
  return `${key} ${type} ${path}`
}

function differencesOf(space: Pick<SpaceView, 'entry'>, { branches, ancestors, state }: Case): Difference[] {
  const cells = new Map<
    string,
    { readonly cell: BranchPart; readonly changes: { branch: Branch; part: BranchPart }[] }
  >()
  for (const side of ['parts', 'otherChanges'] as const) {
    for (const branch of branches) {
      for (const part of branch[side]) {
        const existing = cells.get(cellName(part))
        if (existing === undefined) cells.set(cellName(part), { cell: part, changes: [{ branch, part }] })
        else existing.changes.push({ branch, part })
      }
    }
  }
  // If a branch deleted the entry, also show the values that the entry held before.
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
    before: ancestors.flatMap((ancestor): PreviousValue[] => {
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

function currentValue(sibling: Sibling): PreviousValue {
  return written(sibling, sibling.value.length > limits.caseValueBytes ? undefined : tryDecodeValue(sibling.value))
}

function isSameChange(a: BranchPart, b: BranchPart): boolean {
  if (a.act !== b.act || a.value === undefined || b.value === undefined) return a.act === b.act && a.act !== 'put'
  return equalBytes(a.value, b.value)
}

function summaryOf({ kind, branches, subject }: Case, keys: readonly string[], description: string): string {
  const keyList = listText(keys)
  if (kind === uncheckedMergeRule.name)
    return `Not checked by ${listText(subject.filter((name) => typeof name === 'string'))}: ${description}.`
  if ([question, snapshotMergeRule, deletedSpace, agentRaisedRule, meaning].some(({ name }) => name === kind))
    return `${keyList}: ${description}.`
  const agents = [...new Set(branches.map(({ agent }) => agent))]
  const last = branches.at(-1)?.agent ?? ''
  const others = agents.filter((agent) => agent !== last)
  if (others.length > 0 && branches.every((branch, at) => at === 0 || replaces(branch, branches[at - 1] as Branch))) {
    return `${last} changed ${keyList} after ${listText(others)}: ${description}.`
  }
  const agentList = agents.length === 1 ? `${agents[0] ?? ''}, in ${branches.length} writes,` : listText(agents)
  return `${agentList} changed ${keyList} concurrently: ${description}.`
}
