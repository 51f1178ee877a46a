/**
 * A node's in-memory index of the tasks in one space, by what happens to them next: ready to be taken, waiting for a
 * time or for another task, or running and due for a heartbeat. It follows changes to the records and never writes.
 *
 * Durations are measured on this node's monotonic clock from the moment it saw the record, so clocks need not be
 * synchronized. Only `notBefore` is a wall-clock time.
 */
import { EventQueue } from '../base/collections/scheduled-event-heap.ts'
import { DurationEstimate } from './duration-estimate.ts'
import { phaseOf, runCount, unfinishedAttempt, type OpenPhase, type Phase } from './task-state.ts'
import { undoId, taskVersion, type Attempt, type Task } from './task-record.ts'
import { kindOf, type SchedulingState, type TaskKind } from './task-view.ts'
import { ReadyQueue, type QueueTraits } from './ready-queue.ts'
import { TaskOrder } from './task-order.ts'
import { WorkerPace } from './worker-pace.ts'
import type { TaskShares } from './task-shares.ts'
import { idOfTask, isSystemTaskId, keyOfTask, taskName } from '../base/reserved-keys.ts'

export interface Clocks {
  /** Monotonic time, which keeps advancing while the host is suspended. */
  readonly monotonicMs: number
  readonly wallMs: number
}

export interface TaskIndexHost {
  readonly shares: TaskShares
  /** Returns the current local state of the task. */
  read(key: string): Task | undefined
  /**
   * Returns this node's rendezvous rank for the entry. Nodes ranked before it are offered the task first; see
   * `rendezvous.ts`.
   */
  rank(key: string): number
  /** Returns the time until this node must add runs of the schedule, or undefined if there is no next run. */
  runsInMs(key: string, task: Task): number | undefined
}

/**
 * Staggers the offering of a ready task, so that nodes do not all start it at once. Each node waits this long times its
 * rendezvous rank before it offers the task to its workers. The value is long enough for an attempt begun by the
 * preceding node to replicate.
 */
const offerStaggerMs = 50
/**
 * The rendezvous rank that this node uses for an exclusive task whose last attempt ran on another node. The high rank
 * makes this node offer the task late, so that the other node can continue first. By then, the other node has released
 * the arbiter lock or begun its next attempt.
 */
const nonHolderRank = 20
/**
 * After an attempt's lease expires, a node waits this long times its rendezvous rank before declaring the attempt lost.
 */
const lossStaggerMs = 1_000
/** To prevent starvation, one in this many picks takes the longest-waiting task regardless of priority. */
const fairEvery = 8
/**
 * While a task waits for its `notBefore` time, the remaining wait is recomputed at this interval, because the wall
 * clock may be corrected.
 */
const recheckMs = 60_000
/** How long a task is postponed after a failed write. */
const postponedMs = 10_000

/** The number of tasks re-evaluated per step. That is a few milliseconds of work. */
const batchSize = 500
/**
 * Applies to a task name for which no attempt has ever begun. Once tasks of that name have been ready for this long,
 * the name is reported as having no worker. Workers that start together with the node are up by then.
 */
const noWorkerTimeoutMs = 120_000

type Heartbeat = Pick<Attempt, 'id' | 'beat' | 'leaseMs'>

/** An attempt whose lease expired without a heartbeat. */
export interface ExpiredLease {
  readonly key: string
  readonly attempt: Pick<Attempt, 'id' | 'beat'>
}

interface Row {
  readonly key: string
  readonly name: string
  kind: TaskKind | undefined
  /** The state according to the record. A `waiting` task that is ready to be taken also has a `queue`. */
  state: 'waiting' | 'running' | 'escalated'
  /**
   * A string that changes whenever a new attempt begins, sends a heartbeat or ends. Leases and backoffs are measured
   * from its last change.
   */
  progress: string
  changedMs: number
  /** When the last heartbeat arrived. Undefined if no heartbeat has arrived since this node loaded the task. */
  heartbeatMs?: number
  /** The queue that holds the task while it is ready. */
  queue?: ReadyQueue | undefined
  /** For an exclusive task, the node of its last attempt, which owns the task regardless of the shares. */
  holder?: string | undefined
  /** The node of the unfinished attempt. */
  runner?: string | undefined
  version: number
  /** Wall-clock time at which the last attempt began. */
  begunAt: number
  /** The reason why the task was postponed. */
  reason?: string | undefined
  /** The last heartbeat of the unfinished attempt. */
  awaited?: Heartbeat | undefined
  /** When a waiting task becomes ready. */
  atMs: number
  /** When the task is next re-evaluated, or Infinity if no check is scheduled. */
  checkMs: number
}

