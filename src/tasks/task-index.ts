/**
 * A node's in-memory index of the tasks in one space, by what happens to them next: ready to be taken, waiting for a
 * time or for another task, or running and due for a heartbeat. It follows changes to the records and never writes.
 *
 * Durations are measured on this node's monotonic clock from the moment it saw the record, so clocks need not be
 * synchronized. Only `notBefore` is a wall-clock time.
 */
import { Agenda } from '../base/agenda.ts'
import { DurationEstimate } from './pace.ts'
import { phaseOf, unfinishedAttempt, type OpenPhase, type Phase } from './phase.ts'
import { idOfTask, isSystemTaskId, keyOfTask, taskName, undoId, taskVersion, type Attempt, type Task } from './task.ts'
import { kindOf, type SchedulingState, type TaskKind } from './view.ts'
import { lowestPriority } from './new-task.ts'

export interface Clocks {
  /** Monotonic time, which keeps advancing while the host is suspended. */
  readonly steadyMs: number
  readonly wallMs: number
}

export interface TaskIndexHost {
  /** Returns the current local state of the task. */
  read(key: string): Task | undefined
  /**
   * Returns this node's rendezvous rank for the entry. Nodes ranked before it are offered the task first; see
   * `tasks/rotation.ts`.
   */
  place(key: string): number
  /** Returns the time until this node must add runs of the schedule, or undefined if there is no next run. */
  runsInMs(key: string, task: Task): number | undefined
}

/**
 * The delay per rank before a task is offered to this node. Untuned: long enough for the previous node's attempt to
 * arrive.
 */
const offerStaggerMs = 50
/**
 * The rank of every node other than an exclusive task's last holder. Untuned: by then the holder has released the lock
 * or begun its next attempt.
 */
const nonHolderRank = 20
/** The delay per rank before this node declares an attempt lost. */
const lossStaggerMs = 1_000
/** To prevent starvation, one in this many picks takes the longest-waiting task regardless of priority. */
const fairEvery = 8
/** The wall clock may be corrected, so a longer wait for `notBefore` is recomputed at this interval. */
const recheckMs = 60_000
/** How long a task is postponed after a failed write. Untuned. */
const postponedMs = 10_000

/** The number of tasks re-evaluated per step. Untuned: a few milliseconds of work. */
const batchSize = 500
/**
 * If no task of a name has ever begun, the name is reported as having no worker after this time. Untuned: processes
 * that start together are up by then.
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
  state: 'waiting' | 'running' | 'asking'
  /** Identifies the attempt and its last heartbeat or its end. Timeouts run from the last change of this value. */
  sign: string
  seenMs: number
  /** When the last heartbeat arrived. Undefined if none has since this node loaded the task. */
  heardMs?: number
  /** The queue that holds the task while it is ready. */
  queue?: Map<string, number> | undefined
  version: number
  /** Wall-clock time at which the last attempt began. */
  begunAt: number
  /** The reason why the task was postponed. */
  why?: string | undefined
  /** The last heartbeat of the unfinished attempt. */
  awaited?: Heartbeat | undefined
  /** When a waiting task becomes ready. */
  atMs: number
  /** When the task is next re-evaluated, or Infinity if no check is scheduled. */
  lookMs: number
}

/**
 * Queues of ready tasks, by version and then by priority. Each priority has two FIFO queues: the tasks for which this
 * node ranks first, then the rest.
 */
type Queues = Map<number, readonly Map<string, number>[]>

/** A worker's version of each task name. The worker skips tasks that began under a higher version. */
export type Versions = Readonly<Record<string, number>>

/** Ready tasks of one name that no worker has taken for a long time. */
export interface UntakenTasks {
  readonly name: string
  readonly count: number
  readonly idleMs: number
}

type TaskCounts = Readonly<Record<'ready' | 'waiting' | 'running' | 'asking', number>>

export type KindCounts = Readonly<Record<'all' | TaskKind, TaskCounts & { readonly stuck: number }>>

