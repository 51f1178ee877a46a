/**
 * The notifications that wait for one target. It decides when the next message may be sent, and which conflicts that
 * message is about. A token bucket limits the messages, so the more conflicts wait, the more share one. None is dropped.
 */
import { severities, type Severity } from '../rules/rule-interface.ts'
import { jobKey, type ConflictJob } from './conflict-jobs.ts'

export interface NotificationRate {
  /** Messages that may be sent at once after a quiet period. */
  readonly burst: number
  /** The time after which a further message may be sent. */
  readonly intervalMs: number
}

/** At most 20 messages in the first minute of a storm, and 10 in each further one. */
export const defaultNotificationRate: NotificationRate = { burst: 10, intervalMs: 6_000 }

/** A message waits until no job has arrived for `lingerMs`, so that the start of a storm does not waste the bucket. */
const lingerMs = 100
const maxLingerMs = 2_000
/** More conflicts than fit in a message. */
const maxSelected = 500
/** One in so many messages goes to the conflicts that have waited longest, so that severe ones cannot starve them. */
const oldestEvery = 4

interface QueuedJob {
  readonly job: ConflictJob
  /** Its position in the order of arrival. */
  readonly arrival: number
}

export class NotificationQueue {
  readonly #rate: NotificationRate
  /** The jobs by `jobKey`, in the order of arrival. The most severe come first. */
  readonly #jobs = new Map<Severity, Map<string, QueuedJob>>(severities.toReversed().map((name) => [name, new Map()]))
  /** Jobs that keep their places, but are not selected. Most are in messages that await a response. */
  readonly #held = new Set<ConflictJob>()
  #arrivals = 0
  #messages = 0
  /** When the first job arrived since the last message, and when the last one did. */
  #firstAddedMs: number | undefined
  #lastAddedMs = -Infinity
  /** When the bucket is full again. */
  #fullAtMs = -Infinity

  constructor(rate: NotificationRate = defaultNotificationRate) {
    this.#rate = rate
  }

  /** When the next message may be sent, or Infinity if no job waits. */
  get readyAtMs(): number {
    const { burst, intervalMs } = this.#rate
    if (this.#heads().length === 0) return Infinity
    const settledAtMs = Math.min(this.#lastAddedMs + lingerMs, (this.#firstAddedMs ?? -Infinity) + maxLingerMs)
    return Math.max(settledAtMs, this.#fullAtMs - (burst - 1) * intervalMs)
  }

  /** Reports whether the bucket is full, so that the last storm is over. */
  isRested(nowMs: number): boolean {
    return nowMs >= this.#fullAtMs
  }

  /** A job that is added twice is sent once. That happens if its node claims it again while it waits here. */
  add(job: ConflictJob, nowMs: number): void {
    this.#firstAddedMs ??= nowMs
    this.#lastAddedMs = nowMs
    this.#jobs.get(job.severity)?.set(jobKey(job), { job, arrival: this.#arrivals++ })
  }

  /**
   * Returns the jobs for the next message, which may take only the first of them. They have one severity. A few get a
   * message each, and a group has its own messages unless the bucket has too few for all groups.
   */
  select(nowMs: number): readonly ConflictJob[] {
    if (nowMs < this.readyAtMs) return []
    const { burst, intervalMs } = this.#rate
    const heads = this.#heads()
    if (this.#messages % oldestEvery === oldestEvery - 1) heads.sort((a, b) => a.arrival - b.arrival)
    const { job: first } = heads[0] as QueuedJob
    const jobs = this.#waiting(first.severity, maxSelected).map(({ job }) => job)
    const tokens = burst - Math.ceil(Math.max(0, this.#fullAtMs - nowMs) / intervalMs)
    if (jobs.length <= tokens - burst / 2) return [first]
    const groups = Map.groupBy(jobs, groupKeyOf)
    return groups.size <= tokens ? (groups.get(groupKeyOf(first)) as ConflictJob[]) : jobs
  }

  /** Counts a message, and holds its jobs. */
  send(jobs: readonly ConflictJob[], nowMs: number): void {
    this.hold(jobs)
    this.#messages++
    this.#firstAddedMs = undefined
    this.#fullAtMs = Math.max(this.#fullAtMs, nowMs) + this.#rate.intervalMs
  }

  /** Keeps these jobs from being selected until they are passed to `requeue`. */
  hold(jobs: readonly ConflictJob[]): void {
    for (const job of jobs) this.#held.add(job)
  }

  requeue(jobs: readonly ConflictJob[]): void {
    for (const job of jobs) this.#held.delete(job)
  }

  /** Removes these jobs, but not those of a later incident that have replaced them. */
  remove(jobs: readonly ConflictJob[]): void {
    for (const job of jobs) {
      this.#held.delete(job)
      const queued = this.#jobs.get(job.severity)
      if (queued?.get(jobKey(job))?.job === job) queued.delete(jobKey(job))
    }
  }

  #waiting(severity: Severity, maxCount: number): QueuedJob[] {
    const waiting: QueuedJob[] = []
    for (const queued of this.#jobs.get(severity)?.values() ?? []) {
      if (waiting.length === maxCount) break
      if (!this.#held.has(queued.job)) waiting.push(queued)
    }
    return waiting
  }

  /** Returns the first waiting job of each severity. */
  #heads(): QueuedJob[] {
    return [...this.#jobs.keys()].flatMap((severity) => this.#waiting(severity, 1))
  }
}

function groupKeyOf({ space, group }: ConflictJob): string {
  return `${space} ${group}`
}
