/**
 * Figures of whole nodes on the simulator's hosts and network (fleet.ts): links are dialled, members are pinged,
 * deltas are pushed, compared and repaired. Everything runs in virtual time and from seeds, except for the figures in
 * processor time.
 */
import type { Host } from '../../packages/testing/sim/node-driver.ts'
import { Fleet, machineOf, type Track } from './fleet.ts'
import { exactly, percentile } from '../harness/measure.ts'
import type { Figure, Scenario } from '../harness/scenario.ts'
import { maxPeerQueueBytes } from '../../src/gossip/delta-send-queue.ts'

/** A round of anti-entropy, see its bounds. */
const roundMs = 1000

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
