/**
 * Schedules the follow-up work for a conflict: automatic resolution by a policy, calling a resolver, notifying targets,
 * and running an action. Resolvers and actions run as tasks (see `outside-tasks.ts`). A notification is a job, which
 * one node performs for the whole fleet. The first live replica in rendezvous order claims it by writing a job status
 * (`JobMark`) next to the case, and later records the outcome there. Another node takes over if no status appears, or
 * if the claiming node is gone or takes too long.
 *
 * Notifications therefore survive the loss of their node. Without crashes or partitions each is sent once; otherwise it
 * may be sent twice, under the same name.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { covers } from '../../crdt/dot.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { phaseOf } from '../../tasks/phase.ts'
import { graceMs, rendezvousRank } from '../../tasks/rotation.ts'
import type { NodeId } from '../../wire/frame.ts'
import { queueKey } from '../keys.ts'
import { keysOf, type Case } from '../record/case.ts'
import { jobNames, queueType, roundOf, type Handling } from '../record/case-queue.ts'
import {
  markIn,
  markOperation,
  markPath,
  type JobMark,
  type JobOutcome,
  type JobStatusUpdate,
} from '../record/marks.ts'
import type { Severity } from '../rules/rule.ts'
import { conflictGroupKey } from './notice-groups.ts'
import { actionTask, addOutside, outsideKey, readOutside, type OutsideTask } from './outside-tasks.ts'
import type { PolicyStep } from './policy.ts'
import { isTaskEscalation, taskEntry, escalatedTaskKey } from './questions.ts'
import type { SpaceCases } from './space-cases.ts'

/** The external endpoints that this node can call. */
export interface ConflictCapabilities {
  /**
   * The number of notification targets. The first is notified of a conflict unless a policy resolves it. The others are
   * notified in sequence while it is overdue.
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
  /** When this node began waiting for its turn, by job name. */
  readonly waits: Map<string, number>
  /** Wall-clock time at which the case was first checked. */
  seenMs: number | undefined
  /** When one of its entries last changed, or when the conflict was first seen to have ended. */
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
  readonly abilities: ConflictCapabilities
  cases(space: Space): SpaceCases
  holders(space: Space): readonly string[]
  /** Called when this node has claimed a job. The job may start once that batch is durable. */
  begin(job: ConflictJob, batch: number): void
  /** The space has tasks for resolvers or actions. */
  outside(space: Space): void
}

/**
 * Attribution of the deltas that write job statuses. Earlier versions write the same values, and histories show them.
 */
const writer = { agent: 'skein', reason: 'errand' }
/** Maximum cases checked in one step: a few milliseconds of work. Untuned. */
const maxChecksPerStep = 100
/** Check times are rounded up to a multiple of this, so that cases due at about the same time are handled together. */
const tickMs = 1_000
/** A case closes only after its entries were unchanged for this long, so a hot key keeps one case instead of making many. Untuned. */
const quietMs = 1_000
/** How long a live node has to finish a job that it claimed. Longer than all retries of a call. */
const deadlineMs = 30 * 60_000
/**
 * Extra delay before taking over from a dead node. After a partition, its job statuses arrive before it is considered
 * alive again.
 */
const takeoverDelayMs = 5_000
/** Maximum time for which a starting or resuming node waits to learn what other nodes have done. Untuned. */
const maxCatchUpMs = 60_000
/** Initial backoff after a job fails on this node. It doubles each time, up to `maxBackoffMs`. */
const initialBackoffMs = 30_000
const maxBackoffMs = 5 * 60_000
/** By this time any node that has the resolver or action would have started it, even one that was backing off. */
const missingMs = maxBackoffMs + 60_000

