/**
 * Schedules the follow-up work for a conflict: automatic resolution by a policy, calling a resolver, notifying targets,
 * and running an action. Resolvers and actions run as tasks (see `external-tasks.ts`). A notification is a job, which
 * one node performs for the whole fleet. The first live replica in rendezvous order claims it by writing a `JobStatus`
 * next to the case, and later records the outcome there. Another node takes over if no status appears, or if the
 * claiming node is gone or takes too long.
 *
 * Notifications therefore survive the loss of their node. Without crashes or partitions each is sent once; otherwise it
 * may be sent twice, under the same name.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import { covers } from '../../crdt/version-vector.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { phaseOf } from '../../tasks/task-state.ts'
import { graceMs, rendezvousRank } from '../../tasks/rendezvous.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { queueKey } from '../system-keys.ts'
import { keysOf, type Case } from '../record/case.ts'
import { jobNames, queueType, roundOf, type TriageState } from '../record/case-triage.ts'
import {
  parseJobStatus,
  setJobStatus,
  jobStatusPath,
  type JobStatus,
  type JobOutcome,
  type JobStatusUpdate,
} from '../record/job-status.ts'
import type { Severity } from '../rules/rule-interface.ts'
import { conflictGroupKey } from './notification-batching.ts'
import { actionTask, addExternalTask, externalTaskKey, readExternalTask, type ExternalTask } from './external-tasks.ts'
import type { PolicyStep } from './escalation-policy.ts'
import { isTaskEscalation, taskEntry, escalatedTaskKey } from './task-escalations.ts'
import type { SpaceCases } from './space-cases.ts'

/** The external endpoints that this node can call. */
export interface ConflictCapabilities {
  /**
   * The number of notification targets. The first target is notified of every conflict that no policy resolves. The
   * other targets are notified one after another while the conflict is overdue.
   */
  readonly targets: number
  readonly resolvers: ReadonlySet<string>
  readonly actions: ReadonlySet<string>
  readonly detectors?: ReadonlySet<string>
}

export const noCapabilities: ConflictCapabilities = { targets: 0, resolvers: new Set(), actions: new Set() }

/** A job that notifies one target. In a conflict storm, notifications with the same `group` are batched. */
export interface ConflictJob {
  readonly space: string
  /** The id of the case. */
  readonly id: string
  /** Identifies the job, and its status, among the jobs of the case. */
  readonly name: string
  readonly level: number
  readonly rule: string
  readonly severity: Severity
  readonly group: string
}

interface TrackedCase {
  readonly space: Space
  readonly id: string
  /**
   * For each job name, the time at which this node began waiting for its turn to run the job. Nodes take turns in
   * rendezvous hash order.
   */
  readonly waits: Map<string, number>
  /** Wall-clock time at which the case was first checked. */
  seenMs: number | undefined
  /** When one of the case's entries last changed, or when this node first saw that the case could be closed. */
  changedAtMs: number | undefined
  /** When to check the case next. */
  atMs: number
}

interface DueJob {
  readonly job: ConflictJob
  readonly atMs: number
}

interface JobClaim {
  readonly subject: TrackedCase
  readonly job: ConflictJob
}

interface ConflictJobsConfig {
  readonly replica: Replica
  readonly node: string
  readonly capabilities: ConflictCapabilities
  cases(space: Space): SpaceCases
  livePeers(space: Space): readonly string[]
  /** Called when this node has claimed a job. The job may start once `batch`, which records the claim, is durable. */
  begin(job: ConflictJob, batch: number): void
  /** Called when the space has tasks that call a resolver or run a compensating action. */
  externalTasks(space: Space): void
}

/** The agent and reason on deltas that write job statuses. They appear in entry histories. */
const writer = { agent: 'skein', reason: 'conflict job' }
/** Maximum cases checked in one step: a few milliseconds of work. Untuned. */
const maxChecksPerStep = 100
/** Check times are rounded up to a multiple of this, so that cases due at about the same time are handled together. */
const tickMs = 1_000
/**
 * A case closes automatically only after its entries have been unchanged for this long. Without the delay, a hot key
 * would open and close many short-lived cases. Untuned.
 */
const quietMs = 1_000
/**
 * How long a live node has to finish a job that it claimed, before another node takes over. This is longer than a call
 * takes with all its retries.
 */
