/** The callbacks of a node. `observer.ts` turns them into log lines and metrics. */
import type { SkeinError } from '../base/errors.ts'
import type { AppliedDelta } from '../replica/replica.ts'
import type { ScrubReport } from '../store/store.ts'
import type { DriftObserver } from './drift-watch.ts'
import type { Commit } from './storage/commits.ts'
import type { MetricsHooks } from './machine/figures.ts'
import type { ArbiterStatus } from './fleet/checked-arbiter.ts'
import type { MachineEvent } from './machine/input-output.ts'
import type { SchedulerStep } from './common-turn.ts'
import type { LinkFault } from './network.ts'
import type { TaskEnd } from './tasks/space-tasks.ts'
import type { JobReport } from './conflicts/workflow-driver.ts'

/** Callbacks for everything that can be logged or measured. An absent callback costs nothing. */
export interface Observer extends MetricsHooks, DriftObserver {
  /** `batch` is the batch that will store the delta. */
  applied?(event: AppliedDelta, batch: number): void
  committed?(commit: Commit): void
  /** The store is rejecting writes with this error or, if it is undefined, accepts them again. */
  refusing?(error: SkeinError | undefined): void
  /** The machine took a step. */
  stepped?(seconds: number): void
  /** The event loop lag, measured twice a second. */
  late?(lagMs: number): void
  /** A long step blocked all other callers. */
  tookLong?(step: SchedulerStep, ms: number): void
  /** Events for a watcher were dropped, because it read too slowly. */
  watcherFellBehind?(): void
  event?(event: MachineEvent): void
  /** A conflict job (a notification, resolver call or action) completed or failed. */
  errand?(report: JobReport): void
  /** An arbiter request received a response, or failed. */
  arbiterAsked?(outcome: 'answered' | 'failed'): void
  arbiterChanged?(status: ArbiterStatus): void
  /** An attempt at a task ended through this node, or was lost. */
  taskEnded?(name: string, end: TaskEnd): void
  /** A task was assigned to a worker after waiting for `waitedMs`. */
  taskTaken?(name: string, waitedMs: number): void
  /** Files, or the whole store, were read back and checked. */
  scrubbed?(report: ScrubReport): void
  fault?(fault: LinkFault): void
  linkFailed?(address: string, error: SkeinError): void
  /** The node has stopped writing, because its state in memory can no longer be trusted. */
  broken?(error: unknown): void
}
