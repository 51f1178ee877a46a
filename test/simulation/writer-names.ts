/**
 * Simulates three hosts and a stream of diskless leaves that reuse writer names. These jobs close, are killed, or freeze and
 * wake up to write. Meanwhile hosts stop, crash and are restored from backups, and the network partitions and loses messages.
 *
 * The checks follow from the user's promises, and know nothing of leases:
 * - `one dot`: no two different writes reach other nodes under the same dot.
 * - `confirmed`: a write that a host confirmed to its job is on all hosts in the end, and is counted exactly once.
 * - `budget`: the jobs together never spend more than was granted, even if they tell no one.
 * - `members`: in the end, no host lists a job that has ended.
 */
import { binaryString } from '../../src/base/encoding/bytes.ts'
import { EventQueue } from '../../src/base/collections/scheduled-event-heap.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import { requireOperation } from '../../src/crdt/types/all-types.ts'
import { budget } from '../../src/crdt/types/budget/budget.ts'
import { decodeLedger, pooledBy } from '../../src/crdt/types/budget/budget-ledger.ts'
import { counter } from '../../src/crdt/types/counter.ts'
import { register } from '../../src/crdt/types/register.ts'
import type { ChangeSet } from '../../src/crdt/change-set.ts'
import type { Dot } from '../../src/crdt/version-vector.ts'
import type { MachineConfig, MachineEvent } from '../../src/node/machine/input-output.ts'
import { Machine } from '../../src/node/machine/machine.ts'
import type { ContentChange, Replica } from '../../src/replica/replica.ts'
import type { Space } from '../../src/replica/space.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { SimNetwork } from '../../packages/testing/sim/network.ts'
import { Host, type HostContext, type NodeRun } from '../../packages/testing/sim/node-driver.ts'
import { randomOptions, type SimOptions } from '../../packages/testing/sim/random-options.ts'
import { findWrongMember } from './checkers/member-lists.ts'

const hostCount = 3
/** The number of jobs that run at a time. */
const slots = 4
const faultsMs = 40_000
/** Long enough for every frozen job to wake up, and for the hosts to converge. */
const healingMs = 45_000
const granted = 200
const spaceName = 'jobs'
/** Leases are revocable from the start, and are revoked long before a frozen job wakes up. */
const lending = { revocableFromOrigins: 0, closedMs: 200, silentMs: 500 }

interface JobWrite {
  readonly key: string
  readonly dot: Dot
  readonly confirmedBy: Set<Host>
}

export interface NamesOutcome {
  readonly violations: readonly string[]
  readonly counts: ReadonlyMap<string, number>
}

export function simulateWriterNames(seed: number): NamesOutcome {
  return new JobFleet(seed).run()
}

const machineOf = (host: Host): Machine | undefined => host.current?.machine as Machine | undefined
const ignore = (): void => undefined

class JobFleet implements HostContext {
  now = 0
  readonly options: SimOptions
  readonly network: SimNetwork
  readonly retention: HostContext['retention']
  readonly #chance: Prng
  /** The share of the jobs' writes that are spends. */
  readonly #spendChance: number
  readonly #agenda = new EventQueue()
  readonly #nodes: readonly Host[]
  readonly #hosts: readonly Host[]
  readonly #violations: string[] = []
  readonly #counts = new Map<string, number>()
  /** The body of each delta that a node has received. */
  readonly #published = new Map<string, string>()
  readonly #writes: JobWrite[] = []
  readonly #writesOf = new WeakMap<NodeRun, JobWrite[]>()
  readonly #writersOf = new Map<string, Set<NodeRun>>()
  /** The hosts that were restored from a backup. Their confirmations prove nothing. */
  readonly #restored = new Set<Host>()
  readonly #spends: Dot[] = []

