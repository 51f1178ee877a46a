/** The callbacks of a node. The daemon turns them into log lines and metrics. */
import type { SkeinError } from '../base/errors.ts'
import type { AppliedDelta } from '../replica/replica.ts'
import type { ScrubReport } from '../store/store-interface.ts'
import type { TransportEvent } from '../transport/transport-interface.ts'
import type { Commit } from './driver/group-commit.ts'
import type { MachineEvent, MetricsHooks } from './machine/input-output.ts'
import type { SchedulerStep } from './driver/fair-scheduler.ts'
import type { DriverObserver } from './driver/driver.ts'

/** The state of a model that a plugin runs on this host. */
export type ModelStatus = { readonly model: string } & (
  | { readonly state: 'loading'; readonly download?: { readonly loadedBytes: number; readonly totalBytes: number } }
  | { readonly state: 'ready' }
  | { readonly state: 'failed'; readonly reason: string }
)

/** Callbacks for everything that can be logged or measured. An absent callback costs nothing. */
export interface Observer extends MetricsHooks, DriverObserver {
  /** A delta was applied. `batch` is the number of the commit batch that will store it. */
  applied?(event: AppliedDelta, batch: number): void
  committed?(commit: Commit): void
  /**
   * Called when the store starts or stops rejecting writes. When it starts, `error` is the reason. When it accepts
   * writes again, `error` is undefined.
   */
  storeRejecting?(error: SkeinError | undefined): void
  /** One caller of the fair scheduler ran for `ms` without yielding, and blocked all other callers. */
  slowStep?(step: SchedulerStep, ms: number): void
  /** Events for a watcher were dropped, because it read too slowly. */
  watcherFellBehind?(): void
  event?(event: MachineEvent): void
  /** A connection between nodes was rejected, or ended with an error. */
  transportEvent?(event: TransportEvent): void
  /** A scrub has read back and verified some files, or the whole store. */
  scrubbed?(report: ScrubReport): void
  /** A clean-up has failed, so deleted data stays in the store's files until a retry succeeds. */
  cleanUpFailed?(error: SkeinError): void
  /** A model that runs on this host has changed its state, or its download has made progress. */
  localModelChanged?(status: ModelStatus): void
  /** The node has stopped writing, because its state in memory can no longer be trusted. */
  broken?(error: unknown): void
}
