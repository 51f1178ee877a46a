/** The driver of one simulated node, with a clock that may be skewed. The node can be killed, frozen and restarted. */
import { BudgetRights, budgetRows } from '@skein/core/budgets/node'
import {
  ConflictProtocol,
  conflictRowRanges,
  recordIdOf,
  recordPrefix,
  type ConflictCapabilities,
  type Conflicts,
  type ConflictWorkEvent,
} from '@skein/core/conflicts/node'
import { TurnProtocol } from '@skein/core/coordination/node'
import {
  entryKeyOf,
  metaKey,
  prng,
  rangeOfScan,
  spaceRange,
  table,
  tableRange,
  tablesOfSpace,
  tablesToOpen,
  type Input,
  type Machine,
  type Output,
  type Prng,
  type ReadonlyVector,
  type Replica,
  type Row,
  type RowRange,
  type Space,
} from '@skein/core/simulator'
import type { OriginId } from '@skein/core'
import { SkeinError } from '@skein/core/base'
import { binaryString, compareUtf8, isSystemKey, utf8 } from '@skein/core/primitives'
import { SimBatch, SimDisk, type DiskDurability, type StoredState, type StoredVectors } from './disk.ts'
import { withUnknownFrame } from './describe-packets.ts'
import { simulateTurn } from './conditional-writes.ts'
import type { NetworkContext, NetworkHost } from './network.ts'
import type { SimOptions } from './random-options.ts'
import type { Simulation } from './simulation.ts'

/** The part of the simulation that a host depends on. */
export type HostContext = NetworkContext &
  Pick<Simulation, 'options' | 'network' | 'retention' | 'makeMachine' | 'spaceName' | 'rosterOf' | 'violate'> &
  Pick<
    Simulation,
    'changed' | 'opened' | 'event' | 'notified' | 'diskLost' | 'committed' | 'peerFault' | 'stepped' | 'sent'
  >

/**
 * `maintenanceMs` is how often the driver removes the rows of deleted spaces. `retryMs` is how soon it retries a write
 * to a full disk.
 */
const maintenanceMs = 1_000
const retryMs = 250
/** How long a checkpoint that no caller waits for is delayed, as in `GroupCommit`: usually, and if appends are blocked. */
const checkpointMs = 1_000
const blockedMs = 5
const purgeRows = 100
const notifyMs = 20
const notifierCapabilities: ConflictCapabilities = { targets: 1, resolvers: new Set(), actions: new Set() }
/** Delay before an operator restarts a corrupt node after quarantining its directory. */
const repairMs = 2_000
/**
 * Controls when the simulated operator gives up on a corrupt node. The operator quarantines the node's directory if the
 * node still reports corruption `corruptionToleranceMs` after its first report. A report that comes more than
 * `warningExpiryMs` after the first one counts as a new first report.
 */
const corruptionToleranceMs = 15_000
const warningExpiryMs = 60_000
/** Every clock starts in 2027. */
const epochMs = 1_800_000_000_000
/**
 * If a node's timer fires more than this many times at one instant of virtual time, the node is considered livelocked.
 */
const maxWakes = 1_000

const nodeKey = metaKey('node')
const replayOrigin = '0'.repeat(32) as OriginId

export type DrivenMachine = Pick<Machine, 'replica' | 'wakeAt' | 'handle' | 'attach'> &
  Partial<Pick<Machine, 'membership' | 'present' | 'replicaSets' | 'announcements' | 'links' | 'hasPeers'>> &
  Partial<Pick<Machine, 'catchUpProgress'>> &
  Partial<Pick<Machine, 'retired' | 'successors' | 'departure' | 'awaitsDisk' | 'awaitsStore' | 'isReportPending'>>

export interface NodeRun {
  readonly number: number
  readonly machine: DrivenMachine
  readonly conflicts: Conflicts
  readonly rights: BudgetRights
  readonly turns: TurnProtocol
  /** The last of the replica's changes that a caller waits for, and the last that has reached the node's durability. */
  requested: number
  acknowledged: number
  /** Whether an append, or a checkpoint, is under way. */
  isAppending: boolean
  isCheckpointing: boolean
  /** When the next checkpoint is due. */
  checkpointAt: number
}

interface Scan {
  readonly rows: readonly Row[]
  readonly snapshot: SimDisk
  at: number
  isReading: boolean
}

