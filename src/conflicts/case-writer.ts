/**
 * Turns this node's findings in one space into cases. Each finding is stored in the same batch as the delta that caused
 * it, and is retained until a case contains it. The live replicas of the space are ranked by rendezvous hashing: the
 * first writes the case, and each later one writes it only if it is still incomplete. Another node therefore takes over
 * if one fails, and a case that is written twice has identical cells.
 */
import { limits } from '../base/limits.ts'
import type { Reader } from '../base/msgpack.ts'
import { covers } from '../crdt/dot.ts'
import { tryWrite } from './decide/conflict-jobs.ts'
import { disputedCells } from './decide/dispute.ts'
import { RendezvousQueue, rendezvousRank } from '../tasks/rotation.ts'
import type { Purge } from '../replica/purge-record.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { caseId, isResolvedBy, readCase, type BranchPart, type Case, type CaseHead } from './record/case.ts'
import { hasAncestors, hasBranches } from './record/case-type.ts'
import { plainDot } from './dots.ts'
import type { Finding } from './record/finding.ts'
import type { Findings } from './record/findings.ts'
import { isTaskEscalation, escalatedTaskKey } from './decide/questions.ts'
import type { SpaceCases } from './decide/space-cases.ts'
import { ruleKind } from './rules/all-rules.ts'
import { latestDecisions, threadId } from './record/thread.ts'

/** How long the replica set is cached. In a conflict storm there are too many findings to look it up for each. */
const replicaSetTtlMs = 250
/** Delay before retrying after the replica rejects a write of cases. */
const retryMs = 1_000
/** How long a violation waits for further catch-up deltas, which may resolve it. Untuned. */
const catchUpMs = 250
/** Maximum bytes of findings in one delta: half of what fits. Untuned. */
const maxBytesPerDelta = 400_000
/** The agent name on deltas that write cases. */
export const caseAuthor = 'skein'

interface CaseWriterConfig {
  readonly space: Space
  readonly replica: Replica
  readonly node: string
  /** Returns the other live members that replicate the space. */
  holders(space: Space): readonly string[]
}

export class CaseWriter {
  readonly #config: CaseWriterConfig
  readonly #cases: SpaceCases
  readonly #findings: Findings
  /** Reports whether the writers have converged on the same value, leaving nothing to decide. */
  readonly #writersAgree: (head: CaseHead) => boolean
  readonly #rotation = new RendezvousQueue()
  /** Findings that were loaded when the node started. Other nodes may have written their cases since. */
  #loaded: string[] = []
  #replicaSet: readonly string[] = []
  #replicaSetAtMs = -Infinity

  constructor(
    config: CaseWriterConfig,
    cases: SpaceCases,
    findings: Findings,
    writersAgree: (head: CaseHead) => boolean,
  ) {
    this.#config = config
    this.#cases = cases
    this.#findings = findings
    this.#writersAgree = writersAgree
  }

  load(key: Uint8Array, reader: Reader): void {
    for (const { id, head } of this.#findings.load(key, reader)) {
      this.#loaded.push(id)
      if (isTaskEscalation(head)) this.#cases.questions.open.set(id, [escalatedTaskKey(head)])
    }
  }

  /** Reports whether a finding has a branch that is in neither its case nor the pending finding with the same id. */
  isNew({ id, branches }: Finding): boolean {
    const isKnown = this.#findings.has(id) || this.#cases.isOnRecord(id)
    return !isKnown || [...branches.values()].some((dot) => !this.#cases.has(id, dot))
  }

  /**
   * Stores a finding until its case is written. If `isSoleWriter` is set, this node writes the case without waiting for
   * higher-ranked nodes.
   */
  add(finding: Finding, isSoleWriter: boolean, hasDeleted: boolean, nowMs: number): void {
    const { id } = finding
    const findings = this.#findings
    const kind = ruleKind(finding.head.kind)
    const mayBeTransient = !isSoleWriter && kind?.invariant !== undefined && kind.actsOutside !== true
    if (!findings.has(id))
      this.#rotation.add(id, isSoleWriter ? 0 : this.#rank(id, nowMs), mayBeTransient ? nowMs + catchUpMs : nowMs)
    findings.add(finding, hasDeleted)
  }

  /**
   * Assigns ids to the snapshot-merge findings (`below-log.ts`) and returns them. Their cases follow the latest
   * decisions known to this node.
   */
  takeUnnamed(): readonly Finding[] {
    const { space } = this.#config
    return this.#findings.takeUnnamed().map((finding) => {
      const { rule, subject } = finding.head
      const after = latestDecisions(this.#cases.thread(threadId(rule, subject))).map(plainDot)
      const id = caseId(space.id, rule, subject, after)
      return { ...finding, id, head: { ...finding.head, after }, ancestors: new Map(), others: new Map() }
    })
  }

