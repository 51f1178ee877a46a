/**
 * Turns the conflicts that the rules report for one delta into findings, which hold the evidence for a case until the
 * case is written. All conflicts about the same subject, such as one field, belong to one case.
 *
 * Every node that has both conflicting deltas computes the same case id. The id is derived from the space, the rule,
 * the subject, and the last decisions on that subject that both writers had seen.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { record } from '../../crdt/types/record.ts'
import { caseId, caseHead, type Ancestor, type Branch, type BranchPart, type CaseHead } from '../record/case.ts'
import { DeltaTouches, type Candidate } from './delta-touches.ts'
import { dotName, plainDot } from '../dot-codec.ts'
import { Edits } from '../rules/delta-edits.ts'
import type { Finding } from '../record/finding.ts'
import type { ConflictRule, RuleVerdict, Touch } from '../rules/rule-interface.ts'
import { hadSeen, sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { latestDecisions, decisionHistoryId, type HistoryDecision } from '../record/decision-history.ts'

/**
 * Read access to the cases that are already recorded. The builder uses it to avoid collecting evidence that a case
 * already contains.
 */
export interface RecordedCases {
  decisionHistory(id: string): readonly HistoryDecision[]
  /** Reports whether the case has reached its limit on branches. */
  isFull(id: string): boolean
  has(id: string, branch: Dot): boolean
}

interface Draft extends Finding {
  readonly isFull: boolean
  readonly branches: Map<string, Branch>
  readonly ancestors: Map<string, Ancestor>
  readonly others: Map<string, Dot>
}

export class FindingBuilder {
  readonly own: DeltaTouches
  readonly #space: SpaceView
  readonly #recorded: RecordedCases
  readonly #drafts = new Map<string, Draft>()
  readonly #histories = new Map<string, readonly HistoryDecision[]>()
  /**
   * Caches the finding that the last call of `add` extended, because hundreds of consecutive calls may concern the same
   * subject, such as one field. The cache is not used for a subject that has been decided before. The case id then
   * depends on which decisions the two writers had seen, so it may differ between calls.
   */
  #last: { readonly rule: ConflictRule; readonly subject: readonly Value[]; readonly draft: Draft } | undefined
  #fullId: string | undefined
  /** Cache of deltas by dot name. The value is undefined for a delta that has been pruned from the log. */
  readonly #deltas = new Map<string, DeltaTouches | undefined>()

  constructor(space: SpaceView, recorded: RecordedCases, edits: Edits) {
    this.#space = space
    this.#recorded = recorded
    this.own = new DeltaTouches(edits)
    this.#deltas.set(dotName(edits.delta), this.own)
  }

  /**
   * Adds deltas that have been pruned from the log to the cache. The caller has rebuilt them from their values that are
   * still live.
   */
  provide(deltas: readonly Delta[]): void {
    for (const delta of deltas) {
      if (this.#space.body(delta) === undefined) this.#deltas.set(dotName(delta), new DeltaTouches(new Edits(delta)))
    }
  }

  deltaAt(dot: Dot): DeltaTouches | undefined {
    const name = dotName(dot)
    if (!this.#deltas.has(name)) {
      const delta = this.#space.delta(dot)
      this.#deltas.set(name, delta && new DeltaTouches(new Edits(delta)))
    }
    return this.#deltas.get(name)
  }

  add(rule: ConflictRule, verdict: RuleVerdict, other: Candidate, own: Candidate): void {
    const isLast = this.#last?.rule === rule && isSame(this.#last.subject, verdict.subject)
    const draft = isLast && this.#last ? this.#last.draft : this.#draftOf(rule, verdict, other, own)
    if (draft.isFull) {
      this.#fullId = draft.id
      return
    }
    this.#addBranch(draft, rule, own)
    const name = dotName(other)
    if (draft.branches.size > limits.caseBranches || draft.others.has(name)) return
    if (this.#recorded.has(draft.id, other)) draft.others.set(name, plainDot(other))
    else this.#addBranch(draft, rule, other)
  }

  /**
   * Returns the id of the last case for which `add` dropped a conflict because the case had reached its limit on
   * branches. Returns undefined if `add` has dropped none since the previous call.
   */
  takeFull(): string | undefined {
    const id = this.#fullId
    this.#fullId = undefined
    return id
  }

  #draftOf(rule: ConflictRule, verdict: RuleVerdict, other: Candidate, own: Candidate): Draft {
    const { subject } = verdict
    const name = decisionHistoryId(rule.name, subject)
    const decisionHistory = this.#histories.get(name) ?? this.#recorded.decisionHistory(name)
    this.#histories.set(name, decisionHistory)
    const after = decisionHistory.length === 0 ? none : this.#seenByBoth(decisionHistory, other, own)
    const id = caseId(this.#space.id, rule.name, subject, after)
    let draft = this.#drafts.get(id)
    if (draft === undefined) {
      const head: CaseHead = caseHead(rule, verdict, after)
      const isFull = this.#recorded.isFull(id)
      draft = { id, head, isFull, branches: new Map(), ancestors: new Map(), others: new Map() }
      this.#drafts.set(id, draft)
    }
    if (decisionHistory.length === 0) this.#last = { rule, subject, draft }
    return draft
  }

  /** Returns the latest decisions on the subject that both writers had seen. */
  #seenByBoth(decisionHistory: readonly HistoryDecision[], a: Dot, b: Dot): readonly Dot[] {
    const context = this.#space.seen(b.origin)
    const both = decisionHistory.filter(
      (dot) => hadSeen(b, context, dot) && dot.seq <= sawUpTo(this.#space, a, dot.origin),
    )
    return latestDecisions(both).map(plainDot)
  }

  #addBranch({ branches, ancestors }: Draft, rule: ConflictRule, { touch, of }: Candidate): void {
    const name = dotName(of.edits.delta)
    if (branches.has(name)) return
    const branch = branchOf(of.edits, of.in(rule, touch.bucket))
    branches.set(name, branch)
    for (const part of branch.parts) for (const dot of part.supersedes) this.#addAncestor(ancestors, part, dot)
  }

  #addAncestor(ancestors: Map<string, Ancestor>, part: BranchPart, dot: Dot): void {
    const name = dotName(dot)
    if (ancestors.has(name) || ancestors.size >= limits.caseBranches) return
    const ancestor = ancestorOf(this.deltaAt(dot)?.edits.delta, part)
    if (ancestor !== undefined) ancestors.set(name, ancestor)
  }