export class Host implements NetworkHost {
  readonly index: number
  readonly address: string
  readonly disk: SimDisk = new SimDisk()
  readonly durability: DiskDurability
  readonly #context: HostContext
  readonly #chance: Prng
  current: NodeRun | undefined
  silent = false
  offsetMs: number
  driftPpm: number
  frozenUntil = 0
  /** When the node first reported corruption in its own rows. */
  #corruptSince = Infinity
  /** When the clock was last correct. Drift accumulates from then. */
  #driftSince = 0
  /** The latest wall-clock time that has been passed to the node's state machine since the process started. */
  #latestMs = 0
  #queue: Input[] = []
  #runs = 0
  /**
   * The number of power failures so far. It is part of the `continuity` value that a restarted node compares with its
   * previous run's, to tell whether its directory may have been restored. A real host loses that evidence in a power
   * failure. Including this count makes the simulated value change after a power failure too.
   */
  #powerCuts = 0
  #scans = new Map<number, Scan>()
  #wakeAt = Infinity
  #wakes = 0
  #wokenAt = -1
  /** A cache for the `node` getter: the stored row with the node's id, and the id decoded from that row. */
  #nodeRow: Uint8Array | undefined
  #node: string | undefined

  constructor(context: HostContext, index: number) {
    this.#context = context
    this.index = index
    this.address = this.isLeaf ? '' : `sim://node-${index}`
    const { options } = context
    this.durability = options.durability[index] ?? 'disk'
    this.offsetMs = options.skewMs[index] ?? 0
    this.driftPpm = options.driftPpm[index] ?? 0
    this.#chance = prng(options.seed ^ Math.imul(index + 1, 0x9e3779b1)).fork(3)
  }

  get nodeRun(): number {
    return this.current?.number ?? 0
  }

  get isDiskless(): boolean {
    return this.#context.options.diskless.includes(this.index)
  }

  get isLeaf(): boolean {
    return this.#context.options.leaves.includes(this.index)
  }

  get up(): boolean {
    return this.current !== undefined
  }

  get node(): string | undefined {
    const row = this.disk.get(nodeKey)
    if (row !== this.#nodeRow) {
      this.#nodeRow = row
      this.#node = row === undefined ? undefined : binaryString(row)
    }
    return this.#node
  }

  get replica(): Replica | undefined {
    return this.current?.machine.replica
  }

