/**
 * Sends conflict notifications to targets on behalf of the whole fleet. `src/conflicts/resolve/conflict-jobs.ts`
 * assigns jobs to nodes; this driver executes them and reports the outcome. No job starts before the record that
 * assigns it to this node is durable. Resolvers and actions run as tasks; see `conflict-task-worker.ts`.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Conflict } from '../resolve/evidence.ts'
import {
  defaultNotificationLimits,
  groupNotifications,
  type NotificationPeriod,
} from '../resolve/notification-batching.ts'
import type { Conflicts } from '../replica-conflict-manager.ts'
import { jobKey, type ConflictJob } from '../resolve/conflict-jobs.ts'
import type { JobOutcome } from '../record/job-status.ts'
import type { Space } from '../../replica/space.ts'
import type { ConflictHistoryItem, ConflictView } from './conflicts-api.ts'
import { EndpointCaller, defaultCallLimits } from '../../egress/retrying-caller.ts'
import type { Endpoint } from '../../egress/call-endpoint.ts'
import { ConcurrencyLimit } from '../../base/async/semaphore.ts'
import { truncateText, type Endpoints, type JobReport, type NotificationBody } from './endpoints.ts'

/** Conflicts in one notification. More are split over several. */
const maxNotificationConflicts = 1000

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

/** Maximum concurrent notification calls. */
const maxConcurrentCalls = 4
/** The delay before the outcome of a job is written again after a failure. */
const writeRetryMs = 1_000

