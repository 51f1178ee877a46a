/**
 * A case is a recorded conflict. Its state is derived from its cells (`case-cells.ts`) and never stored. It is open
 * while it has a branch that no decision had seen, or while two concurrent decisions differ. A closed case therefore
 * reopens only when a branch or decision arrives later.
 */
import { digestOf } from '../../base/digest.ts'
import { sortShortList, none } from '../../base/short-lists.ts'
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
import { latestDecisions } from './thread.ts'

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
  /** The branches that the decision resolves. */
  readonly settles: readonly Dot[]
  /** The author's version vector, restricted to the most recent writers. */
  readonly seen: ReadonlyVector
  /** Earlier decisions on the case that the author of this one had seen. */
  readonly over: readonly Dot[]
  /** The revision of the case on which the decision was based. */
  readonly revision: string
}

interface CaseState<Of extends Dot> {
  readonly state: 'open' | 'settled'
  /** Branches that the decisions had not seen. */
  readonly unsettled: readonly Of[]
  /** True if two concurrent decisions differ. */
  readonly contradictory: boolean
}

export interface Case extends CaseHead, CaseState<Branch> {
  readonly id: string
  /**
   * Identifies the current state of the case. It changes with each branch and each decision; see also
   * `revisionWithEntries`.
   */
  readonly revision: string
  /** Oldest first, like the ancestors and the decisions. */
  readonly branches: readonly Branch[]
  readonly ancestors: readonly Ancestor[]
  readonly decisions: readonly CaseDecision[]
  /** True if there were more branches than are recorded. */
  readonly more: boolean
}

/** The sorted keys of the entries that are involved. */
export function keysOf({ branches }: Pick<Case, 'branches'>): readonly string[] {
  return [...new Set(branches.flatMap(({ parts }) => parts.map(({ key }) => key)))].sort()
}

/**
 * Computes the id of a case, which is the same on every node that detects its branches. It includes the space, because
 * another space may have the same rules, keys and dots.
 */
export function caseId(space: string, rule: string, subject: readonly Value[], after: readonly Dot[]): string {
  return digestOf([space, rule, subject, after.toSorted(compareDots).map(dotValue)])
}

export function caseHead(rule: ConflictRule, { subject, target }: RuleVerdict, after: readonly Dot[]): CaseHead {
  const { name, kind, severity, safe, decides } = rule
  return { rule: name, kind: kind.name, severity, safe, decides, subject, target, after }
}

/**
 * Reads the case in an entry, or returns undefined if there is none. `pending` adds what this node has detected but not
 * yet written.
 */
export function readCase(id: string, cells: Cells, pending?: Finding): Case | undefined {
  const branches = new Map<string, Branch>(pending?.branches)
  const ancestors = new Map<string, Ancestor>(pending?.ancestors)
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
  const head = headIn(valueOfCell(cells.get(headPath))) ?? pending?.head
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

/**
 * Returns the decisions that no other decision follows. An automatic closure yields to any decision that is concurrent
 * with it.
 */
export function standingDecisions(decisions: readonly CaseDecision[]): readonly CaseDecision[] {
  const last = latestDecisions(decisions)
  const deliberate = last.filter(({ agent }) => agent !== evidenceAgent)
  return deliberate.length > 0 ? deliberate : last
}

/** Orders decisions by time, except that the standing ones come last. */
function inEffectOrder(decisions: readonly CaseDecision[]): readonly CaseDecision[] {
  if (decisions.length < 2) return decisions
  const standing = standingDecisions(decisions)
  return decisions.toSorted((a, b) => Number(standing.includes(a)) - Number(standing.includes(b)) || byTime(a, b))
}

/** Reports whether applying this decision twice has more effect than applying it once. */
function isNonIdempotent({ choice: { operations = none } }: CaseDecision): boolean {
  return operations.some(({ type }) => type !== undefined && typeNamed(type)?.repeatable !== true)
}

function stateOf<Of extends Dot>(branches: readonly Of[], decisions: readonly CaseDecision[]): CaseState<Of> {
  if (decisions.length === 0) return { state: 'open', unsettled: branches, contradictory: false }
  const last = latestDecisions(decisions)
  const standing = standingDecisions(decisions)
  const differ = new Set(standing.map(({ choice }) => choiceDigest(choice))).size > 1
  const contradictory = standing.length > 1 && (differ || standing.some(isNonIdempotent))
  const unsettled = unresolvedBranches(last, branches)
  const isOpen = last.length === 0 || unsettled.length > 0 || contradictory
  return { state: isOpen ? 'open' : 'settled', unsettled, contradictory }
}

/** Reads only the cells that determine the state, because most cases are closed and are kept forever. */
function readState(cells: Cells): Pick<Case, 'state' | 'decisions'> {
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

/** Reports whether a case is closed and needs no further action. */
export function isCaseFinished(cells: Cells): boolean {
  const { state, decisions } = readState(cells)
  return state === 'settled' && !decisions.some(({ choice }) => choice.kind === 'compensate')
}

/** Returns the decision that closed a case, or undefined while it is open. */
export function closingDecision(cells: Cells): CaseDecision | undefined {
  const { state, decisions } = readState(cells)
  return state === 'settled' ? inEffectOrder(decisions).at(-1) : undefined
}

/**
 * Reports whether an open case has more branches than are recorded. Any decision frees capacity, even one made without
 * knowing that the case was full.
 */
export function isFull(cells: Cells): boolean {
  return cells.get(morePath).length > 0 && readState(cells).state === 'open'
}

/**
 * Reports whether the author of a decision had seen this delta. If so, the decision resolves the delta even without
 * naming it. A decision does not name a delta that was pruned from the author's log before it was compared, but a node
 * that has not received the decision may still add that delta to the case.
 */
export function decisionHadSeen({ origin, seq, settles, seen }: CaseDecision, dot: Dot): boolean {
  return (dot.origin === origin ? dot.seq < seq : covers(seen, dot)) || hasDot(settles, dot)
}

/** Reports whether the author of any one decision had seen all branches of a finding. */
export function isResolvedBy(decisions: readonly CaseDecision[], { branches, others }: Finding): boolean {
  const dots = [...branches.values(), ...others.values()]
  return decisions.some((decision) => dots.every((dot) => decisionHadSeen(decision, dot)))
}

/**
 * Returns the branches that the decisions leave open. A decision that had seen all branches resolves them. Two
 * concurrent decisions that each missed one do not, because no author has seen the branches together.
 */
function unresolvedBranches<Of extends Dot>(
  decisions: readonly CaseDecision[],
  branches: readonly Of[],
): readonly Of[] {
  if (decisions.some((decision) => branches.every((branch) => decisionHadSeen(decision, branch)))) return none
  return branches.filter(
    (branch) => decisions.length === 0 || !decisions.every((decision) => decisionHadSeen(decision, branch)),
  )
}

function revisionOf(branches: readonly Dot[], decisions: readonly Dot[]): string {
  const names = (dots: readonly Dot[]): Value => sortShortList(dots.map(dotName), (a, b) => (a < b ? -1 : 1))
  return digestOf([names(branches), names(decisions)]).slice(0, 16)
}