/**
 * For each task name, the version that a worker implements. The worker skips tasks that began under a higher version.
 */
export type Versions = Readonly<Record<string, number>>

/** Ready tasks of one name that no worker has taken for a long time. */
export interface UntakenTasks {
  readonly name: string
  readonly count: number
  readonly idleMs: number
}

type TaskCounts = Readonly<Record<'ready' | 'waiting' | 'running' | 'escalated', number>>

export type KindCounts = Readonly<Record<'all' | TaskKind, TaskCounts & { readonly stuck: number }>>

export class TaskIndex {
  readonly #host: TaskIndexHost
  readonly #node: string
  readonly #rows = new Map<string, Row>()
  /** The queues of ready tasks, by task name and then by their traits. */
  readonly #ready = new Map<string, Map<string, ReadyQueue>>()
  /**
   * Keys of the tasks that could run now, but that this node is still leaving to the nodes ahead of it in rendezvous
   * order. They become ready on this node when its turn comes.
   */
  readonly #offered = new Set<string>()
  /** Keys of the tasks for whose turn a worker of this node is waiting. They keep their places in their queues. */
  readonly #reserved = new Set<string>()
  /** Names for which a task has become ready since the last call of `fresh`. */
  readonly #fresh = new Set<string>()
  /** For each task key, the tasks that are waiting for it. */
  readonly #dependents = new Map<string, Set<string>>()
  readonly #agenda = new EventQueue()
  readonly #durations = new DurationEstimate()
  readonly #pace = new WorkerPace()
  /** Waiting tasks that are due for re-evaluation. */
  #recheck: string[] = []
  #losses: ExpiredLease[] = []
  /** Keys of schedules whose runs are due. */
  readonly runs: string[] = []
  /** The monotonic time of the last call of `due`. */
  #nowMs = 0
  #pickCount = 0
  /** The task names known to be workflows, because a task of that name has requested steps. */
  readonly workflows: Set<string> = new Set()
  /** The keys of the tasks that are done, and ran more than once. */
  readonly repeated: Set<string> = new Set()

  constructor(host: TaskIndexHost, node: string) {
    this.#host = host
    this.#node = node
  }

  /** Re-indexes a task whose record was written, locally or remotely, or loaded from disk. */
  changed(key: string, clocks: Clocks, task: Task | undefined = this.#host.read(key)): void {
    const name = taskName(key)
    const before = this.#rows.get(key)
    if (before !== undefined) this.#dequeue(before)
    this.#offered.delete(key)
    const phase = task && phaseOf(task)
    const unfinished = task && unfinishedAttempt(task)
    if (task !== undefined && phase !== undefined) this.#durations.changed(name, task, phase)
    if (task !== undefined && task.steps.length > 0) this.workflows.add(name)
    if (task !== undefined && phase?.kind === 'done' && runCount(task) > 1) this.repeated.add(key)
    else this.repeated.delete(key)
    // A short attempt of another node may arrive together with its end.
    const lastRunner = before?.runner ?? (before && phase?.kind === 'done' ? task?.attempts.at(-1)?.runner : undefined)
    if (lastRunner !== undefined) this.#pace.note(name, lastRunner, key, 'ended', clocks.monotonicMs)
    if (unfinished?.runner !== undefined) this.#pace.note(name, unfinished.runner, key, 'running', clocks.monotonicMs)
    const isOver = phase === undefined || phase.kind === 'done' || phase.kind === 'cancelled'
    if (isOver) this.#freeDependents(key, clocks)
    if (task === undefined || phase === undefined || (isOver && unfinished === undefined)) {
      this.#rows.delete(key)
      return
    }
    const progress = progressMarker(phase, unfinished)
    const kind = kindOf(task)
    const state = isOver ? 'running' : phase.kind === 'open' ? 'waiting' : phase.kind
    const { monotonicMs } = clocks
    const times = { changedMs: monotonicMs, version: 0, begunAt: 0, atMs: 0, checkMs: Infinity }
    const row: Row = before ?? { key, name, kind, state, progress, ...times }
    if (before === undefined) this.#rows.set(key, row)
    else if (row.progress !== progress) row.changedMs = row.heartbeatMs = monotonicMs
    row.kind = kind
    row.state = state
    row.progress = progress
    row.reason = undefined
    row.holder = task.settings.exclusive === true ? task.attempts.at(-1)?.node : undefined
    row.runner = unfinished?.runner
    row.version = taskVersion(task)
    row.begunAt = task.attempts.at(-1)?.at ?? 0
    row.awaited = unfinished && { id: unfinished.id, beat: unfinished.beat, leaseMs: unfinished.leaseMs }
    // Schedule a check for when the lease expires, but keep an earlier check if one is already scheduled. The earlier
    // check will schedule the next one, so frequent heartbeats add no timers.
    if (unfinished !== undefined)
      return this.#schedule(row, Math.min(row.checkMs, this.#lostMs(row, unfinished.leaseMs)))
    row.checkMs = Infinity
    if (phase.kind === 'open' && task.schedule !== undefined)
      this.#scheduleRuns(row, task, before === undefined, monotonicMs)
    else if (phase.kind === 'open') this.#offer(row, task, phase, clocks)
  }