  findings(): readonly Finding[] {
    return [...this.#drafts.values()].filter(({ branches }) => branches.size > 0)
  }
}

/**
 * Reports whether two conflict subjects are equal, comparing their elements with `===`. A false negative only costs the
 * caller a further lookup.
 */
function isSame(a: readonly Value[], b: readonly Value[]): boolean {
  return a.length === b.length && a.every((part, at) => part === b[at])
}

/**
 * Returns the value that an earlier delta wrote to the given cell, in the form in which a case records a superseded
 * value. Returns undefined if the delta is unavailable or did not write the cell.
 */
export function ancestorOf(delta: Delta | undefined, { key, type, path }: BranchPart): Ancestor | undefined {
  const write = delta?.writes.find((each) => each.key === key && each.type === type && each.path === path)
  if (delta === undefined || write === undefined) return undefined
  const parts = [partOf({ ...write, act: 'put', supersedes: none })]
  return { ...plainDot(delta), agent: delta.agent, time: delta.time, parts }
}

/** Builds one side (branch) of a case from a delta and its conflicting changes. */
export function branchOf(edits: Edits, touches: readonly Touch[]): Branch {
  const { origin, seq, time, agent, reason, context } = edits.delta
  const parts = touches.slice(0, limits.caseParts).map((touch) => partOf(touch))
  const newlySeen = context.slice(0, limits.caseBranches)
  return { origin, seq, time, agent, reason, parts, otherChanges: otherChangesOf(edits, parts), newlySeen }
}

/**
 * Returns a delta's changes to fields that are not in conflict, but that belong to the same records as the conflicting
 * changes `parts`. A pick also settles those on which the branches collide. Their paths and values together are limited to
 * `limits.caseValueBytes`.
 */
function otherChangesOf({ puts, drops }: Edits, parts: readonly BranchPart[]): BranchPart[] {
  const otherChanges: BranchPart[] = []
  let leftBytes = limits.caseValueBytes
  for (const write of [...puts, ...drops]) {
    const { key, type, path, value } = write
    const ofRecord = type === record.id ? parts.filter((part) => part.key === key && part.type === type) : none
    if (ofRecord.length === 0 || ofRecord.some((part) => part.path === path)) continue
    if (otherChanges.length >= limits.caseParts || path.length > leftBytes) break
    leftBytes -= path.length
    const part = partOf({ ...write, act: value === undefined ? 'drop' : 'put', supersedes: none }, leftBytes)
    leftBytes -= part.value?.length ?? 0
    otherChanges.push(part)
  }
  return otherChanges
}

function partOf(
  { key, type, path, act, value, supersedes }: Omit<Touch, 'bucket'>,
  maxBytes: number = limits.caseValueBytes,
): BranchPart {
  const isTruncated = value !== undefined && value.length > maxBytes
  return {
    key,
    type,
    path,
    act,
    value: isTruncated ? undefined : value?.slice(),
    omittedBytes: isTruncated ? value.length : 0,
    supersedes: supersedes.slice(0, limits.caseParts),
  }
}