  /** The wall clock of this host. */
  get nowMs(): number {
    const { now } = this.#context
    return epochMs + now + this.offsetMs + Math.floor(((now - this.#driftSince) * this.driftPpm) / 1e6)
  }

  get at(): number {
    return this.#context.now
  }

  get settled(): boolean {
    return this.current?.isCheckpointing === false && !this.current.machine.replica.dirty
  }

  /**
   * Starts the node. If `clonedIncarnation` is given, the node reuses that epoch instead of drawing a new one. It then
   * acts as a clone of the running process whose directory was copied.
   */
  start(clonedIncarnation?: string): void {
    if (this.current !== undefined) return
    this.silent = false
    const context = this.#context
    const number = ++this.#runs
    const fresh = this.#hex16()
    const epoch = clonedIncarnation ?? this.#hex16()
    // A real store also syncs its redo log when it opens.
    this.disk.sync()
    const node = this.node ?? fresh
    if (this.node === undefined) {
      const batch = new SimBatch()
      batch.put(
        nodeKey,
        Uint8Array.from(fresh, (unit) => unit.charCodeAt(0)),
      )
      this.disk.apply(batch)
    }
    const { options } = context
    const machine = context.makeMachine({
      node,
      epoch,
      rows: this.disk,
      continuity: utf8(`${this.index} ${this.disk.directory} ${this.#powerCuts}`),
      cacheBytes: options.cacheBytes,
      syncLimits: options.syncLimits,
      retention: context.retention,
      fleet: '5c1e5c1e5c1e5c1e',
      address: this.address,
      join: seedAddresses(this.index, options),
      zone: `zone-${this.index % 2}`,
      roster: context.rosterOf(this),
      isDiskless: this.isDiskless,
      random: prng(this.#chance.uint32()),
      holds: (name) => this.#holds(name),
      holdsAll: options.holders.every((holders) => holders.includes(this.index)),
    })
    const capabilities = options.rules && options.notifies ? notifierCapabilities : undefined
    const rights = machine.attach((core) => new BudgetRights(core))
    const conflicts = machine.attach((core) => new ConflictProtocol(core, { capabilities })).manager
    const turns = machine.attach((core) => new TurnProtocol(core))
    const commits = {
      requested: 0,
      acknowledged: 0,
      isAppending: false,
      isCheckpointing: false,
      checkpointAt: Infinity,
    }
    const run = (this.current = { number, machine, conflicts, rights, turns, ...commits })
    this.#scans.clear()
    this.#queue = []
    this.#wakeAt = Infinity
    this.#latestMs = 0
    try {
      for (const tableId of tablesToOpen) {
        for (const [key, value] of this.disk.list(tableRange(tableId))) machine.replica.load(key, value)
      }
      for (const rows of conflictRowRanges) for (const [key, value] of this.disk.list(rows)) conflicts.load(key, value)
      conflicts.start()
      for (const [key] of this.disk.list(budgetRows)) rights.load(key)
      this.#replay(machine.replica)
    } catch (error) {
      return this.#handleError(error)
    }
    for (const [index, holders] of options.holders.entries()) {
      if (holders.includes(this.index) && !options.opensLazily) machine.replica.open(context.spaceName(index))
    }
    context.log(() => `node ${this.index} starts as ${machine.replica.origin.slice(16)} with ${this.disk.size} rows`)
    // The checkers know the replayed deltas from the replica's state.
    const outputs = machine.handle({ kind: 'written' }, this.nowMs).filter(({ kind }) => kind !== 'applied')
    context.opened(this, run)
    this.#executeAll(run, outputs)
    this.flush()
    this.receive({ kind: 'local' })
    this.receive({ kind: 'timer' })
    this.#scheduleMaintenance(number)
  }

  /** Replays the redo log, and checks that this restores the state that the replica had at the last commit. */
  #replay(replica: Replica): void {
    const { disk } = this
    // The log of a clone has deltas of the clone's own epoch, which it would reject.
    replica.writeAs(replayOrigin)
    for (const { bytes } of disk.records) replica.replay(bytes, this.nowMs)
    replica.writeAs(replica.ownOrigin)
    if (disk.records.length > 0) this.#context.count('disk: records were replayed')
    const { summary } = stateOf(replica, disk.reach)
    if (summary === disk.state.summary || disk.corrupt) return
    this.#context.violate(
      'recovery',
      `node ${this.index} committed [${disk.state.summary}], and recovered [${summary}]`,
    )
  }

  /** Terminates the process immediately. With `power`, the whole host goes down and unsynced data is lost. */
  crash(how: 'kill' | 'power'): void {
    const run = this.current
    // Mark the host as powerless. Its peers are then not told that its links have closed, and a batch that was still
    // being written is discarded.
    if (how === 'power') {
      this.silent = true
      this.#powerCuts++
      const before = this.disk.reach
      if (this.disk.powerCut(this.#chance) > 0) {
        this.#context.count('disk: unsynced records lost')
        // Report the loss only under durability `os`. Under `disk`, the unsynced records had not been acknowledged yet,
        // so losing them breaks no promise.
        if (this.durability === 'os') this.#context.diskLost(this, before, 'power cut')
      }
    }
    if (run === undefined) return
    this.current = undefined
    this.silent ||= how === 'power'
    this.frozenUntil = 0
    this.#context.network.processEnded(this)
    if (!this.isDiskless) return
    const before = this.disk.reach
    this.disk.wipe()
    this.#context.diskLost(this, before, 'the end of a diskless node')
  }

  /** Leaves the fleet gracefully, and stops once everything is on disk or after a timeout. */
  stop(then: () => void): void {
    const run = this.current
    if (run === undefined) return then()
    if (this.#context.now >= this.frozenUntil) {
      run.rights.leave(this.nowMs)
      this.wrote()
    }
    this.receive({ kind: 'leave' })
    const until = this.#context.now + 5_000
    const poll = (): void => {
      if (this.current !== run) return then()
      this.flush()
      if (!this.settled && this.#context.now < until) return this.#context.plan(this.#context.now + 20, poll)
      this.crash('kill')
      then()
    }
    this.#context.plan(this.#context.now + 1, poll)
  }

  freeze(forMs: number): void {
    if (this.current === undefined) return
    const { number } = this.current
    this.frozenUntil = Math.max(this.frozenUntil, this.#context.now + forMs)
    this.#context.plan(this.frozenUntil, () => this.#thaw(number, forMs))
  }

  /** Whether the clock has moved back by more than a second from the latest time that the process saw. */
  get wentBack(): boolean {
    return this.nowMs < this.#latestMs - 1_000
  }

  setClock(byMs: number): void {
    this.offsetMs += byMs
    this.replica?.wall.set(byMs)
  }

  heal(): void {
    this.setClock(-this.offsetMs)
    this.driftPpm = 0
    this.#driftSince = this.#context.now
    this.disk.fullUntil = 0
    this.disk.slowUntil = 0
    const { number } = this.current ?? { number: 0 }
    const wasFrozen = this.frozenUntil > this.#context.now
    this.frozenUntil = Math.min(this.frozenUntil, this.#context.now)
    if (wasFrozen) this.#thaw(number, 0)
  }

  #thaw(runNumber: number, lagMs: number): void {
    if (this.nodeRun !== runNumber || this.#context.now < this.frozenUntil) return
    this.#handle({ kind: 'lag', lagMs })
    const queued = this.#queue
    this.#queue = []
    for (const input of queued) this.receive(input)
    if (this.current !== undefined) this.receive({ kind: 'timer' })
  }

  receive(input: Input): void {
    if (this.current === undefined) return
    if (this.#context.now < this.frozenUntil) this.#queue.push(input)
    else this.#handle(input)
  }

  #handle(input: Input): void {
    const run = this.current
    if (run === undefined) return
    let outputs: readonly Output[]
    this.#latestMs = Math.max(this.#latestMs, this.nowMs)
    try {
      outputs = run.machine.handle(input, this.nowMs)
    } catch (error) {
      return this.#handleError(error)
    }
    this.#executeAll(run, outputs)
  }

  /** Passes on a request of the application. Unlike `receive`, it does nothing while the process is frozen. */
  ask(input: Input): void {
    if (this.#context.now >= this.frozenUntil) this.#handle(input)
  }

  /** Requests escrow rights from peers, as a node does after a failed spend. */
  requestRights(space: Space, key: string, needed: number): void {
    if (this.#context.now < this.frozenUntil) return
    this.current?.rights.low(space, key, needed)
    this.#handle({ kind: 'local' })
  }

  /**
   * Requests the commit of a local write, and tells the state machine of it. As on a real node, watchers are notified
   * before the state machine takes its next step.
   */
  wrote(): void {
    const run = this.current
    if (run === undefined) return
    this.requestCommit(run)
    this.#executeAll(run, run.machine.handle({ kind: 'written' }, this.nowMs))
    this.receive({ kind: 'local' })
  }

  open(name: string): void {
    const run = this.current
    if (run === undefined || this.#context.now < this.frozenUntil) return
    this.#guarded(() => run.machine.replica.open(name))
    this.wrote()
  }

  deleteSpace(name: string): void {
    const run = this.current
    if (run === undefined || this.#context.now < this.frozenUntil) return
    this.#guarded(() => run.machine.replica.deleteSpace(name))
    // Recreate the deleted space on nodes with an even index only, to cover both ways in which peers learn of a
    // deletion. If the space is recreated, peers see its next generation. If it is not, peers are told of the deletion
    // by name.
    if (this.index % 2 === 0) this.open(name)
    else this.wrote()
  }

  #executeAll(run: NodeRun, outputs: readonly Output[]): void {
    for (const output of outputs) {
      if (this.current !== run) return
      this.#execute(run, output)
    }
    if (this.current !== run) return
    this.#scheduleWake(run)
    this.#context.stepped(this, run)
  }

  #execute(run: NodeRun, output: Output): void {
    const context = this.#context
    switch (output.kind) {
      case 'dial':
        return context.network.dial(this, output.link, output.address)
      case 'close':
        return context.network.close(this, output.link)
      case 'send':
        context.sent(this, run, output.bytes)
        return context.network.send(this, output.link, this.#isUpgraded ? withUnknownFrame(output.bytes) : output.bytes)
      case 'persist':
        return this.#planCommit(run)
      case 'applied':
      case 'merged':
      case 'deleted':
        return context.changed(this, run, output)
      case 'scan': {
        const rows = this.#guarded(() => this.disk.list(rangeOfScan(output)))
        if (rows !== undefined)
          this.#scans.set(output.scan, { rows, snapshot: this.disk.snapshot(), at: 0, isReading: false })
        return
      }
      case 'more':
        return this.#page(run, output.scan, output.withoutRows === true ? 0 : context.options.pageRows)
      case 'end-scan':
        this.#scans.delete(output.scan)
        return
      case 'renew': {
        const epoch = this.#hex16()
        return context.plan(context.now, () => {
          if (this.current === run) this.receive({ kind: 'epoch', epoch })
        })
      }
      case 'event':
        context.event(this, output.event)
        return output.event.kind === 'conflict-work' ? this.#conflictWork(run, output.event.event) : undefined
      case 'member-keys':
        // Simulated links are not encrypted, so there is no key to rotate.
        return
      case 'fault':
        context.peerFault(this, output.code, output.message)
        context.log(() => `node ${this.index} faults link ${output.link}: ${output.code}, ${output.message}`)
    }
  }

  /** Whether the node acts as a later release, as half of the nodes do after a restart. */
  get #isUpgraded(): boolean {
    return this.#context.options.upgrades && this.index % 2 === 0 && this.nodeRun > 1
  }

  /**
   * Performs the conflict work that the state machine requests, as the real driver does. For `rescan`, it scans the
   * space's stored rows. For a notification job, it sends the notification once the node's record of having claimed the
   * job is on disk.
   */
  #conflictWork(run: NodeRun, event: ConflictWorkEvent): void {
    const { conflicts } = run
    if (event.kind === 'rescan') {
      const { space } = event
      if (space.deleted) return
      // If a snapshot is being merged into the space, postpone the scan. The snapshot's cells appear in the entries
      // only after the whole snapshot has been applied.
      if (space.snapshotMerge !== undefined) {
        const again = (): void => {
          if (this.current === run) this.#conflictWork(run, event)
          if (this.current === run) this.#scheduleWake(run)
        }
        return this.#context.plan(this.#context.now + 1, again)
      }
      this.#guarded(() => {
        const stored = this.disk.list(spaceRange(table.entry, space.number)).map(([rowKey]) => entryKeyOf(rowKey))
        for (const key of new Set([...stored, ...space.entries.unstored(recordPrefix)])) {
          if (isSystemKey(key)) space.entries.hasSystemRow(key)
          const id = recordIdOf(key)
          if (id !== undefined) conflicts.of(space).revisit(id, this.nowMs)
        }
        space.entries.markSystemKeysComplete()
        conflicts.of(space).revisited()
      })
      this.#guarded(() => buildIndexes(space, (range) => this.disk.list(range)))
      this.#guarded(() => {
        for (const [key, row] of this.disk.list(spaceRange(table.leaf, space.number))) space.tree.loadLeaf(key, row)
        space.tree.markRowsComplete()
      })
      return
    }
    if (event.kind === 'policy') {
      const { space, id, keys: announced } = event
      const decide = (): boolean => this.transact(() => conflicts.jobs.decideInTurn(space, id, this.nowMs)) === true
      return this.#context.plan(this.#context.now, () => {
        const planned = { operations: [], versions: undefined, announced, agent: 'policy' }
        if (this.current === run) simulateTurn(this.#context, this, space, planned, decide)
      })
    }
    if (event.kind === 'external-tasks' || event.kind === 'detect') return
    const { job } = event
    const change = this.requestCommit(run)
    const notify = (): void => {
      if (this.current !== run) return
      const isWaiting = run.acknowledged < change || this.#context.now < this.frozenUntil
      if (isWaiting) return this.#context.plan(this.#context.now + notifyMs, notify)
      this.#context.notified(this, job)
      this.#guarded(() => conflicts.jobs.finish([job], { kind: 'done' }, this.nowMs))
      this.wrote()
    }
    this.#context.plan(this.#context.now + notifyMs, notify)
  }

  #page(run: NodeRun, number: number, maxRows: number): void {
    const scan = this.#scans.get(number)
    if (scan === undefined)
      return this.#context.violate('contract', `node ${this.index} requested a page of an unknown scan`)
    // The state machine must not request a page while the previous page is still being read. The real driver would then
    // read the same page twice and miss the next one.
    if (scan.isReading)
      return this.#context.violate('contract', `node ${this.index} requested a page while another is being read`)
    scan.isReading = true
    // A read takes only 1 ms, plus any slow-disk delay. Unlike a write, it does not wait for a disk sync.
    this.#context.plan(this.#context.now + 1 + this.#slowMs, () => {
      if (this.current !== run || this.#scans.get(number) !== scan) return
      scan.isReading = false
      const rows = scan.rows.slice(scan.at, scan.at + maxRows)
      scan.at += rows.length
      const done = scan.at >= scan.rows.length
      this.receive({ kind: 'page', scan: number, rows, done, snapshot: scan.snapshot })
    })
  }

