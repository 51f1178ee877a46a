/**
 * Sends conflict notifications to targets on behalf of the whole fleet. `conflicts/decide/conflict-jobs.ts` assigns
 * jobs to nodes; this driver executes them and reports the outcome. No job starts before the record that assigns it to
 * this node is durable. Resolvers and actions run as tasks; see `outside-work.ts`.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { digestOf } from '../../base/digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { caseType } from '../../conflicts/record/case-type.ts'
import { isCaseFinished, keysOf } from '../../conflicts/record/case.ts'
import type { Choice } from '../../conflicts/record/choice.ts'
import type { Conflict } from '../../conflicts/decide/evidence.ts'
import { groupNotifications, defaultNotificationLimits } from '../../conflicts/decide/notice-groups.ts'
import type { NotificationLimits, NotificationPeriod } from '../../conflicts/decide/notice-groups.ts'
import { caseIdOf } from '../../conflicts/keys.ts'
import type { Conflicts, WorkflowEvent } from '../../conflicts/conflicts.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import { jobKey, type ConflictCapabilities, type ConflictJob } from '../../conflicts/decide/conflict-jobs.ts'
import type { JobOutcome } from '../../conflicts/record/marks.ts'
import { escalationReason } from '../../conflicts/decide/questions.ts'
import type { CandidatePair } from '../../conflicts/meaning/candidates.ts'
import type { Passage } from '../../conflicts/meaning/passages.ts'
import type { ChatModelOptions } from './chat-model.ts'
import type { Space } from '../../replica/space.ts'
import { systemPrefix } from '../../replica/system-keys.ts'
import type { ConflictHistoryItem, ConflictView } from './node-conflicts.ts'
import { EndpointCaller, defaultCallLimits, type CallLimits } from '../outgoing/caller.ts'
import type { Endpoint } from '../outgoing/endpoint.ts'
import { ConcurrencyLimit } from '../concurrency-limit.ts'
import type { ConflictTally } from './tally.ts'

export interface NotificationTarget {
  readonly name: string
  readonly endpoint: Endpoint
}

export interface ChatEndpoint extends ChatModelOptions {
  readonly kind: 'chat'
}

export interface Endpoints {
  /** The first target is notified first. The next one follows if the conflict is not resolved in time. */
  readonly targets: readonly NotificationTarget[]
  readonly resolvers: ReadonlyMap<string, Endpoint | ChatEndpoint>
  readonly detectors: ReadonlyMap<string, Endpoint | ChatEndpoint>
  readonly actions: ReadonlyMap<string, Endpoint>
  readonly bounds?: Partial<CallLimits>
  readonly consoleUrl?: string
  readonly storm?: NotificationLimits
}

export const noEndpoints: Endpoints = { targets: [], resolvers: new Map(), detectors: new Map(), actions: new Map() }

export function capabilitiesOf({ targets, resolvers, detectors, actions }: Endpoints): ConflictCapabilities {
  return {
    targets: targets.length,
    resolvers: new Set(resolvers.keys()),
    detectors: new Set(detectors.keys()),
    actions: new Set(actions.keys()),
  }
}

export interface JobReport {
  readonly kind: 'notify' | 'ask' | 'detect' | 'run'
  /** The name of the target, resolver, detector or action. */
  readonly name: string
  readonly outcome: JobOutcome['kind'] | 'proposed'
  /** The number of conflicts that it covered. */
  readonly count: number
  readonly seconds: number
  readonly why?: string
}

/** The notification sent to a target: one conflict with all its evidence, or a summary of many similar conflicts. */
export type NoticeBody = {
  readonly target: string
  readonly level: number
  readonly dedupKey: string
  /** A chat message describing the event. Slack and Mattermost display it, and reject a notification without it. */
  readonly text: string
  /** A link to the page for deciding it, if the node knows the console's URL. */
  readonly url?: string
} & (
  | { readonly event: 'conflict'; readonly conflict: ConflictView }
  | {
      readonly event: 'conflicts'
      readonly rule: string
      readonly group: string
      readonly count: number
      readonly conflicts: readonly ConflictSummary[]
    }
)

type ConflictSummary = Pick<Conflict, 'space' | 'id' | 'says' | 'severity' | 'keys' | 'duplicateRisk' | 'dueAt'>

/** The request to a resolver, which responds with a choice and its confidence. */
export interface ResolverBody {
  readonly event: 'resolve'
  readonly resolver: string
  /** Includes values too long for a stored case, if the entries or the log still have them. */
  readonly conflict: ConflictView
  /** The passages of texts that the branches edited. */
  readonly passages: readonly Passage[]
}

/** The request to a detector: do these two statements contradict each other? */
export interface DetectorBody extends Pick<CandidatePair, 'sides' | 'merged'> {
  readonly event: 'detect'
  readonly detector: string
  readonly space: string
  readonly rule: string
}

