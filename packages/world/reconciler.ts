/**
 * Drives external resources toward their desired state. Each sweep lists the resources of one kind from all providers,
 * records the observed state, compares it with the desired state, and enqueues a task for every repair that the policy
 * permits. See docs/guide/drift.md.
 */
import { ResourceStore, reasonOf, runWrite, type ResourceState, type WorldEntries, type RecordWrite } from './things.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { digestOf } from '../../src/base/digest.ts'
import { limits } from '../../src/base/limits.ts'
import { checkOptions } from '../../src/base/options.ts'
import type { Value, Fields } from '../../src/base/value.ts'
import { applyAnswer, followPrefix } from '../../src/tasks/drift/answers.ts'
import { compare, lagMs, evidenceSources } from './compare.ts'
import {
  driftClasses,
  isEqual,
  isSameDifference,
  emptyRecordedState,
  desiredSource,
} from '../../src/tasks/drift/difference.ts'
import type {
  Difference,
  DriftClass,
  Found,
  RecordedState,
  Observation,
  DriftRules,
} from '../../src/tasks/drift/difference.ts'
import {
  encodeDetected,
  encodeRecordedState,
  seenPrefix,
  summarizeDrift,
  sweepIn,
  reconcilerTaskPrefix,
  observationFailure,
  wantFields,
} from '../../src/tasks/drift/known.ts'
import type { Sweep } from '../../src/tasks/drift/known.ts'
import {
  earlierRepair,
  countsTowardRepairLimit,
  shouldEscalate,
  exceedsRepairLimit,
  mayRepairAgain,
  repairSkipReason,
  parseRepair,
  countRepeatedRepairs,
  defaultEscalatedClasses,
} from '../../src/tasks/drift/repair.ts'
import type { Drift, EarlierRepair, RepairPolicy, Repair, RepairResult } from '../../src/tasks/drift/repair.ts'
import { resolveDisputes } from './reference.ts'
import { keyOfTask } from '../../src/tasks/task.ts'
import type { Outcome, TaskDoor } from '../../src/tasks/task-operations.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import type { Attempt } from './attempt.ts'
import { DriftEscalations, differenceGoneReason, withDecision, type RepairDecisions } from './drift-questions.ts'
import { HostWatch } from './host-watch.ts'
import type { System } from './system.ts'
import type { Callable, Rate, TaskWriter } from './task.ts'
import type { World } from './world.ts'

export interface ReconcilerOptions {
  readonly systems: Readonly<Record<string, System>>
  /**
   * The authority for each field, and for `exists`: the name of an adapter, or `want` for the desired-state record. If
   * the option is omitted, the record is the authority for all fields. For a field that is not listed, the side that
   * changed it wins; if several did, the field is disputed.
   */
  readonly authority?: Readonly<Record<string, string>>
  /** The classes of difference that are repaired. None by default. */
  readonly repair?: readonly DriftClass[]
  /**
   * The classes that are escalated to an operator: by default `duplicate`, `unowned` and `unclear`. A class that is
   * also in `repair` is repaired when confidence is highest, and escalated otherwise. Classes in neither list are only
   * reported.
   */
  readonly ask?: readonly DriftClass[]
  /** The agent or operator who decides escalations. */
  readonly owner?: string
  /**
   * An independent check before each repair that the resource really differs in this way. If it returns false, the
   * repair is escalated. Thus neither a tool that reports false data nor a model that misread it can cause a repair on
   * its own.
   */
  readonly verify?: (id: string, difference: Difference, signal: AbortSignal) => Promise<boolean>
  /** The interval between sweeps: 5 minutes by default. */
  readonly everyMs?: number
  /** How long a difference may take to resolve by itself: a minute by default. */
  readonly graceMs?: number
  /**
   * How long a running resource may go without a heartbeat or progress before it counts as stuck: 10 minutes by
   * default.
   */
  readonly stuckMs?: number | ((id: string) => number | undefined)
  /**
   * Maximum number of resources that one sweep may create, remove or restart without an operator's approval: by default
   * 10, or a tenth of all resources.
   */
  readonly mostAtOnce?: number
  /** Fleet-wide rate limit for repairs of this kind. */
  readonly rate?: Rate
  /** Maximum duration of a repair: a minute by default. */
  readonly timeoutMs?: number
  /**
   * The fraction of resources that should be in their desired state, on average: 0.99 by default. An alert fires if the
   * target is missed.
   */
  readonly target?: number
  /**
   * Minimum age before a resource that was never recorded may be removed, since its record may still be in flight: a
   * day by default.
   */
  readonly leastAgeMs?: number
  /**
   * For adapters local to one host, which only this process can query: the wall time at which the host started. The
   * process then observes the host soon after each change, and recreates whatever the host has lost. Repairs from
   * before the start do not count toward the limit on repeated repairs.
   */
  readonly hostStartedMs?: number
  /**
   * Marks the reconciler's tasks as system tasks: adding one requires the `admin` permission, and agents cannot add one
   * over MCP. The agent controller sets this.
   */
  readonly isOfSystem?: boolean
  /** Decides about one difference, overriding the policy for its class. */
  readonly decide?: (id: string, difference: Difference) => RepairDecision | undefined
}