const deadlineMs = 30 * 60_000
/**
 * Extra delay before this node takes over a job from a peer that appears dead. When a partition heals, the peer's job
 * claims arrive before the failure detector marks it alive again. The delay keeps this node from taking over those jobs
 * needlessly.
 */
const takeoverDelayMs = 5_000
/**
 * Maximum time for which a node postpones older jobs after it starts or resumes. It waits in order to learn whether
 * other nodes have already done them. Untuned.
 */
const maxCatchUpMs = 60_000
/** Initial backoff after a job fails on this node. It doubles each time, up to `maxBackoffMs`. */
const initialBackoffMs = 30_000
const maxBackoffMs = 5 * 60_000
/**
 * If no node starts a resolver or action task within this time, this node reports that no node provides the resolver or
 * action. The time exceeds the maximum backoff, so a node that provides it would have started the task by then.
 */
const missingMs = maxBackoffMs + 60_000

/**
 * If a policy is expected to resolve a conflict, notifications are postponed until this long after the policy is due.
 * That is enough for a resolver to respond and for its result to replicate to this node.
 */
const policyGraceMs = 60_000

export class ConflictJobs {
  readonly #config: ConflictJobsConfig
  readonly #tracked = new Map<string, TrackedCase>()
  readonly #ready = new Set<TrackedCase>()
  /** The earliest check time among the cases that are not in `#ready`. */
  #nextCheckAt = Infinity
  /** Jobs that this node has claimed since it started and not yet finished. */
  readonly #inProgress = new Map<string, ConflictJob>()
  readonly #backoffs = new Map<string, { readonly forMs: number; readonly untilMs: number }>()
  /** Jobs claimed in this step. Their statuses are written in one delta per space. */
  #claims: JobClaim[] = []
  /** When this node began catching up with its peers in each space, or undefined once it has caught up. */
  #catchUpSince = new WeakMap<Space, number | undefined>()
  /**
   * Wall-clock time at which this node started or resumed. Other nodes may already have done the jobs of any case
   * raised before this time.
   */
  #startedMs = Infinity
  /**
   * The monotonic time minus the wall-clock time, as of the last step. Backoffs are converted to monotonic time,
   * because the wall clock may go backwards.
   */
  #clockOffsetMs = 0
  wakeAt: number = Infinity

  constructor(config: ConflictJobsConfig) {
    this.#config = config
  }

  get size(): number {
    return this.#tracked.size
  }

  /** Reports whether this node has no notification targets and the space has no policies for automatic resolution. */
  isIdle(space: Space): boolean {
    return this.#config.capabilities.targets === 0 && this.#config.cases(space).escalation.policies.length === 0
  }

  /**
   * Schedules a check of the case if it may need work. This applies even to a node without notification targets or
   * policies, which must still add the tasks for compensating actions and close task escalations that have ended.
   */
  examine(space: Space, id: string, conflict?: Case): void {
    const cases = this.#config.cases(space)
    const isEscalation = conflict?.state === 'open' && isTaskEscalation(conflict)
    if (isEscalation) cases.escalations.open.set(id, [escalatedTaskKey(conflict)])
    else if (conflict !== undefined) cases.openByKey.set(id, conflict.state === 'open' ? keysOf(conflict) : none)
    const hasWork = isEscalation || !this.isIdle(space) || needsAction(conflict)
    if (hasWork || (conflict !== undefined && cases.closeReason(conflict) !== undefined)) this.watch(space, id)
  }

  /**
   * Notes a change to an entry of an open case. The case is checked once the entry has been unchanged for `quietMs`.
   */
  entryChanged(space: Space, id: string, nowMs: number): void {
    const subject = this.#track(space, id)
    subject.changedAtMs = nowMs
    if (subject.atMs <= nowMs + quietMs + tickMs) return
    this.#schedule(subject, nowMs + quietMs)
    this.wakeAt = Math.min(this.wakeAt, this.#nextCheckAt)
  }

  #track(space: Space, id: string): TrackedCase {
    let subject = this.#tracked.get(`${space.id} ${id}`)
    if (subject === undefined) {
      subject = { space, id, waits: new Map(), seenMs: undefined, changedAtMs: undefined, atMs: Infinity }
      this.#schedule(subject, Infinity)
    }
    return subject
  }

  /** Schedules an immediate check of a case that may have jobs. */
  watch(space: Space, id: string): void {
    this.#ready.add(this.#track(space, id))
    this.wakeAt = -Infinity
  }