export interface DetectorAnswer {
  /** From 0 (compatible) to 1 (contradictory). */
  readonly score: number
  readonly model?: string
  readonly reason?: string
}

export interface ResolverAnswer {
  readonly choice: Choice
  readonly confidence?: number
  readonly reason?: string
}

/** The request to a compensating action. The action must be idempotent per `key`, since it may be called repeatedly. */
export interface ActionBody {
  readonly event: 'compensate'
  readonly action: string
  readonly key: string
  readonly conflict: ConflictView
}

export interface WorkflowHost {
  readonly conflicts: Conflicts
  readonly tally: ConflictTally
  readonly endpoints: Endpoints
  now(): number
  entries<T>(space: Space, prefix: string, read: (entry: StoredEntry) => T): AsyncIterable<T>
  find(name: string): Space | undefined
  /** The history items around a conflict. */
  history(space: string, id: string): Promise<readonly ConflictHistoryItem[]>
  /** Resolves when the batch is on disk. */
  stored(batch: number): Promise<void>
  wrote(batch: number): void
  /** Wakes the state machine when it has work to do. */
  step(): void
  told(report: JobReport): void
  /** Runs the scans that the indexes of the space need. */
  buildIndexes(space: Space): void
  /** The space has tasks for resolvers or actions. */
  outside(space: Space): void
  /** The space has groups of entries that wait for a detector. */
  detect(space: Space): void
}

/** Maximum concurrent notification calls. Untuned. */
const maxConcurrentCalls = 4
/** The delay before the outcome of a job is written again after a failure. */
const writeRetryMs = 1_000

