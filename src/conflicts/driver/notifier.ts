/**
 * Sends conflict notifications to targets on behalf of the whole fleet. `src/conflicts/resolve/conflict-jobs.ts`
 * assigns jobs to nodes; this driver executes them and reports the outcome. No job starts before the record that
 * assigns it to this node is durable. Resolvers and actions run as tasks; see `conflict-task-worker.ts`.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { ModuleLoadError } from '../../base/lazy-module.ts'
import type { Conflict } from '../resolve/evidence.ts'
import { NotificationQueue } from '../resolve/notification-queue.ts'
import type { Conflicts } from '../replica-conflict-manager.ts'
import type { ConflictJob } from '../resolve/conflict-jobs.ts'
import type { JobOutcome } from '../record/job-status.ts'
import type { Space } from '../../replica/space.ts'
import type { ConflictHistoryItem } from './conflicts-api.ts'
import { EndpointCaller, defaultCallLimits } from '../../egress/retrying-caller.ts'
import { RequestTooLarge } from '../../egress/call-endpoint.ts'
import { nextTurn } from '../../node/driver/group-commit.ts'
import type { Endpoints, JobReport, NotificationTarget } from './endpoints.ts'
import { maxMessageBytes, MessageDraft, type Message } from './notification-message.ts'

export interface NotifierHost {
  readonly conflicts: Conflicts
  readonly endpoints: Endpoints
  now(): number
  find(name: string): Space | undefined
  /** Returns the changes made to a conflict's entries shortly before and after the conflict. */
  history(space: string, id: string): Promise<readonly ConflictHistoryItem[]>
  /** Resolves when the batch is on disk. */
  stored(batch: number): Promise<void>
  wrote(): void
  /** Wakes the state machine when it has work to do. */
  step(): void
  jobEnded(report: JobReport): void
}

/** Maximum concurrent calls of one target. */
const maxConcurrentCalls = 4
/** The jobs that are read or written in one turn of the event loop: a few milliseconds of work. */
const jobsPerTurn = 10
/** The delay before a read or a write is tried again after a failure. */
const retryMs = 1_000

export class ConflictNotifier {
  readonly #host: NotifierHost
  readonly #stop = new AbortController()
  readonly #senders: readonly TargetSender[]

  constructor(host: NotifierHost) {
    this.#host = host
    this.#senders = host.endpoints.targets.map(
      (target, level) => new TargetSender(host, target, level, this.#stop.signal),
    )
  }

  /** Stops sending. Unfinished jobs are done by other nodes, or by this node after its next start. */
  stop(): void {
    this.#stop.abort(new SkeinError('closed', 'the node is closed'))
  }

  /** Sends the notification of a job, once `batch`, which records the claim, is stored. */
  async enqueue(job: ConflictJob, batch: number): Promise<void> {
    if (batch > 0) {
      this.#host.wrote()
      try {
        await this.#host.stored(batch)
      } catch {
        // This node's claim on the job could not be stored. Another node will take over the job.
        return
      }
    }
    this.#senders[job.level]?.add(job)
  }
}

/** Sends the messages of one target, at the pace of its queue. */
class TargetSender {
  readonly #host: NotifierHost
  readonly #name: string
  readonly #level: number
  readonly #stop: AbortSignal
  readonly #caller: EndpointCaller
  readonly #queue: NotificationQueue
  /** Halved when the target rejects a message as too large, until the storm is over. */
  #maxBytes = maxMessageBytes
  #calls = 0
  #isRunning = false

  constructor(host: NotifierHost, { name, endpoint }: NotificationTarget, level: number, stop: AbortSignal) {
    const { limits, notificationRate } = host.endpoints
    this.#host = host
    this.#name = name
    this.#level = level
    this.#stop = stop
    this.#caller = new EndpointCaller(endpoint, { ...defaultCallLimits, ...limits }, () => host.now())
    this.#queue = new NotificationQueue(notificationRate)
  }