export class ConflictNotifier {
  readonly #host: NotifierHost
  readonly #stop = new AbortController()
  readonly #targets: readonly {
    readonly name: string
    readonly caller: EndpointCaller
    readonly periods: Map<string, NotificationPeriod>
  }[]
  /**
   * The notifications that are waiting to be sent, by `jobKey`. Keying them prevents a duplicate if this node claims a
   * job again while it is still queued here.
   */
  #waiting = new Map<string, ConflictJob>()
  #flushTimer: NodeJS.Timeout | undefined
  readonly #concurrency = new ConcurrencyLimit(maxConcurrentCalls)

  constructor(host: NotifierHost) {
    this.#host = host
    const { targets } = host.endpoints
    const callLimits = { ...defaultCallLimits, ...host.endpoints.limits }
    const caller = (endpoint: Endpoint): EndpointCaller => new EndpointCaller(endpoint, callLimits, () => host.now())
    this.#targets = targets.map(({ name, endpoint }) => ({ name, caller: caller(endpoint), periods: new Map() }))
  }

  /** Stops sending. Unfinished jobs are done by other nodes, or by this node after its next start. */
  stop(): void {
    this.#stop.abort(new SkeinError('closed', 'the node is closed'))
    clearTimeout(this.#flushTimer)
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
    if (this.#stop.signal.aborted) return
    this.#waiting.set(jobKey(job), job)
    this.#flushAt(0)
  }

  #flushAt(inMs: number): void {
    clearTimeout(this.#flushTimer)
    this.#flushTimer = setTimeout(() => this.#flush(), inMs)
    this.#flushTimer.unref()
  }

  /** Sends all waiting notifications that are due. */
  #flush(): void {
    if (this.#stop.signal.aborted) return
    const nowMs = performance.now()
    const { batching = defaultNotificationLimits } = this.#host.endpoints
    const later: ConflictJob[] = []
    let wakeAt = Infinity
    for (const [level, jobs] of Map.groupBy(this.#waiting.values(), (job) => job.level)) {
      const target = this.#targets[level]
      if (target === undefined) continue
      const waiting = jobs.map((job) => ({ id: job.id, group: `${job.space} ${job.group}`, job }))
      const out = groupNotifications(waiting, target.periods, nowMs, batching)
      later.push(...out.later.map(({ job }) => job))
      wakeAt = Math.min(wakeAt, out.wakeAt)
      for (const items of out.batches) {
        for (let at = 0; at < items.length; at += maxNotificationConflicts) {
          const batch = items.slice(at, at + maxNotificationConflicts).map(({ job }) => job)
          void this.#concurrency.run(() => (this.#stop.signal.aborted ? undefined : this.#notify(level, batch)))
        }
      }
    }
    this.#waiting = new Map(later.map((job) => [jobKey(job), job]))
    if (wakeAt < Infinity) this.#flushAt(Math.max(wakeAt - nowMs, 1))
  }

  async #notify(level: number, jobs: readonly ConflictJob[]): Promise<void> {
    const target = this.#targets[level]
    const { jobs: machine } = this.#host.conflicts
    const own = jobs.filter((job) => machine.isOwn(job))
    // A job whose conflict has ended, or that another node has taken over, is only released.
    if (own.length < jobs.length) machine.release(jobs.filter((job) => !own.includes(job)))
    if (target === undefined || own.length === 0) return
    // Remove duplicates: a conflict whose strictest rule changed while its notification was queued has two jobs.
    const byId = new Map(own.map((job) => [job.id, job]))
    const conflicts = [...byId.values()].flatMap((job) => this.#evidence(job) ?? []).filter(needsNotification)
    await this.#runJobs(target.name, own, async (signal) => {
      const [conflict, ...others] = conflicts
      // All the conflicts were closed in the meantime.
      if (conflict === undefined) return { kind: 'done', result: 'closed' }
      const url = this.#linkTo(conflicts)
      const text = [chatText(conflicts), ...(url === undefined ? [] : [url])].join('\n')
      const about = { target: target.name, level, text, ...(url !== undefined && { url }) }
      const body: NotificationBody =
        others.length === 0
          ? {
              event: 'conflict',
              ...about,
              dedupKey: digestOf([conflict.id, own[0]?.about ?? []]),
              conflict: await this.#viewOf(conflict),
            }
          : { event: 'conflicts', ...about, ...summarize(own, conflicts) }
      // Stop retrying once the circuit breaker opens or this node no longer owns the jobs. Another node may be able to
      // reach the target.
      const shouldRetry = (): boolean => !target.caller.isBreakerOpen && own.some((job) => machine.isOwn(job))
      await target.caller.call(
        digestOf(own.map(({ id, name, about = [] }) => [id, name, about])),
        body,
        signal,
        shouldRetry,
      )
      return { kind: 'done', result: target.name }
    })
  }

  #linkTo([first, ...others]: readonly Conflict[]): string | undefined {
    const { consoleUrl } = this.#host.endpoints
    if (consoleUrl === undefined || first === undefined) return undefined
    const route =
      others.length > 0 ? 'conflicts' : `conflict/${first.id}?${new URLSearchParams({ space: first.space }).toString()}`
    return `${consoleUrl.replace(/\/*$/, '/')}#/${route}`
  }

  /** Executes jobs and records the outcome. Jobs that fail are retried indefinitely. */
  async #runJobs(
    name: string,
    jobs: readonly ConflictJob[],
    work: (signal: AbortSignal) => Promise<JobOutcome>,
  ): Promise<void> {
    const host = this.#host
    const { signal } = this.#stop
    const startMs = host.now()
    let outcome: JobOutcome
    let errorMessage: string | undefined
    try {
      outcome = await work(signal)
    } catch (error) {
      if (signal.aborted) return
      errorMessage = error instanceof Error ? error.message : String(error)
      outcome = { kind: 'retrying' }
    }
    const seconds = (host.now() - startMs) / 1000
    host.jobEnded({
      kind: 'notify',
      name,
      outcome: outcome.kind,
      count: jobs.length,
      seconds,
      ...(errorMessage !== undefined && { error: errorMessage }),
    })
    while (!signal.aborted) {
      try {
        const batch = host.conflicts.jobs.finish(jobs, outcome, host.now())
        if (batch > 0) host.wrote()
        return host.step()
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        await sleep(writeRetryMs, undefined, { signal }).catch(() => undefined)
      }
    }
  }

  async #viewOf(conflict: Conflict): Promise<ConflictView> {
    return { ...conflict, history: await this.#host.history(conflict.space, conflict.id) }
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

/**
 * Maximum conflicts listed in a chat message, and the maximum length of each line. That is about what a person reads in
 * a chat.
 */
const maxListed = 5
const lineLength = 500

function chatText(conflicts: readonly Conflict[]): string {
  const named = conflicts
    .slice(0, maxListed)
    .map(({ space, summary }) => truncateText(`${space}: ${summary}`, lineLength))
  const others = conflicts.length - named.length
  const text = [...named, ...(others > 0 ? [`and ${others} more`] : [])].join('\n')
  // Escape chat markup: the text contains arbitrary entry keys, and in Slack `<!channel>` would notify the whole
  // channel.
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;')
}

/** The summary of several conflicts of one kind. */
function summarize(
  jobs: readonly ConflictJob[],
  conflicts: readonly Conflict[],
): Pick<NotificationBody & { readonly event: 'conflicts' }, 'dedupKey' | 'rule' | 'group' | 'count' | 'conflicts'> {
  const summaries = conflicts.map(({ space, id, description, severity, keys, duplicateRisk, dueAt }) => {
    return { space, id, description, severity, keys, duplicateRisk, dueAt }
  })
  const { rule, group } = jobs[0] as ConflictJob
  const dedupKey = digestOf(jobs.map(({ id, about = [] }) => digestOf([id, about])).sort())
  return { dedupKey, rule, group, count: conflicts.length, conflicts: summaries }
}
