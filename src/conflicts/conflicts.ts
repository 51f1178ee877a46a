/**
 * The conflicts of a replica, space by space. It paces how fast cases are written: when a partition heals, there may be a hundred thousand
 * of them.
 */
import { equalBytes } from '../base/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { Reader } from '../base/msgpack.ts'
import type { RowRange, RowReader } from '../base/rows.ts'
import type { ChangeSet } from '../crdt/change.ts'
import type { Applied, Replica } from '../replica/replica.ts'
import { localKey, prefixRange } from '../replica/row-keys.ts'
import type { Space } from '../replica/space.ts'
import { Audit } from './record/audit.ts'
import type { ConflictEvent } from './record/case-events.ts'
import { ConflictJobs, noAbilities, type Abilities, type ConflictJob } from './decide/conflict-jobs.ts'
import { pendingGroupPrefix } from './meaning/pending-groups.ts'
import { heldRowPrefix } from './record/held-entries.ts'
import type { CustomFunctions } from './rules/custom.ts'
import type { SpaceCases } from './decide/space-cases.ts'
import { SpaceConflicts } from './space-conflicts.ts'

export interface ConflictsConfig {
  readonly replica: Replica
  readonly rows: RowReader
  readonly node: string
  /** The living members that hold a space, without this node. */
  holders(space: Space): readonly string[]
  event(event: ConflictEvent): void
  /** False while many deltas, or a snapshot, still have to be sent to peers. */
  isFluent?(): boolean
  /** The endpoints outside of Skein that this node can call. */
  readonly abilities?: Abilities | undefined
  workflow(event: WorkflowEvent): void
  readonly custom?: CustomFunctions | undefined
  /** How long the audit is kept. Without it, its newest lines are. */
  readonly auditMs?: number | undefined
  /** A custom function was suspended, or declared rules lost to others. */
  failed?(error: SkeinError): void
}

export type WorkflowEvent =
  /** This node has taken a job. It may begin with the job once the batch is on disk. */
  | { readonly kind: 'job'; readonly job: ConflictJob; readonly batch: number }
  /** The space has tasks for resolvers or actions. It is said again and again. */
  | { readonly kind: 'outside'; readonly space: Space }
  /** The space has groups of entries that wait for a detector of this node. */
  | { readonly kind: 'detect'; readonly space: Space }
  /**
   * Call `jobs.look` for every case of the space: a snapshot was merged, or the policies have changed. Also run the
   * scans that `space.indexes` asks for.
   */
  | { readonly kind: 'survey'; readonly space: Space }

/** The rows that `Conflicts.load` takes. */
export const findingRows: RowRange = prefixRange(localKey('finding/'))
export const pendingGroupRows: RowRange = prefixRange(pendingGroupPrefix)

/** During a storm: how often to check whether the last cases are on disk and were sent, and the longest wait for that. */
const paceMs = 5
const longestWaitMs = 1_000

export class Conflicts {
  readonly #config: ConflictsConfig
  readonly #spaces = new Map<Space, SpaceConflicts>()
  readonly #toRepair = new Set<Space>()
  #spacesVersion = -1
  #wakeAt = Infinity
  /** The batch and time of the last delta that was full of cases. */
  #full = { batch: 0, atMs: -Infinity }
  readonly jobs: ConflictJobs
  readonly audit: Audit

  constructor(config: ConflictsConfig) {
    this.#config = config
    this.audit = new Audit(config.replica, config.rows, config)
    this.jobs = new ConflictJobs({
      ...config,
      abilities: config.abilities ?? noAbilities,
      cases: (space) => this.cases(space),
      begin: (job, batch) => config.workflow({ kind: 'job', job, batch }),
      outside: (space) => config.workflow({ kind: 'outside', space }),
    })
  }

