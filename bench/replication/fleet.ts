/**
 * A fleet of complete nodes for measurements: the simulator's hosts and network with real state machines, but without
 * its faults and checkers. It records when each node applies a delta.
 */
import { register } from '../../src/crdt/types/register.ts'
import type { Dot, OriginId } from '../../src/crdt/version-vector.ts'
import { Machine } from '../../src/node/machine/machine.ts'
import type { MachineConfig } from '../../src/node/machine/input-output.ts'
import { EventQueue } from '../../src/base/collections/scheduled-event-heap.ts'
import { Host, type HostContext, type NodeRun } from '../../packages/testing/sim/node-driver.ts'
import { SimNetwork } from '../../packages/testing/sim/network.ts'
import type { SimOptions } from '../../packages/testing/sim/random-options.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import type { ContentChange } from '../../src/replica/replica.ts'

const spaceName = 'facts'

/** A LAN: a message takes 1 to 2 ms, and so does a commit. There are no faults. */
function optionsOf(seed: number, nodes: number): SimOptions {
  const all = Array.from({ length: nodes }, (_, node) => node)
  return {
    seed,
    nodes,
    holders: [all],
    types: ['register'],
    largeEntries: false,
    writes: 0,
    faultsMs: 0,
    faults: { crash: 0, network: 0, netem: 0, clock: 0, freeze: 0, disk: 0, directory: 0, corruption: 0, twin: 0 },
    retention: { retentionMs: 86_400_000, retentionBytes: 64 << 20 },
    cacheBytes: 1_000_000,
    syncLimits: {},
    durability: all.map(() => 'disk'),
    skewMs: all.map(() => 0),
    driftPpm: all.map(() => 0),
    latencyMs: [1, 2],
    syncMs: [1, 2],
    pageRows: 256,
    keysPerType: 1,
    restartAll: false,
    opensLazily: false,
    upgrades: false,
    lost: [],
    snapshotCrashes: 0,
    rules: false,
    extendedRules: false,
    notifies: false,
    presence: false,
    diskless: [],
    leaves: [],
  }
}

/** A delta on its way to all nodes. */
export interface Track {
  readonly dot: Dot
  readonly writtenMs: number
  /** When each node applied it. */
  readonly appliedMs: Map<number, number>
}

export class Fleet implements HostContext {
  readonly options: SimOptions
  readonly hosts: readonly Host[]
  readonly network: SimNetwork
  readonly retention: HostContext['retention']
  readonly random: Prng
  readonly counts: Map<string, number> = new Map()
  now = 0
  /** Called after every step of a node. */
  stepped: (host: Host) => void = () => {}
  readonly #agenda = new EventQueue()
  readonly #tracks = new Map<OriginId, Map<number, Track>>()
  #writes = 0

  constructor(seed: number, nodes: number) {
    this.options = optionsOf(seed, nodes)
    this.retention = this.options.retention
    this.random = prng(seed).fork(11)
    this.hosts = Array.from({ length: nodes }, (_, index) => new Host(this, index))
    this.network = new SimNetwork(this, this.hosts, seed, this.options.latencyMs)
  }

  /** Starts all nodes within this time. Each joins through the first node and the one before it. */
  start(withinMs: number): void {
    for (const [at, host] of this.hosts.entries()) {
      this.plan(this.now + Math.floor((at * withinMs) / this.hosts.length), () => host.start())
    }
    this.run(withinMs)
  }

  run(forMs: number): void {
    const until = this.now + forMs
    while (this.#agenda.nextAt <= until) {
      const next = this.#agenda.next()
      if (next === undefined) break
      this.now = next.at
      next.run()
    }
    this.now = until
  }

  /** Runs until `holds` is true, checking it every `pollMs`. Returns the elapsed time, or undefined after `maxMs`. */
  runUntil(holds: () => boolean, pollMs: number, maxMs: number): number | undefined {
    const since = this.now
    while (!holds()) {
      if (this.now - since >= maxMs) return undefined
      this.run(pollMs)
    }
    return this.now - since
  }

  /** Every node sees all others as alive. */
  get isWhole(): boolean {
    return this.hosts.every((host) => machineOf(host).membership.size === this.hosts.length)
  }

  /** All replicas have the same state, made of the same deltas. */
  get isEqual(): boolean {
    const [first, ...others] = this.hosts.map((host) => stateOf(host))
    return others.every((other) => other === first)
  }

  write(host: Host, value: unknown, key: string = `key-${this.#writes++ % 1000}`): Dot {
    const { replica } = machineOf(host)
    const space = replica.open(spaceName)
    const operation = register.operations['set']
    if (operation === undefined) throw new Error('a register has no set')
    replica.transact(space, { nowMs: host.nowMs, agent: 'bench', reason: undefined }, (change) =>
      change.run(space.entry(key), register, operation, { value }),
    )
    const dot = { origin: replica.origin, seq: space.vector.get(replica.origin) ?? 0 }
    host.receive({ kind: 'local' })
    return dot
  }

  /** Writes a value and follows its delta until all nodes have it. */
  track(host: Host, value: unknown): Track {
    const { replica } = machineOf(host)
    const { origin } = replica
    const seq = (replica.open(spaceName).vector.get(origin) ?? 0) + 1
    const track: Track = {
      dot: { origin, seq },
      writtenMs: this.now,
      appliedMs: new Map(),
    }
    const tracks = this.#tracks.get(origin)
    if (tracks === undefined) this.#tracks.set(origin, new Map([[seq, track]]))
    else tracks.set(seq, track)
    this.write(host, value)
    return track
  }

  // --- the interface for hosts and the network

  plan(at: number, run: () => void): void {
    this.#agenda.plan(at, run)
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1)
  }

  log(): void {}

  peerFault(): void {}

  violate(rule: string, what: string): void {
    throw new Error(`${rule}: ${what}`)
  }

  makeMachine(config: MachineConfig): Machine {
    return new Machine(config)
  }

  spaceName(): string {
    return spaceName
  }

  changed(host: Host, _life: NodeRun, change: ContentChange): void {
    if (change.kind !== 'applied') return
    const { origin, seq } = change.delta
    this.#tracks.get(origin)?.get(seq)?.appliedMs.set(host.index, this.now)
  }

  /** There is no list of members, so logs are kept for as long as the retention says. */
  rosterOf(): readonly NodeId[] {
    return []
  }

  sent(): void {}

  opened(): void {}

  event(): void {}

  notified(): void {}

  diskLost(): void {}

  committed(): void {}
}

export function machineOf(host: Host): Machine {
  const machine = host.current?.machine
  if (!(machine instanceof Machine)) throw new Error(`node ${host.index} is down`)
  return machine
}

function stateOf(host: Host): string {
  const space = machineOf(host).replica.open(spaceName)
  return `${space.history.contextDigest().join()} ${space.tree.root.join()}`
}