  add(job: ConflictJob): void {
    if (this.#calls === 0 && this.#queue.isRested(performance.now())) this.#maxBytes = maxMessageBytes
    this.#queue.add(job, performance.now())
    void this.#run()
  }

  /** Composes one message after another, for as long as jobs wait and the target has room for a further call. */
  async #run(): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    while (!this.#stop.aborted && this.#calls < maxConcurrentCalls) {
      const { readyAtMs } = this.#queue
      if (readyAtMs === Infinity) break
      await this.#pause(Math.max(readyAtMs - performance.now(), 1))
      const message = await this.#compose(this.#queue.select(performance.now()))
      if (message !== undefined) void this.#send(message)
    }
    this.#isRunning = false
  }

  /** Returns a message about the first of these jobs, and ends those among them that need none. */
  async #compose(jobs: readonly ConflictJob[]): Promise<Message | undefined> {
    const { consoleUrl } = this.#host.endpoints
    const draft = new MessageDraft({ target: this.#name, level: this.#level, consoleUrl, maxBytes: this.#maxBytes })
    const drafted = new Set<string>()
    const closed: ConflictJob[] = []
    for (const [at, job] of jobs.entries()) {
      if (at % jobsPerTurn === jobsPerTurn - 1) await nextTurn()
      if (this.#stop.aborted) return undefined
      if (draft.isFull) break
      // A conflict whose strictest rule changed while it was queued has two jobs, but a message lists it once.
      if (drafted.has(job.id)) continue
      const conflict = this.#read(job)
      if (conflict === undefined) continue
      if (needsNotification(conflict)) {
        draft.add(job, conflict)
        drafted.add(job.id)
      } else closed.push(job)
    }
    await this.#finish(closed, { kind: 'done', result: 'closed' })
    // A history that cannot be read must not hold up the queue.
    return await draft.build(({ space, id }) => this.#host.history(space, id).catch(() => []))
  }

  /** Returns the conflict of a job. Returns undefined, and takes the job out of the way, if it cannot be sent now. */
  #read(job: ConflictJob): Conflict | undefined {
    const { jobs } = this.#host.conflicts
    try {
      const conflict = jobs.isOwn(job) ? this.#evidence(job) : undefined
      const isSnoozed = job.about !== undefined && conflict?.snoozed !== undefined
      if (conflict !== undefined && !isSnoozed) return conflict
      // The conflict has ended or become more urgent, or another node has taken over. The job of a snoozed conflict
      // stays claimed, and starts again when the snooze ends.
      this.#queue.remove([job])
      jobs.release([job])
      this.#host.step()
    } catch (error) {
      if (!(error instanceof SkeinError || error instanceof ModuleLoadError)) throw error
      void this.#postpone(job)
    }
    return undefined
  }

  async #postpone(job: ConflictJob): Promise<void> {
    this.#queue.hold([job])
    await this.#pause(retryMs)
    this.#queue.requeue([job])
    await this.#run()
  }

  /** Delivers a message and records the outcome. Jobs that fail are retried indefinitely. */
  async #send({ jobs, urgencies, body, sizeBytes, isMinimal }: Message): Promise<void> {
    const host = this.#host
    const startMs = host.now()
    const report = (outcome: JobOutcome['kind'], details: Pick<JobReport, 'error'> = {}): void => {
      const seconds = (host.now() - startMs) / 1000
      host.jobEnded({ kind: 'notify', name: this.#name, outcome, count: jobs.length, seconds, ...details })
    }
    // Stop retrying once the circuit breaker opens or this node no longer owns the jobs. Another node may be able to
    // reach the target.
    const shouldRetry = (): boolean => !this.#caller.isBreakerOpen && jobs.some((job) => host.conflicts.jobs.isOwn(job))
    // A receiver may remember its rejection of the evidence under the key, so the summary of that conflict has another.
    const key = digestOf([body.event, jobs.map(({ id, name, about = [] }) => [id, name, about]), urgencies])
    this.#queue.send(jobs, performance.now())
    this.#calls++
    let outcome: JobOutcome | undefined
    try {
      await this.#caller.call(key, body, this.#stop, shouldRetry)
      outcome = { kind: 'done', result: this.#name }
      report('done')
    } catch (error) {
      if (this.#stop.aborted) return
      if (error instanceof RequestTooLarge && !isMinimal) this.#maxBytes = Math.min(this.#maxBytes, sizeBytes / 2)
      else outcome = { kind: 'retrying' }
      report('retrying', { error: error instanceof Error ? error.message : String(error) })
    }
    if (outcome === undefined) this.#queue.requeue(jobs)
    else await this.#finish(jobs, outcome)
    this.#calls--
    await this.#run()
  }

  async #finish(jobs: readonly ConflictJob[], outcome: JobOutcome): Promise<void> {
    const host = this.#host
    this.#queue.remove(jobs)
    for (let at = 0; at < jobs.length && !this.#stop.aborted;) {
      try {
        const batch = host.conflicts.jobs.finish(jobs.slice(at, at + jobsPerTurn), outcome, host.now())
        if (batch > 0) host.wrote()
        host.step()
        at += jobsPerTurn
        await nextTurn()
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        await this.#pause(retryMs)
      }
    }
  }

  async #pause(ms: number): Promise<void> {
    await sleep(ms, undefined, { signal: this.#stop, ref: false }).catch(() => undefined)
  }

  #evidence({ space: name, id }: ConflictJob): Conflict | undefined {
    const space = this.#host.find(name)
    if (space === undefined) return undefined
    const { index, decisions } = this.#host.conflicts.of(space)
    const conflict = index.read(id)
    return conflict && decisions.evidence(conflict, this.#host.now())
  }
}

/**
 * Reports whether a notification is still needed, because the conflict is open or its decision has not been fully
 * carried out.
 */
function needsNotification({ state, compensations, missing }: Conflict): boolean {
  return (
    state === 'open' ||
    missing.some(({ kind }) => kind === 'action') ||
    compensations.some((compensation) => compensation.state === 'failed')
  )
}
