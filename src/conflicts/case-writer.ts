/**
 * Writes what this node has found in one space into cases. Each finding is stored in the batch of the delta that caused it, and stays until
 * a case contains it. The living holders of the space take turns, in the order of rendezvous hashing: the first writes the case, and each
 * later one writes it only if it is still incomplete. So another node takes over if one fails, and a case that is written twice has the
 * same cells.
 */
import { limits } from '../base/limits.ts'
import type { Reader } from '../base/msgpack.ts'
import { covers } from '../crdt/dot.ts'
import { refusalOf } from './decide/conflict-jobs.ts'
import { disputedCells } from './decide/dispute.ts'
import { Rotation, placeOf } from '../tasks/rotation.ts'
import type { Purge } from '../replica/purge-record.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { caseId, isSettledBy, readCase, type BranchPart, type Case, type CaseHead } from './record/case.ts'
import { hasAncestors, hasBranches } from './record/case-type.ts'
import { plainDot } from './dots.ts'
import type { Finding } from './record/finding.ts'
import type { Findings } from './record/findings.ts'
import { isQuestion, taskOf } from './decide/questions.ts'
import type { SpaceCases } from './decide/space-cases.ts'
import { ruleKind } from './rules/all-rules.ts'
import { lastOf, threadId } from './record/thread.ts'

/** How long the list of holders is reused. In a storm there are too many findings to read it for each. */
const holdersMs = 250
/** How long to wait after the replica has refused to write cases. */
const retryMs = 1_000
/** A violation waits this long for the next deltas of a catch-up, which may end it. Untuned. */
const catchUpMs = 250
/** Bytes of findings that go into one delta. A guess: half of what fits. */
const bytesAtOnce = 400_000
/** The agent in the deltas that write cases. */
export const author = 'skein'

interface CaseWriterConfig {
  readonly space: Space
  readonly replica: Replica
  readonly node: string
  /** The other living members that hold the space. */
  holders(space: Space): readonly string[]
}

export class CaseWriter {
  readonly #config: CaseWriterConfig
  readonly #cases: SpaceCases
  readonly #findings: Findings
  /** Whether the writers have come to the same value, so that nothing is left to decide. */
  readonly #agree: (head: CaseHead) => boolean
  readonly #rotation = new Rotation()
  /** Findings that were loaded when the node started. Other nodes may have written their cases since. */
  #loaded: string[] = []
  #holders: readonly string[] = []
  #holdersAtMs = -Infinity

  constructor(config: CaseWriterConfig, cases: SpaceCases, findings: Findings, agree: (head: CaseHead) => boolean) {
    this.#config = config
    this.#cases = cases
    this.#findings = findings
    this.#agree = agree
  }

  load(key: Uint8Array, reader: Reader): void {
    for (const { id, head } of this.#findings.load(key, reader)) {
      this.#loaded.push(id)
      if (isQuestion(head)) this.#cases.questions.open.set(id, [taskOf(head)])
    }
  }

  /** False if the case, or the pending finding with the same id, already has all branches of this one. */
  isNew({ id, branches }: Finding): boolean {
    const isKnown = this.#findings.has(id) || this.#cases.isOnRecord(id)
    return !isKnown || [...branches.values()].some((dot) => !this.#cases.has(id, dot))
  }

  /** Stores a finding until its case is written. `isAlone`: this node writes the case without waiting for its turn. */
  add(finding: Finding, isAlone: boolean, hasDeleted: boolean, nowMs: number): void {
    const { id } = finding
    const findings = this.#findings
    const kind = ruleKind(finding.head.kind)
    const mayEnd = !isAlone && kind?.invariant !== undefined && kind.actsOutside !== true
    if (!findings.has(id))
      this.#rotation.add(id, isAlone ? 0 : this.#place(id, nowMs), mayEnd ? nowMs + catchUpMs : nowMs)
    findings.add(finding, hasDeleted)
  }

  /** Gives the findings of `below-log.ts` their ids, and returns them. Their cases follow the last decisions that this node has. */
  takeUnnamed(): readonly Finding[] {
    const { space } = this.#config
    return this.#findings.takeUnnamed().map((finding) => {
      const { rule, subject } = finding.head
      const after = lastOf(this.#cases.thread(threadId(rule, subject))).map(plainDot)
      const id = caseId(space.id, rule, subject, after)
      return { ...finding, id, head: { ...finding.head, after }, ancestors: new Map(), others: new Map() }
    })
  }

  /** A case of another node has arrived. While cases keep arriving, this node waits longer. */
  caseArrived(nowMs: number): void {
    this.#rotation.resultArrived(nowMs)
  }