  get actions(): ReadonlySet<string> {
    return (this.#config.abilities ?? noAbilities).actions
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

  /** The other living members that hold a space. */
  holders(space: Space): readonly string[] {
    return this.#config.holders(space)
  }

  #wake(atMs: number): void {
    this.#wakeAt = Math.min(this.#wakeAt, atMs)
  }

  /** Loads one row when the node starts, after the spaces were loaded. */
  load(key: Uint8Array, value: Uint8Array): void {
    const reader = new Reader(value)
    const name = reader.string()
    const generation = reader.uint()
    const space = this.#config.replica.find(name)
    // The node stopped after the space was deleted, and before its rows were.
    if (space?.generation !== generation) return void this.#config.replica.keep(key.slice(), undefined)
    const { held, writer, groups } = this.of(space)
    if (equalBytes(key.subarray(0, pendingGroupPrefix.length), pendingGroupPrefix)) return groups.load(reader)
    const isHeld = equalBytes(key.subarray(0, heldRowPrefix.length), heldRowPrefix)
    if (!isHeld) writer.load(key, reader)
    if (!isHeld || held.load(reader)) this.#wake(-Infinity)
  }

  /** Call this when the node has loaded its rows, before any space changes: from here on their indexes are maintained. */
  start(): void {
    for (const space of this.#config.replica.spaces) this.of(space)
  }

  applied(event: Applied, nowMs: number): void {
    this.of(event.space).applied(event, nowMs)
  }

  merged(space: Space, nowMs: number): void {
    this.#spaces.get(space)?.merged(nowMs)
  }

  /**
   * Throws `entry_held` if a program's change concerns an entry that an open conflict holds, unless the change ends the
   * violation behind that conflict. Throws `constraint_violation` if it breaks an invariant.
   */
  admit(space: Space, change: ChangeSet): void {
    const { held, invariants } = this.of(space)
    const admission = invariants.admission(change)
    if (admission?.recordsEffect === true) return
    for (const { entry } of held.size === 0 ? [] : change.touched()) {
      const { key } = entry
      const id = held.holderOf(key, (known) => admission?.repairs(known) === true)
      if (id === undefined) continue
      throw new SkeinError('entry_held', `${key} is held until conflict ${id} is settled`, { key, conflict: id })
    }
    if (admission?.error !== undefined) throw admission.error
  }

  get needsRepair(): boolean {
    return this.#toRepair.size > 0
  }

  /** Call this at the end of each step, before anything reads the replica. See `DecisionRepairs`. */
  repair(wallMs: number): void {
    for (const space of this.#toRepair) {
      const repairs = space.deleted ? undefined : this.of(space).repairs
      repairs?.write(wallMs)
      if (repairs?.isPending !== true) this.#toRepair.delete(space)
    }
  }

  due(nowMs: number, wallMs: number): void {
    const { replica } = this.#config
    if (this.#spacesVersion !== replica.spacesVersion) {
      this.#spacesVersion = replica.spacesVersion
      for (const [space, conflicts] of this.#spaces) {
        if (!space.deleted) continue
        conflicts.clear()
        this.#spaces.delete(space)
        this.jobs.spaceEnded(space)
      }
      // Rules must be known before a snapshot is merged, not only when a delta arrives.
      for (const space of replica.spaces) this.of(space)
    }
    if (nowMs >= this.#wakeAt) this.#write(nowMs, wallMs)
    this.jobs.due(nowMs, wallMs)
  }

  /** Each space writes one delta at a time, so a storm in one space does not delay the others. */
  #write(nowMs: number, wallMs: number): void {
    const mustWait = this.#mustWait(nowMs)
    let next = mustWait ? nowMs + paceMs : Infinity
    for (const conflicts of this.#spaces.values()) {
      if (conflicts.write(nowMs, wallMs, mustWait)) this.#full = { batch: this.#config.replica.batch, atMs: nowMs }
      if (!mustWait) next = Math.min(next, conflicts.writer.wakeAt, conflicts.invariants.wakeAt(nowMs))
    }
    this.#wakeAt = next
  }

  /**
   * In a storm, more cases are written only when the last ones are on disk and were sent, or after `longestWaitMs`.
   * Until then the findings take less memory than cases.
   */
  #mustWait(nowMs: number): boolean {
    return nowMs < this.#full.atMs + longestWaitMs && (this.awaitsStore || this.#config.isFluent?.() === false)
  }

  get awaitsStore(): boolean {
    return this.#full.batch > this.#config.replica.storedBatch
  }
}
