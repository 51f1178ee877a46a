/**
 * The tasks of one space on one node, and the workers that want them. Everybody who works through the node takes tasks here.
 *
 * The dispatcher is pure: see `dispatcher-host.ts`. A node drives it in `src/node/tasks/space-tasks.ts`, and the simulator in `test/simulation/dispatcher-driver.ts`.
 */
import { SkeinError, type ErrorCode } from '../../base/errors.ts'
import { renewAfter } from '../../base/lease.ts'
import type { Value } from '../../base/value.ts'
import { nodeOf } from '../../crdt/dot.ts'
import { beginAttempt, loseAttempt, renewAttempt, takeOver, writeForAttempt, type HeldClaim } from '../attempts.ts'
import { balance, reserveOnce } from './charges.ts'
import { addStep } from '../decisions.ts'
import { holderOf, phaseOf, unfinishedIn } from '../phase.ts'
import { refuseSecrets } from '../secrets.ts'
import { TaskIndex, type Clocks, type Loss, type Untaken } from '../task-index.ts'
import type { BeginOptions, NextOptions, Outcome, TakenTask } from '../task-operations.ts'
import { entryOfTask, idOfTask, isOfSystem, taskName, type Attempt, type Ending, type Task } from '../task.ts'
import { confirmation, finishAttempt, isOrphan, takenTask, uniqueName } from '../worker-requests.ts'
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
import { Rates } from './rates.ts'
import { Settlement } from './settlement.ts'
import { entryIn } from './task-entry.ts'
import type { NewTask } from '../new-task.ts'

/** Errors that every task would meet. */
const ofTheNode: readonly ErrorCode[] = [
  'closed',
  'space_deleted',
  'store_full',
  'store_failed',
  'busy',
  'invalid_argument',
]

/** If the dispatcher was not called for so long, the process or its host was suspended while other nodes went on. A guess. */
const stoodStillMs = 1_500
/** How long a node waits for the attempt of another one that was offered the task first. A guess: several times the way there. */
const confirmMs = 40
/** How long an effect waits until the living nodes have its attempt, and then for one that began it too. With 250 ms, busy hosts did things twice. */
const reachMs = 3_000
/** How long a worker may take to connect again, beside the time until its next sign of life. A guess: clients dial again within a second. */
const reconnectMs = 3_000
/** How often an effect that is paused is tried again. */
const pausedOutsideMs = 1_000
/** How long a task waits that its budget was too small for. Rights of other nodes usually arrive sooner. A guess. */
const unpaidMs = 500
/** For so long a node whose budget was too small asks for no exclusive task that spends from it. A guess: seldom enough for a fleet that waits for money. */
const shortMs = 10_000

type Taking = Pick<NextOptions, 'leaseMs' | 'versions' | 'isRemote'>
type Taken = DispatcherOperation<TakenTask | undefined>

interface Waiter<Tx extends EntryHandles> {
  readonly space: WritingSpace<Tx>
  readonly names: readonly string[]
  readonly taking: NextOptions
  /** The attempt that has begun for it. */
  begun: Taken | undefined
}

export class TaskDispatcher<Tx extends EntryHandles = EntryHandles> {
  readonly index: TaskIndex
  readonly exclusive: ExclusiveTasks
  readonly rates: Rates
  readonly failing: FailingAgents = new FailingAgents()
  readonly #host: DispatcherHost<Tx>
  readonly #settlement: Settlement
  readonly #node: string
  /** By task name. */
  readonly #waiters = new Map<string, Set<Waiter<Tx>>>()
  /** By budget: the amount that could not be reserved here lately. */
  readonly #short = new Map<string, { readonly amount: number; readonly why: string; readonly untilMs: number }>()
  /** Keys written while the tasks are being read, so that an older state does not replace a newer one. */
  #written: Set<string> | undefined
  /** Tasks whose workers ended with an earlier run of this node. */
  #orphans: string[] = []
  #begun = 0
  #isEnded = false
  #isServing = false
  #isLooking = false
  #lastMs: number
  /** How often this node was away. Others may have done its tasks, so it goes on when it has news since the last time. */
  #absences = 1
  #newsOf = 0