  #scheduleWake(run: NodeRun): void {
    const { now } = this.#context
    const waitMs = run.machine.wakeAt - this.nowMs
    if (waitMs === Infinity) {
      this.#wakeAt = Infinity
      return
    }
    const at = now + Math.max(0, Math.ceil(waitMs))
    if (at === this.#wakeAt) return
    this.#wakeAt = at
    this.#context.plan(at, () => {
      if (this.current !== run || this.#wakeAt !== at) return
      this.#wakeAt = Infinity
      if (this.#wokenAt !== at) {
        this.#wokenAt = at
        this.#wakes = 0
      } else if (++this.#wakes > maxWakes) {
        this.#context.violate('alive', `node ${this.index} keeps rescheduling a timer for the same instant`)
        return
      }
      this.receive({ kind: 'timer' })
    })
  }

  /** Requests a commit of all changes so far. It is complete once `run.acknowledged` reaches the returned number. */
  requestCommit(run: NodeRun): number {
    run.requested = run.machine.replica.redo.count
    this.#planCommit(run)
    return run.requested
  }

  /** Requests a checkpoint of all changes so far. */
  flush(): void {
    if (this.current !== undefined) this.#planCheckpoint(this.current, 0)
  }

  /** Plans the append and the checkpoint that the changes need, by the rules of `GroupCommit`. */
  #planCommit(run: NodeRun): void {
    const { replica, awaitsStore, isReportPending } = run.machine
    const { isBlocked } = replica.redo
    const isDue = this.#commitDue(run) !== undefined
    if (isDue && !isBlocked && !run.isAppending) {
      run.isAppending = true
      this.#after(run, 0, () => this.#append(run))
    }
    if (isReportPending === true || (isBlocked && isDue)) this.#planCheckpoint(run, 0)
    else this.#planCheckpoint(run, isBlocked || awaitsStore === true ? blockedMs : checkpointMs)
  }

  /** Returns the durability that the next commit must have, or undefined if no change needs one. */
  #commitDue({ machine, requested, acknowledged }: NodeRun): DiskDurability | undefined {
    const { count, committed, synced, lastOwn } = machine.replica.redo
    if (synced < count && machine.awaitsDisk === true) return 'disk'
    if (acknowledged < requested) return this.durability
    return committed < lastOwn ? 'os' : undefined
  }

  #append(run: NodeRun): void {
    const context = this.#context
    const { replica } = run.machine
    const { redo } = replica
    const upTo = redo.count
    const durability = redo.isBlocked ? undefined : this.#commitDue(run)
    const end = (): void => {
      run.isAppending = false
      this.#planCommit(run)
    }
    // The redo log is preallocated, so it takes some records even on a full disk.
    const isRefused = (): boolean => {
      if (context.now >= this.disk.fullUntil || this.#chance.chance(0.5)) return false
      context.count('disk: full, an append or its sync failed')
      redo.refused(upTo)
      return true
    }
    if (durability === undefined) return end()
    const record = redo.take()
    if (record !== undefined && isRefused()) return end()
    if (record !== undefined) this.disk.append(record, stateOf(replica, this.disk.reach))
    if (run.isCheckpointing) context.count('disk: an append during a checkpoint')
    const isSynced = durability === 'disk'
    const finish = (): void => {
      if (isSynced && isRefused()) return end()
      if (isSynced) this.disk.sync()
      this.#committed(run, { kind: 'logged', upTo, isSynced })
      end()
    }
    if (isSynced) this.#after(run, this.#diskMs(), finish)
    else finish()
  }

  #planCheckpoint(run: NodeRun, delayMs: number): void {
    const at = this.#context.now + delayMs
    const { replica } = run.machine
    if (run.isCheckpointing || !replica.dirty || at >= run.checkpointAt) return
    run.checkpointAt = at
    this.#after(run, delayMs, () => {
      if (run.checkpointAt !== at) return
      run.checkpointAt = Infinity
      const batch = new SimBatch()
      const number = this.#guarded(() => replica.takeBatch(batch))
      if (number === undefined || number === 0) return
      batch.state = stateOf(replica, this.disk.reach)
      batch.covers = this.disk.records.length
      run.isCheckpointing = true
      this.#write(run, batch, number, this.disk.directory)
    })
  }

  #write(run: NodeRun, batch: SimBatch, number: number, directory: number): void {
    const context = this.#context
    const again = (): void => this.#write(run, batch, number, directory)
    context.plan(context.now + this.#diskMs(), () => {
      if (this.current !== run) {
        // The process died while this batch was being written. Apply the batch with a probability of one half, but only
        // if the host still has power, has not restarted, and has the same data directory.
        const isNext = this.current === undefined && run.number === this.#runs && directory === this.disk.directory
        if (isNext && !this.silent && this.#chance.chance(0.5)) {
          context.count('disk: a batch outlived its process')
          this.disk.apply(batch)
        }
        return
      }
      if (context.now < this.frozenUntil) return context.plan(this.frozenUntil, again)
      if (context.now < this.disk.fullUntil) {
        context.count('disk: full, a write was rejected')
        batch.refused = true
        return context.plan(context.now + retryMs, again)
      }
      if (batch.refused) context.count('disk: full, and then it took the batch')
      this.disk.apply(batch)
      run.isCheckpointing = false
      this.#committed(run, { kind: 'stored', batch: number })
      this.#planCommit(run)
    })
  }

  #committed(run: NodeRun, input: Input): void {
    this.#handle(input)
    if (this.current !== run) return
    const { committed, synced } = run.machine.replica.redo
    run.acknowledged = this.durability === 'disk' ? synced : committed
    this.#context.committed(this, run)
  }

  /** Runs `work` after a delay, or later if the process is frozen then, unless the process has ended. */
  #after(run: NodeRun, delayMs: number, work: () => void): void {
    this.#context.plan(this.#context.now + delayMs, () => {
      if (this.current !== run) return
      if (this.#context.now < this.frozenUntil) this.#after(run, retryMs, work)
      else work()
    })
  }

  get #slowMs(): number {
    return this.#context.now < this.disk.slowUntil ? this.disk.slowMs : 0
  }

  #diskMs(): number {
    const [min, max] = this.#context.options.syncMs
    return min + this.#slowMs + this.#chance.below(max - min + 1)
  }

  #scheduleMaintenance(runNumber: number): void {
    this.#context.plan(this.#context.now + maintenanceMs, () => {
      if (this.nodeRun !== runNumber) return
      if (this.#context.now >= this.frozenUntil) this.#runMaintenance()
      this.#scheduleMaintenance(runNumber)
    })
  }

  #runMaintenance(): void {
    const run = this.current as NodeRun
    const { replica } = run.machine
    this.#guarded(() => this.#purge(replica))
    if (this.current === run && replica.dirty) this.receive({ kind: 'local' })
  }

  /** Removes rows of deleted spaces, a few at a time. */
  #purge(replica: Replica): void {
    let remaining = purgeRows
    for (const number of replica.reclaimable) {
      for (const tableId of tablesOfSpace) {
        for (const [key] of this.disk.list(spaceRange(tableId, number)).slice(0, remaining)) {
          replica.remove(key)
          remaining--
        }
      }
    }
  }

  /** Runs code that may encounter corruption on disk. Returns undefined if it throws. */
  #guarded<T>(work: () => T): T | undefined {
    try {
      return work()
    } catch (error) {
      this.#handleError(error)
      return undefined
    }
  }

  /**
   * Handles an exception from the node's state machine. If it reports corruption and the simulated disk really is
   * corrupt, the operator quarantines the directory. Any other exception is a violation.
   */
  #handleError(error: unknown): void {
    const isCorruption = error instanceof SkeinError && error.code === 'store_corrupt'
    if (!isCorruption || !this.disk.corrupt) {
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
      this.#context.violate('alive', `node ${this.index} threw ${text}`)
    } else this.quarantine()
  }

  /**
   * Records that the node has reported corruption, which it may be able to repair from a peer. If the reports continue
   * for too long, the operator quarantines the directory.
   */
  unsound(): void {
    const { now } = this.#context
    if (now - this.#corruptSince > warningExpiryMs) this.#corruptSince = Infinity
    this.#corruptSince = Math.min(this.#corruptSince, now)
    if (this.disk.corrupt && now - this.#corruptSince > corruptionToleranceMs) this.quarantine()
  }

  /** Quarantines the corrupt directory and restarts the node with an empty one. */
  quarantine(): void {
    this.#context.count('disk: corruption was reported, and the directory quarantined')
    this.#context.log(() => `node ${this.index} is corrupt: its directory is quarantined`)
    this.crash('kill')
    this.#corruptSince = Infinity
    const before = this.disk.reach
    this.disk.wipe()
    this.#context.diskLost(this, before, 'damage')
    this.#context.plan(this.#context.now + repairMs, () => this.start())
  }

  /** Runs a local write, and handles any corruption that it encounters. */
  transact<T>(work: (nodeRun: NodeRun) => T): T | undefined {
    const run = this.current
    if (run === undefined) return undefined
    try {
      return work(run)
    } catch (error) {
      if (this.disk.corrupt && error instanceof SkeinError && error.details['isDamaged'] === true) return undefined
      if (error instanceof SkeinError && error.code !== 'store_corrupt') throw error
      this.#handleError(error)
      return undefined
    }
  }

  #hex16(): string {
    const hex = (): string => this.#chance.uint32().toString(16).padStart(8, '0')
    return `${hex()}${hex()}`
  }

  #holds(name: string): boolean {
    const { holders } = this.#context.options
    return holders.some((nodes, index) => this.#context.spaceName(index) === name && nodes.includes(this.index))
  }
}

