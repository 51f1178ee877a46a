/**
 * A case is a conflict on record. Its state is computed from its cells (`case-cells.ts`) and never written. It is open while it has a branch
 * that no decision knew of, or while two decisions that did not know of each other differ. So only a branch or decision that arrives later
 * opens a settled case again.
 */
import { digestOf } from '../../base/digest.ts'
import { inOrder, none } from '../../base/short-lists.ts'
import type { Value } from '../../base/value.ts'
import { hasDot, type Path } from '../../crdt/merge-cell.ts'
import { compareDots, covers, type Dot, type ReadonlyVector } from '../../crdt/dot.ts'
import type { Cells } from '../../crdt/type.ts'
import { typeNamed } from '../../crdt/types/all-types.ts'
import { branchIn, decisionIn, dotCellAt, headIn, headPath, morePath, valueOfCell } from './case-cells.ts'
import { choiceDigest, type Choice } from './choice.ts'
import { dotName, dotValue } from '../dots.ts'
import { evidenceAgent } from '../keys.ts'
import type { Finding } from './finding.ts'
import { byTime, type ConflictRule, type Disputed, type RuleVerdict, type Timed } from '../rules/rule.ts'
import { lastOf } from './thread.ts'

/** What the case is about. */
export interface CaseHead extends Pick<ConflictRule, 'severity' | 'safe' | 'decides'> {
  readonly rule: string
  readonly kind: string
  readonly subject: readonly Value[]
  readonly target: Disputed | undefined
  /**
   * The last decisions on the subject that both sides had seen. A conflict that follows later decisions is another
   * case.
   */
  readonly after: readonly Dot[]
}

/** One change that a delta made to the subject. */
export interface BranchPart {
  readonly key: string
  readonly type: number
  readonly path: Path
  readonly act: string
  /** Canonical bytes. Undefined for a removed value, or one that is too long to keep. */
  readonly value: Uint8Array | undefined
  /** The length of a value that is too long to keep. */
  readonly cutBytes: number
  /** The writes that the change superseded. */
  readonly over: readonly Dot[]
}

export interface Branch extends Timed {
  readonly agent: string
  readonly reason: string | undefined
  readonly parts: readonly BranchPart[]
  /** Other changes that the same delta made to the entries involved. */
  readonly beside: readonly BranchPart[]
  /** What the writer had newly seen since its previous delta: the last such delta of each other origin. */
  readonly news: readonly Dot[]
}

/** An earlier value of the subject. */
export type Ancestor = Timed & Pick<Branch, 'agent' | 'parts'>

export interface CaseDecision extends Timed {
  readonly choice: Choice
  readonly agent: string
  readonly reason: string | undefined
  /** The branches that the decision settles. */
  readonly settles: readonly Dot[]
  /** Up to where the author of the decision had seen the origins that wrote last. */
  readonly seen: ReadonlyVector
  /** Earlier decisions on the case that the author of this one had seen. */
  readonly over: readonly Dot[]
  /** The revision of the case on which the decision was based. */
  readonly revision: string
}

interface State<Of extends Dot> {
  readonly state: 'open' | 'settled'
  /** Branches that the decisions did not know of. */
  readonly unsettled: readonly Of[]
  /** Two decisions that did not know of each other differ. */
  readonly contradictory: boolean
}

export interface Case extends CaseHead, State<Branch> {
  readonly id: string
  /** Identifies the present state of the case: it changes with each branch and each decision, and see `revisionWithEntries`. */
  readonly revision: string
  /** The oldest first, like the ancestors and the decisions. */
  readonly branches: readonly Branch[]
  readonly ancestors: readonly Ancestor[]
  readonly decisions: readonly CaseDecision[]
  /** There were more branches than are kept. */
  readonly more: boolean
}

/** The sorted keys of the entries that are involved. */
export function keysOf({ branches }: Pick<Case, 'branches'>): readonly string[] {
  return [...new Set(branches.flatMap(({ parts }) => parts.map(({ key }) => key)))].sort()
}

/**
 * The id of a case. Every node that finds its branches computes the same id. The space is part of it, because another space may have the same
 * rules, keys and dots.
 */
export function caseId(space: string, rule: string, subject: readonly Value[], after: readonly Dot[]): string {
  return digestOf([space, rule, subject, after.toSorted(compareDots).map(dotValue)])
}

export function caseHead(rule: ConflictRule, { subject, target }: RuleVerdict, after: readonly Dot[]): CaseHead {
  const { name, kind, severity, safe, decides } = rule
  return { rule: name, kind: kind.name, severity, safe, decides, subject, target, after }
}

