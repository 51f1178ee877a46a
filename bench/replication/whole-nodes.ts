/**
 * Figures of whole nodes on the simulator's hosts and network (fleet.ts): links are dialled, members are pinged,
 * deltas are pushed, compared and repaired. Everything runs in virtual time and from seeds, except for the figures in
 * processor time.
 */
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { Host } from '../../packages/testing/sim/node-driver.ts'
import { Fleet, machineOf, type Track } from './fleet.ts'
import { exactly, percentile, spread } from '../harness/measure.ts'
import type { Figure, Scenario, Series } from '../harness/scenario.ts'
import { maxPeerQueueBytes } from '../../src/gossip/delta-send-queue.ts'

/** A round of anti-entropy, see its bounds. */
const roundMs = 1000

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

function processorMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

/** A fleet in which all nodes know each other, all links are up, and membership gossip has died down. */
function settledFleet(seed: number, nodes: number): Fleet {
  const fleet = new Fleet(seed, nodes)
  fleet.start(Math.max(1000, 10 * nodes))
  fleet.write(fleet.hosts[0] as Host, 'first')
  const forMs = fleet.runUntil(() => fleet.isWhole && fleet.isEqual, 1000, 120_000)
  if (forMs === undefined) throw new Error(`${nodes} nodes did not find each other`)
  fleet.run(5000)
  return fleet
}

/** The time from the write until the last node has applied it. */
function lastMs(track: Track): number {
  return Math.max(...track.appliedMs.values()) - track.writtenMs
}

function missing(tracks: readonly Track[], nodes: number): number {
  return tracks.reduce((sum, { appliedMs }) => sum + nodes - appliedMs.size, 0)
}

// --- loss -------------------------------------------------------------------------------------------------------

interface LossSize {
  readonly nodes: number
  readonly seeds: { readonly full: number; readonly quick: number }
}

const lossSizes: readonly LossSize[] = [
  { nodes: 10, seeds: { full: 10, quick: 10 } },
  { nodes: 50, seeds: { full: 4, quick: 1 } },
]
/** Lost messages per 1,000. */
const loss = 100
/** Each of these writes often enough that the trees for its deltas are stable before messages are lost. */
const lossyWriters = 5
const before = 20
const lossyWrites = 100
const writeEveryMs = 100

function lossIn(nodes: number, seed: number): { lags: number[]; missing: number } {
  const fleet = settledFleet(seed, nodes)
  const writing = fleet.hosts.filter((_, at) => at % (nodes / lossyWriters) === 0)
  for (let write = 0; write < before; write++) {
    for (const host of writing) fleet.write(host, write)
    fleet.run(200)
  }
  const netem = { loss, duplicate: 0, reorder: 0, garble: 0, delayMs: 0 }
  const forMs = lossyWrites * writeEveryMs + 60_000
  fleet.network.netem({
    kind: 'netem',
    at: fleet.now,
    chance: 0,
    forMs,
    from: undefined,
    to: undefined,
    ...netem,
  })
  const tracks: Track[] = []
  for (let write = 0; write < lossyWrites; write++) {
    tracks.push(fleet.track(fleet.random.pick(writing), write))
    fleet.run(writeEveryMs)
  }
  // Messages are lost until all nodes have all deltas.
  fleet.runUntil(() => missing(tracks, nodes) === 0, 100, 50_000)
  return { lags: tracks.map(lastMs), missing: missing(tracks, nodes) }
}

export const lossy: Scenario = {
  name: 'loss',
  measures: `Whole nodes; one message in ten is lost, of any kind and at any time. One of ${lossyWriters} nodes writes a delta every ${writeEveryMs} ms. The figure is the time until the last node has applied it.`,
  async run({ quick, progress }) {
    const figures: Figure[] = []
    for (const { nodes, seeds } of lossSizes) {
      const runs = Array.from({ length: quick ? seeds.quick : seeds.full }, (_, seed) => {
        progress(`${nodes} nodes, seed ${seed}`)
        return lossIn(nodes, seed)
      })
      const lags = runs.flatMap((run) => run.lags)
      const rounds = (share: number): number => percentile(lags, share) / roundMs
      figures.push(
        { name: `at all ${nodes}, 99 of 100`, unit: 'rounds', value: exactly(rounds(0.99)), goal: { atMost: 2 } },
        { name: `at all ${nodes}, median`, unit: 'rounds', value: exactly(rounds(0.5)) },
        { name: `at all ${nodes}, worst`, unit: 'rounds', value: exactly(rounds(1)) },
        {
          name: `not at all ${nodes} within a minute`,
          unit: 'nodes',
          value: exactly(runs.reduce((sum, run) => sum + run.missing, 0)),
          goal: { atMost: 0 },
        },
      )
    }
    return {
      figures,
      notes: [
        `a round is ${roundMs} ms; ${lossyWrites} deltas a seed; a link here can lose messages within its stream`,
      ],
    }
  },
}