  /** Schedules the task's next check, replacing any other. */
  #schedule(row: Row, checkMs: number): void {
    if (row.checkMs === checkMs) return
    row.checkMs = checkMs
    this.#agenda.plan(checkMs, () => {
      const { key, awaited } = row
      if (row.checkMs !== checkMs || this.#rows.get(key) !== row) return
      row.checkMs = Infinity
      if (awaited === undefined) this.#recheck.push(key)
      else if (this.#lostMs(row, awaited.leaseMs) <= this.#nowMs) this.#losses.push({ key, attempt: awaited })
      else this.#schedule(row, this.#lostMs(row, awaited.leaseMs))
    })
  }

  /**
   * Defers declaring an attempt lost. `due` reports its expired lease again after `postponedMs`, unless a heartbeat
   * arrives.
   */
  deferLoss(key: string, awaited: Pick<Attempt, 'id'>, { monotonicMs }: Clocks): void {
    const row = this.#rows.get(key)
    if (row?.awaited?.id === awaited.id) this.#schedule(row, monotonicMs + postponedMs)
  }

  /** Extends the lease of every running attempt by `ms`, but to no more than a full lease from now. */
  extendLeases(ms: number, { monotonicMs }: Clocks): void {
    for (const row of this.#rows.values()) {
      if (row.awaited !== undefined) row.changedMs = Math.min(row.changedMs + ms, monotonicMs)
    }
  }

  #lostMs({ key, changedMs }: Row, leaseMs: number): number {
    return changedMs + leaseMs + lossStaggerMs * this.#host.rank(key)
  }

  #scheduleRuns(row: Row, task: Task, isNew: boolean, monotonicMs: number): void {
    const waitMs = this.#host.runsInMs(row.key, task)
    if (waitMs === undefined) return
    // Also look for due runs when the schedule is first indexed, because a run may have been missed before this node
    // knew the schedule.
    if (isNew || waitMs <= 0) this.runs.push(row.key)
    this.#schedule(row, monotonicMs + (waitMs <= 0 ? postponedMs : Math.min(waitMs, recheckMs)))
  }

  #offer(row: Row, task: Task, phase: OpenPhase, clocks: Clocks): void {
    const { key } = row
    const id = this.#blockerOf(key, task, phase)
    if (id !== undefined) {
      const missing = keyOfTask(id)
      this.#dependents.getOrInsertComputed(missing, () => new Set()).add(key)
      return
    }
    const rank = this.#rankOf(row)
    const { monotonicMs, wallMs } = clocks
    const dueMs = Math.max(row.changedMs + phase.waitMs, monotonicMs + (task.notBefore - wallMs))
    const atMs = dueMs + offerStaggerMs * rank
    if (atMs <= monotonicMs) {
      const { name, version } = row
      this.#fresh.add(name)
      this.#enqueue(row, { name, version, priority: task.priority, owner: this.#ownerOf(row) }, monotonicMs)
      return
    }
    if (dueMs <= monotonicMs) this.#offered.add(key)
    row.atMs = atMs
    this.#schedule(row, Math.min(atMs, monotonicMs + recheckMs))
  }

  /** Returns the number of nodes that are offered the task before this one. */
  #rankOf({ key, holder }: Row): number {
    if (holder === undefined) return this.#host.rank(key)
    return holder === this.#node ? 0 : nonHolderRank
  }

  #ownerOf({ key, holder }: Row): string {
    return holder ?? this.#host.shares.ownerOf(key)
  }

  /** Returns the id of a task that must finish before this one can begin. */
  #blockerOf(key: string, { after, attempts }: Task, { blockedBy }: OpenPhase): string | undefined {
    const kindOf = (id: string): Phase['kind'] | undefined => {
      const task = this.#host.read(keyOfTask(id))
      return task && phaseOf(task).kind
    }
    // Wait for unfinished compensation tasks too, since they could remove a resource that this task recreates under the
    // same name.
    const undone = attempts.filter(({ undo, isRemoved }) => undo !== undefined && !isRemoved)
    const first = [blockedBy, ...undone.map(({ undo }) => undoId(idOfTask(key), undo))]
    const open = first.find((id) => id !== undefined && !['done', 'cancelled', undefined].includes(kindOf(id)))
    if (open !== undefined) return open
    return after.find((id) => kindOf(id) !== 'done')
  }

  #freeDependents(key: string, clocks: Clocks): void {
    const dependents = this.#dependents.get(key)
    if (dependents === undefined) return
    this.#dependents.delete(key)
    // Re-evaluate one batch of the dependent tasks now, and leave the rest to the next call of `due`.
    const [...keys] = dependents
    for (const dependent of keys.splice(0, batchSize)) this.changed(dependent, clocks)
    this.#recheck.push(...keys)
  }

  #enqueue(row: Row, traits: QueueTraits, sinceMs: number): void {
    const queues = this.#ready.getOrInsertComputed(row.name, () => new Map())
    row.queue = queues.getOrInsertComputed(queueId(traits), () => new ReadyQueue(traits))
    row.queue.tasks.set(row.key, sinceMs)
  }

  /** Takes the task out of its queue, if it has one. An empty queue is dropped, because owners come and go. */
  #dequeue(row: Row): void {
    const { key, name, queue } = row
    if (queue === undefined) return
    row.queue = undefined
    queue.tasks.delete(key)
    if (queue.tasks.size === 0) this.#ready.get(name)?.delete(queueId(queue.traits))
  }

  /** Runs the checks that are due. Returns the attempts whose leases expired without a heartbeat. */
  due(clocks: Clocks): readonly ExpiredLease[] {
    this.#nowMs = clocks.monotonicMs
    this.#pace.forgetOld(clocks.monotonicMs)
    while (this.#agenda.nextAt <= clocks.monotonicMs) this.#agenda.next()?.run()
    for (const key of this.#recheck.splice(0, batchSize)) this.changed(key, clocks)
    const losses = this.#losses
    this.#losses = []
    return losses
  }

  /** Postpones a task for which no attempt can begin now. The task is offered again after `waitMs`. */
  postpone(key: string, clocks: Clocks, reason?: string, waitMs: number = postponedMs): void {
    const row = this.#rows.get(key)
    if (row === undefined || row.awaited !== undefined) return
    row.reason = reason
    this.#dequeue(row)
    this.#offered.delete(key)
    row.atMs = clocks.monotonicMs + waitMs
    this.#schedule(row, row.atMs)
  }

  /** Returns the local scheduling state of an open task. */
  schedulingOf(key: string, task: Task, { monotonicMs, wallMs }: Clocks): SchedulingState {
    const row = this.#rows.get(key)
    if (row === undefined || row.queue !== undefined || this.#offered.has(key)) {
      return { state: 'ready', waitMs: 0 }
    }
    const phase = phaseOf(task)
    const missing = phase.kind === 'open' ? this.#blockerOf(key, task, phase) : undefined
    if (missing !== undefined) return { state: 'blocked', waitMs: 0, missing }
    const waitMs = Math.max(0, row.atMs - monotonicMs)
    return {
      state: 'waiting',
      waitMs,
      ...(row.reason === undefined ? { untilMs: Math.round(wallMs + waitMs) } : { reason: row.reason }),
    }
  }

  /** Returns the keys of the tasks that are in the given state. */
  keysOf(state: Row['state']): readonly string[] {
    return [...this.#rows.values()].filter((row) => row.state === state).map(({ key }) => key)
  }

  /** Returns the wall-clock time at which the last heartbeat of the task's attempt arrived, if any did. */
  lastHeartbeatAt(key: string, { monotonicMs, wallMs }: Clocks): number | undefined {
    const heartbeatMs = this.#rows.get(key)?.heartbeatMs
    return heartbeatMs === undefined ? undefined : Math.round(wallMs - (monotonicMs - heartbeatMs))
  }

  /** Returns how long the task has been ready, or undefined if it is not. */
  readyMs(key: string, { monotonicMs }: Clocks): number | undefined {
    const sinceMs = this.#rows.get(key)?.queue?.tasks.get(key)
    return sinceMs === undefined ? undefined : monotonicMs - sinceMs
  }

  /**
   * Returns how long the task has been stuck, or undefined if it is not stuck. A running task is stuck if its attempt
   * began more than `thresholdMs` ago. A ready task is stuck if it has waited that long, and no worker has taken any
   * task of its name in that time.
   */
  stuckMs(
    key: string,
    { monotonicMs, wallMs }: Clocks,
    thresholdMs = this.#durations.overdueMs(taskName(key)),
  ): number | undefined {
    const row = this.#rows.get(key)
    const sinceMs = row?.queue?.tasks.get(key)
    const isRunning = row?.state === 'running'
    if (row === undefined || (!isRunning && sinceMs === undefined)) return undefined
    const idleMs = Math.min(monotonicMs - (sinceMs ?? 0), wallMs - this.#durations.begunAt(taskName(key)))
    const quietMs = isRunning ? wallMs - row.begunAt : idleMs
    return quietMs > thresholdMs ? quietMs : undefined
  }

  /** Returns the age of the oldest ready task of this name, or undefined if none is ready. */
  waitingMs(name: string, { monotonicMs }: Clocks): number | undefined {
    const sinceMs = oldestReadyMs(this.#queuesUpTo(name))
    return sinceMs === Infinity ? undefined : Math.round(monotonicMs - sinceMs)
  }

  /**
   * Lists the names whose ready tasks no worker takes. A name whose tasks have run before is listed only after an
   * unusually long wait.
   */
  untaken({ monotonicMs, wallMs }: Clocks): readonly UntakenTasks[] {
    return [...this.#ready.keys()].flatMap((name) => {
      const queues = this.#queuesUpTo(name)
      const sinceMs = oldestReadyMs(queues)
      const begunAt = this.#durations.begunAt(name)
      const idleMs = Math.min(monotonicMs - sinceMs, wallMs - begunAt)
      const count = queues.reduce((sum, { tasks }) => sum + tasks.size, 0)
      return idleMs > (begunAt === 0 ? noWorkerTimeoutMs : this.#durations.overdueMs(name))
        ? [{ name, count, idleMs }]
        : []
    })
  }

  /** The number of stuck tasks, by task name. */
  stuck(clocks: Clocks, among: Iterable<Row> = this.#rows.values()): ReadonlyMap<string, number> {
    const groups = [...byName(among)].map(([name, rows]) => {
      const thresholdMs = this.#durations.overdueMs(name)
      return [name, rows.filter(({ key }) => this.stuckMs(key, clocks, thresholdMs) !== undefined).length] as const
    })
    return new Map(groups)
  }

  /** Reports whether a worker with these versions may work on the task. */
  isFor(key: string, versions: Versions = {}): boolean {
    return (this.#rows.get(key)?.version ?? 0) <= (versions[taskName(key)] ?? Infinity)
  }

  /**
   * Returns a task that could run now, but that this node is still leaving to the nodes ahead of it in rendezvous
   * order. It is used for a worker that asks for a task without waiting.
   */
  nextOffered(names: readonly string[], versions: Versions = {}): string | undefined {
    const isEligible = (key: string): boolean => names.includes(taskName(key)) && this.isFor(key, versions)
    return [...this.#offered].find((key) => isEligible(key) && !this.#reserved.has(key))
  }

  /**
   * Yields the task names for which a task has become ready since the last call, including names that are added during
   * the iteration. The dispatcher uses this to wake only the workers that wait for these names.
   */
  *fresh(): Generator<string, void, void> {
    for (const name of this.#fresh) {
      this.#fresh.delete(name)
      yield name
    }
  }

  /** Makes `fresh` yield this name again, because a worker that was paused for the name can take its tasks again. */
  refresh(name: string): void {
    this.#fresh.add(name)
  }

  /** Reports whether a task of this name is ready that a worker with these versions may take. */
  has(name: string, versions: Versions = {}): boolean {
    return this.#queuesUpTo(name, versions[name]).length > 0
  }

  /** Returns the task to take next. It stays in its queue until its record changes. */
  next(names: readonly string[], versions: Versions = {}): string | undefined {
    this.#pickCount += 1
    const isFair = this.#pickCount % fairEvery === 0
    for (;;) {
      const queues = names.flatMap((name) => this.#queuesUpTo(name, versions[name]))
      const key = this.#orderOf(queues).next(isFair)
      if (key === undefined || !this.#cedeToNewOwner(key)) return key
    }
  }

  #orderOf(queues: readonly ReadyQueue[]): TaskOrder {
    const context = { node: this.#node, shares: this.#host.shares, pace: this.#pace, reserved: this.#reserved }
    return new TaskOrder(context, queues, this.#nowMs)
  }

  /** Moves a ready task out of this node's share, and returns true, if a node that has joined since now owns it. */
  #cedeToNewOwner(key: string): boolean {
    const row = this.#rows.get(key)
    if (row?.queue?.traits.owner !== this.#node) return false
    const owner = this.#ownerOf(row)
    if (owner === this.#node) return false
    const { traits, sinceMs } = row.queue
    this.#dequeue(row)
    this.#enqueue(row, { ...traits, owner }, sinceMs)
    return true
  }

  /** Omits the queues in which all tasks are reserved. */
  #queuesUpTo(name: string, version: number = Infinity): readonly ReadyQueue[] {
    const queues = [...(this.#ready.get(name)?.values() ?? [])]
    return queues.filter((queue) => queue.traits.version <= version && queue.front(1, this.#reserved).length > 0)
  }

  /**
   * Returns up to `count` tasks that only their age puts behind this one, oldest first. It omits reserved tasks, and
   * the shares of unreachable nodes, which must be taken strictly from their ends.
   */
  behind(key: string, count: number): readonly string[] {
    const queue = this.#rows.get(key)?.queue
    if (queue === undefined) return []
    const { name, version, priority, owner } = queue.traits
    return this.#orderOf(this.#queuesUpTo(name, version).filter(({ traits }) => traits.priority === priority))
      .upcoming(owner, count + 1)
      .filter((task) => task.key !== key)
      .slice(0, count)
      .map((task) => task.key)
  }

  /** Keeps a task from this node's other workers. Returns false if it is reserved already. */
  reserve(key: string): boolean {
    return this.#reserved.size < this.#reserved.add(key).size
  }

  unreserve(key: string): void {
    this.#reserved.delete(key)
    if (this.#rows.get(key)?.queue !== undefined) this.refresh(taskName(key))
  }

  /** Counts the tasks in each state, by task name. Done and cancelled tasks are excluded. */
  counts(): ReadonlyMap<string, TaskCounts> {
    const groups = byName(this.#rows.values())
    for (const name of this.#ready.keys()) if (!groups.has(name)) this.#ready.delete(name)
    return new Map([...groups].map(([name, rows]) => [name, countsOf(rows)]))
  }

  /**
   * Counts the tasks in each state, and the stuck tasks, by task kind. Only task names that the caller may read are
   * counted. System tasks are counted only if they are escalated.
   */
  countsByKind(clocks: Clocks, mayRead: (name: string) => boolean): KindCounts {
    const isShown = ({ key, state }: Row): boolean => state === 'escalated' || !isSystemTaskId(idOfTask(key))
    const all = [...byName(this.#rows.values())].flatMap(([name, rows]) => (mayRead(name) ? rows.filter(isShown) : []))
    const of = (rows: readonly Row[]): KindCounts['all'] => {
      const stuck = [...this.stuck(clocks, rows).values()].reduce((sum, count) => sum + count, 0)
      return { ...countsOf(rows), stuck }
    }
    const ofKind = (selected: TaskKind): KindCounts['all'] => of(all.filter(({ kind }) => kind === selected))
    return { all: of(all), effect: ofKind('effect'), workflow: ofKind('workflow') }
  }
}

function queueId({ version, priority, owner }: QueueTraits): string {
  return `${version} ${priority} ${owner}`
}

function oldestReadyMs(queues: readonly ReadyQueue[]): number {
  return Math.min(...queues.map(({ sinceMs }) => sinceMs))
}

function byName(rows: Iterable<Row>): ReadonlyMap<string, readonly Row[]> {
  return Map.groupBy(rows, ({ name }) => name)
}

function countsOf(rows: readonly Row[]): TaskCounts {
  const counts = { ready: 0, waiting: 0, running: 0, escalated: 0 }
  for (const { queue, state } of rows) counts[queue === undefined ? state : 'ready']++
  return counts
}

function progressMarker(phase: Phase, unfinished: Attempt | undefined): string {
  if (unfinished !== undefined) return `${unfinished.id} ${unfinished.beat}`
  return phase.kind === 'open' && phase.last !== undefined ? `${phase.last.id} over` : ''
}