  spaceDeleted(space: Space): void {
    for (const subject of this.#tracked.values()) if (subject.space === space) this.#forget(subject)
  }

  /**
   * Call this when the node resumes after being suspended. Other nodes may have sent notifications in the meantime, so
   * this node catches up with its peers before it runs jobs, as it does after a restart.
   */
  resumed(wallMs: number): void {
    const { frontier } = this.#config.replica
    for (const node of frontier.roster) frontier.forget(node)
    this.#catchUpSince = new WeakMap()
    this.#startedMs = wallMs
    this.#inProgress.clear()
    for (const subject of this.#tracked.values()) this.#ready.add(subject)
    this.wakeAt = -Infinity
  }

  /** Checks the cases that are due. `nowMs` is the monotonic clock. */
  due(nowMs: number, wallMs: number): void {
    this.#startedMs = Math.min(this.#startedMs, wallMs)
    this.#clockOffsetMs = nowMs - wallMs
    if (nowMs < this.wakeAt) return
    if (nowMs >= this.#nextCheckAt) this.#enqueueDue(nowMs)
    this.#claims = []
    let left = maxChecksPerStep
    for (const subject of this.#ready) {
      if (left-- === 0) break
      this.#ready.delete(subject)
      const atMs = subject.space.deleted ? undefined : this.#check(subject, nowMs, wallMs)
      if (atMs === undefined) this.#forget(subject)
      else this.#schedule(subject, atMs)
    }
    const claimsBySpace = Map.groupBy(this.#claims, ({ subject }) => subject.space)
    for (const [space, claims] of claimsBySpace) this.#claim(space, claims, nowMs, wallMs)
    this.wakeAt = this.#ready.size > 0 ? nowMs : this.#nextCheckAt
  }

  /**
   * Does whatever is due for one case: closing it, applying a policy, adding a task, or claiming notifications. Returns
   * when to check the case next, or undefined if nothing is left to do.
   */
  #check(subject: TrackedCase, nowMs: number, wallMs: number): number | undefined {
    const { space, id } = subject
    const cases = this.#config.cases(space)
    const { escalation } = cases
    const conflict = cases.read(id)
    if (conflict === undefined || !cases.isRecorded(id)) return undefined
    // A case can be closed before this node has caught up with its peers. That is safe, because a branch that arrives
    // later reopens the case, and a concurrent decision takes precedence over an automatic closure.
    const closeReason = cases.closeReason(conflict)
    if (closeReason !== undefined) {
      const dueMs = (subject.changedAtMs ??= nowMs) + (isTaskEscalation(conflict) ? 0 : quietMs)
      const atMs = this.#turnAt(subject, `end ${conflict.revision}`, id, dueMs, nowMs)
      if (atMs > nowMs) return atMs
      return tryWrite(() => cases.close(conflict, closeReason, wallMs)) && nowMs + tickMs
    }
    const triage = cases.triage(conflict, wallMs)
    if (!this.#isCurrent(space, triage.raisedAt, nowMs)) return nowMs + tickMs
    const keys = keysOf(conflict)
    const step = cases.step(conflict, triage)
    const toMonotonic = this.#monotonicOffset(subject, triage.raisedAt, nowMs, wallMs)
    let next = Infinity
    if (step.kind === 'resolve') {
      const name = `resolve ${conflict.revision}`
      const atMs = this.#turnAt(subject, name, id, step.atMs + toMonotonic, nowMs)
      if (atMs > nowMs) next = atMs
      else {
        const { policy, choice } = step
        const decision = { choice, revision: conflict.revision, agent: `policy:${policy}`, reason: `policy ${policy}` }
        // The policy's choice may be rejected as invalid for this case. The conflict then stays open, and notifications
        // are sent as usual.
        const rejection = tryWrite(() => cases.resolve(id, { ...decision, automatic: true }, wallMs))
        if (rejection === undefined) return Infinity
        if (rejection.retryable) {
          // The write was rejected temporarily, for example because the disk is slow. Restart this node's wait for its
          // turn, so that the nodes do not all retry at once.
          subject.waits.delete(name)
          next = nowMs + tickMs
        }
      }
    }
    const externalTask =
      step.kind === 'call-resolver'
        ? ({ kind: 'resolver', name: step.resolver, conflict: id, key: conflict.revision } as const)
        : actionTask(conflict)
    if (externalTask !== undefined) next = Math.min(next, this.#ensureTask(subject, externalTask, nowMs, wallMs))
    const dueJobs = this.#dueJobs(space, conflict, keys, triage, step, escalation.dueMs[conflict.severity])
    for (const due of dueJobs) {
      next = Math.min(next, this.#tryClaim(subject, { ...due, atMs: due.atMs + toMonotonic }, nowMs, wallMs))
    }
    if (conflict.state === 'closed' && next === Infinity) return undefined
    // Check again when a snooze expires, because the next notification may then be due and the policies apply again.
    if (triage.snoozed !== undefined) next = Math.min(next, triage.snoozed.untilMs + nowMs - wallMs)
    return this.isIdle(space) && !needsAction(conflict) ? undefined : next
  }

  /** Yields the jobs of a case, with the wall-clock time at which each is due. */
  *#dueJobs(
    space: Space,
    conflict: Case,
    keys: readonly string[],
    triage: TriageState,
    step: PolicyStep,
    dueMs: number,
  ): Generator<DueJob> {
    const { targets } = this.#config.capabilities
    const { id, rule, severity } = conflict
    const common = { space: space.name, id, rule, severity, group: conflictGroupKey(rule, keys) }
    if (conflict.state === 'closed') {
      const { key } = actionTask(conflict) ?? {}
      const isMissing = key !== undefined && this.#readStatus(space, id, jobNames.run(key))?.state === 'missing'
      // If no node provides the decided action, notify the operators. An action that runs and fails needs no
      // notification here, because its own task is escalated.
      if (isMissing && targets > 0) yield { job: { ...common, name: jobNames.missing(key), level: 0 }, atMs: -Infinity }
      return
    }
    if (triage.snoozed !== undefined) return
    const round = roundOf(conflict)
    const delayMs = step.kind === 'nothing' ? 0 : Math.max(step.atMs - triage.raisedAt, 0) + policyGraceMs
    const firstAt = triage.raisedAt + delayMs
    // Schedule each notification target by time alone, so that an unreachable target does not prevent later targets
    // from being notified.
    for (let level = 0; level < targets; level++) {
      yield {
        job: { ...common, name: jobNames.notify(level, round), level },
        atMs: level === 0 ? firstAt : Math.max(firstAt, triage.dueAt + (level - 1) * dueMs),
      }
    }
  }

  /**
   * Ensures that the task for a resolver or action exists; any node may add it. If no live node starts the task, sets
   * the job's status to `missing`. Returns when to check next, or Infinity if no check is scheduled.
   */
  #ensureTask(subject: TrackedCase, task: ExternalTask, nowMs: number, wallMs: number): number {
    const { space, id } = subject
    const name = task.kind === 'action' ? jobNames.run(task.key) : jobNames.ask(task.name, task.key)
    const existing = readExternalTask(space, task)
    const phase = existing && phaseOf(existing).kind
    if (phase === 'open' || phase === 'running') this.#config.externalTasks(space)
    const jobStatus = this.#readStatus(space, id, name)
    if (isTerminal(jobStatus) || phase === 'done' || phase === 'cancelled' || phase === 'escalated') return Infinity
    if (phase === 'running') return nowMs + missingMs
    const extraMs = existing === undefined ? 0 : missingMs
    const turnMs = this.#turnAt(subject, `${name} ${existing?.attempts.length}`, id, nowMs, nowMs) + extraMs
    if (turnMs > nowMs) return turnMs
    const rejection = tryWrite(() => {
      this.#config.replica.transact(space, { nowMs: wallMs, ...writer }, (change) => {
        if (existing === undefined) return addExternalTask(taskEntry(change, space, externalTaskKey(task)), task)
        const update: JobStatusUpdate = { name, node: this.#config.node, state: 'missing', result: task.name }
        change.run(space.entry(queueKey(id)), queueType, setJobStatus, { update })
      })
    })
    return rejection === undefined && existing !== undefined ? Infinity : nowMs + tickMs
  }

  /**
   * Claims a job if it is due and it is this node's turn. Returns when to check next, or Infinity if no check is
   * scheduled.
   */
  #tryClaim(subject: TrackedCase, { job, atMs }: DueJob, nowMs: number, wallMs: number): number {
    const { space, id, waits } = subject
    const { name } = job
    const { node } = this.#config
    const jobStatus = this.#readStatus(space, id, name)
    if (isTerminal(jobStatus)) return Infinity
    const dueMs = Math.max(atMs, this.#backoffs.get(jobKey(job))?.untilMs ?? -Infinity)
    if (dueMs > nowMs) return dueMs
    if (jobStatus?.node === node) {
      // This node has already claimed the job. If the job is not running, the node restarted before it recorded a
      // result, so start the job again.
      if (!this.#inProgress.has(jobKey(job))) this.#begin(job, 0)
      return Infinity
    }
    // `wait` names the timer that measures how long this node has waited for its turn. A takeover from another node
    // gets its own timer, so that its wait starts from zero.
    const wait = jobStatus === undefined ? name : `${name} ${jobStatus.node}`
    if (jobStatus !== undefined && !this.#isLost(space, jobStatus, wallMs)) {
      waits.delete(name)
      waits.delete(wait)
      return nowMs + graceMs
    }
    const rendezvous = `${space.name} ${job.level} ${job.group}`
    const turnMs =
      this.#turnAt(subject, wait, rendezvous, dueMs, nowMs) + (jobStatus === undefined ? 0 : takeoverDelayMs)
    if (turnMs > nowMs) return turnMs
    this.#claims.push({ subject, job })
    return Infinity
  }

  #isLost(space: Space, { at, node }: JobStatus, wallMs: number): boolean {
    return at + deadlineMs <= wallMs || !this.#config.livePeers(space).includes(node)
  }

  /**
   * Returns the time at which this node may perform a job that is due. The node that ranks first in rendezvous hash
   * order may act immediately. Every other node waits `graceMs` for each node ahead of it.
   */
  #turnAt({ space, waits }: TrackedCase, name: string, rendezvous: string, dueMs: number, nowMs: number): number {
    if (dueMs > nowMs) return dueMs
    let from = waits.get(name)
    if (from === undefined) waits.set(name, (from = nowMs))
    return from + graceMs * rendezvousRank(this.#config.node, this.#config.livePeers(space), rendezvous)
  }

  /**
   * Returns the offset that converts a case's wall-clock times to this node's monotonic time. `sinceMs` is when the
   * case was raised, by the clock of the node that raised it. If that clock runs ahead, `sinceMs` may be later than the
   * time at which this node first checked the case. The offset then treats the case as raised at the time of that first
   * check.
   */
  #monotonicOffset(subject: TrackedCase, sinceMs: number, nowMs: number, wallMs: number): number {
    return nowMs - wallMs - Math.max(0, sinceMs - (subject.seenMs ??= wallMs))
  }

  /**
   * Reports whether this node is up to date enough to run the jobs of a case raised at `sinceMs`. If the case predates
   * this node's start, other nodes may already have run them. The node must then first catch up with the live members,
   * but it waits at most `maxCatchUpMs`.
   */
  #isCurrent(space: Space, sinceMs: number, nowMs: number): boolean {
    return sinceMs >= this.#startedMs || this.#hasCaughtUp(space, nowMs)
  }

  #hasCaughtUp(space: Space, nowMs: number): boolean {
    const fromMs = this.#catchUpSince.has(space) ? this.#catchUpSince.get(space) : nowMs
    if (fromMs === undefined) return true
    const { frontier } = this.#config.replica
    const awaited = frontier.waitedFor(space.id)
    const livePeers = this.#config.livePeers(space).filter((node) => awaited.includes(node as NodeId))
    const isCovered = (node: string): boolean => {
      const theirs = frontier.vectorOf(space.id, node as NodeId)
      return theirs !== undefined && [...theirs].every(([origin, seq]) => covers(space.vector, { origin, seq }))
    }
    const isOver =
      nowMs >= fromMs + maxCatchUpMs || awaited.length === 0 || (livePeers.length > 0 && livePeers.every(isCovered))
    this.#catchUpSince.set(space, isOver ? undefined : fromMs)
    return isOver
  }