// --- a partition ------------------------------------------------------------------------------------------------

const partitioned = { nodes: 20, seeds: { full: 10, quick: 1 } }
const partitionTimes: readonly { readonly name: string; readonly forMs: number }[] = [
  { name: '5 s', forMs: 5000 },
  // Each side has declared the other dead.
  { name: '60 s', forMs: 60_000 },
]

interface Healed {
  /** The time from the end of the partition until there is a link between the halves, and until all nodes are equal. */
  readonly linkedMs: number
  readonly equalMs: number
}

function partitionIn(seed: number, forMs: number): Healed {
  const { nodes } = partitioned
  const fleet = settledFleet(seed, nodes)
  const sides = fleet.hosts.map(({ index }) => (index < nodes / 2 ? 0 : 1))
  fleet.network.partition({
    kind: 'partition',
    at: fleet.now,
    chance: 0,
    forMs,
    sides,
    how: 'reset',
    oneWay: false,
    flapMs: 0,
  })
  const writes = 100
  for (let write = 0; write < writes; write++) {
    fleet.write(fleet.random.pick(fleet.hosts), `while apart ${write}`)
    fleet.run(forMs / writes)
  }
  const isLinked = (): boolean => {
    const side = (node: string): number => sides[fleet.hosts.findIndex((host) => host.node === node)] as number
    return fleet.hosts.some((host) =>
      [...machineOf(host).links.peers].some(
        (peer) => peer.spaces !== undefined && side(peer.node) !== sides[host.index],
      ),
    )
  }
  const linkedMs = fleet.runUntil(isLinked, 5, 60_000)
  const furtherMs = fleet.runUntil(() => fleet.isEqual, 5, 60_000)
  if (linkedMs === undefined || furtherMs === undefined) throw new Error('the two halves did not become equal')
  return { linkedMs, equalMs: linkedMs + furtherMs }
}

export const partition: Scenario = {
  name: 'partition',
  measures: `${partitioned.nodes} whole nodes in two halves; links between them are cut, and each half writes 50 deltas. The figure is the time from the end of the partition until all contexts and roots are equal.`,
  async run({ quick, progress }) {
    const figures: Figure[] = []
    for (const { name, forMs } of partitionTimes) {
      const runs = Array.from({ length: quick ? partitioned.seeds.quick : partitioned.seeds.full }, (_, seed) => {
        progress(`${name}, seed ${seed}`)
        return partitionIn(seed, forMs)
      })
      const inRounds = (of: (run: Healed) => number): ReturnType<typeof spread> =>
        spread(runs.map((run) => of(run) / roundMs))
      const worst = Math.max(...runs.map(({ equalMs }) => equalMs)) / roundMs
      figures.push(
        { name: `equal after ${name}, worst`, unit: 'rounds', value: exactly(worst), goal: { atMost: 3 } },
        { name: `equal after ${name}`, unit: 'rounds', value: inRounds(({ equalMs }) => equalMs) },
        { name: `first link after ${name}`, unit: 'rounds', value: inRounds(({ linkedMs }) => linkedMs) },
      )
    }
    return {
      figures,
      notes: [
        'after 60 s each half has declared the other dead; a lost address is dialled again after 10 s at most',
        'the transfer of the 100 deltas takes some milliseconds of this',
      ],
    }
  },
}

// --- at rest ----------------------------------------------------------------------------------------------------

/** The largest fleet that forms a full mesh, in which every node keeps a link to every other. */
const resting = { nodes: 32, settlingMs: 60_000, seconds: 60 }

export const idle: Scenario = {
  name: 'idle',
  measures: `${resting.nodes} whole nodes that are idle for a minute. Each step wakes a process, which costs a host more than the step itself.`,
  async run() {
    const { nodes, settlingMs, seconds } = resting
    const fleet = settledFleet(1, nodes)
    fleet.run(settlingMs)
    let steps = 0
    for (const host of fleet.hosts) {
      const machine = machineOf(host)
      const handle = machine.handle.bind(machine)
      machine.handle = (input, nowMs) => {
        steps++
        return handle(input, nowMs)
      }
    }
    const sent = fleet.network.sentBytes
    fleet.run(1000 * seconds)
    const perNode = (count: number): number => Math.round((100 * count) / nodes / seconds) / 100
    return {
      figures: [
        { name: 'steps of a node in a second', unit: 'steps', value: exactly(perNode(steps)) },
        { name: 'sent by a node in a second', unit: 'bytes', value: exactly(perNode(fleet.network.sentBytes - sent)) },
      ],
    }
  },
}

