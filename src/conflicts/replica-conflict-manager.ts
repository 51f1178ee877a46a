/**
 * Manages the conflicts of a replica, per space. It throttles the writing of cases, because a healing partition may
 * produce a hundred thousand of them.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { Reader } from '../base/encoding/msgpack.ts'
import type { RowRange, RowReader } from '../base/row-interfaces.ts'
import type { ChangeSet } from '../crdt/change-set.ts'
import type { AppliedDelta, Replica } from '../replica/replica.ts'
import { localKey, prefixRange } from '../replica/row-keys.ts'
import type { Space } from '../replica/space.ts'
import { Audit } from './record/audit-log.ts'
import type { Case } from './record/case.ts'
import type { ConflictEvent } from './record/case-events.ts'
import { ConflictJobs, noCapabilities, type ConflictCapabilities, type ConflictJob } from './resolve/conflict-jobs.ts'
import { pendingGroupPrefix } from './meaning/unexamined-entry-groups.ts'
import { heldRowPrefix } from './record/held-entries.ts'
import type { SpaceCases } from './resolve/space-cases.ts'
import { SpaceConflicts } from './space-conflicts.ts'

export interface ConflictsConfig {
  readonly replica: Replica
  readonly rows: RowReader
  readonly node: string
  /** Returns the other live members that replicate a space. */
  livePeers(space: Space): readonly string[]
  event(event: ConflictEvent): void
  /** Returns false while a large backlog of deltas, or a snapshot, is still being sent to peers. */
  isBacklogSent?(): boolean
  /** The external endpoints that this node can call. */
  readonly capabilities?: ConflictCapabilities | undefined
  requestWork(event: ConflictWorkEvent): void
  /** Retention period of the audit log. By default the newest lines are kept, regardless of age. */
  readonly auditMs?: number | undefined
  /** Called when declared rules lose to another rule set. */
  failed?(error: SkeinError): void
}

export type ConflictWorkEvent =
  /**
   * This node has claimed a notification job. It may start the job once `batch`, which records the claim, is durable.
   */
  | { readonly kind: 'job'; readonly job: ConflictJob; readonly batch: number }
  /** The space has tasks that call a resolver or run a compensating action. This event may be emitted repeatedly. */
  | { readonly kind: 'external-tasks'; readonly space: Space }
  /** Entries of the space have changed, and one of this node's contradiction detectors has yet to examine them. */
  | { readonly kind: 'detect'; readonly space: Space }
  /**
   * A snapshot was merged or the policies changed. The driver must call `jobs.examine` for every case of the space, and
   * run the scans that `space.indexes` requests.
   */
  | { readonly kind: 'rescan'; readonly space: Space }

/** The ranges of local rows that the node must read at startup and pass to `Conflicts.load`. */
export const findingRows: RowRange = prefixRange(localKey('finding/'))
export const pendingGroupRows: RowRange = prefixRange(pendingGroupPrefix)

/**
 * During a conflict storm, more cases are written only after the previous ones are durable and sent to peers. `paceMs`
 * is the interval at which this condition is polled, and `maxWaitMs` is the longest wait.
 */
const paceMs = 5
const maxWaitMs = 1_000

export class Conflicts {
  readonly #config: ConflictsConfig
  readonly #spaces = new Map<Space, SpaceConflicts>()
  readonly #toRepair = new Set<Space>()
  /** The spaces that were created or removed since the last call of `due`. */
  readonly #changedSpaces: Set<Space>
  #wakeAt = Infinity
  /**
   * The store batch and time of the last delta that was completely filled with cases. A full delta is the sign of a
   * conflict storm, during which writing is throttled.
   */
  #lastFullDelta = { batch: 0, atMs: -Infinity }
  readonly jobs: ConflictJobs
  readonly audit: Audit

  constructor(config: ConflictsConfig) {
    this.#config = config
    this.#changedSpaces = config.replica.trackSpaces()
    this.audit = new Audit(config.replica, config.rows, config)
    this.jobs = new ConflictJobs({
      ...config,
      capabilities: config.capabilities ?? noCapabilities,
      cases: (space) => this.cases(space),
      begin: (job, batch) => config.requestWork({ kind: 'job', job, batch }),
      externalTasks: (space) => config.requestWork({ kind: 'external-tasks', space }),
    })
  }