export class TaskIndex {
  readonly #host: TaskIndexHost
  readonly #node: string
  readonly #rows = new Map<string, Row>()
  /** By task name. */
  readonly #ready = new Map<string, Queues>()
  /** Keys of the tasks that are currently offered to higher-ranked nodes, and will soon be offered to this one. */
  readonly #offered = new Set<string>()
  /** Names for which a task has become ready since the last call of `fresh`. */
  readonly #fresh = new Set<string>()
  /** For each task key, the tasks that are waiting for it. */
  readonly #dependents = new Map<string, Set<string>>()
  readonly #agenda = new Agenda()
  readonly #durations = new DurationEstimate()
  /** Waiting tasks that are due for re-evaluation. */
  #recheck: string[] = []
  #losses: ExpiredLease[] = []
  /** Keys of schedules whose runs are due. */
  readonly runs: string[] = []
  /** The monotonic time of the last call of `due`. */
  #nowMs = 0
  #pickCount = 0
  /** The names of tasks that have requested steps. */
  readonly workflows: Set<string> = new Set()

  constructor(host: TaskIndexHost, node: string) {
    this.#host = host
    this.#node = node
  }

  /** Re-indexes a task whose record was written, locally or remotely, or loaded from disk. */
  changed(key: string, clocks: Clocks, task: Task | undefined = this.#host.read(key)): void {
    const name = taskName(key)
    const before = this.#rows.get(key)
    before?.queue?.delete(key)
    this.#offered.delete(key)
    const phase = task && phaseOf(task)
    const unfinished = task && unfinishedAttempt(task)
    if (task !== undefined && phase !== undefined) this.#durations.changed(name, task, phase)
    if (task !== undefined && task.steps.length > 0) this.workflows.add(name)
    const isOver = phase === undefined || phase.kind === 'done' || phase.kind === 'dropped'
    if (isOver) this.#freeDependents(key, clocks)
    if (task === undefined || phase === undefined || (isOver && unfinished === undefined)) {
      this.#rows.delete(key)
      return
    }
    const sign = progressMarker(phase, unfinished)
    const kind = kindOf(task)
    const state = isOver ? 'running' : phase.kind === 'open' ? 'waiting' : phase.kind
    const { steadyMs } = clocks
    const times = { seenMs: steadyMs, version: 0, begunAt: 0, atMs: 0, lookMs: Infinity }
    const row: Row = before ?? { key, name, kind, state, sign, ...times }
    if (before === undefined) this.#rows.set(key, row)
    else if (row.sign !== sign) row.seenMs = row.heardMs = steadyMs
    row.kind = kind
    row.state = state
    row.sign = sign
    row.queue = row.why = undefined
    row.version = taskVersion(task)
    row.begunAt = task.attempts.at(-1)?.at ?? 0
    row.awaited = unfinished && { id: unfinished.id, beat: unfinished.beat, leaseMs: unfinished.leaseMs }
    // Keep an earlier scheduled check. It schedules the next one itself, so frequent heartbeats add no timers.
    if (unfinished !== undefined)
      return this.#schedule(row, Math.min(row.lookMs, this.#lostMs(row, unfinished.leaseMs)))
    row.lookMs = Infinity
    if (phase.kind === 'open' && task.schedule !== undefined)
      this.#scheduleRuns(row, task, before === undefined, steadyMs)
    else if (phase.kind === 'open') this.#offer(row, task, phase, clocks)
  }

  /** Reports whether the task is unfinished or still has a running attempt. */
  knows(key: string): boolean {
    return this.#rows.has(key)
  }