export class WorkflowDriver {
  readonly #host: WorkflowHost
  readonly #stop = new AbortController()
  readonly #targets: readonly {
    readonly name: string
    readonly caller: EndpointCaller
    readonly periods: Map<string, NotificationPeriod>
  }[]
  /**
   * Notifications to send, by job key. The key prevents duplicates when this node takes over a job that it already has.
   */
  #waiting = new Map<string, ConflictJob>()
  #flushTimer: NodeJS.Timeout | undefined
  readonly #concurrency = new ConcurrencyLimit(maxConcurrentCalls)

  constructor(host: WorkflowHost) {
    this.#host = host
    const { targets, bounds } = host.endpoints
    const callLimits = { ...defaultCallLimits, ...bounds }
    const caller = (endpoint: Endpoint): EndpointCaller => new EndpointCaller(endpoint, callLimits, () => host.now())
    this.#targets = targets.map(({ name, endpoint }) => ({ name, caller: caller(endpoint), periods: new Map() }))
  }

  event(event: WorkflowEvent): void {
    if (event.kind === 'survey') void this.#survey(event.space)
    else if (event.kind === 'outside') this.#host.outside(event.space)
    else if (event.kind === 'detect') this.#host.detect(event.space)
    else void this.#enqueue(event.job, event.batch)
  }

  /** Unfinished jobs are done after the next start, or by other nodes. */
  stop(): void {
    this.#stop.abort(new SkeinError('closed', 'the node is closed'))
    clearTimeout(this.#flushTimer)
  }

  /** Checks every case in a space for jobs that are due. Afterwards the tally of open conflicts is complete. */
  async #survey(space: Space): Promise<void> {
    const { conflicts, tally } = this.#host
    const finishSearch = tally.search(space.name)
    this.#host.buildIndexes(space)
    try {
      const readCaseId = (entry: StoredEntry): string | undefined => {
        space.entries.hasSystemRow(entry.key)
        const id = caseIdOf(entry.key)
        // Skip closed cases, unless the tally still lists one as open: a snapshot may have closed it.
        return id === undefined || (!tally.has(space.name, id) && isCaseFinished(entry.cells(caseType.id)))
          ? undefined
          : id
      }
      for await (const id of this.#host.entries(space, systemPrefix, readCaseId)) {
        if (id === undefined) continue
        const stored = conflicts.cases(space).read(id)
        if (stored === undefined) continue
        const { rule, severity } = stored
        if (stored.state === 'settled') tally.settled(space.name, id)
        else
          tally.open(space.name, id, {
            rule,
            severity,
            ...escalationReason(stored),
            sinceMs: conflicts.cases(space).handling(stored, this.#host.now()).raisedAt,
            keys: keysOf(stored),
          })
        conflicts.jobs.look(space, id, stored)
      }
      space.entries.knowSystem()
      finishSearch()
      this.#host.step()
    } catch (error) {
      // The node is closing, or the space was deleted.
      if (!(error instanceof SkeinError)) throw error
    }
  }

  async #enqueue(job: ConflictJob, batch: number): Promise<void> {
    if (batch > 0) {
      this.#host.wrote(batch)
      try {
        await this.#host.stored(batch)
      } catch {
        // The record could not be stored. Another node will take over the job.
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
    const { storm = defaultNotificationLimits } = this.#host.endpoints
    const later: ConflictJob[] = []
    let wakeAt = Infinity
    for (const [level, jobs] of Map.groupBy(this.#waiting.values(), (job) => job.level)) {
      const target = this.#targets[level]
      if (target === undefined) continue
      const waiting = jobs.map((job) => ({ id: job.id, group: `${job.space} ${job.group}`, job }))
      const out = groupNotifications(waiting, target.periods, nowMs, storm)
      later.push(...out.later.map(({ job }) => job))
      wakeAt = Math.min(wakeAt, out.wakeAt)
      for (const items of out.batches) {
        for (let at = 0; at < items.length; at += limits.noticeConflicts) {
          const batch = items.slice(at, at + limits.noticeConflicts).map(({ job }) => job)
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
    if (target === undefined || own.length === 0) return
    // A conflict that was closed and reopened during the wait appears twice.
    const byId = new Map(own.map((job) => [job.id, job]))
    const conflicts = [...byId.values()].flatMap((job) => this.#evidence(job) ?? []).filter(needsNotification)
    await this.#runJobs(target.name, own, async (signal) => {
      const [conflict, ...others] = conflicts
      // All the conflicts were closed in the meantime.
      if (conflict === undefined) return { kind: 'done', result: 'settled' }
      const url = this.#linkTo(conflicts)
      const text = [chatText(conflicts), ...(url === undefined ? [] : [url])].join('\n')
      const about = { target: target.name, level, text, ...(url !== undefined && { url }) }
      const body: NoticeBody =
        others.length === 0
          ? { event: 'conflict', ...about, dedupKey: conflict.id, conflict: await this.#viewOf(conflict) }
          : { event: 'conflicts', ...about, ...summarize(own[0] as ConflictJob, conflicts) }
      // If this node cannot reach the target, another node may.
      const shouldRetry = (): boolean => !target.caller.isBroken && own.some((job) => machine.isOwn(job))
      await target.caller.call(digestOf(own.map(({ id, name }) => `${id} ${name}`)), body, signal, shouldRetry)
      return { kind: 'done', result: target.name }
    })
  }

  #linkTo([first, ...others]: readonly Conflict[]): string | undefined {
    const { consoleUrl } = this.#host.endpoints
    if (consoleUrl === undefined || first === undefined) return undefined
    const route =
      others.length > 0 ? 'inbox' : `conflict/${first.id}?${new URLSearchParams({ space: first.space }).toString()}`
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
    let why: string | undefined
    try {
      outcome = await work(signal)
    } catch (error) {
      if (signal.aborted) return
      why = error instanceof Error ? error.message : String(error)
      outcome = { kind: 'given-up' }
    }
    const seconds = (host.now() - startMs) / 1000
    host.told({
      kind: 'notify',
      name,
      outcome: outcome.kind,
      count: jobs.length,
      seconds,
      ...(why !== undefined && { why }),
    })
    while (!signal.aborted) {
      try {
        const batch = host.conflicts.jobs.back(jobs, outcome, host.now())
        if (batch > 0) host.wrote(batch)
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
    return space && this.#host.conflicts.cases(space).evidence(id, this.#host.now())
  }
}

/** Whether the conflict is open, or its decision has not taken full effect. */
function needsNotification({ state, compensations, missing }: Conflict): boolean {
  return (
    state === 'open' ||
    missing.some(({ what }) => what === 'action') ||
    compensations.some((compensation) => compensation.state === 'failed')
  )
}

/**
 * Maximum conflicts listed in a chat message, and the maximum length of each line. Untuned: about what a person reads
 * in a chat.
 */
const maxListed = 5
const lineLength = 500

function chatText(conflicts: readonly Conflict[]): string {
  const named = conflicts
    .slice(0, maxListed)
    .map(({ space, summary }) => truncateText(`${space}: ${summary}`, lineLength))
  const others = conflicts.length - named.length
  const text = [...named, ...(others > 0 ? [`and ${others} more`] : [])].join('\n')
  // In Slack, `<!channel>` would notify the whole channel, and an entry can have any name.
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;')
}

/** The summary of several conflicts of one kind. */
function summarize(
  { rule, group }: ConflictJob,
  conflicts: readonly Conflict[],
): Pick<NoticeBody & { readonly event: 'conflicts' }, 'dedupKey' | 'rule' | 'group' | 'count' | 'conflicts'> {
  const summaries = conflicts.map(({ space, id, says, severity, keys, duplicateRisk, dueAt }) => {
    return { space, id, says, severity, keys, duplicateRisk, dueAt }
  })
  const dedupKey = digestOf(conflicts.map(({ id }) => id).sort())
  return { dedupKey, rule, group, count: conflicts.length, conflicts: summaries }
}

/** Truncates untrusted text. A split surrogate pair could not be stored, so it is replaced. */
export function truncateText(text: string, maxLength: number): string {
  return text.slice(0, maxLength).toWellFormed()
}