  /** Drops a finding if its case contains it, or if a decision has settled it. */
  dropIfRecorded(id: string): boolean {
    const cases = this.#cases
    const findings = this.#findings
    const cells = findings.has(id) ? cases.cells(id) : undefined
    if (cells === undefined) return false
    const withDeleted = findings.hasDeleted(id) ? findings.read(id) : undefined
    const isWritten =
      hasBranches(cells, findings.branches(id)) && (withDeleted === undefined || hasAncestors(cells, withDeleted))
    const decisions = isWritten || cells.empty ? [] : (readCase(id, cells)?.decisions ?? [])
    const finding = decisions.length === 0 ? undefined : findings.read(id)
    if (!isWritten && (finding === undefined || !isSettledBy(decisions, finding))) return false
    findings.drop(id)
    return true
  }

  dropRecorded(): void {
    for (const id of this.#findings.ids()) this.dropIfRecorded(id)
  }

  /** Plans when to write the findings that were loaded when the node started. */
  planLoaded(nowMs: number): void {
    for (const id of this.#loaded.splice(0)) this.#rotation.add(id, 1 + this.#place(id, nowMs), nowMs)
  }

  get wakeAt(): number {
    return this.#findings.hasUnnamed || this.#loaded.length > 0 ? -Infinity : this.#rotation.nextMs
  }

  /** Writes the cases whose turn has come, as many as fit into one delta. Returns whether there are more. */
  write(nowMs: number, wallMs: number): boolean {
    const findings = this.#findings
    const ready = new Map<string, Finding>()
    let sizeBytes = 0
    let hasMore = false
    this.#rotation.due(nowMs, (id) => {
      if (!findings.has(id) || ready.has(id) || this.dropIfRecorded(id)) return true
      const size = findings.sizeBytes(id)
      hasMore = ready.size >= limits.casesAtOnce || (ready.size > 0 && sizeBytes + size > bytesAtOnce)
      if (hasMore) return false
      ready.set(id, findings.read(id) as Finding)
      sizeBytes += size
      return true
    })
    for (const id of this.#write([...ready.values()], wallMs)) this.#rotation.add(id, 0, nowMs + retryMs)
    return hasMore
  }

  /** Returns the ids of cases that could not be written. */
  #write(ready: readonly Finding[], nowMs: number): readonly string[] {
    if (ready.length === 0) return []
    const { space, replica } = this.#config
    const cases = this.#cases
    const agreed = ready.flatMap((finding) => this.#agreed(finding) ?? [])
    const refusal = refusalOf(() => {
      replica.transact(space, { nowMs, agent: author, reason: 'conflict' }, (change) => {
        for (const finding of ready) cases.open(change, finding)
        for (const known of agreed) cases.decide(change, known, { kind: 'dismiss' }, 'they came to the same')
      })
    })
    if (refusal === undefined) return []
    // An error that can be retried concerns the whole node: its disk is slow, or a fork is being settled. Any other comes from one of the
    // cases, which must not block the others.
    if (refusal.retryable || ready.length === 1) return ready.map(({ id }) => id)
    return ready.flatMap((one) => this.#write([one], nowMs))
  }

  /** The case of a finding, if its writers agree by now and it is about nothing else. */
  #agreed({ id, head }: Finding): Case | undefined {
    const known = this.#agree(head) ? this.#cases.read(id) : undefined
    if (known === undefined || known.decisions.length > 0 || known.more) return undefined
    const { target, branches } = known
    const isOfTarget = ({ key, type, path, act }: BranchPart): boolean =>
      act === 'put' && key === target?.key && type === target.type && path === target.path
    const isOnlyDispute = disputedCells(known).every(({ path }) => path === target?.path)
    return isOnlyDispute && branches.every(({ parts }) => parts.every(isOfTarget)) ? known : undefined
  }

  /** How many nodes come before this one in writing a case. */
  #place(id: string, nowMs: number): number {
    if (nowMs >= this.#holdersAtMs + holdersMs) {
      this.#holders = this.#config.holders(this.#config.space)
      this.#holdersAtMs = nowMs
    }
    return placeOf(this.#config.node, this.#holders, id)
  }

  /** Deletes findings that contain purged values. Returns the ids of those that were pending. */
  purge({ keys, upTo }: Purge): readonly string[] {
    return this.#findings.purge(({ branches, ancestors }) =>
      [...branches.values(), ...(ancestors?.values() ?? [])].some(
        (one) => covers(upTo, one) && one.parts.some(({ key }) => keys.includes(key)),
      ),
    )
  }
}