  get actions(): ReadonlySet<string> {
    return (this.#config.capabilities ?? noCapabilities).actions
  }

  get wakeAt(): number {
    return Math.min(this.#wakeAt, this.jobs.wakeAt)
  }

  of(space: Space): SpaceConflicts {
    let conflicts = this.#spaces.get(space)
    if (conflicts === undefined) {
      const { audit, jobs } = this
      conflicts = new SpaceConflicts({
        ...this.#config,
        space,
        audit,
        jobs,
        wake: (atMs) => this.#wake(atMs),
        needsRepair: () => this.#toRepair.add(space),
      })
      this.#spaces.set(space, conflicts)
    }
    return conflicts
  }

  cases(space: Space): SpaceCases {
    return this.of(space).cases
  }

  /** Returns the other live members that replicate a space. */
  livePeers(space: Space): readonly string[] {
    return this.#config.livePeers(space)
  }

  #wake(atMs: number): void {
    this.#wakeAt = Math.min(this.#wakeAt, atMs)
  }

  /** Loads one row at startup, after the spaces have been loaded. */
  load(key: Uint8Array, value: Uint8Array): void {
    const reader = new Reader(value)
    const name = reader.string()
    const generation = reader.uint()
    const space = this.#config.replica.find(name)
    // Delete a row whose space no longer exists. Such a row is left behind if the node stops between deleting a space
    // and deleting its rows.
    if (space?.generation !== generation) return void this.#config.replica.putLocal(key.slice(), undefined)
    const { held, writer, groups } = this.of(space)
    if (equalBytes(key.subarray(0, pendingGroupPrefix.length), pendingGroupPrefix)) return groups.load(reader)
    const isHeld = equalBytes(key.subarray(0, heldRowPrefix.length), heldRowPrefix)
    if (!isHeld) writer.load(key, reader)
    if (!isHeld || held.load(reader)) this.#wake(-Infinity)
  }

  /**
   * Starts maintaining the indexes of all spaces. Call this after the node has loaded its rows and before any space
   * changes.
   */
  start(): void {
    for (const space of this.#config.replica.spaces) this.of(space)
  }

  applied(event: AppliedDelta, nowMs: number): void {
    this.of(event.space).applied(event, nowMs)
  }

  merged(space: Space, nowMs: number): void {
    this.of(space).merged(nowMs)
  }

  /**
   * Checks a local change before it is committed. Throws `constraint_violation` if the change breaks an invariant.
   * Throws `entry_held` if an open conflict blocks writes to one of the changed entries. A change that repairs the
   * violation behind that conflict is allowed.
   */
  admit(space: Space, change: ChangeSet): void {
    const { held, invariants, cases } = this.of(space)
    const admission = invariants.admission(change)
    if (admission?.recordsEffect === true) return
    const blocks = (conflict: Case): boolean =>
      conflict.safe === 'hold' && !cases.isWithdrawn(conflict) && admission?.repairs(conflict) !== true
    for (const { entry } of held.size === 0 ? [] : change.touched()) {
      const { key } = entry
      const id = held.find(key, blocks)?.id
      if (id === undefined) continue
      throw new SkeinError('entry_held', `${key} is held until conflict ${id} is closed`, { key, conflict: id })
    }
    if (admission?.error !== undefined) throw admission.error
  }

  get needsRepair(): boolean {
    return this.#toRepair.size > 0
  }

  /**
   * Corrects entries in which a conflict decision was merged with a concurrent change and produced the wrong value; see
   * `DecisionRepairs`. Call this at the end of each state machine step, before anything reads the replica.
   */
  repair(wallMs: number): void {
    for (const space of this.#toRepair) {
      const repairs = space.deleted ? undefined : this.of(space).repairs
      repairs?.write(wallMs)
      if (repairs?.isPending !== true) this.#toRepair.delete(space)
    }
  }

  due(nowMs: number, wallMs: number): void {
    for (const space of this.#changedSpaces) {
      this.#changedSpaces.delete(space)
      // Load the rules of a new space now. Waiting for its first delta would be too late, because a snapshot may be
      // merged first.
      if (!space.deleted) this.of(space)
      else if (this.#spaces.has(space)) {
        this.of(space).clear()
        this.#spaces.delete(space)
        this.jobs.spaceDeleted(space)
      }
    }
    if (nowMs >= this.#wakeAt) this.#write(nowMs, wallMs)
    this.jobs.due(nowMs, wallMs)
  }

  /**
   * Writes the cases that are due. Each space writes at most one delta of cases per call, so a conflict storm in one
   * space does not delay the other spaces.
   */
  #write(nowMs: number, wallMs: number): void {
    const mustWait = this.#mustWait(nowMs)
    let next = mustWait ? nowMs + paceMs : Infinity
    for (const conflicts of this.#spaces.values()) {
      if (conflicts.write(nowMs, wallMs, mustWait))
        this.#lastFullDelta = { batch: this.#config.replica.batch, atMs: nowMs }
      if (!mustWait) next = Math.min(next, conflicts.writer.wakeAt, conflicts.invariants.wakeAt(nowMs))
    }
    this.#wakeAt = next
  }

  /**
   * Reports whether to postpone writing more cases. In a conflict storm, new cases are written only once the previous
   * cases are durable and sent, or after `maxWaitMs`. Until then the detected conflicts are kept as pending findings,
   * which take less memory than cases.
   */
  #mustWait(nowMs: number): boolean {
    return (
      nowMs < this.#lastFullDelta.atMs + maxWaitMs && (this.awaitsStore || this.#config.isBacklogSent?.() === false)
    )
  }

  get awaitsStore(): boolean {
    return this.#lastFullDelta.batch > this.#config.replica.storedBatch
  }
}
