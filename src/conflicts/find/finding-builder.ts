/**
 * Turns the verdicts on one delta into findings, each with its evidence. All verdicts on one subject belong to one
 * case. The case id is derived from the space, the rule, the subject, and the last decisions on that subject that both
 * writers had seen, so every node that has both deltas computes the same id.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import type { Value } from '../../base/value.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/dot.ts'
import { record } from '../../crdt/types/record.ts'
import { caseId, caseHead, type Ancestor, type Branch, type BranchPart, type CaseHead } from '../record/case.ts'
import { DeltaTouches, type Candidate } from './delta-touches.ts'
import { dotName, plainDot } from '../dots.ts'
import { Edits } from '../rules/edits.ts'
import type { Finding } from '../record/finding.ts'
import type { ConflictRule, RuleVerdict, Touch } from '../rules/rule.ts'
import { hadSeen, sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { latestDecisions, threadId, type ThreadDecision } from '../record/thread.ts'

/** Access to the cases that are already recorded, whose branches need no further evidence. */
export interface RecordedCases {
  thread(id: string): readonly ThreadDecision[]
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
  readonly #threads = new Map<string, readonly ThreadDecision[]>()
  /** Cache of the last subject without a decision. Hundreds of writes may conflict over the same one. */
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

  /** Supplies pruned deltas, rebuilt from those of their values that are still live. */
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

  /** Returns the id of a full case that received a verdict since the last call, if any. */
  takeFull(): string | undefined {
    const id = this.#fullId
    this.#fullId = undefined
    return id
  }

  #draftOf(rule: ConflictRule, verdict: RuleVerdict, other: Candidate, own: Candidate): Draft {
    const { subject } = verdict
    const name = threadId(rule.name, subject)
    const thread = this.#threads.get(name) ?? this.#recorded.thread(name)
    this.#threads.set(name, thread)
    const after = thread.length === 0 ? none : this.#seenByBoth(thread, other, own)
    const id = caseId(this.#space.id, rule.name, subject, after)
    let draft = this.#drafts.get(id)
    if (draft === undefined) {
      const head: CaseHead = caseHead(rule, verdict, after)
      const isFull = this.#recorded.isFull(id)
      draft = { id, head, isFull, branches: new Map(), ancestors: new Map(), others: new Map() }
      this.#drafts.set(id, draft)
    }
    if (thread.length === 0) this.#last = { rule, subject, draft }
    return draft
  }

  /** The last decisions on the subject that both writers had seen. */
  #seenByBoth(thread: readonly ThreadDecision[], a: Dot, b: Dot): readonly Dot[] {
    const context = this.#space.seen(b.origin)
    const both = thread.filter((dot) => hadSeen(b, context, dot) && dot.seq <= sawUpTo(this.#space, a, dot.origin))
    return latestDecisions(both).map(plainDot)
  }

  #addBranch({ branches, ancestors }: Draft, rule: ConflictRule, { touch, of }: Candidate): void {
    const name = dotName(of.edits.delta)
    if (branches.has(name)) return
    const branch = branchOf(of.edits, of.in(rule, touch.bucket))
    branches.set(name, branch)
    for (const part of branch.parts) for (const dot of part.over) this.#addAncestor(ancestors, part, dot)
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

/** Compares parts by identity. Equal parts that are different objects only cost another look-up. */
function isSame(a: readonly Value[], b: readonly Value[]): boolean {
  return a.length === b.length && a.every((part, at) => part === b[at])
}

/** Returns what an earlier delta wrote to the cell of a part. */
export function ancestorOf(delta: Delta | undefined, { key, type, path }: BranchPart): Ancestor | undefined {
  const write = delta?.writes.find((each) => each.key === key && each.type === type && each.path === path)
  if (delta === undefined || write === undefined) return undefined
  const parts = [partOf({ ...write, act: 'put', over: none })]
  return { ...plainDot(delta), agent: delta.agent, time: delta.time, parts }
}

/** Returns what a delta did to the subject of a case, in the form that the case records. */
export function branchOf(edits: Edits, touches: readonly Touch[]): Branch {
  const { origin, seq, time, agent, reason, context } = edits.delta
  const parts = touches.slice(0, limits.caseParts).map((touch) => partOf(touch))
  const news = context.slice(0, limits.caseBranches)
  return { origin, seq, time, agent, reason, parts, beside: besideOf(edits, parts), news }
}

/**
 * The other changes that a delta made to the records of a case. They are decided together with the compared ones. Their
 * values share the size limit of one value.
 */
function besideOf({ puts, drops }: Edits, parts: readonly BranchPart[]): BranchPart[] {
  const beside: BranchPart[] = []
  let leftBytes = limits.caseValueBytes
  for (const write of [...puts, ...drops]) {
    const { key, type, path, value } = write
    const ofRecord = type === record.id ? parts.filter((part) => part.key === key && part.type === type) : none
    if (ofRecord.length === 0 || ofRecord.some((part) => part.path === path)) continue
    if (beside.length >= limits.caseParts || path.length > leftBytes) break
    leftBytes -= path.length
    const part = partOf({ ...write, act: value === undefined ? 'drop' : 'put', over: none }, leftBytes)
    leftBytes -= part.value?.length ?? 0
    beside.push(part)
  }
  return beside
}

function partOf(
  { key, type, path, act, value, over }: Omit<Touch, 'bucket'>,
  maxBytes: number = limits.caseValueBytes,
): BranchPart {
  const isTruncated = value !== undefined && value.length > maxBytes
  return {
    key,
    type,
    path,
    act,
    value: isTruncated ? undefined : value?.slice(),
    cutBytes: isTruncated ? value.length : 0,
    over: over.slice(0, limits.caseParts),
  }
}
