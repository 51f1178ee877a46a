/**
 * A case is the replicated record of a conflict, and each conflicting delta is one of its branches. Whether a case is
 * open is derived from its cells (`case-cells.ts`) and never stored. It is open if it has a branch that no decision's
 * author had seen, or if two concurrent decisions differ. A closed case therefore reopens only when a further branch or
 * decision arrives.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { sortShortList, none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import { hasDot, type Path } from '../../crdt/cell-model-and-merge.ts'
import { compareDots, covers, type Dot, type ReadonlyVector } from '../../crdt/version-vector.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { typeNamed } from '../../crdt/types/all-types.ts'
import { parseBranch, parseCaseDecision, parseCaseHead, valueOfCell } from './case-cells.ts'
import { decisionPrefix, dotCellAt, headPath, morePath } from './case-paths.ts'
import { choiceDigest, type Choice } from './choice.ts'
import { dotName, dotValue } from '../dot-codec.ts'
import { evidenceAgent } from '../system-keys.ts'
import type { Finding } from './finding.ts'
import { byTime, type ConflictRule, type DisputeTarget, type RuleVerdict, type Timed } from '../rules/rule-interface.ts'
import { latestDecisions } from './decision-history.ts'

/**
 * The header of a case: the rule that detected the conflict, and the subject in dispute, such as a field or a unique
 * value.
 */
export interface CaseHead extends Pick<ConflictRule, 'severity' | 'safe' | 'decides'> {
  readonly rule: string
  readonly kind: string
  readonly subject: readonly Value[]
  readonly target: DisputeTarget | undefined
  /**
   * The latest earlier decisions about the same subject, limited to those that both conflicting writers had seen. These
   * dots are part of the case id, so a subject that conflicts again after a decision gets a new case.
   */
  readonly after: readonly Dot[]
}

/** One change that a conflicting delta made to a cell or to a whole entry. */
export interface BranchPart {
  readonly key: string
  readonly type: number
  readonly path: Path
  readonly act: string
  /** The encoded value. Undefined if the value was removed or is too long to record. */
  readonly value: Uint8Array | undefined
  /** The length of a value that is too long to record, otherwise 0. */
  readonly omittedBytes: number
  /** The writes that the change superseded. */
  readonly supersedes: readonly Dot[]
}

export interface Branch extends Timed {
  readonly agent: string
  readonly reason: string | undefined
  readonly parts: readonly BranchPart[]
  /** Other changes that the same delta made to the entries involved. */
  readonly otherChanges: readonly BranchPart[]
  /**
   * The deltas that the writer had received since its own previous delta. Only the latest delta from each other origin
   * is listed.
   */
  readonly newlySeen: readonly Dot[]
}

/** An earlier value of the disputed data, which one of the conflicting deltas superseded or deleted. */
export type Ancestor = Timed & Pick<Branch, 'agent' | 'parts'>

export interface CaseDecision extends Timed {
  readonly choice: Choice
  readonly agent: string
  readonly reason: string | undefined
  /** The branches that the decision resolves. */
  readonly resolves: readonly Dot[]
  /** The version vector of the decision's author, restricted to the origins that wrote most recently. */
  readonly seen: ReadonlyVector
  /** Earlier decisions on the case that the author of this one had seen. */
  readonly supersedes: readonly Dot[]
  /** The revision of the case on which the decision was based. */
  readonly revision: string
}

interface CaseState<Of extends Dot> {
  readonly state: 'open' | 'closed'
  /** The conflicting deltas that keep the case open, because the authors of its decisions had not seen them. */
  readonly unresolved: readonly Of[]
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
  /**
   * The conflicting deltas, oldest first. `ancestors` is also ordered oldest first. So is `decisions`, except that the
   * decisions in force come last.
   */
  readonly branches: readonly Branch[]
  readonly ancestors: readonly Ancestor[]
  readonly decisions: readonly CaseDecision[]
  /** True if there were more branches than are recorded. */
  readonly isTruncated: boolean
}

/** Returns the sorted keys of the entries involved in a case. */
export function keysOf({ branches }: Pick<Case, 'branches'>): readonly string[] {
  return [...new Set(branches.flatMap(({ parts }) => parts.map(({ key }) => key)))].sort()
}