// --- a fleet ----------------------------------------------------------------------------------------------------

interface Size {
  readonly nodes: number
  readonly seeds: number
  readonly maxHops: number
  readonly maxCopies: number
}

const sizes: readonly Size[] = [
  { nodes: 10, seeds: 5, maxHops: 1, maxCopies: 1.0 },
  { nodes: 100, seeds: 3, maxHops: 4, maxCopies: 1.1 },
  { nodes: 1000, seeds: 1, maxHops: 6, maxCopies: 1.1 },
]
const writers = 8
/** Rounds of writes until the broadcast trees are stable, and the rounds that are counted afterwards. */
const settling = 12
const counted = 3
const idleMs = 5000
/** The bytes per second that an idle node sends, mostly periodic member lists. Untuned. */
const restingBytes = 2000

interface Spreading {
  readonly hops: number[]
  readonly copies: number
  readonly lagsMs: number[]
  /** Processor time and sent bytes of an idle node per second. */
  readonly idleMs: number
  readonly idleBytes: number
  readonly heapBytes: number
}

function fleetIn(nodes: number, seed: number): Spreading {
  collect()
  const before = getHeapStatistics()
  const fleet = settledFleet(seed, nodes)
  // Wait until the membership updates have been retransmitted often enough. After that, only periodic member lists are
  // exchanged.
  const quiet = (): boolean => {
    const before = fleet.network.sentBytes
    fleet.run(5000)
    return (fleet.network.sentBytes - before) / nodes / 5 <= restingBytes
  }
  fleet.runUntil(quiet, 1000, 60_000)
  collect()
  const after = getHeapStatistics()
  const startedMs = processorMs()
  const sent = fleet.network.sentBytes
  fleet.run(idleMs)
  const perNode = 1 / nodes / (idleMs / 1000)
  const idle = (processorMs() - startedMs) * perNode
  const idleBytes = (fleet.network.sentBytes - sent) * perNode
  const writing = fleet.hosts.filter((_, at) => at % Math.ceil(nodes / writers) === 0)
  for (let round = 0; round < settling; round++) {
    for (const host of writing) fleet.write(host, round)
    fleet.run(500)
  }
  const tracks: Track[] = []
  for (let round = 0; round < counted; round++) {
    for (const host of writing) tracks.push(fleet.track(host, round))
    fleet.run(500)
  }
  if (missing(tracks, nodes) > 0) throw new Error(`${missing(tracks, nodes)} deltas did not arrive`)
  return {
    hops: tracks.map(({ hops }) => Math.max(...hops.values())),
    copies: tracks.reduce((sum, { copies }) => sum + copies, 0) / tracks.length / nodes,
    lagsMs: tracks.map(lastMs),
    idleMs: idle,
    idleBytes,
    heapBytes: (after.used_heap_size - before.used_heap_size) / nodes,
  }
}

export const wholeFleet: Scenario = {
  name: 'whole nodes',
  measures: `Whole nodes that found each other through one address; ${writers} write at once, round after round; a message takes 1 or 2 ms. After ${settling} rounds, the hops until the last node has a delta are counted, and the copies of each payload that a node receives.`,
  async run({ quick, progress }) {
    const figures: Figure[] = []
    const hopPoints: [number, number][] = []
    const copyPoints: [number, number][] = []
    const used = quick ? sizes.filter(({ nodes }) => nodes <= 100).map((size) => ({ ...size, seeds: 1 })) : sizes
    for (const { nodes, seeds, maxHops, maxCopies } of used) {
      const label = nodes.toLocaleString('en')
      const runs = Array.from({ length: seeds }, (_, seed) => {
        progress(`${label} nodes, seed ${seed}`)
        return fleetIn(nodes, seed)
      })
      const hops = runs.flatMap((run) => run.hops)
      const copies = spread(runs.map((run) => run.copies))
      figures.push(
        {
          name: `hops to all ${label}, worst`,
          unit: 'hops',
          value: exactly(Math.max(...hops)),
          goal: { atMost: maxHops },
        },
        { name: `hops to all ${label}`, unit: 'hops', value: spread(hops) },
        { name: `copies a node, ${label}`, unit: 'copies', value: copies, goal: { atMost: maxCopies } },
        { name: `last of ${label} has it`, unit: 'ms', value: spread(runs.flatMap((run) => run.lagsMs)) },
        {
          name: `idle, sent a second by each of ${label}`,
          unit: 'bytes',
          value: spread(runs.map((run) => run.idleBytes)),
        },
        {
          name: `idle, processor time a second of one of ${label}`,
          unit: 'ms',
          value: spread(runs.map((run) => run.idleMs)),
        },
        { name: `idle, heap of one of ${label}`, unit: 'bytes', value: spread(runs.map((run) => run.heapBytes)) },
      )
      hopPoints.push([nodes, Math.max(...hops)])
      copyPoints.push([nodes, copies.median])
    }
    const goals = (of: (size: Size) => number): [number, number][] => used.map((size) => [size.nodes, of(size)])
    const series: Series[] = [
      {
        name: 'hops to all whole nodes',
        x: 'nodes',
        logarithmic: true,
        points: hopPoints,
        goal: goals((one) => one.maxHops),
      },
      {
        name: 'payload copies a whole node',
        x: 'nodes',
        logarithmic: true,
        points: copyPoints,
        goal: goals((one) => one.maxCopies),
      },
    ]
    return {
      figures,
      series,
      notes: [
        'idle: there are no writes, but members are pinged and spaces compared. Processor time is that of this machine and includes the simulated network',
        'the heap of a node includes its data about all others, and its part of the simulated network',
      ],
    }
  },
}