/**
 * Returns the addresses of a node's seeds. A host joins the first host, the preceding one, and one that is never lost,
 * which ensures that it does not stay isolated. A leaf joins a single host, unless that one will be lost.
 */
function seedAddresses(index: number, { nodes, lost, leaves }: SimOptions): string[] {
  const hosts = Array.from({ length: nodes }, (_, node) => node).filter((node) => !leaves.includes(node))
  const survives = (host: number): boolean => lost.every(({ node }) => node !== host)
  const hostAt = (at: number): number => hosts.at(at % hosts.length) ?? 0
  const chosen = leaves.includes(index) ? [hostAt(index)] : [hostAt(0), hostAt(hosts.indexOf(index) - 1)]
  const seeds = new Set([...chosen, [chosen[0] as number, ...hosts].find(survives) ?? 0])
  seeds.delete(index)
  return [...seeds].map((node) => `sim://node-${node}`)
}

/** Describes the replica. A commit seldom changes more than one space, so unchanged vectors of `before` are reused. */
function stateOf({ spaces }: Replica, before: StoredVectors): StoredState {
  const reach = new Map(
    spaces.map(({ id, vector }) => {
      const previous = before.get(id)
      return [id, previous !== undefined && isSameVector(previous, vector) ? previous : new Map(vector)]
    }),
  )
  const summaries = spaces.flatMap(({ name, generation, vector, history, replicaSet, snapshotMerge, tree }) => {
    if (vector.size === 0) return []
    // A snapshot is merged into an entry when the entry is read, which changes the root.
    const root = snapshotMerge === undefined ? tree.root.join() : 'merging'
    const deltas = [...vector.values()].reduce((sum, seq) => sum + seq)
    return `${name}/${generation}: ${deltas} deltas, position ${history.lastLocalSeq}, ${replicaSet.size} replicas, root ${root}`
  })
  return { reach, summary: summaries.join('; ') }
}

export function isSameVector(a: ReadonlyVector, b: ReadonlyVector): boolean {
  if (a.size !== b.size) return false
  for (const [origin, seq] of a) if (b.get(origin) !== seq) return false
  return true
}

// Builds secondary indexes synchronously. A real node runs these scans in the background.

/**
 * Runs all pending index scans of a space. `list` returns the stored rows in a range. The rows of dropped indexes are
 * not deleted, because nothing reads them.
 */
export function buildIndexes(space: Space, list: (range: RowRange) => readonly Row[]): void {
  for (let scan = space.indexes.nextScan(); scan !== undefined && !space.deleted; scan = space.indexes.nextScan()) {
    const { prefix, after } = scan
    const stored = list(spaceRange(table.entry, space.number)).map(([rowKey]) => entryKeyOf(rowKey))
    const keys = [...new Set([...stored, ...space.entries.unstored(prefix)])].sort(compareUtf8)
    for (const key of keys) if (key.startsWith(prefix) && compareUtf8(key, after) > 0) scan.visit(key)
    scan.finish()
  }
}