  constructor(host: DispatcherHost<Tx>) {
    this.#host = host
    this.#node = nodeOf(host.origin)
    this.#lastMs = host.clocks().steadyMs
    this.exclusive = new ExclusiveTasks(host)
    this.#settlement = new Settlement(host)
    this.index = new TaskIndex(host, this.#node)
    this.rates = new Rates(host)
    host.start(this.current())
  }

  // Inputs that nobody waits for.

  /** The tasks are about to be read from the disk. Call `loaded` for each, and then `hasLoaded`. */
  load(): void {
    this.#written = new Set()
  }

  /** Returns false if the task was written since the reading began. */
  loaded(key: string, task: Task | undefined): boolean {
    if (this.#written?.has(key) === true) return false
    this.#look(key, task)
    if (task === undefined) return true
    const attempt = unfinishedIn(task)
    if (attempt !== undefined && isOrphan(attempt, this.#host.run)) this.#orphans.push(key)
    this.#settlement.loaded(key, task)
    return true
  }

  hasLoaded(): void {
    this.#written = undefined
    for (const key of this.#orphans.splice(0)) this.#lose(key)
  }

  /** A delta changed these tasks. */
  changed(keys: Iterable<string>): void {
    for (const key of keys) {
      this.#written?.add(key)
      const task = this.#host.read(key)
      this.#look(key, task)
      this.#settlement.changed(key, task)
      const name = taskName(key)
      if (!this.failing.hasAsked(key, name) || (task !== undefined && phaseOf(task).kind === 'asking')) continue
      this.failing.answered(name)
      this.index.refresh(name)
    }
    if (this.#isCurrent()) this.#serve()
    else this.#lookSoon()
  }

  #look(key: string, task: Task | undefined): void {
    this.index.changed(key, this.#clocks, task)
    this.#host.seen(key, task)
  }

  /** Something may still have to be done for the task, by somebody or by this node. */
  isUnfinished(key: string): boolean {
    return this.index.knows(key) || this.#settlement.owes(key)
  }

  /** Some time has passed. Call it four times a second. */
  tick(): void {
    // While this node waits for news, it has not stood still again.
    this.#isCurrent()
    const { steadyMs } = this.#clocks
    this.#settlement.again(steadyMs)
    for (const name of [...this.failing.returned(steadyMs), ...this.rates.again()]) this.index.refresh(name)
    this.#lookSoon()
  }

  /** Tasks that nobody takes, and that no program at this node waits for. */
  untaken(): readonly Untaken[] {
    return this.index.untaken(this.#clocks).filter(({ name }) => !this.#waiters.has(name))
  }

  /** The node closes, or the space was deleted or replaced. The driver ends all waits. */
  end(): void {
    this.#isEnded = true
  }

  // Operations of workers.

  *add(
    space: WritingSpace<Tx>,
    id: string,
    task: NewTask,
    { for: workflow }: BeginOptions,
  ): DispatcherOperation<boolean> {
    const key = keyOf(id)
    if (workflow !== undefined) this.#checkAuthor(space, workflow.id, workflow.attempt)
    if (task.exclusive === true) this.#host.claims()
    const write = space.transact((tx) => this.#add(tx, key, task, workflow))
    yield* ask({ kind: 'stored', write })
    return write.result
  }

  #add(tx: Tx, key: string, task: NewTask, workflow: BeginOptions['for']): boolean {
    const entry = entryIn(tx, key)
    const isNew =
      workflow === undefined
        ? this.#host.add(entry, task)
        : addStep(entryIn(tx, keyOf(workflow.id)), workflow.attempt, entry, task)
    // The write has refused an input that is too large, which would take long to search. A secret ends the transaction.
    refuseSecrets(task.input)
    return isNew
  }

  /** Adds the task, unless it exists, and begins an attempt if that is possible now. */
  *begin(space: WritingSpace<Tx>, id: string, task: NewTask, options: BeginOptions): Taken {
    yield* this.current()
    const key = keyOf(id)
    const { for: workflow } = options
    if (workflow !== undefined) this.#checkAuthor(space, workflow.id, workflow.attempt)
    if (task.exclusive === true) this.#host.claims()
    // Workers that wait must not get the task first.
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
    // A reason means that the task was postponed. The cause may be over by then.
    const isDue = added !== undefined && phaseOf(added).kind === 'open' && (state === 'ready' || why !== undefined)
    const mayBegin = isDue && this.index.isFor(key, options.versions) && this.#mayTake(space, taskName(key))
    const begun = mayBegin ? this.#begin(space, key, options) : undefined
    return yield* begun ?? nothing(write)
  }

  /** The next task that the worker can do, if there is one by the end of its wait. */
  *next(space: WritingSpace<Tx>, names: readonly string[], options: NextOptions): Taken {
    yield* this.current()
    const { waitMs = 0, signal } = options
    signal?.throwIfAborted()
    const untilMs = this.#clocks.steadyMs + waitMs
    for (;;) {
      if (this.#isEnded) return undefined
      const leftMs = untilMs - this.#clocks.steadyMs
      const beginning = this.#take(space, names, options, waitMs === 0)
      if (beginning === undefined && leftMs <= 0) return undefined
      const taken = yield* beginning ?? this.#wait({ space, names, taking: options, begun: undefined }, leftMs, signal)
      if (taken !== undefined || signal?.aborted === true) return taken
    }
  }

  /** A sign of life. */
  *keep(space: WritingSpace<Tx>, id: string, attempt: string, note?: Value): DispatcherOperation<void> {
    yield* this.#mayWrite(space, id, attempt)
    const write = space.transact((tx) => renewAttempt(entryIn(tx, keyOf(id)), attempt, note))
    yield* ask({ kind: 'stored', write })
  }

  /** A write that is sent again under the same `request` is made once. */
  *write(
    space: WritingSpace<Tx>,
    id: string,
    attempt: string,
    work: (tx: Tx) => void,
    request?: string,
  ): DispatcherOperation<void> {
    yield* this.#mayWrite(space, id, attempt)
    const write = space.transact((tx) => {
      if (writeForAttempt(entryIn(tx, keyOf(id)), attempt, request)) work(tx)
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
    const key = keyOf(id)
    // The outcome of an effect tells what exists outside, so it is recorded in any case.
    if (this.#host.read(key)?.settings.effect === undefined) yield* this.#checkClaim(key, attempt)
    const writer = { agent: space.agent, nowMs: this.#clocks.wallMs }
    const write = space.transact((tx) => {
      const entry = entryIn(tx, key)
      const { end, isFirst } = finishAttempt(entry, attempt, outcome, writer)
      balance(tx, entry, this.#node)
      if (isFirst) work?.(tx)
      return end
    })
    if (write.changed) this.#count(space, key, attempt, write.result, outcome)
    yield* ask({ kind: 'stored', write })
    if (this.#isExclusive(key)) this.#host.start(this.exclusive.ended(key, write))
  }

  /**
   * The connection of a worker has closed. If it lives, it connects again and shows a sign of life in time. Otherwise others get the task before
   * its lease ends. An effect may still act outside, and an exclusive task must not be done by two, so those keep their whole lease.
   */
  *left(id: string, attempt: string): DispatcherOperation<void> {
    const key = keyOf(id)
    const { settings, attempts } = this.#host.read(key) ?? {}
    const held = attempts?.find((one) => one.id === attempt && one.end === undefined)
    if (held === undefined || settings?.effect !== undefined || settings?.exclusive === true) return
    yield* ask({ kind: 'time', ms: renewAfter * held.leaseMs + reconnectMs })
    yield* this.current()
    this.#lose(key, held)
  }

  *release(id: string, from: string): DispatcherOperation<void> {
    const key = keyOf(id)
    const task = this.#host.read(key)
    if (task?.permit !== undefined && task.permit === from) {
      const write = this.#host.space.transact((tx) => entryIn(tx, key).unset([['permit']]))
      yield* ask({ kind: 'stored', write })
      return
    }
    if (task?.settings.exclusive !== true) {
      const why = task === undefined ? 'there is no such task' : 'it is not exclusive, so nobody has to release it'
      throw new SkeinError('not_found', `${id}: ${why}`, { id })
    }
    yield* this.exclusive.release(key, from)
    this.index.changed(key, this.#clocks)
  }

  // News: what a node that stood still does not know.

  /**
   * If this node was suspended, others may have counted its attempts as lost and begun new ones. So before it takes a task or writes to
   * one, it waits for their changes.
   */
  *current(): DispatcherOperation<void> {
    while (!this.#isCurrent()) {
      const absence = this.#absences
      yield* ask({ kind: 'news', absence })
      this.#newsOf = Math.max(this.#newsOf, absence)
    }
  }

  #isCurrent(): boolean {
    const { steadyMs } = this.#clocks
    if (steadyMs - this.#lastMs > stoodStillMs) this.#absences += 1
    this.#lastMs = steadyMs
    return this.#newsOf === this.#absences
  }

  #lookSoon(): void {
    if (!this.#isLooking) this.#host.start(this.#lookAround())
    this.#isLooking = true
  }

  /** Does what is due, once this node has news. */
  *#lookAround(): DispatcherOperation<void> {
    try {
      yield* this.current()
    } finally {
      this.#isLooking = false
    }
    if (this.#isEnded) return
    for (const loss of this.index.due(this.#clocks)) {
      const attempt = this.#host.read(loss.key)?.attempts.find(({ id }) => id === loss.attempt.id)
      const isElsewhere = attempt?.node !== undefined && attempt.node !== this.#node
      if (isElsewhere) this.#host.start(this.#succeed(loss.key, attempt))
      else this.#lose(loss.key, loss.attempt)
    }
    for (const key of this.index.runs.splice(0)) this.#host.start(this.#addRuns(key))
    this.#serve()
  }

  /** With an arbiter, one side of a cut does the runs, also if both add them. */
  *#addRuns(key: string): DispatcherOperation<void> {
    const write = this.#host.space.transact((tx) => this.#host.addRuns(entryIn(tx, key), this.exclusive.hasArbiter))
    yield* ask({ kind: 'stored', write })
  }

  // Taking a task.

  /** Resumes with the next task, or with nothing after that time, and when another node was faster. */
  *#wait(waiter: Waiter<Tx>, mostMs: number, signal: AbortSignal | undefined): Taken {
    for (const name of waiter.names) {
      const waiters = this.#waiters.get(name)
      if (waiters === undefined) this.#waiters.set(name, new Set([waiter]))
      else waiters.add(waiter)
    }
    yield* ask({ kind: 'turn', waiter, mostMs, signal })
    this.#forget(waiter)
    return yield* waiter.begun ?? nothing()
  }

  #forget(waiter: Waiter<Tx>): void {
    for (const name of waiter.names) {
      const waiters = this.#waiters.get(name)
      if (waiters?.delete(waiter) === true && waiters.size === 0) this.#waiters.delete(name)
    }
  }

  #serve(): void {
    // A task that begins here changes its record, which calls this again. Its waiter must not get a second one.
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
  #take(space: WritingSpace<Tx>, names: readonly string[], taking: NextOptions, isUrgent = false): Taken | undefined {
    const { id, versions } = taking
    if (id !== undefined) {
      const key = keyOf(id)
      const isReady = this.index.readyMs(key, this.#clocks) !== undefined && this.index.isFor(key, versions)
      return isReady && this.#mayTake(space, taskName(key)) ? this.#begin(space, key, taking) : undefined
    }
    const able = (): readonly string[] => this.rates.free(names.filter((name) => this.#mayTake(space, name)))
    const next = (): string | undefined =>
      this.index.next(able(), versions) ?? (isUrgent ? this.index.nextOffered(able(), versions) : undefined)
    for (let key = next(); key !== undefined; key = next()) {
      const taken = this.#begin(space, key, taking)
      if (taken !== undefined) return taken
    }
    return undefined
  }

  #mayTake({ agent }: WritingSpace<Tx>, name: string): boolean {
    return this.failing.mayTake(agent, name, this.#lastMs)
  }

  /**
   * Writes that an attempt begins. Undefined if that is not possible now. The operation that it returns goes on from there: the worker gets the task after
   * the attempt is on the disk, and after others had time to object.
   */
  #begin(space: WritingSpace<Tx>, key: string, taking: Taking, claim?: HeldClaim): Taken | undefined {
    const known = this.#host.read(key)
    if (known?.settings.exclusive === true && claim === undefined) {
      if (this.#isTooPoor(key)) return undefined
      this.index.postpone(key, this.#clocks, 'this node asks the arbiter for it')
      return this.#claimAndBegin(space, key, taking)
    }
    const name = taskName(key)
    const pause = known?.settings.effect && this.#host.pauseOf(name)
    if (pause !== undefined) {
      const why = `${pause} is enabled, so nothing is done outside`
      this.index.postpone(key, this.#clocks, why, pausedOutsideMs)
      return undefined
    }
    const { leaseMs, versions, isRemote } = taking
    const waitedMs = this.index.readyMs(key, this.#clocks) ?? 0
    const { run, generation } = this.#host
    const place = this.#host.place(key)
    const unique = uniqueName(place, run, this.#begun++)
    try {
      this.rates.prepare(name)
      const write = space.transact((tx) => {
        const begun = beginAttempt(entryIn(tx, key), {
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
        const isOwn = isOfSystem(taken.id)
        const wait = claim === undefined ? confirmation(begun.task.settings.effect, place, isOwn) : 'none'
        return this.#confirm(write, key, taken, begun.task.attempts, wait, waitedMs)
      }
      if (!write.changed) this.index.postpone(key, this.#clocks)
      return undefined
    } catch (error) {
      if (!(error instanceof SkeinError) || ofTheNode.includes(error.code)) return failed(error)
      // A conflict blocks writes to this task, its budget is short, or its record cannot be written. Others can go on.
      this.#putAside(key, error)
      return undefined
    }
  }

  /**
   * The attempt is written. Another node may have begun one at the same moment. Each waits until the other has its attempt and looks then, so one of
   * them sees both. The last one in order goes on, and of an effect only after the other was put back: otherwise that one may have acted.
   */
  *#confirm(
    write: AppliedTransaction,
    key: string,
    taken: TakenTask,
    known: readonly Attempt[],
    wait: ReturnType<typeof confirmation>,
    waitedMs: number,
  ): Taken {
    yield* ask({ kind: 'stored', write })
    if (wait === 'arrival') yield* ask({ kind: 'time', ms: confirmMs })
    // The attempt gives no sign of life meanwhile, so both waits together take half of its lease at most.
    const mostMs = Math.min(reachMs, taken.leaseMs / 4)
    if (wait === 'reach') yield* ask({ kind: 'reached', write, mostMs })
    for (let leftMs = mostMs; ; leftMs -= confirmMs) {
      yield* this.current()
      const task = this.#host.read(key)
      if (task === undefined || holderOf(task)?.id !== taken.attempt) return this.#putBack(key, taken.attempt)
      const mayAct = ({ id, end }: Attempt): boolean =>
        end?.kind !== 'later' && id !== taken.attempt && known.every((one) => one.id !== id)
      const rival = wait === 'reach' ? task.attempts.find(mayAct) : undefined
      if (rival === undefined) break
      if (rival.end !== undefined || rival.isLost || leftMs <= 0) return this.#putBack(key, taken.attempt)
      yield* ask({ kind: 'time', ms: confirmMs })
    }
    this.#host.taken(taskName(key), waitedMs)
    return taken
  }

  /** The attempt did nothing, and does not count. */
  #putBack(key: string, attempt: string): undefined {
    const known = this.#host.read(key)?.attempts.find(({ id }) => id === attempt)
    // Its worker has found it in the record, and has ended it already.
    if (known?.end !== undefined) return
    if (this.failing.putBack(key, taskName(key))) this.index.refresh(taskName(key))
    const end = [{ kind: 'later', at: this.#clocks.wallMs, waitMs: 0 }]
    if (known !== undefined)
      this.#host.space.transact((tx) => entryIn(tx, key).set({ attempts: { [attempt]: { end } } }))
  }

  #putAside(key: string, error: SkeinError): void {
    if (this.rates.hasStopped(taskName(key), error)) return
    const clocks = this.#clocks
    if (error.code !== 'budget_exceeded') return this.index.postpone(key, clocks, error.message)
    const { spend } = this.#host.read(key)?.settings ?? {}
    const short = { amount: spend?.amount ?? 0, why: error.message, untilMs: clocks.steadyMs + shortMs }
    if (spend !== undefined) this.#short.set(spend.budget, short)
    this.index.postpone(key, clocks, error.message, unpaidMs)
  }

  // Tasks that only one node may do.

  #isExclusive(key: string): boolean {
    return this.#host.read(key)?.settings.exclusive === true
  }

  /** Begins an attempt at an exclusive task once the arbiter has granted it. */
  *#claimAndBegin(space: WritingSpace<Tx>, key: string, taking: Taking): Taken {
    const taken = yield* this.exclusive.take(key)
    if ('says' in taken) {
      this.index.postpone(key, this.#clocks, taken.says, taken.waitMs)
      return undefined
    }
    const begun = yield* this.#begin(space, key, taking, taken) ?? nothing()
    if (begun === undefined) yield* this.exclusive.free(key)
    return begun
  }

  /** Puts a task aside that this node could not pay for a moment ago. Otherwise nodes that all cannot pay would pass it back and forth. */
  #isTooPoor(key: string): boolean {
    const { budget = '', amount = 0 } = this.#host.read(key)?.settings.spend ?? {}
    const short = this.#short.get(budget)
    if (short === undefined || short.amount > amount || short.untilMs <= this.#clocks.steadyMs) return false
    this.index.postpone(key, this.#clocks, short.why)
    return true
  }

  // The rights of an attempt, and its end.

  /** The record names the agent of each attempt, so nobody else may speak for it. */
  #checkAuthor({ agent }: WritingSpace<Tx>, id: string, attempt: string): void {
    const by = this.#host.read(keyOf(id))?.attempts.find((one) => one.id === attempt)?.by
    // A request without a name is one of the node's own.
    if (by === undefined || by === agent || agent === this.#host.space.agent) return
    throw new SkeinError('not_entitled', `attempt ${attempt} at ${id} is of ${by}, not of ${agent}`, { agent })
  }

  *#mayWrite(space: WritingSpace<Tx>, id: string, attempt: string): DispatcherOperation<void> {
    yield* this.current()
    this.#checkAuthor(space, id, attempt)
    yield* this.#checkClaim(keyOf(id), attempt)
  }

  /** An exclusive task may be another node's by now. */
  *#checkClaim(key: string, attempt: string): DispatcherOperation<void> {
    if (this.#isExclusive(key)) yield* this.exclusive.check(key, attempt)
  }

  #count({ agent }: WritingSpace<Tx>, key: string, attempt: string, end: Ending, outcome: Outcome): void {
    const name = taskName(key)
    this.#host.ended(key, 'isFound' in outcome && outcome.isFound === true ? 'found' : end.kind)
    const isReturned = end.kind === 'done' ? this.failing.succeeded(agent, name) : false
    if (isReturned || (end.kind === 'later' && this.failing.putBack(key, name))) this.index.refresh(name)
    // A provider that refuses something works.
    if ('isNotDone' in outcome || (end.kind !== 'failed' && end.kind !== 'unclear')) return
    const isPatient = this.#host.read(key)?.settings.effect !== undefined || isOfSystem(idOfTask(key))
    const failure = { key, error: end.error, isPatient }
    if (!this.failing.failed(agent, name, this.#clocks.steadyMs, failure)) return
    this.#host.space.transact((tx) => entryIn(tx, key).set({ attempts: { [attempt]: { asks: true } } }))
  }

  /** The owner of an exclusive task gives no sign of life here. Only the arbiter can tell whether it is cut off or gone. */
  *#succeed(key: string, attempt: Attempt): DispatcherOperation<void> {
    // If the arbiter does not grant it, or the write fails, it is tried again.
    this.index.spare(key, attempt, this.#clocks)
    const claim = yield* this.exclusive.take(key)
    if ('says' in claim) return
    const { wallMs } = this.#clocks
    this.#host.space.transact((tx) => takeOver(entryIn(tx, key), claim, this.#node, wallMs, this.#host.generation))
    this.#host.ended(key, 'lost')
    yield* this.exclusive.free(key)
  }

  /** Marks an attempt as lost: the given one, unless it has shown a sign of life, or the one that holds the task. */
  #lose(key: string, given?: Loss['attempt']): void {
    try {
      const task = this.#host.read(key)
      const attempt = given ?? (task && unfinishedIn(task))
      const write = attempt && this.#host.space.transact((tx) => loseAttempt(entryIn(tx, key), attempt))
      if (write?.result === true) {
        if (this.#isExclusive(key)) this.#host.start(this.exclusive.free(key))
        return this.#host.ended(key, 'lost')
      }
    } catch {
      // The disk is full, or a conflict blocks the task: look again later.
    }
    this.index.changed(key, this.#clocks)
  }

  get #clocks(): Clocks {
    return this.#host.clocks()
  }
}

/** No task, after what was written is on the disk. */
function* nothing(write?: AppliedTransaction): DispatcherOperation<undefined> {
  if (write !== undefined) yield* ask({ kind: 'stored', write })
  return undefined
}

// oxlint-disable-next-line require-yield
function* failed(error: unknown): DispatcherOperation<never> {
  throw error
}

export function keyOf(id: string): string {
  const key = entryOfTask(id)
  if (key !== undefined) return key
  throw new SkeinError('invalid_argument', `a task is called name/key, such as review/40, not ${id}`, {
    argument: 'id',
  })
}