// --- a slow peer ------------------------------------------------------------------------------------------------

const slowFleet = 11
const deltaBytes = 1000
const slowBytesPerSecond = 20_000

interface Delivered {
  readonly lags: number[]
  readonly maxHeld: number
  readonly processorMs: number
}

/** One node writes a delta of 1 kB every millisecond. With `slow`, the link to the last node carries only 20 kB/s. */
function deliver(slow: boolean, forMs: number): Delivered {
  const fleet = settledFleet(7, slowFleet)
  const writer = fleet.hosts[0] as Host
  const last = fleet.hosts[slowFleet - 1] as Host
  const machine = machineOf(writer)
  if (slow) {
    const slowness = { bytesPerSecond: slowBytesPerSecond, forMs: Infinity, at: fleet.now, chance: 0 }
    fleet.network.slow({ kind: 'slow-link', from: writer.index, to: last.index, ...slowness })
  }
  let maxHeld = 0
  fleet.stepped = (host) => {
    if (!slow || host !== writer) return
    const node = last.node as string
    const peer = [...machine.links.peers].find((one) => one.node === node)
    const held = (peer?.queue.heldBytes ?? 0) + fleet.network.unsentBytes(writer, last)
    maxHeld = Math.max(maxHeld, held)
  }
  const value = 'x'.repeat(deltaBytes)
  const tracks: Track[] = []
  const startedMs = processorMs()
  for (let ms = 0; ms < forMs; ms++) {
    tracks.push(fleet.track(writer, `${ms}${value}`))
    fleet.run(1)
  }
  const spentMs = processorMs() - startedMs
  fleet.run(3000)
  const lags = tracks.flatMap(({ writtenMs, appliedMs }) =>
    fleet.hosts.flatMap(({ index }) => {
      if (index === writer.index || index === last.index) return []
      return [(appliedMs.get(index) ?? Infinity) - writtenMs]
    }),
  )
  return { lags, maxHeld, processorMs: spentMs }
}

export const slowNode: Scenario = {
  name: 'slow node',
  measures: `A whole node writes 1000 deltas of ${deltaBytes} bytes a second to ${slowFleet - 1} others; the link to one of them carries only ${slowBytesPerSecond / 1000} kB/s. The figures are the bytes queued for it, and the delay of the others.`,
  async run({ quick }) {
    const forMs = quick ? 1000 : 10_000
    const without = deliver(false, forMs)
    const with_ = deliver(true, forMs)
    const [before, after] = [percentile(without.lags, 0.99), percentile(with_.lags, 0.99)]
    return {
      figures: [
        {
          name: 'held for the slow one, queue and socket, at most',
          unit: 'bytes',
          value: exactly(Math.ceil(with_.maxHeld)),
          goal: { atMost: maxPeerQueueBytes },
        },
        {
          name: '99 of 100 deltas at the others, beside no slow one',
          unit: 'x',
          value: exactly(after / before),
          goal: { atMost: 1.1 },
        },
        { name: '99 of 100 deltas at the others', unit: 'ms', value: exactly(after) },
        {
          name: 'processor time, beside no slow one',
          unit: 'x',
          value: exactly(with_.processorMs / without.processorMs),
        },
      ],
      notes: ['a step of a node takes no virtual time; the last figure shows how much work the slow node causes'],
    }
  },
}
