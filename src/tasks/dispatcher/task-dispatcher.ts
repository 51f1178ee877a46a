/**
 * The task dispatcher of one space on one node. It matches ready tasks with the workers that are connected to the node,
 * begins and finishes their attempts, and detects expired leases.
 *
 * The dispatcher is pure: see `dispatcher-host.ts`. A node drives it in `src/node/tasks/space-tasks.ts`, and the
 * simulator in `test/simulation/dispatcher-driver.ts`.
 */
import { SkeinError, type ErrorCode } from '../../base/errors.ts'
import { renewAfter } from '../../base/lease.ts'
import type { Value } from '../../base/value.ts'
import { nodeOf } from '../../crdt/dot.ts'
import { beginAttempt, loseAttempt, renewAttempt, takeOver, writeForAttempt, type HeldLock } from '../attempts.ts'
import { balanceCharges, reserveOnce } from './charges.ts'
import { addStep } from '../decisions.ts'
import { holderOf, phaseOf, unfinishedAttempt } from '../phase.ts'
import { rejectSecrets } from '../secrets.ts'
import { TaskIndex, type Clocks, type ExpiredLease, type UntakenTasks } from '../task-index.ts'
import type { BeginOptions, NextOptions, Outcome, TakenTask } from '../task-operations.ts'
import { entryOfTask, idOfTask, isSystemTaskId, taskName, type Attempt, type AttemptEnd, type Task } from '../task.ts'
import { confirmationMode, finishAttempt, isOrphan, takenTask, attemptIdSuffix } from '../worker-requests.ts'
import { ask } from './dispatcher-host.ts'
import type {
  DispatcherHost,
  EntryHandles,
  DispatcherOperation,
  WritingSpace,
  AppliedTransaction,
} from './dispatcher-host.ts'
import { ExclusiveTasks } from './exclusive-tasks.ts'
import { FailingAgents } from './failing-agents.ts'
import { RateLimiter } from './rates.ts'
import { Settlement } from './settlement.ts'
import { openTaskEntry } from './task-entry.ts'
import type { NewTask } from '../new-task.ts'

/** Errors that concern the whole node, so that every other task would fail in the same way. */
const nodeWideErrors: readonly ErrorCode[] = [
  'closed',
  'space_deleted',
  'store_full',
  'store_failed',
  'busy',
  'invalid_argument',
]

/**
 * A gap this long between calls means that the process or its host was suspended while other nodes continued. Untuned.
 */
const stallThresholdMs = 1_500
/**
 * How long a node waits for a competing attempt from a node that was offered the task first. Untuned: several one-way
 * network delays.
 */
const confirmMs = 40
/**
 * How long an effect waits for its attempt to reach the live nodes, and then for a competing attempt to yield. At 250
 * ms, busy hosts produced duplicates.
 */
const replicationTimeoutMs = 3_000
/**
 * Time allowed for a worker to reconnect, on top of its heartbeat interval. Untuned: clients redial within a second.
 */
const reconnectMs = 3_000
/** Retry interval for a paused effect. */
const pausedRetryMs = 1_000
/** Retry delay for a task that its budget could not cover. Untuned: rights from other nodes usually arrive sooner. */
const underfundedRetryMs = 500
/**
 * After a budget falls short, the node requests no lock for exclusive tasks that spend from it for this long. Untuned:
 * long enough to keep requests rare while a fleet waits for funds.
 */
const shortfallBackoffMs = 10_000

type TakeOptions = Pick<NextOptions, 'leaseMs' | 'versions' | 'isRemote'>
type TakeOperation = DispatcherOperation<TakenTask | undefined>

interface Waiter<Tx extends EntryHandles> {
  readonly space: WritingSpace<Tx>
  readonly names: readonly string[]
  readonly taking: NextOptions
  /** The attempt that has been started for this waiter. */
  begun: TakeOperation | undefined
}