/**
 * Targets are notified this long after a policy should have resolved the conflict. That is enough for a resolver to
 * respond and for its result to replicate to this node.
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
  /** Wall-clock time at which this node started or resumed. Older jobs may already have been done elsewhere. */
  #startedMs = Infinity
  /** The monotonic clock minus the wall clock, which may go backwards. */
  #clockOffsetMs = 0
  wakeAt: number = Infinity

  constructor(config: ConflictJobsConfig) {
    this.#config = config
  }

  get size(): number {
    return this.#tracked.size
  }

  /** Reports whether this node has no targets to notify and the space has no policies. */
  isIdle(space: Space): boolean {
    return this.#config.abilities.targets === 0 && this.#config.cases(space).workflow.policies.length === 0
  }

  /**
   * Schedules a check of the case if it may need work. Every node watches a decision to run an action, and every node
   * can close a task escalation.
   */
  look(space: Space, id: string, conflict?: Case): void {
    const cases = this.#config.cases(space)
    const isEscalation = conflict?.state === 'open' && isTaskEscalation(conflict)
    if (isEscalation) cases.questions.open.set(id, [escalatedTaskKey(conflict)])
    else if (conflict !== undefined) cases.openByKey.set(id, conflict.state === 'open' ? keysOf(conflict) : none)
    const hasWork = isEscalation || !this.isIdle(space) || needsAction(conflict)
    if (hasWork || (conflict !== undefined && cases.endedBecause(conflict) !== undefined)) this.watch(space, id)
  }

  /** Notes a change to an entry of an open case. The case is checked once the entry has been quiet for a while. */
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

  spaceEnded(space: Space): void {
    for (const subject of this.#tracked.values()) if (subject.space === space) this.#forget(subject)
  }

  /**
   * Handles resumption after the node was suspended. As after a start, its state is stale, and other nodes may have
   * notified the targets by now.
   */
  cameBack(wallMs: number): void {
    const { cut } = this.#config.replica
    for (const node of cut.roster) cut.forget(node)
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

  /** Advances one case. Returns when to check it next, or undefined if nothing is left to do. */
  #check(subject: TrackedCase, nowMs: number, wallMs: number): number | undefined {
    const { space, id } = subject
    const cases = this.#config.cases(space)
    const { workflow } = cases
    const conflict = cases.read(id)
    if (conflict === undefined || !cases.isOnRecord(id)) return undefined
    // Closing need not wait for catch-up: a branch that arrives later reopens the case, and a concurrent decision takes
    // precedence.
    const endedBecause = cases.endedBecause(conflict)
    if (endedBecause !== undefined) {
      const dueMs = (subject.changedAtMs ??= nowMs) + (isTaskEscalation(conflict) ? 0 : quietMs)
      const atMs = this.#turnAt(subject, `end ${conflict.revision}`, id, dueMs, nowMs)
      if (atMs > nowMs) return atMs
      return tryWrite(() => cases.close(conflict, endedBecause, wallMs)) && nowMs + tickMs
    }
    const handling = cases.handling(conflict, wallMs)
    if (!this.#isCurrent(space, handling.raisedAt, nowMs)) return nowMs + tickMs
    const keys = keysOf(conflict)
    const step = cases.step(conflict, handling)
    const toMonotonic = this.#monotonicOffset(subject, handling.raisedAt, nowMs, wallMs)
    let next = Infinity
    if (step.kind === 'settle') {
      const name = `settle ${conflict.revision}`
      const atMs = this.#turnAt(subject, name, id, step.atMs + toMonotonic, nowMs)
      if (atMs > nowMs) next = atMs
      else {
        const { policy, choice } = step
        const decision = { choice, revision: conflict.revision, agent: `policy:${policy}`, reason: `policy ${policy}` }
        // The choice may not apply to this case, in which case targets are notified as usual.
        const rejection = tryWrite(() => cases.resolve(id, { ...decision, automatic: true }, wallMs))
        if (rejection === undefined) return Infinity
        if (rejection.retryable) {
          // The disk is behind. Restart the staggered wait later, so that one node tries first.
          subject.waits.delete(name)
          next = nowMs + tickMs
        }
      }
    }
    const externalTask =
      step.kind === 'ask'
        ? ({ what: 'resolver', name: step.resolver, conflict: id, key: conflict.revision } as const)
        : actionTask(conflict)
    if (externalTask !== undefined) next = Math.min(next, this.#ensureTask(subject, externalTask, nowMs, wallMs))
    const dueJobs = this.#dueJobs(space, conflict, keys, handling, step, workflow.dueMs[conflict.severity])
    for (const due of dueJobs) {
      next = Math.min(next, this.#tryClaim(subject, { ...due, atMs: due.atMs + toMonotonic }, nowMs, wallMs))
    }
    if (conflict.state === 'settled' && next === Infinity) return undefined
    // When a snooze expires, the next target may be due, and policies are evaluated again.
    if (handling.snoozed !== undefined) next = Math.min(next, handling.snoozed.untilMs + nowMs - wallMs)
    return this.isIdle(space) && !needsAction(conflict) ? undefined : next
  }

  /** Yields the jobs of a case, with the wall-clock time at which each is due. */
  *#dueJobs(
    space: Space,
    conflict: Case,
    keys: readonly string[],
    handling: Handling,
    step: PolicyStep,
    dueMs: number,
  ): Generator<DueJob> {
    const { targets } = this.#config.abilities
    const { id, rule, severity } = conflict
    const common = { space: space.name, id, rule, severity, group: conflictGroupKey(rule, keys) }
    if (conflict.state === 'settled') {
      const { key } = actionTask(conflict) ?? {}
      const isMissing = key !== undefined && this.#readStatus(space, id, jobNames.run(key))?.state === 'missing'
      // No node can execute the decision, so operators must be notified. An action that fails is escalated by its own
      // task.
      if (isMissing && targets > 0) yield { job: { ...common, name: jobNames.missing(key), level: 0 }, atMs: -Infinity }
      return
    }
    if (handling.snoozed !== undefined) return
    const round = roundOf(conflict)
    const delayMs = step.kind === 'nothing' ? 0 : Math.max(step.atMs - handling.raisedAt, 0) + policyGraceMs
    const firstAt = handling.raisedAt + delayMs
    // An unreachable target does not prevent later targets from being notified.
    for (let level = 0; level < targets; level++) {
      yield {
        job: { ...common, name: jobNames.notify(level, round), level },
        atMs: level === 0 ? firstAt : Math.max(firstAt, handling.dueAt + (level - 1) * dueMs),
      }
    }
  }

  /**
   * Ensures that the task for a resolver or action exists; any node may add it. If no live node works on it, records
   * that on the conflict. Returns when to check next, or Infinity if no check is scheduled.
   */
  #ensureTask(subject: TrackedCase, task: OutsideTask, nowMs: number, wallMs: number): number {
    const { space, id } = subject
    const name = task.what === 'action' ? jobNames.run(task.key) : jobNames.ask(task.name, task.key)
    const existing = readOutside(space, task)
    const phase = existing && phaseOf(existing).kind
    if (phase === 'open' || phase === 'running') this.#config.outside(space)
    const mark = this.#readStatus(space, id, name)
    if (isTerminal(mark) || phase === 'done' || phase === 'dropped' || phase === 'asking') return Infinity
    if (phase === 'running') return nowMs + missingMs
    // Version 0.2 does this work without a task.
    if (existing === undefined && mark !== undefined && !this.#isLost(space, mark, wallMs)) return nowMs + graceMs
    const extraMs = existing === undefined ? 0 : missingMs
    const turnMs = this.#turnAt(subject, `${name} ${existing?.attempts.length}`, id, nowMs, nowMs) + extraMs
    if (turnMs > nowMs) return turnMs
    const rejection = tryWrite(() => {
      this.#config.replica.transact(space, { nowMs: wallMs, ...writer }, (change) => {
        if (existing === undefined) addOutside(taskEntry(change, space, outsideKey(task)), task)
        // The status keeps nodes of version 0.2 from doing the work as well.
        const status =
          existing === undefined ? ({ state: 'taken' } as const) : ({ state: 'missing', result: task.name } as const)
        const marking: JobStatusUpdate = { name, node: this.#config.node, ...status }
        change.run(space.entry(queueKey(id)), queueType, markOperation, { marking })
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
    const mark = this.#readStatus(space, id, name)
    if (isTerminal(mark)) return Infinity
    const dueMs = Math.max(atMs, this.#backoffs.get(jobKey(job))?.untilMs ?? -Infinity)
    if (dueMs > nowMs) return dueMs
    if (mark?.node === node) {
      // This node claimed the job before a restart and recorded no result.
      if (!this.#inProgress.has(jobKey(job))) this.#begin(job, 0)
      return Infinity
    }
    // The wait to take over from a lost node is counted separately.
    const wait = mark === undefined ? name : `${name} ${mark.node}`
    if (mark !== undefined && !this.#isLost(space, mark, wallMs)) {
      waits.delete(name)
      waits.delete(wait)
      return nowMs + graceMs
    }
    const rendezvous = `${space.name} ${job.level} ${job.group}`
    const turnMs = this.#turnAt(subject, wait, rendezvous, dueMs, nowMs) + (mark === undefined ? 0 : takeoverDelayMs)
    if (turnMs > nowMs) return turnMs
    this.#claims.push({ subject, job })
    return Infinity
  }

  #isLost(space: Space, { at, node }: JobMark, wallMs: number): boolean {
    return at + deadlineMs <= wallMs || !this.#config.holders(space).includes(node)
  }

  /**
   * Returns the time of this node's turn: immediately if it ranks first in rendezvous order, otherwise `graceMs` later
   * for each node ahead of it.
   */
  #turnAt({ space, waits }: TrackedCase, name: string, rendezvous: string, dueMs: number, nowMs: number): number {
    if (dueMs > nowMs) return dueMs
    let from = waits.get(name)
    if (from === undefined) waits.set(name, (from = nowMs))
    return from + graceMs * rendezvousRank(this.#config.node, this.#config.holders(space), rendezvous)
  }

  /**
   * Returns the offset that converts wall-clock time to monotonic time. A timestamp from a clock that runs ahead is
   * treated as the time of the first check.
   */
  #monotonicOffset(subject: TrackedCase, sinceMs: number, nowMs: number, wallMs: number): number {
    return nowMs - wallMs - Math.max(0, sinceMs - (subject.seenMs ??= wallMs))
  }

  /**
   * Reports whether this node knows what other nodes did before it started. It waits to catch up with the live members,
   * but only for `maxCatchUpMs`.
   */
  #isCurrent(space: Space, sinceMs: number, nowMs: number): boolean {
    return sinceMs >= this.#startedMs || this.#hasCaughtUp(space, nowMs)
  }

  #hasCaughtUp(space: Space, nowMs: number): boolean {
    const fromMs = this.#catchUpSince.has(space) ? this.#catchUpSince.get(space) : nowMs
    if (fromMs === undefined) return true
    const { cut } = this.#config.replica
    const awaited = cut.waitedFor(space.id)
    const livePeers = this.#config.holders(space).filter((node) => awaited.includes(node as NodeId))
    const isCovered = (node: string): boolean => {
      const theirs = cut.vectorOf(space.id, node as NodeId)
      return theirs !== undefined && [...theirs].every(([origin, seq]) => covers(space.vector, { origin, seq }))
    }
    const isOver =
      nowMs >= fromMs + maxCatchUpMs || awaited.length === 0 || (livePeers.length > 0 && livePeers.every(isCovered))
    this.#catchUpSince.set(space, isOver ? undefined : fromMs)
    return isOver
  }

  /** Records the outcome of those jobs that this node still owns. Returns the last batch written. */
  back(jobs: readonly ConflictJob[], { kind, result }: JobOutcome, wallMs: number): number {
    const { replica, node } = this.#config
    const state = kind === 'given-up' ? undefined : kind
    let batch = 0
    for (const [name, spaceJobs] of Map.groupBy(jobs, ({ space }) => space)) {
      const space = replica.find(name)
      if (space === undefined) continue
      const owned = spaceJobs.filter((job) => this.#readStatus(space, job.id, job.name)?.node === node)
      if (state === undefined) this.#backOff(owned, wallMs + this.#clockOffsetMs)
      for (let at = 0; at < owned.length; at += limits.casesAtOnce) {
        const chunk = owned.slice(at, at + limits.casesAtOnce)
        batch = this.#write(space, chunk, { state, node, result }, wallMs)
      }
      // Release the jobs only now: a job whose result could not be written must not start again.
      for (const job of spaceJobs) {
        this.#inProgress.delete(jobKey(job))
        this.look(space, job.id)
      }
    }
    return batch
  }

  #write(space: Space, jobs: readonly ConflictJob[], marking: Omit<JobStatusUpdate, 'name'>, wallMs: number): number {
    const { batch } = this.#config.replica.transact(space, { nowMs: wallMs, ...writer }, (change) => {
      for (const { id, name } of jobs) {
        change.run(space.entry(queueKey(id)), queueType, markOperation, { marking: { name, ...marking } })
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
    const mark = space && this.#readStatus(space, job.id, job.name)
    return mark?.state === 'taken' && mark.node === this.#config.node && this.#inProgress.has(jobKey(job))
  }

  #readStatus(space: Space, id: string, name: string): JobMark | undefined {
    return markIn(name, space.entry(queueKey(id)).cells(queueType.id).get(markPath(name)))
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
  return conflict?.state === 'settled' && conflict.decisions.at(-1)?.choice.kind === 'compensate'
}

/** Reports whether a job is done, has failed, or cannot be run by any node. */
function isTerminal(mark: JobMark | undefined): boolean {
  return mark !== undefined && mark.state !== 'taken'
}