/** The case in an entry, or undefined if there is none. `found` adds what this node has found and not written yet. */
export function readCase(id: string, cells: Cells, found?: Finding): Case | undefined {
  const branches = new Map<string, Branch>(found?.branches)
  const ancestors = new Map<string, Ancestor>(found?.ancestors)
  const decisions: CaseDecision[] = []
  for (const [path, siblings] of cells.all()) {
    const cell = dotCellAt(path)
    if (cell === undefined) continue
    const { kind, dot } = cell
    const value = valueOfCell(siblings)
    if (kind === 'decision') {
      const decision = decisionIn(dot, value)
      if (decision !== undefined) decisions.push(decision)
      continue
    }
    const branch = branchIn(dot, value)
    if (branch === undefined) continue
    const name = dotName(dot)
    if (kind === 'branch') branches.set(name, branch)
    else if (branch.parts.length >= (ancestors.get(name)?.parts.length ?? 0)) ancestors.set(name, branch)
  }
  const head = headIn(valueOfCell(cells.get(headPath))) ?? found?.head
  if (head === undefined) return undefined
  const all = [...branches.values()].sort(byTime)
  return {
    ...head,
    ...stateOf(all, decisions),
    id,
    revision: revisionOf(all, decisions),
    branches: all,
    ancestors: [...ancestors.values()].sort(byTime),
    decisions: inEffectOrder(decisions),
    more: cells.get(morePath).length > 0,
  }
}

/** The decisions that no other one follows. An automatic closing gives way to any decision that is concurrent with it. */
export function standingDecisions(decisions: readonly CaseDecision[]): readonly CaseDecision[] {
  const last = lastOf(decisions)
  const deliberate = last.filter(({ agent }) => agent !== evidenceAgent)
  return deliberate.length > 0 ? deliberate : last
}

/** Orders decisions by time, except that the standing ones come last. */
function inEffectOrder(decisions: readonly CaseDecision[]): readonly CaseDecision[] {
  if (decisions.length < 2) return decisions
  const standing = standingDecisions(decisions)
  return decisions.toSorted((a, b) => Number(standing.includes(a)) - Number(standing.includes(b)) || byTime(a, b))
}

/** Whether carrying out this decision twice changes more than doing it once. */
function addsUp({ choice: { operations = none } }: CaseDecision): boolean {
  return operations.some(({ type }) => type !== undefined && typeNamed(type)?.repeatable !== true)
}

function stateOf<Of extends Dot>(branches: readonly Of[], decisions: readonly CaseDecision[]): State<Of> {
  if (decisions.length === 0) return { state: 'open', unsettled: branches, contradictory: false }
  const last = lastOf(decisions)
  const standing = standingDecisions(decisions)
  const differ = new Set(standing.map(({ choice }) => choiceDigest(choice))).size > 1
  const contradictory = standing.length > 1 && (differ || standing.some(addsUp))
  const unsettled = unsettledBy(last, branches)
  const isOpen = last.length === 0 || unsettled.length > 0 || contradictory
  return { state: isOpen ? 'open' : 'settled', unsettled, contradictory }
}

/** Reads only what determines the state. Most cases are settled, and are kept for ever. */
function stateIn(cells: Cells): Pick<Case, 'state' | 'decisions'> {
  const branches: Dot[] = []
  const decisions: CaseDecision[] = []
  for (const [path, siblings] of cells.all()) {
    const cell = dotCellAt(path)
    if (cell?.kind === 'branch') branches.push(cell.dot)
    const decision = cell?.kind === 'decision' ? decisionIn(cell.dot, valueOfCell(siblings)) : undefined
    if (decision !== undefined) decisions.push(decision)
  }
  return { state: stateOf(branches, decisions).state, decisions }
}

/** Whether a case is settled and needs no further action. */
export function isOver(cells: Cells): boolean {
  const { state, decisions } = stateIn(cells)
  return state === 'settled' && !decisions.some(({ choice }) => choice.kind === 'compensate')
}

/** The decision that settled a case. Undefined while it is open. */
export function settledBy(cells: Cells): CaseDecision | undefined {
  const { state, decisions } = stateIn(cells)
  return state === 'settled' ? inEffectOrder(decisions).at(-1) : undefined
}

/** Whether there are more branches than are kept. A decision makes room, even if it was made without knowing of this. */
export function isFull(cells: Cells): boolean {
  return cells.get(morePath).length > 0 && stateIn(cells).state === 'open'
}

/**
 * Whether the author of a decision had seen this delta. Then the decision settles the delta even without naming it. It does not name a
 * delta that had left the author's log before it was compared. A node that has not received the decision may still add that delta to the
 * case.
 */
export function knew({ origin, seq, settles, seen }: CaseDecision, dot: Dot): boolean {
  return (dot.origin === origin ? dot.seq < seq : covers(seen, dot)) || hasDot(settles, dot)
}

/** Whether the author of one decision had seen everything that was found. */
export function isSettledBy(decisions: readonly CaseDecision[], { branches, others }: Finding): boolean {
  const dots = [...branches.values(), ...others.values()]
  return decisions.some((decision) => dots.every((dot) => knew(decision, dot)))
}

/**
 * The branches that the decisions leave open. A decision that knew all branches settles them. Two concurrent decisions that each missed one
 * do not, because nobody has seen the branches together.
 */
function unsettledBy<Of extends Dot>(decisions: readonly CaseDecision[], branches: readonly Of[]): readonly Of[] {
  if (decisions.some((decision) => branches.every((branch) => knew(decision, branch)))) return none
  return branches.filter((branch) => decisions.length === 0 || !decisions.every((decision) => knew(decision, branch)))
}

function revisionOf(branches: readonly Dot[], decisions: readonly Dot[]): string {
  const names = (dots: readonly Dot[]): Value => inOrder(dots.map(dotName), (a, b) => (a < b ? -1 : 1))
  return digestOf([names(branches), names(decisions)]).slice(0, 16)
}