export class TaskDispatcher<Tx extends EntryHandles = EntryHandles> {
  readonly index: TaskIndex
  readonly exclusive: ExclusiveTasks
  readonly rates: RateLimiter
  readonly failing: FailingAgents = new FailingAgents()
  readonly #host: DispatcherHost<Tx>
  readonly #settlement: Settlement
  readonly #node: string
  /** By task name. */
  readonly #waiters = new Map<string, Set<Waiter<Tx>>>()
  /** For each budget, the amount that this node recently failed to reserve. */
  readonly #shortfalls = new Map<string, { readonly amount: number; readonly why: string; readonly untilMs: number }>()
  /** Keys written while tasks are being loaded, so that a stale loaded state does not overwrite a newer one. */
  #written: Set<string> | undefined
  /** Tasks whose workers exited with an earlier run of this node. */
  #orphans: string[] = []
  #attemptCount = 0
  #isEnded = false
  #isServing = false
  #isScanning = false
  #lastMs: number
  /**
   * Counts this node's absences: its start and each stall. Other nodes may have done its tasks meanwhile, so it
   * proceeds only once it has caught up since the latest absence.
   */
  #absences = 1
  #caughtUpTo = 0

  constructor(host: DispatcherHost<Tx>) {
    this.#host = host
    this.#node = nodeOf(host.origin)
    this.#lastMs = host.clocks().steadyMs
    this.exclusive = new ExclusiveTasks(host)
    this.#settlement = new Settlement(host)
    this.index = new TaskIndex(host, this.#node)
    this.rates = new RateLimiter(host)
    host.start(this.current())
  }

  // Notifications from the driver.

  /** Starts loading tasks from disk. Call `loaded` for each task, and then `hasLoaded`. */
  load(): void {
    this.#written = new Set()
  }

  /** Indexes a loaded task. Returns false if the task was written after loading began. */
  loaded(key: string, task: Task | undefined): boolean {
    if (this.#written?.has(key) === true) return false
    this.#indexTask(key, task)
    if (task === undefined) return true
    const attempt = unfinishedAttempt(task)
    if (attempt !== undefined && isOrphan(attempt, this.#host.run)) this.#orphans.push(key)
    this.#settlement.loaded(key, task)
    return true
  }

  hasLoaded(): void {
    this.#written = undefined
    for (const key of this.#orphans.splice(0)) this.#markLost(key)
  }

  /** Processes the tasks that a delta has changed. */
  changed(keys: Iterable<string>): void {
    for (const key of keys) {
      this.#written?.add(key)
      const task = this.#host.read(key)
      this.#indexTask(key, task)
      this.#settlement.changed(key, task)
      const name = taskName(key)
      if (!this.failing.hasAsked(key, name) || (task !== undefined && phaseOf(task).kind === 'asking')) continue
      this.failing.answered(name)
      this.index.refresh(name)
    }
    if (this.#isCurrent()) this.#serve()
    else this.#scheduleScan()
  }

  #indexTask(key: string, task: Task | undefined): void {
    this.index.changed(key, this.#clocks, task)
    this.#host.seen(key, task)
  }

  /** Reports whether the task may still need work, or this node has yet to balance its charges. */
  isUnfinished(key: string): boolean {
    return this.index.knows(key) || this.#settlement.owes(key)
  }

  /** Advances timers. Call it four times a second. */
  tick(): void {
    // Record the time, so that waiting to catch up is not mistaken for another stall.
    this.#isCurrent()
    const { steadyMs } = this.#clocks
    this.#settlement.again(steadyMs)
    for (const name of [...this.failing.returned(steadyMs), ...this.rates.again()]) this.index.refresh(name)
    this.#scheduleScan()
  }

  /** Returns the tasks that no worker takes and that no worker on this node is waiting for. */
  untaken(): readonly UntakenTasks[] {
    return this.index.untaken(this.#clocks).filter(({ name }) => !this.#waiters.has(name))
  }

  /** Stops the dispatcher when the node closes or the space is deleted or replaced. The driver cancels all waits. */
  end(): void {
    this.#isEnded = true
  }

  // Worker operations.

  *add(
    space: WritingSpace<Tx>,
    id: string,
    task: NewTask,
    { for: workflow }: BeginOptions,
  ): DispatcherOperation<boolean> {
    const key = requireTaskKey(id)
    if (workflow !== undefined) this.#checkAuthor(space, workflow.id, workflow.attempt)
    if (task.exclusive === true) this.#host.claims()
    const write = space.transact((tx) => this.#add(tx, key, task, workflow))
    yield* ask({ kind: 'stored', write })
    return write.result
  }

  #add(tx: Tx, key: string, task: NewTask, workflow: BeginOptions['for']): boolean {
    const entry = openTaskEntry(tx, key)
    const isNew =
      workflow === undefined
        ? this.#host.add(entry, task)
        : addStep(openTaskEntry(tx, requireTaskKey(workflow.id)), workflow.attempt, entry, task)
    // Scan for secrets after the write, which has already rejected an oversized input that would be slow to scan. A
    // secret aborts the transaction.
    rejectSecrets(task.input)
    return isNew
  }

  /** Adds the task unless it exists, and begins an attempt if one is possible now. */
  *begin(space: WritingSpace<Tx>, id: string, task: NewTask, options: BeginOptions): TakeOperation {
    yield* this.current()
    const key = requireTaskKey(id)
    const { for: workflow } = options
    if (workflow !== undefined) this.#checkAuthor(space, workflow.id, workflow.attempt)
    if (task.exclusive === true) this.#host.claims()
    // Keep waiting workers from taking the task first.
    this.#isServing = true
    let write: AppliedTransaction<boolean>
    try {
      write = space.transact((tx) => this.#add(tx, key, task, workflow))
    } finally {
      this.#isServing = false
    }
    const added = this.#host.read(key)
    const { state, why } =
      added === undefined ? { state: 'blocked', why: undefined } : this.index.placeOf(key, added, this.#clocks)
    // A `why` means that the task was postponed, and the cause may have passed since.
    const isDue = added !== undefined && phaseOf(added).kind === 'open' && (state === 'ready' || why !== undefined)
    const mayBegin = isDue && this.index.isFor(key, options.versions) && this.#mayTake(space, taskName(key))
    const begun = mayBegin ? this.#begin(space, key, options) : undefined
    return yield* begun ?? noTask(write)
  }

  /** Begins an attempt at the next task that the worker can do. Returns undefined if there is none within `waitMs`. */
  *next(space: WritingSpace<Tx>, names: readonly string[], options: NextOptions): TakeOperation {
    yield* this.current()
    const { waitMs = 0, signal } = options
    signal?.throwIfAborted()
    const untilMs = this.#clocks.steadyMs + waitMs
    for (;;) {
      if (this.#isEnded) return undefined
      const leftMs = untilMs - this.#clocks.steadyMs
      const operation = this.#take(space, names, options, waitMs === 0)
      if (operation === undefined && leftMs <= 0) return undefined
      const taken = yield* operation ?? this.#wait({ space, names, taking: options, begun: undefined }, leftMs, signal)
      if (taken !== undefined || signal?.aborted === true) return taken
    }
  }

  /** Records a heartbeat, which renews the attempt's lease. */
  *keep(space: WritingSpace<Tx>, id: string, attempt: string, note?: Value): DispatcherOperation<void> {
    yield* this.#checkWrite(space, id, attempt)
    const write = space.transact((tx) => renewAttempt(openTaskEntry(tx, requireTaskKey(id)), attempt, note))
    yield* ask({ kind: 'stored', write })
  }

  /** Runs a transaction on behalf of an attempt. Retries with the same `request` id are applied only once. */
  *write(
    space: WritingSpace<Tx>,
    id: string,
    attempt: string,
    work: (tx: Tx) => void,
    request?: string,
  ): DispatcherOperation<void> {
    yield* this.#checkWrite(space, id, attempt)
    const write = space.transact((tx) => {
      if (writeForAttempt(openTaskEntry(tx, requireTaskKey(id)), attempt, request)) work(tx)
    })
    yield* ask({ kind: 'stored', write })
  }

  *finish(
    space: WritingSpace<Tx>,
    id: string,
    attempt: string,
    outcome: Outcome,
    work?: (tx: Tx) => void,
  ): DispatcherOperation<void> {
    yield* this.current()
    this.#checkAuthor(space, id, attempt)
    const key = requireTaskKey(id)
    // The outcome of an effect describes external state, so it is recorded even if the lock was lost.
    if (this.#host.read(key)?.settings.effect === undefined) yield* this.#checkLock(key, attempt)
    const writer = { agent: space.agent, nowMs: this.#clocks.wallMs }
    const write = space.transact((tx) => {
      const entry = openTaskEntry(tx, key)
      const { end, isFirst } = finishAttempt(entry, attempt, outcome, writer)
      balanceCharges(tx, entry, this.#node)
      if (isFirst) work?.(tx)
      return end
    })
    if (write.changed) this.#recordOutcome(space, key, attempt, write.result, outcome)
    yield* ask({ kind: 'stored', write })
    if (this.#isExclusive(key)) this.#host.start(this.exclusive.ended(key, write))
  }

  /**
   * Handles the loss of a worker's connection. A live worker reconnects and sends a heartbeat in time; otherwise the
   * task is reassigned before its lease expires. Effects and exclusive tasks keep their full lease, because an effect
   * may still act externally and an exclusive task must not run twice at once.
   */
  *left(id: string, attempt: string): DispatcherOperation<void> {
    const key = requireTaskKey(id)
    const { settings, attempts } = this.#host.read(key) ?? {}
    const running = attempts?.find((candidate) => candidate.id === attempt && candidate.end === undefined)
    if (running === undefined || settings?.effect !== undefined || settings?.exclusive === true) return
    yield* ask({ kind: 'time', ms: renewAfter * running.leaseMs + reconnectMs })
    yield* this.current()
    this.#markLost(key, running)
  }

  *release(id: string, from: string): DispatcherOperation<void> {
    const key = requireTaskKey(id)
    const task = this.#host.read(key)
    if (task?.permit !== undefined && task.permit === from) {
      const write = this.#host.space.transact((tx) => openTaskEntry(tx, key).unset([['permit']]))
      yield* ask({ kind: 'stored', write })
      return
    }
    if (task?.settings.exclusive !== true) {
      const reason = task === undefined ? 'there is no such task' : 'it is not exclusive, so nobody has to release it'
      throw new SkeinError('not_found', `${id}: ${reason}`, { id })
    }
    yield* this.exclusive.release(key, from)
    this.index.changed(key, this.#clocks)
  }

  // Catching up after a stall.

  /**
   * Waits until this node has caught up with its peers. While it was suspended, they may have declared its attempts
   * lost and begun new ones, so it must receive their changes before it takes a task or writes to one.
   */
  *current(): DispatcherOperation<void> {
    while (!this.#isCurrent()) {
      const absence = this.#absences
      yield* ask({ kind: 'news', absence })
      this.#caughtUpTo = Math.max(this.#caughtUpTo, absence)
    }
  }

  #isCurrent(): boolean {
    const { steadyMs } = this.#clocks
    if (steadyMs - this.#lastMs > stallThresholdMs) this.#absences += 1
    this.#lastMs = steadyMs
    return this.#caughtUpTo === this.#absences
  }

  #scheduleScan(): void {
    if (!this.#isScanning) this.#host.start(this.#scan())
    this.#isScanning = true
  }

  /** Once this node has caught up, expires leases, adds due schedule runs and serves waiting workers. */
  *#scan(): DispatcherOperation<void> {
    try {
      yield* this.current()
    } finally {
      this.#isScanning = false
    }
    if (this.#isEnded) return
    for (const loss of this.index.due(this.#clocks)) {
      const attempt = this.#host.read(loss.key)?.attempts.find(({ id }) => id === loss.attempt.id)
      const isElsewhere = attempt?.node !== undefined && attempt.node !== this.#node
      if (isElsewhere) this.#host.start(this.#takeOver(loss.key, attempt))
      else this.#markLost(loss.key, loss.attempt)
    }
    for (const key of this.index.runs.splice(0)) this.#host.start(this.#addRuns(key))
    this.#serve()
  }

  /** With an arbiter the runs are exclusive, so only one side of a partition executes them even if both add them. */
  *#addRuns(key: string): DispatcherOperation<void> {
    const write = this.#host.space.transact((tx) =>
      this.#host.addRuns(openTaskEntry(tx, key), this.exclusive.hasArbiter),
    )
    yield* ask({ kind: 'stored', write })
  }

  // Taking a task.

  /** Waits for the next task. Returns undefined on timeout, or if another node took the task first. */
  *#wait(waiter: Waiter<Tx>, mostMs: number, signal: AbortSignal | undefined): TakeOperation {
    for (const name of waiter.names) {
      const waiters = this.#waiters.get(name)
      if (waiters === undefined) this.#waiters.set(name, new Set([waiter]))
      else waiters.add(waiter)
    }
    yield* ask({ kind: 'turn', waiter, mostMs, signal })
    this.#forget(waiter)
    return yield* waiter.begun ?? noTask()
  }

  #forget(waiter: Waiter<Tx>): void {
    for (const name of waiter.names) {
      const waiters = this.#waiters.get(name)
      if (waiters?.delete(waiter) === true && waiters.size === 0) this.#waiters.delete(name)
    }
  }

  #serve(): void {
    // Beginning an attempt changes the task's record, which re-enters this method. The waiter must not get a second
    // task.
    if (this.#isServing || this.#waiters.size === 0 || this.#isEnded) return
    this.#isServing = true
    try {
      for (const name of this.index.fresh()) {
        for (const waiter of this.#waiters.get(name) ?? []) {
          if (!this.index.has(name, waiter.taking.versions)) continue
          waiter.begun = this.#take(waiter.space, waiter.names, waiter.taking)
          if (waiter.begun === undefined) continue
          this.#forget(waiter)
          this.#host.wake(waiter)
        }
      }
    } finally {
      this.#isServing = false
    }
  }

  /** Begins an attempt at the next task, if there is one. */
  #take(
    space: WritingSpace<Tx>,
    names: readonly string[],
    options: NextOptions,
    isUrgent = false,
  ): TakeOperation | undefined {
    const { id, versions } = options
    if (id !== undefined) {
      const key = requireTaskKey(id)
      const isReady = this.index.readyMs(key, this.#clocks) !== undefined && this.index.isFor(key, versions)
      return isReady && this.#mayTake(space, taskName(key)) ? this.#begin(space, key, options) : undefined
    }
    const eligibleNames = (): readonly string[] => this.rates.free(names.filter((name) => this.#mayTake(space, name)))
    const next = (): string | undefined =>
      this.index.next(eligibleNames(), versions) ??
      (isUrgent ? this.index.nextOffered(eligibleNames(), versions) : undefined)
    for (let key = next(); key !== undefined; key = next()) {
      const operation = this.#begin(space, key, options)
      if (operation !== undefined) return operation
    }
    return undefined
  }

  #mayTake({ agent }: WritingSpace<Tx>, name: string): boolean {
    return this.failing.mayTake(agent, name, this.#lastMs)
  }

  /**
   * Records the start of an attempt, or returns undefined if none can begin now. The returned operation hands the task
   * to the worker once the attempt is on disk and competing attempts have had time to arrive.
   */
  #begin(space: WritingSpace<Tx>, key: string, options: TakeOptions, claim?: HeldLock): TakeOperation | undefined {
    const task = this.#host.read(key)
    if (task?.settings.exclusive === true && claim === undefined) {
      if (this.#postponeIfUnderfunded(key)) return undefined
      this.index.postpone(key, this.#clocks, 'this node asks the arbiter for it')
      return this.#lockAndBegin(space, key, options)
    }
    const name = taskName(key)
    const pause = task?.settings.effect && this.#host.pauseOf(name)
    if (pause !== undefined) {
      const why = `${pause} is enabled, so nothing is done outside`
      this.index.postpone(key, this.#clocks, why, pausedRetryMs)
      return undefined
    }
    const { leaseMs, versions, isRemote } = options
    const waitedMs = this.index.readyMs(key, this.#clocks) ?? 0
    const { run, generation } = this.#host
    const place = this.#host.place(key)
    const unique = attemptIdSuffix(place, run, this.#attemptCount++)
    try {
      this.rates.prepare(name)
      const write = space.transact((tx) => {
        const begun = beginAttempt(openTaskEntry(tx, key), {
          agent: space.agent,
          nowMs: this.#clocks.wallMs,
          unique,
          leaseMs,
          node: this.#node,
          life: isRemote === true ? undefined : run,
          version: versions?.[name],
          generation,
          claim,
          reserve: (spend, earlier) => reserveOnce(tx, spend, earlier),
        })
        return begun && this.rates.take(tx, name, begun)
      })
      const { result: begun } = write
      if (begun !== undefined) {
        this.failing.began(space.agent, name, this.#lastMs, key)
        const taken = takenTask(space.name, key, begun)
        const isSystemTask = isSystemTaskId(taken.id)
        const wait = claim === undefined ? confirmationMode(begun.task.settings.effect, place, isSystemTask) : 'none'
        return this.#confirm(write, key, taken, begun.task.attempts, wait, waitedMs)
      }
      if (!write.changed) this.index.postpone(key, this.#clocks)
      return undefined
    } catch (error) {
      if (!(error instanceof SkeinError) || nodeWideErrors.includes(error.code)) return failed(error)
      // The error concerns only this task: a conflict blocks it, its budget is short, or its record cannot be written.
      // Other tasks can proceed.
      this.#postpone(key, error)
      return undefined
    }
  }

  /**
   * Confirms a written attempt against one that another node may have begun concurrently. Each node waits until its
   * attempt has reached the other and then reads the record, so at least one sees both. The attempt that sorts last
   * proceeds. For an effect it proceeds only after the other has been requeued, since that one may otherwise have
   * acted.
   */
  *#confirm(
    write: AppliedTransaction,
    key: string,
    taken: TakenTask,
    knownAttempts: readonly Attempt[],
    wait: ReturnType<typeof confirmationMode>,
    waitedMs: number,
  ): TakeOperation {
    yield* ask({ kind: 'stored', write })
    if (wait === 'arrival') yield* ask({ kind: 'time', ms: confirmMs })
    // The attempt sends no heartbeat meanwhile, so the two waits together take at most half of its lease.
    const mostMs = Math.min(replicationTimeoutMs, taken.leaseMs / 4)
    if (wait === 'reach') yield* ask({ kind: 'reached', write, mostMs })
    for (let leftMs = mostMs; ; leftMs -= confirmMs) {
      yield* this.current()
      const task = this.#host.read(key)
      if (task === undefined || holderOf(task)?.id !== taken.attempt) return this.#requeue(key, taken.attempt)
      const mayAct = ({ id, end }: Attempt): boolean =>
        end?.kind !== 'later' && id !== taken.attempt && knownAttempts.every((earlier) => earlier.id !== id)
      const competitor = wait === 'reach' ? task.attempts.find(mayAct) : undefined
      if (competitor === undefined) break
      if (competitor.end !== undefined || competitor.isLost || leftMs <= 0) return this.#requeue(key, taken.attempt)
      yield* ask({ kind: 'time', ms: confirmMs })
    }
    this.#host.taken(taskName(key), waitedMs)
    return taken
  }

  /** Ends an attempt that did nothing, so that it does not count. */
  #requeue(key: string, attempt: string): undefined {
    const recorded = this.#host.read(key)?.attempts.find(({ id }) => id === attempt)
    // Its worker found the attempt in the record and has already ended it.
    if (recorded?.end !== undefined) return
    if (this.failing.putBack(key, taskName(key))) this.index.refresh(taskName(key))
    const end = [{ kind: 'later', at: this.#clocks.wallMs, waitMs: 0 }]
    if (recorded !== undefined)
      this.#host.space.transact((tx) => openTaskEntry(tx, key).set({ attempts: { [attempt]: { end } } }))
  }

  #postpone(key: string, error: SkeinError): void {
    if (this.rates.hasStopped(taskName(key), error)) return
    const clocks = this.#clocks
    if (error.code !== 'budget_exceeded') return this.index.postpone(key, clocks, error.message)
    const { spend } = this.#host.read(key)?.settings ?? {}
    const shortfall = { amount: spend?.amount ?? 0, why: error.message, untilMs: clocks.steadyMs + shortfallBackoffMs }
    if (spend !== undefined) this.#shortfalls.set(spend.budget, shortfall)
    this.index.postpone(key, clocks, error.message, underfundedRetryMs)
  }

  // Exclusive tasks.

  #isExclusive(key: string): boolean {
    return this.#host.read(key)?.settings.exclusive === true
  }

  /** Acquires the lock on an exclusive task and begins an attempt. */
  *#lockAndBegin(space: WritingSpace<Tx>, key: string, options: TakeOptions): TakeOperation {
    const lock = yield* this.exclusive.take(key)
    if ('says' in lock) {
      this.index.postpone(key, this.#clocks, lock.says, lock.waitMs)
      return undefined
    }
    const begun = yield* this.#begin(space, key, options, lock) ?? noTask()
    if (begun === undefined) yield* this.exclusive.free(key)
    return begun
  }

  /**
   * Postpones the task, and returns true, if this node recently failed to pay for it. Otherwise nodes that cannot pay
   * would pass its lock back and forth.
   */
  #postponeIfUnderfunded(key: string): boolean {
    const { budget = '', amount = 0 } = this.#host.read(key)?.settings.spend ?? {}
    const shortfall = this.#shortfalls.get(budget)
    if (shortfall === undefined || shortfall.amount > amount || shortfall.untilMs <= this.#clocks.steadyMs) return false
    this.index.postpone(key, this.#clocks, shortfall.why)
    return true
  }

  // Authorizing and ending attempts.

  /** Throws `not_entitled` unless the caller is the agent that the record names for the attempt. */
  #checkAuthor({ agent }: WritingSpace<Tx>, id: string, attempt: string): void {
    const by = this.#host.read(requireTaskKey(id))?.attempts.find((candidate) => candidate.id === attempt)?.by
    // A request that names no agent is attributed to the node itself, and is allowed.
    if (by === undefined || by === agent || agent === this.#host.space.agent) return
    throw new SkeinError('not_entitled', `attempt ${attempt} at ${id} is of ${by}, not of ${agent}`, { agent })
  }

  *#checkWrite(space: WritingSpace<Tx>, id: string, attempt: string): DispatcherOperation<void> {
    yield* this.current()
    this.#checkAuthor(space, id, attempt)
    yield* this.#checkLock(requireTaskKey(id), attempt)
  }

  /** Throws if the task is exclusive and this node no longer holds its lock. */
  *#checkLock(key: string, attempt: string): DispatcherOperation<void> {
    if (this.#isExclusive(key)) yield* this.exclusive.check(key, attempt)
  }

  #recordOutcome({ agent }: WritingSpace<Tx>, key: string, attempt: string, end: AttemptEnd, outcome: Outcome): void {
    const name = taskName(key)
    this.#host.ended(key, 'isFound' in outcome && outcome.isFound === true ? 'found' : end.kind)
    const isBreakerClosed = end.kind === 'done' ? this.failing.succeeded(agent, name) : false
    if (isBreakerClosed || (end.kind === 'later' && this.failing.putBack(key, name))) this.index.refresh(name)
    // A rejection shows that the provider is working, so it does not count as a failure.
    if ('isNotDone' in outcome || (end.kind !== 'failed' && end.kind !== 'unclear')) return
    const isPatient = this.#host.read(key)?.settings.effect !== undefined || isSystemTaskId(idOfTask(key))
    const failure = { key, error: end.error, isPatient }
    if (!this.failing.failed(agent, name, this.#clocks.steadyMs, failure)) return
    this.#host.space.transact((tx) => openTaskEntry(tx, key).set({ attempts: { [attempt]: { asks: true } } }))
  }

  /**
   * Tries to take over an exclusive task whose holder's heartbeats have stopped arriving. Only the arbiter can tell
   * whether the holder is partitioned or dead.
   */
  *#takeOver(key: string, attempt: Attempt): DispatcherOperation<void> {
    // Schedule a retry in case the lock is not granted or the write fails.
    this.index.spare(key, attempt, this.#clocks)
    const lock = yield* this.exclusive.take(key)
    if ('says' in lock) return
    const { wallMs } = this.#clocks
    this.#host.space.transact((tx) => takeOver(openTaskEntry(tx, key), lock, this.#node, wallMs, this.#host.generation))
    this.#host.ended(key, 'lost')
    yield* this.exclusive.free(key)
  }

  /**
   * Marks an attempt as lost: `expired`, unless it has sent a heartbeat since, or by default the task's unfinished
   * attempt.
   */
  #markLost(key: string, expired?: ExpiredLease['attempt']): void {
    try {
      const task = this.#host.read(key)
      const attempt = expired ?? (task && unfinishedAttempt(task))
      const write = attempt && this.#host.space.transact((tx) => loseAttempt(openTaskEntry(tx, key), attempt))
      if (write?.result === true) {
        if (this.#isExclusive(key)) this.#host.start(this.exclusive.free(key))
        return this.#host.ended(key, 'lost')
      }
    } catch {
      // The disk is full, or a conflict blocks the task. Retry later.
    }
    this.index.changed(key, this.#clocks)
  }

  get #clocks(): Clocks {
    return this.#host.clocks()
  }
}

/** Yields no task, after waiting until `write` is on disk. */
function* noTask(write?: AppliedTransaction): DispatcherOperation<undefined> {
  if (write !== undefined) yield* ask({ kind: 'stored', write })
  return undefined
}

// oxlint-disable-next-line require-yield
function* failed(error: unknown): DispatcherOperation<never> {
  throw error
}

export function requireTaskKey(id: string): string {
  const key = entryOfTask(id)
  if (key !== undefined) return key
  throw new SkeinError('invalid_argument', `a task is called name/key, such as review/40, not ${id}`, {
    argument: 'id',
  })
}