  /** Schedules the task's next check, replacing any other. */
  #schedule(row: Row, lookMs: number): void {
    if (row.lookMs === lookMs) return
    row.lookMs = lookMs
    this.#agenda.plan(lookMs, () => {
      const { key, awaited } = row
      if (row.lookMs !== lookMs || this.#rows.get(key) !== row) return
      row.lookMs = Infinity
      if (awaited === undefined) this.#recheck.push(key)
      else if (this.#lostMs(row, awaited.leaseMs) <= this.#nowMs) this.#losses.push({ key, attempt: awaited })
      else this.#schedule(row, this.#lostMs(row, awaited.leaseMs))
    })
  }

  /** Defers declaring the attempt lost. It is reported again shortly, unless a heartbeat arrives. */
  spare(key: string, awaited: Pick<Attempt, 'id'>, { steadyMs }: Clocks): void {
    const row = this.#rows.get(key)
    if (row?.awaited?.id === awaited.id) this.#schedule(row, steadyMs + postponedMs)
  }

  #lostMs({ key, seenMs }: Row, leaseMs: number): number {
    return seenMs + leaseMs + lossStaggerMs * this.#host.place(key)
  }

  #scheduleRuns(row: Row, task: Task, isNew: boolean, steadyMs: number): void {
    const waitMs = this.#host.runsInMs(row.key, task)
    if (waitMs === undefined) return
    // A run may have been missed before this node knew the schedule.
    if (isNew || waitMs <= 0) this.runs.push(row.key)
    this.#schedule(row, steadyMs + (waitMs <= 0 ? postponedMs : Math.min(waitMs, recheckMs)))
  }

  #offer(row: Row, task: Task, phase: OpenPhase, clocks: Clocks): void {
    const { key } = row
    if (task.permit !== undefined && task.permit !== this.#node) {
      row.why = `only node ${task.permit} may do it, as version 0.2 had it. If that node is lost, or has no worker for it, release the task from it`
      return
    }
    const id = this.#blockerOf(key, task, phase)
    if (id !== undefined) {
      const missing = keyOfTask(id)
      const dependents = this.#dependents.get(missing)
      if (dependents === undefined) this.#dependents.set(missing, new Set([key]))
      else dependents.add(key)
      return
    }
    const rank = this.#rankOf(key, task)
    const { steadyMs, wallMs } = clocks
    const dueMs = Math.max(row.seenMs + phase.waitMs, steadyMs + (task.notBefore - wallMs))
    const atMs = dueMs + offerStaggerMs * rank
    if (atMs <= steadyMs) {
      this.#fresh.add(row.name)
      row.queue = this.#queue(row, task.priority, rank === 0)
      row.queue.set(key, steadyMs)
      return
    }
    if (dueMs <= steadyMs) this.#offered.add(key)
    row.atMs = atMs
    this.#schedule(row, Math.min(atMs, steadyMs + recheckMs))
  }

  /** Returns the number of nodes that are offered the task before this one. */
  #rankOf(key: string, { settings, attempts }: Task): number {
    const owner = settings.exclusive === true ? attempts.at(-1)?.node : undefined
    if (owner === undefined) return this.#host.place(key)
    return owner === this.#node ? 0 : nonHolderRank
  }

  /** Returns the id of a task that must finish before this one can begin. */
  #blockerOf(key: string, { after, attempts }: Task, { behind }: OpenPhase): string | undefined {
    const kindOf = (id: string): Phase['kind'] | undefined => {
      const task = this.#host.read(keyOfTask(id))
      return task && phaseOf(task).kind
    }
    // A pending undo could remove a resource that is recreated under the same name.
    const undone = attempts.filter(({ undo, isRemoved }) => undo !== undefined && !isRemoved)
    const first = [behind, ...undone.map(({ undo }) => undoId(idOfTask(key), undo))]
    const open = first.find((id) => id !== undefined && !['done', 'dropped', undefined].includes(kindOf(id)))
    if (open !== undefined) return open
    return after.find((id) => kindOf(id) !== 'done')
  }

  #freeDependents(key: string, clocks: Clocks): void {
    const dependents = this.#dependents.get(key)
    if (dependents === undefined) return
    this.#dependents.delete(key)
    // Dependents beyond the first batch are handled by the next call of `due`.
    const [...keys] = dependents
    for (const dependent of keys.splice(0, batchSize)) this.changed(dependent, clocks)
    this.#recheck.push(...keys)
  }

  #queue({ name, version }: Row, priority: number, isOwn: boolean): Map<string, number> {
    const ready: Queues = this.#ready.get(name) ?? new Map()
    this.#ready.set(name, ready)
    let queues = ready.get(version)
    if (queues === undefined) {
      queues = Array.from({ length: 2 * (lowestPriority + 1) }, () => new Map<string, number>())
      ready.set(version, queues)
    }
    return queues[2 * priority + (isOwn ? 0 : 1)] as Map<string, number>
  }

  /** Runs the checks that are due. Returns the attempts whose leases expired without a heartbeat. */
  due(clocks: Clocks): readonly ExpiredLease[] {
    this.#nowMs = clocks.steadyMs
    while (this.#agenda.nextAt <= clocks.steadyMs) this.#agenda.next()?.run()
    for (const key of this.#recheck.splice(0, batchSize)) this.changed(key, clocks)
    const losses = this.#losses
    this.#losses = []
    return losses
  }

  /** Postpones a task that could not be written. It is offered again after `waitMs`. */
  postpone(key: string, clocks: Clocks, why?: string, waitMs: number = postponedMs): void {
    const row = this.#rows.get(key)
    if (row === undefined || row.awaited !== undefined) return
    row.why = why
    row.queue?.delete(key)
    row.queue = undefined
    this.#offered.delete(key)
    row.atMs = clocks.steadyMs + waitMs
    this.#schedule(row, row.atMs)
  }

  /** Returns the local scheduling state of an open task. */
  placeOf(key: string, task: Task, { steadyMs, wallMs }: Clocks): SchedulingState {
    const row = this.#rows.get(key)
    if (row === undefined || row.queue !== undefined || this.#offered.has(key)) {
      return { state: 'ready', waitMs: 0 }
    }
    const phase = phaseOf(task)
    const missing = phase.kind === 'open' ? this.#blockerOf(key, task, phase) : undefined
    if (missing !== undefined) return { state: 'blocked', waitMs: 0, missing }
    const waitMs = Math.max(0, row.atMs - steadyMs)
    return {
      state: 'waiting',
      waitMs,
      ...(row.why === undefined ? { untilMs: Math.round(wallMs + waitMs) } : { why: row.why }),
    }
  }

  /** Returns the keys of the running or of the escalated tasks. */
  keysOf(state: 'running' | 'asking'): readonly string[] {
    return [...this.#rows.values()].filter((row) => row.state === state).map(({ key }) => key)
  }

  /** Returns the wall-clock time at which the last heartbeat of the task's attempt arrived, if any did. */
  heardAt(key: string, { steadyMs, wallMs }: Clocks): number | undefined {
    const heardMs = this.#rows.get(key)?.heardMs
    return heardMs === undefined ? undefined : Math.round(wallMs - (steadyMs - heardMs))
  }

  /** Returns how long the task has been ready, or undefined if it is not. */
  readyMs(key: string, { steadyMs }: Clocks): number | undefined {
    const sinceMs = this.#rows.get(key)?.queue?.get(key)
    return sinceMs === undefined ? undefined : steadyMs - sinceMs
  }

  /**
   * Returns how long the task has made no progress, if that is much longer than is typical. Either its attempt does not
   * end, or it is ready and no worker takes any task of its name.
   */
  stuckMs(
    key: string,
    { steadyMs, wallMs }: Clocks,
    thresholdMs = this.#durations.longMs(taskName(key)),
  ): number | undefined {
    const row = this.#rows.get(key)
    const sinceMs = row?.queue?.get(key)
    const isRunning = row?.state === 'running'
    if (row === undefined || (!isRunning && sinceMs === undefined)) return undefined
    const idleMs = Math.min(steadyMs - (sinceMs ?? 0), wallMs - this.#durations.begunAt(taskName(key)))
    const quietMs = isRunning ? wallMs - row.begunAt : idleMs
    return quietMs > thresholdMs ? quietMs : undefined
  }

  /** Returns the age of the oldest ready task of this name, or undefined if none is ready. */
  waitingMs(name: string, { steadyMs }: Clocks): number | undefined {
    const sinceMs = oldestReadyMs([...(this.#ready.get(name)?.values() ?? [])].flat())
    return sinceMs === Infinity ? undefined : Math.round(steadyMs - sinceMs)
  }

  /**
   * Lists the names whose ready tasks no worker takes. A name whose tasks have run before is listed only after an
   * unusually long wait.
   */
  untaken({ steadyMs, wallMs }: Clocks): readonly UntakenTasks[] {
    return [...this.#ready].flatMap(([name, versions]) => {
      const queues = [...versions.values()].flat()
      const sinceMs = oldestReadyMs(queues)
      const begunAt = this.#durations.begunAt(name)
      const idleMs = Math.min(steadyMs - sinceMs, wallMs - begunAt)
      const count = queues.reduce((sum, { size }) => sum + size, 0)
      return idleMs > (begunAt === 0 ? noWorkerTimeoutMs : this.#durations.longMs(name))
        ? [{ name, count, idleMs }]
        : []
    })
  }

  /** The number of stuck tasks, by task name. */
  stuck(clocks: Clocks, among: Iterable<Row> = this.#rows.values()): ReadonlyMap<string, number> {
    const groups = [...byName(among)].map(([name, rows]) => {
      const thresholdMs = this.#durations.longMs(name)
      return [name, rows.filter(({ key }) => this.stuckMs(key, clocks, thresholdMs) !== undefined).length] as const
    })
    return new Map(groups)
  }

  /** Reports whether a worker with these versions may work on the task. */
  isFor(key: string, versions: Versions = {}): boolean {
    return (this.#rows.get(key)?.version ?? 0) <= (versions[taskName(key)] ?? Infinity)
  }

  /** Returns a task that is still being offered to a higher-ranked node, for a caller that will not wait. */
  nextOffered(names: readonly string[], versions: Versions = {}): string | undefined {
    const isEligible = (key: string): boolean => names.includes(taskName(key)) && this.isFor(key, versions)
    return [...this.#offered].find(isEligible)
  }

  /**
   * Yields the names for which a task has become ready since the last call, including those that appear during the
   * iteration. A change to one task thus costs nothing for workers that wait for other names.
   */
  *fresh(): Generator<string, void, void> {
    for (const name of this.#fresh) {
      this.#fresh.delete(name)
      yield name
    }
  }

  /** Marks a name as fresh, because a worker that was paused for it can take its tasks again. */
  refresh(name: string): void {
    this.#fresh.add(name)
  }

  /** Whether there is a task for a worker with these versions. */
  has(name: string, versions: Versions = {}): boolean {
    return this.#queuesUpTo(name, versions[name]).some((queues) => queues.some(({ size }) => size > 0))
  }

  /** Returns the task to take next. It stays in its queue until its record changes. */
  next(names: readonly string[], versions: Versions = {}): string | undefined {
    this.#pickCount += 1
    const isFair = this.#pickCount % fairEvery === 0
    let best: { readonly key: string; readonly rank: number; readonly sinceMs: number } | undefined
    for (const queues of names.flatMap((name) => this.#queuesUpTo(name, versions[name]))) {
      for (const [index, queue] of queues.entries()) {
        const [first] = queue
        if (first === undefined) continue
        const [key, sinceMs] = first
        const rank = isFair ? 0 : index
        const isBefore = best === undefined || rank < best.rank || (rank === best.rank && sinceMs < best.sinceMs)
        if (isBefore) best = { key, rank, sinceMs }
        if (!isFair) break
      }
    }
    return best?.key
  }

  #queuesUpTo(name: string, version: number = Infinity): readonly (readonly Map<string, number>[])[] {
    return [...(this.#ready.get(name) ?? [])].flatMap(([queueVersion, queues]) =>
      queueVersion <= version ? [queues] : [],
    )
  }

  /** Counts the tasks in each state, by task name. Done and cancelled tasks are excluded. */
  counts(): ReadonlyMap<string, TaskCounts> {
    const groups = byName(this.#rows.values())
    for (const name of this.#ready.keys()) if (!groups.has(name)) this.#ready.delete(name)
    return new Map([...groups].map(([name, rows]) => [name, countsOf(rows)]))
  }

  /**
   * Counts the tasks in each state by kind, and the stuck ones. Includes only names that the caller may read, and
   * system tasks only if they are escalated.
   */
  countsByKind(clocks: Clocks, mayRead: (name: string) => boolean): KindCounts {
    const isShown = ({ key, state }: Row): boolean => state === 'asking' || !isSystemTaskId(idOfTask(key))
    const all = [...byName(this.#rows.values())].flatMap(([name, rows]) => (mayRead(name) ? rows.filter(isShown) : []))
    const of = (rows: readonly Row[]): KindCounts['all'] => {
      const stuck = [...this.stuck(clocks, rows).values()].reduce((sum, count) => sum + count, 0)
      return { ...countsOf(rows), stuck }
    }
    const ofKind = (selected: TaskKind): KindCounts['all'] => of(all.filter(({ kind }) => kind === selected))
    return { all: of(all), effect: ofKind('effect'), workflow: ofKind('workflow') }
  }
}

function oldestReadyMs(queues: readonly ReadonlyMap<string, number>[]): number {
  return Math.min(...queues.map((queue) => queue.values().next().value ?? Infinity))
}

function byName(rows: Iterable<Row>): ReadonlyMap<string, readonly Row[]> {
  return Map.groupBy(rows, ({ name }) => name)
}

function countsOf(rows: readonly Row[]): TaskCounts {
  const counts = { ready: 0, waiting: 0, running: 0, asking: 0 }
  for (const { queue, state } of rows) counts[queue === undefined ? state : 'ready']++
  return counts
}

function progressMarker(phase: Phase, unfinished: Attempt | undefined): string {
  if (unfinished !== undefined) return `${unfinished.id} ${unfinished.beat}`
  return phase.kind === 'open' && phase.last !== undefined ? `${phase.last.id} over` : ''
}