/**
 * `agreed` means that the change was explicitly requested, so it is made immediately, regardless of how many others
 * there are. `leave` gives the reason to skip the repair.
 */
export type RepairDecision = 'agreed' | { readonly leave: string }

export interface Plan {
  /** When the observation began: wall time in milliseconds. */
  readonly at: number
  /** The number of resources compared. */
  readonly looked: number
  /** The providers that could not be listed completely, with the reason. */
  readonly failed: Readonly<Record<string, string>>
  readonly differences: readonly Drift[]
}

interface ObserveRequest {
  /** If absent, all resources are observed. */
  readonly id?: string
  /** Identifies the request. A webhook passes its event id, so that a redelivery has no effect. */
  readonly request: string
  /** Observe only, without repairs or escalations. */
  readonly isLookOnly?: boolean
  /** Observe once this escalation task has been decided. */
  readonly question?: string
  /** The id of a task in which an operator requested one repair: see `DriftEscalations.approve`. */
  readonly approved?: string
}

/** The summary of a requested observation. The differences themselves are in the records. */
type ObservationSummary = Omit<Sweep, 'at'>

/** A difference that still exists, and the resource as its provider lists it. */
interface ConfirmedDifference {
  readonly present: Difference
  readonly found: readonly Found[]
  readonly failed: Plan['failed']
}

const defaultEveryMs = 300_000
const defaultGraceMs = 60_000
const defaultStuckMs = 600_000
const defaultMinAgeMs = 86_400_000
/** A provider that takes longer to list counts as unobservable. Untuned, like the intervals and batch sizes below. */
const listTimeoutMs = 120_000
const defaultFindAfterMs = 60_000
/**
 * A sweep with the same result as the previous one is recorded only after this time, which is short compared with
 * `defaultEveryMs`.
 */
const repeatReportMs = 15_000
/** Enough retries to outlast a one-hour provider outage. After that, the repair is escalated. */
const repairAttempts = 20
/**
 * More attempts than a task's record retains. The sweep task recurs for years, and its worker may be killed now and
 * then.
 */
const sweepAttempts = 1_000
/** Desired-state changes are debounced for this long and observed together. */
const debounceMs = 500
/** A shorter debounce for host-local adapters, which are cheap to observe. */
const hostDebounceMs = 50
/**
 * Upper bound of the debounce. A fleet that is starting up changes constantly, and users should not wait longer to see
 * its state.
 */
const maxDebounceMs = 3_000
/** Maximum fraction of time spent on full observations while changes keep arriving. */
const maxObserveDutyCycle = 1 / 5
/** More simultaneous changes than this trigger one full observation. */
const maxIndividualObservations = 10
/** Repairs are enqueued in batches of this size, so that they share a disk write. */
const repairBatchSize = 100
/** Maximum number of resources recorded per provider and id. There should be only one. */
const maxRecordedResources = 10
/**
 * How many recent repairs of one resource, class and provider are read. This is more than need counting, since some had
 * nothing to do.
 */
const repairHistoryLength = 5

const optionNames = [
  'systems',
  'authority',
  'repair',
  'ask',
  'owner',
  'verify',
  'everyMs',
  'graceMs',
  'stuckMs',
  'leastAgeMs',
  'target',
  'decide',
  'mostAtOnce',
  'rate',
  'timeoutMs',
  'hostStartedMs',
  'isOfSystem',
] as const

