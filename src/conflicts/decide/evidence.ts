/** A case as data: everything that a person needs on one screen, or an agent in one JSON document, to decide it. */
import { equalBytes } from '../../base/bytes.ts'
import { limits } from '../../base/limits.ts'
import { valueIn } from '../../base/msgpack.ts'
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
import { belowLog } from '../find/below-log.ts'
import { unchecked } from '../find/unchecked.ts'
import { plainDot } from '../dots.ts'
import { dot } from '../record/choice.ts'
import { decisionFields, handlingFields, type Handling } from '../record/case-queue.ts'
import { hasFields } from '../rules/deletion.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { siblingsAt } from './dispute.ts'
import { deletedSpace } from '../record/rescued.ts'
import { isQuestion } from './questions.ts'
import { takesPick, takesValue } from './resolve.ts'
import { deciders, safeOutcomes, severities, type RuleKind } from '../rules/rule.ts'
import { conflictVerdict } from '../record/verdicts.ts'
import { meaning, raised } from '../rules/meaning.ts'
import { question } from '../rules/question.ts'
import { ruleKind } from '../rules/all-rules.ts'
import { jsonValue, listOf, object, oneOf, text, truth, whole, type Sent, type ValueOf } from '../../base/schema.ts'

const changedPart = object({
  key: text,
  type: text,
  path: jsonValue,
  act: text,
  'value?': jsonValue,
  cutBytes: { ...whole, description: 'The size of a value that was too long to keep.' },
  over: listOf(dot),
})
export interface PartEvidence extends Sent<ValueOf<typeof changedPart>> {}

export const branchEvidence = object({
  dot: { ...dot, description: 'Names the branch. `pick` takes it.' },
  agent: text,
  'reason?': text,
  at: whole,
  did: { ...listOf(changedPart), description: 'Its changes to the subject of the conflict.' },
  beside: { ...listOf(changedPart), description: 'Its other changes to the same entries.' },
  hadSeen: { ...listOf(dot), description: 'The writes of others that its writer had newly seen.' },
  'supersededBy?': dot,
  settled: truth,
})
export interface BranchEvidence extends Sent<ValueOf<typeof branchEvidence>> {}

/** One cell, and what each branch made of it. */
export const disputedCell = object({
  key: text,
  type: text,
  path: jsonValue,
  agreed: { ...truth, description: 'All branches wrote it, with the same result.' },
  before: {
    ...listOf(object({ dot, agent: text, at: whole, 'value?': jsonValue })),
    description: 'The values before, as far as history still has them.',
  },
  branches: listOf(object({ dot, act: text, 'value?': jsonValue })),
  current: {
    ...listOf(object({ dot, agent: text, at: whole, 'value?': jsonValue })),
    description:
      'Of an open conflict about a record or register: the values that the cell holds now, the visible one last. Long values are left out.',
  },
})
export interface Difference extends Sent<ValueOf<typeof disputedCell>> {}

export type Earlier = Written<Value | undefined>

const decision = object({ ...decisionFields, settles: listOf(dot) })
export interface DecisionEvidence extends Sent<ValueOf<typeof decision>> {}

export const conflictFields = {
  space: text,
  id: text,
  rule: text,
  kind: text,
  says: { ...text, description: 'What this kind of conflict is.' },
  summary: { ...text, description: 'What happened here, with the agents and the entries involved.' },
  severity: oneOf(severities),
  safe: oneOf(safeOutcomes, 'What holds until there is a decision.'),
  decides: oneOf(deciders),
  state: oneOf(['open', 'settled']),
  revision: { ...text, description: 'Changes with each branch, each decision, and each write to one of the entries.' },
  subject: listOf(jsonValue),
  'task?': {
    ...taskView,
    description: 'For an open question: the task that asks, with its attempts and the answers that it takes.',
  },
  keys: { ...listOf(text), description: 'The entries that are involved.' },
  branches: listOf(branchEvidence),
  more: { ...truth, description: 'There were more branches than are kept.' },
  differences: listOf(disputedCell),
  'verdicts?': {
    ...listOf(conflictVerdict),
    description: 'The agents or the detector that raised it, with their reasons.',
  },
  duplicateRisk: oneOf(['none', 'high'], '`high`: each branch may have acted on the outside world.'),
  advice: { ...text, description: 'What to do next.' },
  takesPick: { ...truth, description: '`pick` is possible: one branch can replace all.' },
  takesValue: { ...truth, description: '`write` is possible with a value: the conflict is about one.' },
  decisions: listOf(decision),
  contradictory: truth,
  repeats: { ...whole, description: 'How often a conflict about this subject was settled before.' },
  alike: {
    ...whole,
    description: 'How many conflicts of the same rule and prefix were settled in the day before, as far as known here.',
  },
  isEscalated: {
    ...truth,
    description: 'It blocks writes, and no policy or resolver will decide it, so it waits for people.',
  },
  isRepeated: { ...truth, description: 'It recurs so often that its cause should be fixed.' },
  firstAt: whole,
  lastAt: whole,
  ...handlingFields,
}
export const conflict = { ...object(conflictFields), title: 'Conflict' }
export interface Conflict extends Sent<ValueOf<typeof conflict>> {}

