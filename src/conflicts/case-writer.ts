/**
 * Writes the replicated records (cases) of the conflicts that this node detects in one space. Until its case is
 * written, a detected conflict is kept locally as a "finding", which is stored in the same batch as the delta that
 * caused it.
 *
 * Several nodes usually detect the same conflict, so they take turns in rendezvous hash order. The first node writes
 * the case. Each later node writes it only if it is still incomplete, and so takes over if the first node fails.
 * Writing a case twice is harmless, because both writes produce identical cells.
 */
import { limits } from '../base/limits.ts'
import type { Reader } from '../base/encoding/msgpack.ts'
import { covers } from '../crdt/version-vector.ts'
import { tryWrite } from './resolve/conflict-jobs.ts'
import { disputedCells } from './resolve/disputed-cells.ts'
import { RendezvousQueue, rendezvousRank } from '../tasks/rendezvous.ts'
import type { Purge } from '../replica/purge-record.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { caseId, isResolvedBy, readCase, type BranchPart, type Case, type CaseHead } from './record/case.ts'
import { hasAncestors, hasBranches } from './record/case-crdt-type.ts'
import { plainDot } from './dot-codec.ts'
import type { Finding } from './record/finding.ts'
import type { Findings } from './record/pending-findings.ts'
import { isTaskEscalation, escalatedTaskKey } from './resolve/task-escalations.ts'
import type { SpaceCases } from './resolve/space-cases.ts'
import { ruleKind } from './rules/all-rules.ts'
import { latestDecisions, decisionHistoryId } from './record/decision-history.ts'

/**
 * How long the list of live replicas is cached. A conflict storm produces too many findings to look the list up for
 * each.
 */
const replicaSetTtlMs = 250
/** Delay before retrying after the replica rejects a write of cases. */
const retryMs = 1_000
/**
 * How long this node waits before it writes the case for an invariant violation. Deltas that arrive in the meantime may
 * end the violation, and then no case is needed. Untuned.
 */
const catchUpMs = 250
/**
 * Maximum total size of the findings (detected conflicts) that one delta writes as cases: half of the delta size limit.
 * Untuned.
 */
const maxBytesPerDelta = 400_000
/** The agent name on deltas that write cases. */
export const caseAuthor = 'skein'

/** Reports whether Skein itself writes under this agent name. */
export function isPolicyAgent(agent: string): boolean {
  return agent.startsWith('policy:') || agent === caseAuthor
}

interface CaseWriterConfig {
  readonly space: Space
  readonly replica: Replica
  readonly node: string
  /** Returns the other live members that replicate the space. */
  livePeers(space: Space): readonly string[]
}