  /** Records the outcome of those jobs that this node still owns. Returns the last batch written. */
  finish(jobs: readonly ConflictJob[], { kind, result }: JobOutcome, wallMs: number): number {
    const { replica, node } = this.#config
    const state = kind === 'retrying' ? undefined : kind
    let batch = 0
    for (const [name, spaceJobs] of Map.groupBy(jobs, ({ space }) => space)) {
      const space = replica.find(name)
      if (space === undefined) continue
      const owned = spaceJobs.filter((job) => this.#readStatus(space, job.id, job.name)?.node === node)
      if (state === undefined) this.#backOff(owned, wallMs + this.#clockOffsetMs)
      for (let at = 0; at < owned.length; at += limits.casesPerDelta) {
        const chunk = owned.slice(at, at + limits.casesPerDelta)
        batch = this.#write(space, chunk, { state, node, result }, wallMs)
      }
      // Remove the jobs from `#inProgress` only after their outcome is written. If the write throws, the jobs stay
      // listed, which prevents this node from running them again.
      for (const job of spaceJobs) {
        this.#inProgress.delete(jobKey(job))
        this.examine(space, job.id)
      }
    }
    return batch
  }

  #write(space: Space, jobs: readonly ConflictJob[], update: Omit<JobStatusUpdate, 'name'>, wallMs: number): number {
    const { batch } = this.#config.replica.transact(space, { nowMs: wallMs, ...writer }, (change) => {
      for (const { id, name } of jobs) {
        change.run(space.entry(queueKey(id)), queueType, setJobStatus, { update: { name, ...update } })
      }
    })
    return batch
  }

  #backOff(jobs: readonly ConflictJob[], nowMs: number): void {
    for (const [key, { untilMs }] of this.#backoffs) if (untilMs + maxBackoffMs < nowMs) this.#backoffs.delete(key)
    for (const key of jobs.map(jobKey)) {
      const forMs = Math.min(2 * (this.#backoffs.get(key)?.forMs ?? initialBackoffMs / 2), maxBackoffMs)
      this.#backoffs.set(key, { forMs, untilMs: nowMs + forMs })
    }
  }

  /** Reports whether this node still owns the job and should run it now. */
  isOwn(job: ConflictJob): boolean {
    const space = this.#config.replica.find(job.space)
    const jobStatus = space && this.#readStatus(space, job.id, job.name)
    return jobStatus?.state === 'taken' && jobStatus.node === this.#config.node && this.#inProgress.has(jobKey(job))
  }

  #readStatus(space: Space, id: string, name: string): JobStatus | undefined {
    return parseJobStatus(name, space.entry(queueKey(id)).cells(queueType.id).get(jobStatusPath(name)))
  }

  #claim(space: Space, claims: readonly JobClaim[], nowMs: number, wallMs: number): void {
    const jobs = claims.map(({ job }) => job)
    const rejection = tryWrite(() => {
      const batch = this.#write(space, jobs, { state: 'taken', node: this.#config.node }, wallMs)
      for (const job of jobs) this.#begin(job, batch)
    })
    if (rejection !== undefined) for (const { subject } of claims) this.#schedule(subject, nowMs + tickMs)
  }

  #begin(job: ConflictJob, batch: number): void {
    this.#inProgress.set(jobKey(job), job)
    this.#config.begin(job, batch)
  }

  #schedule(subject: TrackedCase, atMs: number): void {
    this.#tracked.set(`${subject.space.id} ${subject.id}`, subject)
    subject.atMs = Math.ceil(atMs / tickMs) * tickMs
    this.#nextCheckAt = Math.min(this.#nextCheckAt, subject.atMs)
  }

  #enqueueDue(nowMs: number): void {
    this.#nextCheckAt = Infinity
    for (const subject of this.#tracked.values()) {
      if (subject.atMs <= nowMs) this.#ready.add(subject)
      else this.#nextCheckAt = Math.min(this.#nextCheckAt, subject.atMs)
    }
  }

  #forget(subject: TrackedCase): void {
    this.#tracked.delete(`${subject.space.id} ${subject.id}`)
    this.#ready.delete(subject)
  }
}

/** Runs a write and returns the error if it is rejected, for example because the disk is behind. */
export function tryWrite(write: () => void): SkeinError | undefined {
  try {
    write()
    return undefined
  } catch (error) {
    if (error instanceof SkeinError) return error
    throw error
  }
}

export function jobKey({ space, id, name }: ConflictJob): string {
  return `${space} ${id} ${name}`
}

function needsAction(conflict: Case | undefined): boolean {
  return conflict?.state === 'closed' && conflict.decisions.at(-1)?.choice.kind === 'compensate'
}

/** Reports whether a job is done, has failed, or cannot be run by any node. */
function isTerminal(jobStatus: JobStatus | undefined): boolean {
  return jobStatus !== undefined && jobStatus.state !== 'taken'
}