export class Reconciler<Tx extends TaskWriter> {
  readonly #kind: string
  /** The prefix of this reconciler's task names. */
  readonly #name: string
  readonly #space: WorldEntries<Tx>
  readonly #resources: ResourceStore<Tx>
  readonly #tasks: TaskDoor<Tx>
  readonly #adapters: ReconcilerOptions['systems']
  readonly #rules: Omit<DriftRules, 'stuckMs'>
  readonly #stuckMs: (id: string) => number
  /** Undefined for adapters that other processes can query too. */
  readonly #hostStartedMs: (() => number) | undefined
  readonly #host: HostWatch
  readonly #maxRepairsPerSweep: number | undefined
  readonly #policy: RepairPolicy
  readonly #verify: ReconcilerOptions['verify']
  readonly #decide: ReconcilerOptions['decide']
  readonly #repair: Callable<Repair, unknown>
  readonly #escalations: DriftEscalations<Tx>
  readonly #observeTask: Callable<ObserveRequest, ObservationSummary | null>
  readonly #everyMs: number
  /** The fields that are the same in every sweep report. */
  readonly #constant: Pick<Sweep, 'target' | 'isOfSystem'>
  /** The last sweep that this process recorded. */
  #reported: { readonly at: number; readonly sweep: ObservationSummary | undefined } = { at: 0, sweep: undefined }
  /**
   * The times at which single-resource observations led to a repair that counts toward the limit, since the last sweep.
   */
  #singleRepairTimes: readonly number[] = []
  /** The difference that each repair attempt has confirmed. */
  readonly #confirmed = new WeakMap<object, ConfirmedDifference>()
  /** The resources to observe soon, each with an id of the change that caused it. */
  readonly #changed = new Map<string, string>()
  #lastSweepDurationMs = 0
  #sweeping: Promise<unknown> = Promise.resolve()