export class CaseWriter {
  readonly #config: CaseWriterConfig
  readonly #cases: SpaceCases
  readonly #findings: Findings
  /** Reports whether the writers in a conflict have converged on the same value, leaving nothing to decide. */
  readonly #writersAgree: (head: CaseHead) => boolean
  readonly #rotation = new RendezvousQueue()
  /**
   * The ids of the findings (conflicts detected but not yet recorded) that were loaded from disk at startup. Other
   * nodes may have written their cases while this node was down.
   */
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
      if (isTaskEscalation(head)) this.#cases.escalations.open.set(id, [escalatedTaskKey(head)])
    }
  }

  /**
   * Reports whether a detected conflict adds anything to what this node already knows. It does if it has a branch that
   * is neither in the recorded case nor in the pending finding with the same id.
   */
  isNew({ id, branches }: Finding): boolean {
    const isKnown = this.#findings.has(id) || this.#cases.isRecorded(id)
    return !isKnown || [...branches.values()].some((dot) => !this.#cases.has(id, dot))
  }

  /**
   * Stores a detected conflict until its case is written. Normally the nodes take turns to write the case, in
   * rendezvous hash order. If `isSoleWriter` is set, this node does not wait for its turn. `hasDeleted` is true if the
   * finding includes the values of a deleted entry.
   */
  add(finding: Finding, isSoleWriter: boolean, hasDeleted: boolean, nowMs: number): void {
    const { id } = finding
    const findings = this.#findings
    const kind = ruleKind(finding.head.kind)
    const mayBeTransient = !isSoleWriter && kind?.invariant !== undefined && kind.hasExternalEffects !== true
    if (!findings.has(id))
      this.#rotation.add(id, isSoleWriter ? 0 : this.#rank(id, nowMs), mayBeTransient ? nowMs + catchUpMs : nowMs)
    findings.add(finding, hasDeleted)
  }

  /**
   * Assigns case ids to the conflicts that were detected during a snapshot merge, and returns those conflicts. They
   * could not get ids during the merge, because an id depends on earlier decisions, and those cannot be read until the
   * merge ends.
   */
  takeUnnamed(): readonly Finding[] {
    const { space } = this.#config
    return this.#findings.takeUnnamed().map((finding) => {
      const { rule, subject } = finding.head
      const after = latestDecisions(this.#cases.decisionHistory(decisionHistoryId(rule, subject))).map(plainDot)
      const id = caseId(space.id, rule, subject, after)
      return { ...finding, id, head: { ...finding.head, after }, ancestors: new Map(), others: new Map() }
    })
  }

  /**
   * Postpones this node's writing of cases. Call this when a case written by another node arrives. Nodes take turns to
   * write cases, and the arrival shows that the nodes ahead of this one are still working.
   */
  caseArrived(nowMs: number): void {
    this.#rotation.resultArrived(nowMs)
  }

  /**
   * Drops a detected conflict that no longer needs to be written, because the recorded case already contains it or a
   * decision has resolved it. Returns whether it was dropped.
   */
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

  /** Schedules the writing of cases for the findings that were loaded from disk at startup. */
  scheduleLoaded(nowMs: number): void {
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
      hasMore = ready.size >= limits.casesPerDelta || (ready.size > 0 && sizeBytes + size > maxBytesPerDelta)
      if (hasMore) return false
      ready.set(id, findings.read(id) as Finding)
      sizeBytes += size
      return true
    })
    for (const id of this.#write([...ready.values()], wallMs)) this.#rotation.add(id, 0, nowMs + retryMs)
    return hasMore
  }

  /** Writes the cases for these findings. Returns the ids of the cases that could not be written. */
  #write(ready: readonly Finding[], nowMs: number): readonly string[] {
    if (ready.length === 0) return []
    const { space, replica } = this.#config
    const cases = this.#cases
    const agreed = ready.flatMap((finding) => this.#agreedCase(finding) ?? [])
    const rejection = tryWrite(() => {
      replica.transact(space, { nowMs, agent: caseAuthor, reason: 'conflict' }, (change) => {
        for (const finding of ready) cases.open(change, finding)
        for (const conflict of agreed)
          cases.decide(change, conflict, { kind: 'dismiss' }, 'the writers converged on the same value')
      })
    })
    if (rejection === undefined) return []
    // A retryable error affects the whole node, because its disk is slow or a fork is being resolved, so all cases are
    // retried later. Any other error is caused by one of the cases. Write the cases one by one, so that the faulty case
    // does not block the rest.
    if (rejection.retryable || ready.length === 1) return ready.map(({ id }) => id)
    return ready.flatMap((finding) => this.#write([finding], nowMs))
  }

  /**
   * Returns the case of a detected conflict if there is nothing to decide, so that the case can be dismissed. That
   * requires that the writers have converged on the same value, and that no other cell is in dispute.
   */
  #agreedCase({ id, head }: Finding): Case | undefined {
    const conflict = this.#writersAgree(head) ? this.#cases.read(id) : undefined
    if (conflict === undefined || conflict.decisions.length > 0 || conflict.isTruncated) return undefined
    const { target, branches } = conflict
    const isOfTarget = ({ key, type, path, act }: BranchPart): boolean =>
      act === 'put' && key === target?.key && type === target.type && path === target.path
    const isOnlyDispute = disputedCells(conflict).every(({ path }) => path === target?.path)
    return isOnlyDispute && branches.every(({ parts }) => parts.every(isOfTarget)) ? conflict : undefined
  }

  /** Returns this node's rendezvous rank for a case: the number of nodes ahead of it. */
  #rank(id: string, nowMs: number): number {
    if (nowMs >= this.#replicaSetAtMs + replicaSetTtlMs) {
      this.#replicaSet = this.#config.livePeers(this.#config.space)
      this.#replicaSetAtMs = nowMs
    }
    return rendezvousRank(this.#config.node, this.#replicaSet, id)
  }

  /**
   * Deletes the pending findings (conflicts detected but not yet recorded) that contain purged values. Returns the case
   * ids of the deleted findings. A finding from a snapshot merge may have no id yet, and is then not listed.
   */
  purge({ keys, upTo }: Purge): readonly string[] {
    return this.#findings.purge(({ branches, ancestors }) =>
      [...branches.values(), ...(ancestors?.values() ?? [])].some(
        (branch) => covers(upTo, branch) && branch.parts.some(({ key }) => keys.includes(key)),
      ),
    )
  }
}