export function evidenceOf(
  space: Pick<SpaceView, 'entry'> & { readonly name: string },
  known: Case,
  { repeats, alike, isEscalated }: Pick<Conflict, 'repeats' | 'alike' | 'isEscalated'>,
  handling: Handling,
  task?: TaskView,
): Conflict {
  const kind: Partial<RuleKind> | undefined =
    [belowLog, deletedSpace, raised, unchecked].find(({ name }) => name === known.kind) ?? ruleKind(known.kind)
  const { branches, decisions, unsettled, ancestors: _, target: __, after: ___, ...facts } = known
  // That many tasks wait for an approval is no fault.
  const isRepeated = !isQuestion(known) && (repeats >= limits.repeatedConflicts || alike >= limits.alikeConflicts)
  const times = branches.map(({ time }) => timeToMs(time))
  const keys = keysOf(known)
  const says = kind?.says ?? 'found by a rule that this version does not know'
  return {
    ...handling,
    // The question names somebody. A person may have given it to somebody else.
    owner: handling.owner ?? task?.question?.owner,
    space: space.name,
    ...facts,
    says,
    summary: task === undefined ? summaryOf(known, keys, says) : `${task.id}: ${task.says}`,
    ...(task !== undefined && { task }),
    keys,
    branches: branches.map((branch) => {
      const later = branches.find((one) => replaces(one, branch))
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
    differences: differencesOf(space, known),
    duplicateRisk: isQuestion(known) ? duplicateRisk(known.subject[1]) : kind?.actsOutside === true ? 'high' : 'none',
    advice: task?.question?.advice ?? adviceOf(known, kind, isRepeated),
    takesPick: takesPick(known),
    takesValue: takesValue(known),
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

/** Selects the most important branches: those that are neither settled nor replaced, then the newest. Keeps their order. */
export function foremostBranches<One extends Pick<BranchEvidence, 'settled' | 'supersededBy'>>(
  branches: readonly One[],
  most: number,
): readonly One[] {
  const weight = ({ settled, supersededBy }: One): number => (settled ? 2 : 0) + (supersededBy === undefined ? 0 : 1)
  const chosen = branches.toReversed().sort((a, b) => weight(a) - weight(b))
  return branches.filter((branch) => chosen.indexOf(branch) < most)
}

function adviceOf(known: Case, kind: Partial<RuleKind> | undefined, isRepeated: boolean): string {
  if (known.contradictory) return 'Two decisions contradict each other. Agree, and decide once more.'
  if (isRepeated) return 'This comes back again and again. Find out what causes it, and fix that.'
  return kind?.advice ?? 'Look at it on a node of a newer version.'
}

function partEvidence({ type, path, value, ...part }: BranchPart): PartEvidence {
  return { ...part, ...placeOf({ type, path }), value: value && valueIn(value) }
}

function placeOf({ type, path }: Pick<BranchPart, 'type' | 'path'>): { readonly type: string; readonly path: Value } {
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
        const known = cells.get(cellName(part))
        if (known === undefined) cells.set(cellName(part), { cell: part, changes: [{ branch, part }] })
        else known.changes.push({ branch, part })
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
    ...placeOf(cell),
    agreed: changes.length === branches.length && changes.every(({ part }) => isSameChange(part, cell)),
    before: ancestors.flatMap((ancestor): Earlier[] => {
      const part = hasDot(branches, ancestor)
        ? undefined
        : ancestor.parts.find((one) => cellName(one) === cellName(cell))
      if (part === undefined) return []
      const { agent, time } = ancestor
      return [{ dot: plainDot(ancestor), agent, at: timeToMs(time), value: part.value && valueIn(part.value) }]
    }),
    branches: changes.map(({ branch, part: { act, value } }) => {
      return { dot: plainDot(branch), act, value: value && valueIn(value) }
    }),
    current:
      state === 'open' && hasFields(cell.type)
        ? siblingsAt(space, cell).slice(-limits.caseBranches).map(currentValue)
        : [],
  }))
}

function currentValue(sibling: Sibling): Earlier {
  return written(sibling, sibling.value.length > limits.caseValueBytes ? undefined : valueIn(sibling.value))
}

function isSameChange(a: BranchPart, b: BranchPart): boolean {
  if (a.act !== b.act || a.value === undefined || b.value === undefined) return a.act === b.act && a.act !== 'put'
  return equalBytes(a.value, b.value)
}

function summaryOf({ kind, branches, subject }: Case, keys: readonly string[], says: string): string {
  const what = listText(keys)
  if (kind === unchecked.name)
    return `Not checked by ${listText(subject.filter((name) => typeof name === 'string'))}: ${says}.`
  if ([question, belowLog, deletedSpace, raised, meaning].some(({ name }) => name === kind)) return `${what}: ${says}.`
  const agents = [...new Set(branches.map(({ agent }) => agent))]
  const last = branches.at(-1)?.agent ?? ''
  const others = agents.filter((agent) => agent !== last)
  if (others.length > 0 && branches.every((branch, at) => at === 0 || replaces(branch, branches[at - 1] as Branch))) {
    return `${last} acted on ${what} after ${listText(others)} had: ${says}.`
  }
  const who = agents.length === 1 ? `${agents[0] ?? ''}, at ${branches.length} places,` : listText(agents)
  return `${who} acted on ${what} without knowing of one another: ${says}.`
}