  /** @internal */
  constructor(
    worker: World<Tx>,
    space: WorldEntries<Tx> & { readonly tasks: TaskDoor<Tx> },
    kind: string,
    input: ReconcilerOptions,
    onStart: (begin: (signal: AbortSignal) => Promise<unknown>) => void,
  ) {
    const options = checkOptions(input, optionNames)
    const { systems, authority, repair = [], ask = defaultEscalatedClasses, owner, everyMs = defaultEveryMs } = options
    for (const [field, system] of Object.entries(authority ?? {})) {
      if (system === desiredSource || system in systems) continue
      throw new SkeinError('invalid_argument', `the authority of ${field} is no system of ${kind}: ${system}`)
    }
    const unknown = [...repair, ...ask].find((driftClass) => !driftClasses.includes(driftClass))
    if (unknown !== undefined) throw new SkeinError('invalid_argument', `there is no class of drift called ${unknown}`)
    const { isOfSystem = false } = options
    const name = reconcilerTaskPrefix(kind, isOfSystem)
    this.#kind = kind
    this.#name = name
    this.#space = space
    this.#tasks = space.tasks
    this.#resources = new ResourceStore(kind, space, options.systems)
    this.#adapters = systems
    this.#verify = options.verify
    this.#decide = options.decide
    this.#everyMs = everyMs
    const { target } = options
    if (target !== undefined && !(target >= 0 && target <= 1)) {
      throw new SkeinError('invalid_argument', 'target is a number from 0 to 1', { argument: 'target' })
    }
    this.#constant = { ...(target !== undefined && { target }), ...(isOfSystem && { isOfSystem }) }
    const { graceMs = defaultGraceMs, stuckMs = defaultStuckMs, leastAgeMs = defaultMinAgeMs } = options
    const authorities = new Map(Object.entries(authority ?? {}))
    const authorityOf = (field: string): string | undefined => (authority ? authorities.get(field) : desiredSource)
    const showsAfterMs = (system: string): number =>
      Math.max(graceMs, systems[system]?.findAfterMs ?? defaultFindAfterMs)
    this.#rules = { authority: authorityOf, graceMs, showsAfterMs, leastAgeMs }
    this.#stuckMs = (id) => (typeof stuckMs === 'number' ? stuckMs : (stuckMs(id) ?? defaultStuckMs))
    this.#maxRepairsPerSweep = options.mostAtOnce
    if (options.hostStartedMs !== undefined) {
      // A host's clock is often corrected shortly after it boots, so derive the start time from the monotonic clock.
      const [upMs, fromMs] = [Date.now() - options.hostStartedMs, performance.now()]
      this.#hostStartedMs = () => Date.now() - upMs - (performance.now() - fromMs)
    }
    this.#host = new HostWatch(Object.values(systems))
    this.#policy = {
      repair,
      ask,
      can: (system, verb) =>
        verb === 'link' || verb === 'import' || system === desiredSource || systems[system]?.[verb] !== undefined,
    }
    this.#repair = worker.task(`${name}:repair`, {
      key: ({ id, difference, number }: Repair) => `${id}/${difference.class}/${difference.system}/${number}`,
      attempts: repairAttempts,
      ...(options.rate !== undefined && { rate: options.rate }),
      ...(options.timeoutMs !== undefined && { timeoutMs: options.timeoutMs }),
      run: async (input, attempt) => {
        const repaired = await this.#runRepair(input, attempt)
        // The difference stays recorded until the next observation.
        this.#noteChange(input.id, attempt.idempotencyKey)
        return repaired
      },
      once: {
        // If the difference is gone, an earlier attempt or another actor has repaired it.
        find: async ({ id, difference }, attempt) => {
          const present = await this.#confirmDifference(id, difference, attempt.signal)
          if (present !== undefined) return void this.#confirmed.set(attempt, present)
          this.#noteChange(id, attempt.idempotencyKey)
          return { did: 'nothing' }
        },
        findAfterMs: Math.max(...Object.values(systems).map((adapter) => adapter.findAfterMs ?? defaultFindAfterMs)),
      },
    })
    // Version 0.2 waited in this task for a decision that is no longer needed, so complete it.
    worker.task(`${name}:brake`, { key: () => '', run: () => null })
    this.#observeTask = worker.task(`${name}:look`, {
      key: ({ request }: ObserveRequest) => request,
      run: async ({ id, isLookOnly = false, question, approved }, attempt) => {
        if (question !== undefined && (await this.#tasks.get(question))?.state === 'asking') {
          await attempt.end({ laterMs: 0, behind: question })
          return null
        }
        if (id !== undefined && approved !== undefined)
          await this.#escalations.approve(id, approved, (await this.#resources.records(id)).get(id)?.known.drift ?? [])
        const { looked, failed, differences } = await (isLookOnly ? this.plan(id) : this.#sweep(id))
        return { looked, failed, ...summarizeDrift(differences) }
      },
    })
    this.#escalations = new DriftEscalations(worker, space.tasks, {
      name,
      owner,
      policy: this.#policy,
      graceMs,
      note: async (records) => {
        const writes = records.map(([id, drift]): RecordWrite => {
          return [this.#resources.seenKey(id), 'set', { drift: [drift as unknown as Value] }]
        })
        await this.#resources.writeAll(writes, {})
      },
      lookAfter: (question, id) =>
        this.#observeTask.add({
          request: `answer/${question.slice(question.indexOf('/') + 1)}`,
          question,
          ...(id !== undefined && { id }),
        }),
    })
    const sweep = worker.task(`${name}:sweep`, {
      key: () => 'all',
      attempts: sweepAttempts,
      run: async (_input: null, attempt) => {
        await this.#sweep().catch((error: unknown) => attempt.note(`the last sweep failed: ${reasonOf(error)}`))
        await attempt.later(everyMs)
      },
    })
    onStart((signal) => {
      void this.#watchDesired(signal)
      if (options.hostStartedMs !== undefined) void this.#host.run(() => this.#sweep(), signal)
      return sweep.add(null)
    })
  }

  /** Sets the desired state of a resource to these fields, and schedules an observation. */
  async want(id: string, fields: Fields = {}): Promise<void> {
    await this.#writeDesired([this.#resources.wantKey(id), 'set', wantFields(fields)], id)
  }

  /** Deletes the desired state of a resource. */
  async unwant(id: string): Promise<void> {
    await this.#writeDesired([this.#resources.wantKey(id), 'delete'], id)
  }

  async #writeDesired(write: RecordWrite, id: string): Promise<void> {
    const { durable, version } = this.#space.transact((tx) => runWrite(tx, write))
    await durable
    await this.#scheduleObservation(id, await version)
  }

  /** Schedules an observation. `change` identifies its cause, so that two processes request only one. */
  async #scheduleObservation(
    id: string | undefined,
    change: string,
    waitMs: number = this.#rules.graceMs,
  ): Promise<void> {
    if (this.#hostStartedMs !== undefined)
      return void setTimeout(() => void this.#sweep(id).catch(() => undefined), waitMs)
    const notBefore = new Date(Date.now() + waitMs)
    await this.#observeTask.add({ ...(id !== undefined && { id }), request: `${id ?? 'all'}/${change}` }, { notBefore })
  }

  /**
   * Watches the desired state and observes a resource soon after any writer changes it. If the watch fails, the next
   * sweep picks up the change.
   */
  async #watchDesired(signal: AbortSignal): Promise<void> {
    const prefix = this.#resources.wantKey('')
    try {
      for await (const event of this.#space.watch({ prefix, signal })) {
        if (event.kind !== 'change') continue
        this.#noteChange(event.key.slice(prefix.length), `${event.dot.origin}-${event.dot.seq.toString(36)}`)
      }
    } catch {
      // The node is closing, or this worker may not read the space.
    }
  }

  /** Queues a resource for observation. Many simultaneous changes are coalesced into one full observation. */
  #noteChange(id: string, change: string): void {
    if (this.#changed.size === 0)
      this.#debounce(0, performance.now() + Math.max(maxDebounceMs, this.#lastSweepDurationMs / maxObserveDutyCycle))
    this.#changed.set(id, change)
  }

  /** Waits for as long as further changes keep arriving, up to `untilMs`. */
  #debounce(previousSize: number, untilMs: number): void {
    const waitMs = this.#hostStartedMs === undefined ? debounceMs : hostDebounceMs
    setTimeout(() => {
      const { size } = this.#changed
      if (size > Math.max(1, previousSize) && performance.now() < untilMs) this.#debounce(size, untilMs)
      else this.#observeChanged().catch(() => undefined)
    }, waitMs)
  }

  async #observeChanged(): Promise<void> {
    const changes = [...this.#changed]
    this.#changed.clear()
    if (changes.length <= maxIndividualObservations)
      for (const [id, change] of changes) await this.#scheduleObservation(id, change)
    else await this.#scheduleObservation(undefined, changes.at(-1)?.[1] ?? '', 0)
  }

  /** Observes all resources, or one, and returns the planned repairs. No external resource is changed. */
  async plan(id?: string): Promise<Plan> {
    const nowMs = Date.now()
    const { things, failed } = await this.#resources.look(id, AbortSignal.timeout(listTimeoutMs))
    const answers = await this.#escalations.answers(things.values())
    const writes: RecordWrite[] = []
    const differences: Drift[] = []
    const detected: Drift[] = []
    for (const [resourceId, resource] of things) {
      const { known } = resource
      const current = this.#compare(resourceId, resource, failed, nowMs, answers)
      const key = this.#resources.seenKey(resourceId)
      const isGone =
        resource.want === undefined && Object.keys(current.looks).length === 0 && current.drift.length === 0
      if (isGone && known !== emptyRecordedState) writes.push([key, 'delete'])
      else if (!isGone && !isEqual(encodeRecordedState(current), encodeRecordedState(known)))
        writes.push([key, 'set', encodeRecordedState(current)])
      for (const difference of current.drift) {
        differences.push({ id: resourceId, ...difference })
        if (!known.drift.some((before) => before.triage !== 'lag' && isSameDifference(difference, before))) {
          detected.push({ id: resourceId, ...difference })
        }
      }
    }
    const looked = { looked: things.size, failed, ...summarizeDrift(differences) }
    const report = this.#report(nowMs, id === undefined ? looked : undefined, detected)
    await this.#resources.writeAll([...writes, ...report], failed)
    if (id === undefined) this.#lastSweepDurationMs = Date.now() - nowMs
    if (id === undefined && report.length > 0) this.#reported = { at: nowMs, sweep: looked }
    return { at: nowMs, looked: things.size, failed, differences }
  }

  /** Returns the writes that feed reports and metrics: see `known.ts`. */
  #report(at: number, sweep: ObservationSummary | undefined, detected: readonly Drift[]): readonly RecordWrite[] {
    const detectedField = encodeDetected(at, detected)
    const shouldRecord =
      sweep !== undefined &&
      (Math.abs(at - this.#reported.at) > repeatReportMs || !isEqual(sweep, this.#reported.sweep))
    const fields = {
      ...(shouldRecord && { sweep: [{ at, ...sweep, ...this.#constant }] }),
      ...(detectedField !== undefined && { detected: detectedField }),
    }
    return Object.keys(fields).length === 0 ? [] : [[seenPrefix + this.#kind, 'set', fields]]
  }

  /**
   * Enqueues the plan's repairs, each of which runs only if its difference still exists by then. At most `atMost`
   * external resources are changed.
   */
  async apply(plan: Plan, { atMost = Infinity }: { readonly atMost?: number } = {}): Promise<void> {
    await this.#repairAll(plan, atMost)
    await this.#escalations.ask(plan)
  }

  async #repairAll({ at, differences }: Plan, atMost: number, held?: ReadonlySet<Drift>): Promise<void> {
    const due = differences.filter((drift) => drift.leftAlone === undefined && held?.has(drift) !== true)
    const isRecordOnly = ({ would, system }: Drift): boolean =>
      would === 'link' || would === 'import' || system === desiredSource
    for (let from = 0; from < due.length; from += repairBatchSize) {
      const batch = due.slice(from, from + repairBatchSize).filter(isRecordOnly)
      await Promise.all(batch.map(({ id, ...difference }) => this.#repairRecord(id, difference)))
    }
    const external = due.filter((drift) => !isRecordOnly(drift))
    for (let [from, remaining] = [0, atMost]; from < external.length && remaining > 0;) {
      const batch = external.slice(from, from + Math.min(remaining, repairBatchSize))
      const added = await Promise.all(batch.map(({ id, ...difference }) => this.#addRepair(id, difference, at)))
      remaining -= added.filter(Boolean).length
      from += batch.length
    }
  }

  /**
   * Enqueues a repair. Returns false if an equivalent one is in progress, was cancelled, or is so recent that it may
   * not be visible yet.
   */
  async #addRepair(id: string, difference: Difference, observedMs: number): Promise<boolean> {
    const { last, earlier: history } = await this.#repairsOf(id, difference)
    const [before, ...others] = history
    // The desired state may have changed while the last repair was waiting, which makes it obsolete. If it may have
    // created the resource, it continues until that is known, because a new repair could create a duplicate.
    const mayCancel = before?.state === 'waiting' || (before?.state === 'doubtful' && difference.would !== 'create')
    const isOutdated = mayCancel && before.difference !== undefined && !isSameDifference(difference, before.difference)
    if (isOutdated)
      await this.#tasks
        .answer(this.#repairId(id, difference, last), 'drop', differenceGoneReason)
        .catch(() => undefined)
    const earlier = isOutdated ? others : history
    if (!mayRepairAgain(difference, earlier[0], observedMs - this.#rules.showsAfterMs(difference.system), Date.now()))
      return false
    // An operator who requested the repair is not asked again.
    const repeats = difference.answer === undefined ? await this.#countRepeats(id, difference, earlier, observedMs) : 0
    try {
      await this.#repair.add(
        { id, difference, number: last + 1, repeats },
        { approve: repeats === limits.repeatedRepairs },
      )
      return true
    } catch (error) {
      // A concurrent observation has just enqueued this repair, with different wording.
      if (error instanceof SkeinError && error.code === 'idempotency_conflict') return false
      throw error
    }
  }

  /**
   * Counts recent repeats of a repair. A resource that was removed because it was no longer desired did not fail, so
   * only creations since that removal count.
   */
  async #countRepeats(
    id: string,
    difference: Difference,
    earlier: readonly EarlierRepair[],
    nowMs: number,
  ): Promise<number> {
    const startedMs = this.#hostStartedMs?.() ?? 0
    const count = countRepeatedRepairs(earlier, nowMs, difference.to, startedMs)
    if (count === 0 || difference.class !== 'missing') return count
    const [removal] = (await this.#repairsOf(id, { ...difference, class: 'extra' })).earlier
    return countRepeatedRepairs(earlier, nowMs, difference.to, Math.max(startedMs, removal?.at ?? 0))
  }

  #repairId(id: string, difference: Difference, number: number | ''): string {
    return `${this.#name}:repair/${id}/${difference.class}/${difference.system}/${number}`
  }

  /** Returns the recent repairs of such a difference, latest first, excluding the task `without`. */
  async #repairsOf(
    id: string,
    difference: Difference,
    without?: string,
  ): Promise<{ readonly last: number; readonly earlier: readonly EarlierRepair[] }> {
    const ids = this.#repairId(id, difference, '')
    let last = 0
    const prefix = keyOfTask(ids)
    for await (const { key } of this.#space.entries(prefix)) {
      const number = Number(key.slice(prefix.length))
      if (Number.isSafeInteger(number)) last = Math.max(last, number)
    }
    const earlier: EarlierRepair[] = []
    for (let number = last; number > last - repairHistoryLength; number--) {
      if (`${ids}${number}` === without) continue
      const task = await this.#tasks.get(`${ids}${number}`)
      if (task === undefined) break
      earlier.push(earlierRepair(task))
    }
    return { last, earlier }
  }

  /** Runs sweeps one at a time, so that none overwrites what another has recorded. */
  #sweep(id?: string): Promise<Plan> {
    if (id !== undefined) this.#host.forget()
    const sweep = this.#sweeping.then(() => this.#sweepNow(id))
    this.#sweeping = sweep.catch(() => undefined)
    return sweep
  }

  async #sweepNow(id: string | undefined): Promise<Plan> {
    // List escalations before observing: one that another process creates meanwhile must not be withdrawn by this
    // sweep.
    const open = id === undefined ? await this.#escalations.open() : []
    const repairs =
      id === undefined ? await this.#tasks.list({ name: `${this.#name}:repair`, state: 'asking' }) : undefined
    const plan = await this.plan(id)
    await this.#escalations.withdraw(open, plan.differences)
    await this.#withdrawRepairs(repairs?.tasks ?? [], plan.differences)
    // A second observation must confirm a difference before anything is removed, restarted or escalated.
    const isNew = (drift: Drift): boolean =>
      drift.since === plan.at && (drift.triage === 'lag' || shouldEscalate(drift, this.#policy))
    for (const waitMs of new Set(plan.differences.filter(isNew).map((drift) => lagMs(drift, this.#rules))))
      await this.#scheduleObservation(id, `again/${plan.at}/${waitMs}`, waitMs)
    const counted = new Set(
      plan.differences.filter((drift) => countsTowardRepairLimit(drift, this.#hostStartedMs !== undefined)),
    )
    const count = new Set(Array.from(counted, (drift) => drift.id)).size
    // The same empty response can mislead many single-resource observations, so those since the last sweep count
    // together.
    this.#singleRepairTimes =
      id === undefined ? [] : this.#singleRepairTimes.filter((at) => plan.at - at < this.#everyMs)
    const total = id === undefined ? plan.looked : await this.#lastSweepSize()
    const isHeld = exceedsRepairLimit(this.#singleRepairTimes.length + count, total, this.#maxRepairsPerSweep)
    if (!isHeld && id !== undefined && count > 0) this.#singleRepairTimes = [...this.#singleRepairTimes, plan.at]
    const held = isHeld ? counted : undefined
    await this.#repairAll(plan, Infinity, held)
    // Repairs that a single-resource observation holds back are escalated by the next sweep.
    await this.#escalations.ask(plan, id === undefined ? held : undefined)
    return plan
  }

  /** Withdraws pending approvals for repairs whose difference no longer exists. */
  async #withdrawRepairs(escalated: readonly TaskView[], present: readonly Drift[]): Promise<void> {
    for (const { id: task, input, question } of escalated) {
      const repair = parseRepair(input)
      if (question?.why !== 'approve' || repair === undefined) continue
      if (present.some((drift) => drift.id === repair.id && isSameDifference(drift, repair.difference))) continue
      await this.#tasks.answer(task, 'no', differenceGoneReason).catch(() => undefined)
    }
  }

  /** Returns the number of resources in the last sweep. */
  async #lastSweepSize(): Promise<number> {
    const { value } = (await this.#space.record(seenPrefix + this.#kind).get()) as { readonly value: unknown }
    return sweepIn(value)?.looked ?? 0
  }

  #compare(
    id: string,
    { want, known, found }: ResourceState,
    failed: Plan['failed'],
    nowMs: number,
    decisions: RepairDecisions,
  ): RecordedState {
    const observations: Record<string, Observation> = {}
    for (const name of Object.keys(this.#adapters)) {
      observations[name] = {
        found: found.get(name) ?? [],
        isComplete: observationFailure(failed, name, id) === undefined,
      }
    }
    const observed = Object.keys(this.#adapters).flatMap((name) => {
      const all = found.get(name)?.slice(0, maxRecordedResources)
      const stored = all?.map(({ id, of, fields, link }) => {
        return { id, ...(of !== undefined && { of }), fields, ...(link !== undefined && { link }) }
      })
      // While a provider is unobservable, its last observation stays recorded.
      const last = stored ?? (observationFailure(failed, name, id) === undefined ? undefined : known.looks[name])
      return last === undefined ? [] : [[name, last] as const]
    })
    const before = { ...known, drift: known.drift.map((difference) => withDecision(difference, decisions)) }
    const { drift, agreed } = compare(
      want,
      observations,
      before,
      { ...this.#rules, stuckMs: this.#stuckMs(id) },
      nowMs,
      id,
    )
    const planned = drift.map((raw) => {
      const decision = this.#decide?.(id, raw)
      const difference = applyAnswer(decision === 'agreed' ? { answer: 'repair', ...raw } : raw)
      const leftAlone = typeof decision === 'object' ? decision.leave : repairSkipReason(difference, this.#policy)
      return leftAlone === undefined ? difference : { ...difference, leftAlone }
    })
    return { links: known.links, agreed, drift: planned, looks: Object.fromEntries(observed) }
  }

  /**
   * Observes the resource again and returns the difference, unless it is gone, has changed, or must not be repaired. A
   * repair task added by any other client therefore repairs nothing that a sweep would skip, and only in the way that a
   * sweep would.
   */
  async #confirmDifference(
    id: string,
    difference: Difference,
    signal: AbortSignal,
  ): Promise<ConfirmedDifference | undefined> {
    const { things, failed } = await this.#resources.look(id, signal)
    const resource = things.get(id)
    for (const system of evidenceSources(difference, this.#rules)) {
      const failure = observationFailure(failed, system, id)
      if (failure !== undefined) throw new Error(`${system}: ${failure}`)
    }
    if (resource === undefined) return undefined
    const { drift } = this.#compare(id, resource, failed, Date.now(), await this.#escalations.answers([resource]))
    const present = drift.find(
      (candidate) => isSameDifference(candidate, difference) && candidate.leftAlone === undefined,
    )
    return present && { present, found: resource.found.get(difference.system) ?? [], failed }
  }

  async #runRepair({ id }: Repair, attempt: Attempt<Repair, unknown, Tx>): Promise<RepairResult> {
    const { present, found: [found, ...others] = [], failed = {} } = this.#confirmed.get(attempt) ?? {}
    const { would, system: name = '', to = {} } = present ?? {}
    const adapter = this.#adapters[name]
    if (present === undefined || adapter === undefined || would === undefined) return { did: 'nothing' }
    const isApproved = attempt.taken.isApproved === true || present.answer !== undefined
    const earlier = isApproved ? [] : (await this.#repairsOf(id, present, attempt.id)).earlier
    if ((await this.#countRepeats(id, present, earlier, Date.now())) === limits.repeatedRepairs) {
      // Another client added this repair without counting the earlier ones, so require approval now.
      return endWith(attempt, { laterMs: 0, settings: { approve: true } })
    }
    if (this.#verify !== undefined && !(await this.#verify(id, present, attempt.signal))) {
      return endWith(attempt, { isUnknown: true, error: 'the second look does not agree' })
    }
    const proof = {
      looked: Object.keys(this.#adapters).filter((provider) => observationFailure(failed, provider, id) === undefined),
      doubts: [
        ...Object.keys(failed).map((provider) => `${provider} could not be asked`),
        ...(this.#verify === undefined ? ['no second, independent look was made'] : []),
      ],
    }
    if (would === 'create') {
      const created = await adapter.create?.(id, to, attempt)
      if (created !== undefined)
        await this.#resources.write([[this.#resources.seenKey(id), 'set', { links: { [name]: created.id } }]])
      return { did: would, at: Date.now(), after: to, ...proof }
    }
    if (found === undefined) return { did: 'nothing' }
    if (would === 'update') await adapter.update?.(found, to, attempt)
    else if (would === 'restart') await adapter.restart?.(found, attempt)
    else if (would === 'quarantine') await adapter.quarantine?.(found, attempt)
    else if (would === 'remove') {
      for (const resource of toRemove([found, ...others], present.answer)) await adapter.remove?.(resource, attempt)
    }
    return { did: would, at: Date.now(), before: found, after: to, ...proof }
  }

  /**
   * Performs a repair that changes only Skein's records: imports a provider's values, or records the provider's id for
   * the resource.
   */
  async #repairRecord(id: string, difference: Difference): Promise<void> {
    const { would, system, thing = '', to = {}, why, answer } = difference
    const link: RecordWrite = [this.#resources.seenKey(id), 'set', { links: { [system]: thing } }]
    const setDesired = (fields: Fields): RecordWrite => [this.#resources.wantKey(id), 'set', wantFields(fields)]
    if (would === 'link') {
      await this.#resources.write([link], why)
      // The difference stays recorded until the next observation.
      return this.#noteChange(id, `link-${digestOf(thing)}`)
    }
    if (would === 'remove') return this.#resources.write([[this.#resources.wantKey(id), 'delete']], why)
    if (system === desiredSource && answer?.startsWith(followPrefix) !== true)
      return this.#resources.write([setDesired(to)], why)
    const { want, known } = (await this.#resources.records(id)).get(id) ?? {
      want: undefined,
      known: emptyRecordedState,
    }
    const reason = `${why}; the answer was ${answer}`
    if (answer === 'adopt') {
      const [found] = known.looks[system]?.filter((resource) => resource.id === thing) ?? []
      return this.#resources.write([link, ...(want === undefined ? [setDesired(found?.fields ?? {})] : [])], reason)
    }
    const { values, agreed } = resolveDisputes(
      want,
      known,
      answer?.slice(followPrefix.length) ?? '',
      this.#rules.authority,
    )
    const baselineWrite: RecordWrite = [this.#resources.seenKey(id), 'set', { agreed: [agreed] }]
    await this.#resources.write([baselineWrite, ...(want === undefined ? [] : [setDesired(values)])], reason)
  }
}

/**
 * Ends the attempt and throws. Returning instead would record a result after this outcome, as for a call that returned
 * late.
 */
async function endWith(attempt: Attempt<Repair, unknown, unknown>, outcome: Outcome): Promise<never> {
  await attempt.end(outcome)
  throw new Error('the attempt has ended')
}

/** Returns the resources to remove: the duplicates that the decision does not keep. */
function toRemove(resources: readonly Found[], decision: string | undefined): readonly Found[] {
  if (decision !== 'keep-newest' && decision !== 'keep-oldest') return resources.slice(0, 1)
  const byAge = resources.toSorted((a, b) => (a.bornMs ?? 0) - (b.bornMs ?? 0))
  return decision === 'keep-newest' ? byAge.slice(0, -1) : byAge.slice(1)
}