  constructor(seed: number) {
    const nodes = hostCount + slots
    const all = Array.from({ length: nodes }, (_, index) => index)
    const drawn = randomOptions(seed)
    const calm = {
      durability: [],
      skewMs: [],
      driftPpm: [],
      lost: [],
      rules: false,
      upgrades: false,
      opensLazily: false,
    }
    const fleet = { nodes, holders: [all], leaves: all.slice(hostCount) }
    this.options = { ...drawn, ...calm, ...fleet, latencyMs: [1, 30], syncMs: [1, 10], syncLimits: {} }
    this.retention = drawn.retention
    this.#chance = prng(seed).fork(90)
    this.#spendChance = seed % 2 === 0 ? 0.2 : 0.7
    this.#nodes = all.map((index) => new Host(this, index))
    this.#hosts = this.#nodes.slice(0, hostCount)
    this.network = new SimNetwork(this, this.#nodes, seed, this.options.latencyMs)
  }

  run(): NamesOutcome {
    for (const host of this.#hosts) host.start()
    this.#write(this.#hosts[0] as Host, (change, space) =>
      change.run(space.entry('budget'), budget, requireOperation(budget, 'grant'), { amount: granted }),
    )
    for (const slot of this.#nodes.slice(hostCount)) this.plan(1_000, () => this.#startJob(slot))
    for (let faults = this.#chance.below(10); faults > 0; faults--) {
      this.plan(2_000 + this.#chance.below(faultsMs - 8_000), () => this.#injectFault())
    }
    for (let next = this.#agenda.next(); next !== undefined; next = this.#agenda.next()) {
      if (next.at > faultsMs + healingMs || this.#violations.length > 0) break
      this.now = next.at
      next.run()
    }
    if (this.#violations.length === 0) this.#check()
    return { violations: this.#violations, counts: this.#counts }
  }

  #injectFault(): void {
    const chance = this.#chance
    const host = chance.pick(this.#hosts)
    const timing = { at: this.now, chance: 0, forMs: 500 + chance.below(5_000) }
    const kind = chance.pick(['partition', 'partition', 'crash', 'stop', 'restore', 'netem', 'freeze'] as const)
    this.count(`fault: ${kind}`)
    if (kind === 'partition') {
      const sides = this.#nodes.map(() => chance.below(2))
      const how = chance.pick(['reset', 'blackhole'] as const)
      return this.network.partition({ kind, ...timing, sides, how, oneWay: chance.chance(0.2), flapMs: 0 })
    }
    if (kind === 'netem') {
      return this.network.netem({
        kind,
        ...timing,
        from: undefined,
        to: undefined,
        loss: 100,
        duplicate: 100,
        reorder: 100,
        garble: 0,
        delayMs: 50,
      })
    }
    if (kind === 'freeze') return host.freeze(timing.forMs)
    if (kind === 'stop') return host.stop(() => this.plan(this.now + timing.forMs, () => host.start()))
    if (kind === 'restore') host.disk.backUp()
    this.plan(this.now + (kind === 'restore' ? timing.forMs : 0), () => {
      host.crash(chance.pick(['kill', 'power'] as const))
      if (kind === 'restore') {
        host.disk.restore()
        this.#restored.add(host)
      }
      this.plan(this.now + timing.forMs, () => host.start())
    })
  }

  #startJob(slot: Host): void {
    if (this.now >= faultsMs) return
    slot.disk.wipe()
    slot.start()
    this.count('jobs')
    const chance = this.#chance
    const end = (how: 'close' | 'kill' | 'power'): void => {
      const next = (): void => this.plan(this.now + chance.below(200), () => this.#startJob(slot))
      if (how === 'close') return slot.stop(next)
      slot.crash(how)
      next()
    }
    const work = (writesLeft: number, then: () => void): void => {
      this.#work(slot)
      this.plan(this.now + chance.below(chance.pick([20, 300])), () =>
        writesLeft > 1 ? work(writesLeft - 1, then) : then(),
      )
    }
    const freeze = (): void => {
      if (chance.chance(0.5)) this.#work(slot)
      const forMs = chance.pick([1_000, 2_500, 8_000, 12_000])
      // The job wakes up, and writes before or just after it has processed the input that has piled up.
      this.plan(this.now + forMs + chance.pick([0, 1]), () =>
        work(3, () => this.plan(this.now + 3_000, () => end('close'))),
      )
      slot.freeze(forMs)
      // Some hosts notice sooner than others that the job does not respond.
      for (const { index } of this.#hosts) if (chance.chance(0.7)) this.network.resetLinks(index, slot.index)
    }
    const finish = (): void => {
      const how = chance.pick(['close', 'close', 'close', 'kill', 'kill', 'power', 'freeze'] as const)
      return how === 'freeze' ? freeze() : end(how)
    }
    this.plan(this.now + 600, () => work(1 + chance.below(4), finish))
  }

  #work(job: Host): void {
    const run = job.current
    if (run === undefined) return
    if (this.#chance.chance(this.#spendChance)) return this.#spend(job)
    const key = `write-${this.#writes.length}`
    const dot = this.#write(job, (change, space) => {
      change.run(space.entry(key), register, requireOperation(register, 'set'), { value: true })
      change.run(space.entry('count'), counter, requireOperation(counter, 'incr'), { by: 1 })
    })
    if (dot === undefined) return
    const write = { key, dot, confirmedBy: new Set<Host>() }
    this.#writes.push(write)
    this.#writesOf.set(run, [...(this.#writesOf.get(run) ?? []), write])
    const writers = this.#writersOf.get(dot.origin) ?? new Set()
    if (writers.size > 0 && !writers.has(run)) this.count('jobs that reused an origin')
    this.#writersOf.set(dot.origin, writers.add(run))
    job.ask({ kind: 'request-stored', space: (job.replica as Replica).open(spaceName), vector: [dot] })
  }

  #spend(job: Host): void {
    const dot = this.#write(job, (change, space) =>
      change.run(space.entry('budget'), budget, requireOperation(budget, 'spend'), { amount: 1 }),
    )
    if (dot === undefined) {
      return job.requestRights((job.replica as Replica).open(spaceName), 'budget', 1)
    }
    this.count('spends')
    this.#spends.push(dot)
  }

  /** Returns the dot of the write, or undefined if the node rejected it. */
  #write(node: Host, make: (change: ChangeSet, space: Space) => unknown): Dot | undefined {
    const { replica } = node
    if (replica === undefined) return undefined
    try {
      const space = replica.open(spaceName)
      const options = { nowMs: node.nowMs, agent: 'job', reason: undefined }
      const { dot } = replica.transact(space, options, (change) => make(change, space))
      node.wrote()
      return dot
    } catch (error) {
      if (error instanceof SkeinError && ['budget_exceeded', 'busy', 'name_taken'].includes(error.code))
        return undefined
      throw error
    }
  }

  #check(): void {
    const spaces = this.#hosts.map(({ replica }) => replica?.find(spaceName) as Space)
    const wrongMember = findWrongMember(this.#nodes.filter(({ up }) => up))
    if (wrongMember !== undefined) this.violate('members', wrongMember)
    const has = (space: Space, key: string): boolean => !space.entry(key).empty
    for (const space of spaces) {
      const isEqual = space.tree.root.join() === spaces[0]?.tree.root.join()
      if (!isEqual) this.violate('converged', 'the hosts differ')
      for (const { key, confirmedBy } of this.#writes) {
        const isConfirmed = [...confirmedBy].some((host) => !this.#restored.has(host))
        if (isConfirmed && !has(space, key)) this.violate('confirmed', `${key} is lost`)
      }
      const present = this.#writes.filter(({ key }) => has(space, key)).length
      const counted = counter.read(space.entry('count').cells(counter.id)).value
      if (counted !== present) this.violate('confirmed', `${present} writes are counted as ${counted}`)
      this.#checkBudget(space)
    }
    this.#counts.set('origins', spaces[0]?.vector.size ?? 0)
    this.#counts.set('confirmed writes', this.#writes.filter(({ confirmedBy }) => confirmedBy.size > 0).length)
  }

  /** A spend that its job never published must still be covered by rights that no one else can use. */
  #checkBudget(space: Space): void {
    const { overspent, rights } = budget.read(space.entry('budget').cells(budget.id)).value
    if (overspent > 0) this.violate('budget', `${overspent} are overspent`)
    // A restored host may have forgotten a transfer.
    if (this.#restored.size > 0) return
    const ledger = decodeLedger(space.entry('budget').cells(budget.id))
    for (const [origin, spends] of Map.groupBy(this.#spends, (dot) => dot.origin)) {
      const unpublished = spends.length - (ledger.accounts.get(origin)?.spent ?? 0)
      const unusable = (rights[origin] ?? 0) + pooledBy(ledger, origin)
      if (unpublished > unusable) this.violate('budget', `rights that ${origin} spent were handed on`)
    }
  }

  // The context of the simulated nodes.

  makeMachine(config: MachineConfig): Machine {
    const isDiskless = config.address === ''
    // Some jobs are given all hosts. The others know one, and must dial the witnesses of their leases.
    const join = isDiskless && this.#chance.chance(0.5) ? config.join : this.#hosts.map(({ address }) => address)
    return new Machine({ ...config, isDiskless, join, lending, ...(isDiskless && { continuity: undefined }) })
  }

  /** Records which hosts have confirmed a job's writes, as `receipt.reached` would report it. */
  stepped(job: Host, run: NodeRun): void {
    const machine = machineOf(job)
    const space = machine?.replica.find(spaceName)
    if (machine === undefined || space === undefined) return
    for (const { dot, confirmedBy } of this.#writesOf.get(run) ?? []) {
      for (const host of this.#hosts) if (machine.hasConfirmed(space, host.node as NodeId, dot)) confirmedBy.add(host)
    }
  }

  changed(_node: Host, _run: NodeRun, change: ContentChange): void {
    if (change.kind !== 'applied' || change.own) return
    const dot = `${change.delta.origin}-${change.delta.seq}`
    const body = binaryString(change.body)
    if ((this.#published.get(dot) ?? body) !== body) this.violate('one dot', `two writes were published as ${dot}`)
    this.#published.set(dot, body)
  }

  event(node: Host, event: MachineEvent): void {
    if (event.kind === 'failed') {
      this.count(event.code)
      if (event.code === 'name_taken') node.crash('kill')
    }
    if (event.kind === 'sync' && event.event.kind === 'fork' && this.#hosts.includes(node)) {
      this.violate('one dot', `host ${node.index} found a fork of ${event.event.origin}`)
    }
  }

  plan(at: number, run: () => void): void {
    this.#agenda.plan(at, run)
  }

  count(name: string): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1)
  }

  violate(rule: string, message: string): void {
    this.#violations.push(`${rule}: ${message}`)
  }

  spaceName = (): string => spaceName
  /** A restored host needs its roster, or it would take over its earlier budget rights without asking any peer. */
  rosterOf = (self: Host): NodeId[] =>
    this.#hosts.includes(self)
      ? this.#hosts.flatMap((host) => (host === self ? [] : ((host.node as NodeId | undefined) ?? [])))
      : []
  log = ignore
  opened = ignore
  notified = ignore
  diskLost = ignore
  committed = ignore
  peerFault = ignore
  sent = ignore
}