  /** Notes that a case written by another node has arrived. While cases keep arriving, this node waits longer. */
  caseArrived(nowMs: number): void {
    this.#rotation.resultArrived(nowMs)
  }

  /** Drops a finding if its case contains it or a decision has resolved it. */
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
    if (!isWritten && (finding === undefined || !isResolvedBy(decisions, finding))) return false
    findings.drop(id)
    return true
  }

  dropRecorded(): void {
    for (const id of this.#findings.ids()) this.dropIfRecorded(id)
  }

  /** Schedules the findings that were loaded at startup. */
  planLoaded(nowMs: number): void {
    for (const id of this.#loaded.splice(0)) this.#rotation.add(id, 1 + this.#rank(id, nowMs), nowMs)
  }

  get wakeAt(): number {
    return this.#findings.hasUnnamed || this.#loaded.length > 0 ? -Infinity : this.#rotation.nextMs
  }

  /** Writes as many due cases as fit in one delta. Returns whether more are due. */
  write(nowMs: number, wallMs: number): boolean {
    const findings = this.#findings
    const ready = new Map<string, Finding>()
    let sizeBytes = 0
    let hasMore = false
    this.#rotation.due(nowMs, (id) => {
      if (!findings.has(id) || ready.has(id) || this.dropIfRecorded(id)) return true
      const size = findings.sizeBytes(id)
      hasMore = ready.size >= limits.casesAtOnce || (ready.size > 0 && sizeBytes + size > maxBytesPerDelta)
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
    const agreed = ready.flatMap((finding) => this.#agreedCase(finding) ?? [])
    const rejection = tryWrite(() => {
      replica.transact(space, { nowMs, agent: caseAuthor, reason: 'conflict' }, (change) => {
        for (const finding of ready) cases.open(change, finding)
        for (const conflict of agreed) cases.decide(change, conflict, { kind: 'dismiss' }, 'they came to the same')
      })
    })
    if (rejection === undefined) return []
    // A retryable error affects the whole node: its disk is slow, or a fork is being resolved. Any other error comes
    // from one of the cases, which must not block the rest.
    if (rejection.retryable || ready.length === 1) return ready.map(({ id }) => id)
    return ready.flatMap((finding) => this.#write([finding], nowMs))
  }

  /** Returns the finding's case if its writers now agree and the case disputes nothing else. */
  #agreedCase({ id, head }: Finding): Case | undefined {
    const conflict = this.#writersAgree(head) ? this.#cases.read(id) : undefined
    if (conflict === undefined || conflict.decisions.length > 0 || conflict.more) return undefined
    const { target, branches } = conflict
    const isOfTarget = ({ key, type, path, act }: BranchPart): boolean =>
      act === 'put' && key === target?.key && type === target.type && path === target.path
    const isOnlyDispute = disputedCells(conflict).every(({ path }) => path === target?.path)
    return isOnlyDispute && branches.every(({ parts }) => parts.every(isOfTarget)) ? conflict : undefined
  }

  /** Returns this node's rendezvous rank for a case: the number of nodes ahead of it. */
  #rank(id: string, nowMs: number): number {
    if (nowMs >= this.#replicaSetAtMs + replicaSetTtlMs) {
      this.#replicaSet = this.#config.holders(this.#config.space)
      this.#replicaSetAtMs = nowMs
    }
    return rendezvousRank(this.#config.node, this.#replicaSet, id)
  }

  /** Deletes findings that contain purged values. Returns the ids of those that were pending. */
  purge({ keys, upTo }: Purge): readonly string[] {
    return this.#findings.purge(({ branches, ancestors }) =>
      [...branches.values(), ...(ancestors?.values() ?? [])].some(
        (branch) => covers(upTo, branch) && branch.parts.some(({ key }) => keys.includes(key)),
      ),
    )
  }
}