/**
 * Computes the id of a case. Every node that detects the conflict computes the same id. The space is part of the id,
 * because another space may have the same rules, keys and dots.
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
      const decision = parseCaseDecision(dot, value)
      if (decision !== undefined) decisions.push(decision)
      continue
    }
    const branch = parseBranch(dot, value)
    if (branch === undefined) continue
    const name = dotName(dot)
    if (kind === 'branch') branches.set(name, branch)
    else if (branch.parts.length >= (ancestors.get(name)?.parts.length ?? 0)) ancestors.set(name, branch)
  }
  const head = parseCaseHead(valueOfCell(cells.get(headPath))) ?? pending?.head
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
    isTruncated: cells.get(morePath).length > 0,
  }
}

/**
 * Returns the decisions in force: those that no other decision supersedes. If an automatic closure is concurrent with a
 * decision by an agent or policy, the automatic closure is left out.
 */
export function standingDecisions(decisions: readonly CaseDecision[]): readonly CaseDecision[] {
  const last = latestDecisions(decisions)
  const deliberate = last.filter(({ agent }) => agent !== evidenceAgent)
  return deliberate.length > 0 ? deliberate : last
}

/** Orders decisions by time, except that the decisions in force (see `standingDecisions`) come last. */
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
  if (decisions.length === 0) return { state: 'open', unresolved: branches, contradictory: false }
  const last = latestDecisions(decisions)
  const standing = standingDecisions(decisions)
  const differ = new Set(standing.map(({ choice }) => choiceDigest(choice))).size > 1
  const contradictory = standing.length > 1 && (differ || standing.some(isNonIdempotent))
  const unresolved = unresolvedBranches(last, branches)
  const isOpen = last.length === 0 || unresolved.length > 0 || contradictory
  return { state: isOpen ? 'open' : 'closed', unresolved, contradictory }
}

/**
 * Reads a case's state without decoding its branches. This must be cheap, because closed cases are kept forever and
 * make up most of the cases read.
 */
function readState(cells: Cells): Pick<Case, 'state' | 'decisions'> {
  const branches: Dot[] = []
  const decisions: CaseDecision[] = []
  for (const [path, siblings] of cells.all()) {
    const cell = dotCellAt(path)
    if (cell?.kind === 'branch') branches.push(cell.dot)
    const decision = cell?.kind === 'decision' ? parseCaseDecision(cell.dot, valueOfCell(siblings)) : undefined
    if (decision !== undefined) decisions.push(decision)
  }
  return { state: stateOf(branches, decisions).state, decisions }
}

/** Reports whether a case exists and has no decision, in which case it is open. Decodes no cell. */
export function isUndecided(cells: Cells): boolean {
  const [first] = cells.all(decisionPrefix)
  return first?.[0].startsWith(decisionPrefix) !== true && cells.get(headPath).length > 0
}

/** Reports whether a case is closed and none of its decisions requires a compensating action. */
export function isCaseFinished(cells: Cells): boolean {
  const { state, decisions } = readState(cells)
  return state === 'closed' && !decisions.some(({ choice }) => choice.kind === 'compensate')
}

/** Returns the decision that closed a case, or undefined while it is open. */
export function closingDecision(cells: Cells): CaseDecision | undefined {
  const { state, decisions } = readState(cells)
  return state === 'closed' ? inEffectOrder(decisions).at(-1) : undefined
}

/**
 * Reports whether a case is open and has reached its limit on branches. The `more` cell marks that the limit was
 * reached. A closed case is never full, even though it keeps that cell if the decision's author had not seen it.
 */
export function isFull(cells: Cells): boolean {
  return cells.get(morePath).length > 0 && readState(cells).state === 'open'
}

/**
 * Reports whether the author of a decision had seen the delta `dot`. If so, the decision resolves that delta, even if
 * `resolves` does not list it.
 *
 * For example, the author's node may have pruned the delta from its log before detecting the conflict. Another node may
 * still detect it, and add the delta to the case before the decision arrives there.
 */
export function decisionHadSeen({ origin, seq, resolves, seen }: CaseDecision, dot: Dot): boolean {
  return (dot.origin === origin ? dot.seq < seq : covers(seen, dot)) || hasDot(resolves, dot)
}

/**
 * Reports whether a detected conflict is already resolved, because the author of a single decision had seen all of its
 * branches.
 */
export function isResolvedBy(decisions: readonly CaseDecision[], { branches, others }: Finding): boolean {
  const dots = [...branches.values(), ...others.values()]
  return decisions.some((decision) => dots.every((dot) => decisionHadSeen(decision, dot)))
}

/**
 * Returns the branches that still need a decision. There are none if the author of one decision had seen all branches.
 * Otherwise a branch is unresolved unless the authors of all decisions had seen it.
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
