/**
 * Fleets of many nodes, in virtual time and from seeds. Every figure with a goal is exact and the same on every
 * machine, so it is judged directly.
 *
 * These scenarios run gossip machines alone, in the simulated fleets of their tests. For whole nodes see
 * whole-nodes.ts, and for fleets as users run them ../scale.
 */
import { EventQueue } from '../../src/base/collections/scheduled-event-heap.ts'
import { prng } from '../../src/base/prng.ts'
import { Fleet, nodeId, originOf, Overlays, space } from '../../test/support/gossip/fleet.test-kit.ts'
import { maxPeerQueueBytes, PeerQueue } from '../../src/gossip/delta-send-queue.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { exactly, percentile } from '../harness/measure.ts'
import type { Figure, Scenario, Spread, Suite } from '../harness/scenario.ts'
import { lossy, slowNode } from './whole-nodes.ts'

function spreadOf(values: readonly number[]): Spread {
  return {
    median: percentile(values, 0.5),
    low: Math.min(...values),
    high: Math.max(...values),
    rounds: values.length,
  }
}

// --- broadcast --------------------------------------------------------------------------------------------------

/** A size of the fleet, with its number of seeds and its goals. */
interface Size {
  readonly nodes: number
  readonly seeds: number
  readonly maxHops: number
  readonly maxCopies: number
}

const sizes: readonly Size[] = [
  { nodes: 10, seeds: 10, maxHops: 1, maxCopies: 1.0 },
  { nodes: 100, seeds: 10, maxHops: 4, maxCopies: 1.1 },
  { nodes: 1000, seeds: 3, maxHops: 6, maxCopies: 1.1 },
  { nodes: 10_000, seeds: 1, maxHops: 8, maxCopies: 1.2 },
]

const writers = 8
/** Rounds of writes until the broadcast trees are stable, and the rounds that are counted afterwards. */
const settling = 12
const counted = 3

function spreadIn({ nodes }: Size, seed: number): { hops: number[]; copies: number; first: number; notices: number } {
  const overlays = new Overlays(seed, nodes)
  const writing = overlays.all.slice(0, writers)
  const first = overlays.measure(writing, 500).payloads
  for (let round = 1; round < settling; round++) overlays.measure(writing, 500)
  const hops: number[] = []
  let payloads = 0
  let notices = 0
  for (let round = 0; round < counted; round++) {
    const spread = overlays.measure(writing, 500)
    if (spread.missing > 0) throw new Error(`${spread.missing} deltas did not arrive`)
    hops.push(...spread.hops)
    payloads += spread.payloads
    notices += spread.notices
  }
  const deltas = counted * writing.length
  return {
    hops,
    copies: payloads / deltas / nodes,
    first: first / writing.length / nodes,
    notices: notices / counted / nodes,
  }
}

const broadcast: Scenario = {
  name: 'broadcast',
  measures: `${writers} nodes write at once, round after round; a hop takes 0.2 to 0.8 ms, depending on the pair and on chance. After ${settling} rounds, the hops until the last node has a delta are counted, and the copies of each payload that a node receives.`,
  async run({ quick, progress }) {
    const figures: Figure[] = []
    const floods: string[] = []
    const used = quick ? sizes.filter(({ nodes }) => nodes <= 1000).map((size) => ({ ...size, seeds: 1 })) : sizes
    for (const size of used) {
      const { nodes, seeds, maxHops, maxCopies } = size
      const label = nodes.toLocaleString('en')
      const runs = Array.from({ length: seeds }, (_, seed) => {
        progress(`${label} nodes, seed ${seed}`)
        return spreadIn(size, seed)
      })
      const hops = runs.flatMap((run) => run.hops)
      const copies = spreadOf(runs.map((run) => run.copies))
      figures.push(
        // The goal is about the worst delta, not the median.
        {
          name: `hops to all ${label}, worst`,
          unit: 'hops',
          value: exactly(Math.max(...hops)),
          goal: { atMost: maxHops },
        },
        { name: `hops to all ${label}`, unit: 'hops', value: spreadOf(hops) },
        { name: `copies a node, ${label}`, unit: 'copies', value: copies, goal: { atMost: maxCopies } },
        { name: `notices a node and round, ${label}`, unit: 'frames', value: spreadOf(runs.map((run) => run.notices)) },
      )
      floods.push(
        `${percentile(
          runs.map((run) => run.first),
          0.5,
        ).toFixed(1)} at ${label}`,
      )
    }
    return {
      figures,
      notes: [
        'up to 32 members a full mesh; above that, a tree for each writer over 10 neighbours; all nodes have the same roster, but each has its own view',
        `the first delta of a writer floods its tree, copies a node: ${floods.join(', ')}`,
        'a notice is one frame for all writers of a round, about 10 bytes per writer',
      ],
    }
  },
}

// --- membership -------------------------------------------------------------------------------------------------

const fleetSize = 100

function stallsIn(seed: number, rounds: number): { dead: number; suspected: number } {
  const fleet = new Fleet(1000 + seed)
  const nodes = fleet.startMany(fleetSize)
  fleet.run(20_000)
  fleet.seen.length = 0
  for (let round = 0; round < rounds; round++) {
    const start = fleet.random.below(nodes.length)
    for (let at = 0; at < fleetSize / 10; at++) {
      const node = nodes[(start + 7 * at) % nodes.length] as NodeId
      // In every second round all stall at once, in the others at different times.
      const delayMs = round % 2 === 0 ? 0 : fleet.random.below(5000)
      fleet.at(fleet.nowMs + delayMs, () => fleet.freeze(node, 5000))
    }
    fleet.run(20_000)
  }
  return {
    dead: fleet.seen.filter(({ state }) => state === 'dead').length,
    suspected: fleet.seen.filter(({ state }) => state === 'suspect').length,
  }
}

const stalls: Scenario = {
  name: 'stalls',
  measures: `${fleetSize} nodes; the event loops of ten of them repeatedly stall for 5 s. No node is dead.`,
  async run({ quick, progress }) {
    const seeds = quick ? 3 : 12
    const rounds = 6
    const runs = Array.from({ length: seeds }, (_, seed) => {
      progress(`seed ${seed}`)
      return stallsIn(seed, rounds)
    })
    return {
      figures: [
        {
          name: 'taken for dead',
          unit: 'nodes',
          value: exactly(runs.reduce((sum, { dead }) => sum + dead, 0)),
          goal: { atMost: 0 },
        },
        {
          name: 'suspicions a node and stall',
          unit: 'x',
          value: spreadOf(runs.map(({ suspected }) => suspected / rounds / (fleetSize / 10) / fleetSize)),
        },
      ],
      notes: [
        `${seeds * rounds * (fleetSize / 10)} stalls; a refuted suspicion is the intended behaviour of the protocol`,
      ],
    }
  },
}

// --- a slow peer ------------------------------------------------------------------------------------------------

const peers = 10
const deltaBytes = 1000
/** The interval of the writes: 2 MB/s to each peer. */
const writeMs = 0.5
const fastBytesMs = 100_000
const slowBytesMs = 20
/**
 * The processor time of the sender for one write to a socket. An assumption, the same with and without the slow peer.
 */
const sendMs = 0.015

interface Delivered {
  readonly lags: number[]
  readonly maxHeld: number
  readonly caughtUp: number
}

/**
 * One writer and its queues. With `slow`, the last peer accepts only 20 kB/s. The writer sends one message at a time.
 */
function deliver(slow: boolean, forMs: number): Delivered {
  const agenda = new EventQueue()
  const random = prng(7)
  const queues = Array.from({ length: peers }, () => new PeerQueue())
  const origin = originOf(nodeId(1))
  const writtenMs: number[] = [0]
  const lags: number[] = []
  let maxHeld = 0
  let caughtUp = 0
  let nowMs = 0
  let senderMs = 0
  const flush = (peer: number): void => {
    const queue = queues[peer] as PeerQueue
    if (!queue.ready) return
    if (queue.takeOverflowed().length > 0) caughtUp++
    const taken = queue.take(() => true).flatMap(({ runs }) => runs)
    const bytes = deltaBytes * taken.reduce((sum, { count }) => sum + count, 0)
    const isSlow = slow && peer === peers - 1
    senderMs = Math.max(senderMs, nowMs) + sendMs
    const doneMs = senderMs + bytes / (isSlow ? slowBytesMs : fastBytesMs) + 0.25 * random.below(4)
    queue.sent(bytes)
    agenda.plan(doneMs, () => {
      queue.drained()
      flush(peer)
    })
    if (peer === peers - 1) return
    for (const { seq, count } of taken) {
      for (let at = seq; at < seq + count; at++) lags.push(doneMs - (writtenMs[at] as number))
    }
  }
  const write = (): void => {
    writtenMs.push(nowMs)
    const dot = { origin, seq: writtenMs.length - 1 }
    for (const [peer, queue] of queues.entries()) {
      queue.push(space, dot, deltaBytes)
      maxHeld = Math.max(maxHeld, queue.heldBytes)
      flush(peer)
    }
    agenda.plan(nowMs + writeMs, write)
  }
  agenda.plan(0, write)
  while (agenda.nextAt <= forMs) {
    nowMs = agenda.nextAt
    agenda.next()?.run()
  }
  return { lags, maxHeld, caughtUp }
}

const slowPeer: Scenario = {
  name: 'slow peer',
  measures: `One node writes ${1000 / writeMs} deltas of ${deltaBytes} bytes a second to ${peers} peers; one of them accepts only ${slowBytesMs} kB/s. The figures are the bytes queued for it, and the delay of the others.`,
  async run({ quick }) {
    const forMs = quick ? 5000 : 60_000
    const without = deliver(false, forMs)
    const with_ = deliver(true, forMs)
    const [before, after] = [percentile(without.lags, 0.99), percentile(with_.lags, 0.99)]
    return {
      figures: [
        {
          name: 'held for the slow one, at most',
          unit: 'bytes',
          value: exactly(with_.maxHeld),
          goal: { atMost: maxPeerQueueBytes },
        },
        {
          name: '99 of 100 deltas at the others, beside no slow one',
          unit: 'x',
          value: exactly(after / before),
          goal: { atMost: 1.1 },
        },
        { name: '99 of 100 deltas at the others', unit: 'ms', value: exactly(after) },
      ],
      notes: [
        `the slow peer fell behind and had to catch up ${with_.caughtUp} times`,
        'only the queues, in virtual time: each write to a socket takes the sender 15 µs, for any peer',
      ],
    }
  },
}

export const gossip: Suite = {
  name: 'gossip',
  description: 'the protocols alone, in virtual time: hops, copies, stalls, lost messages, a slow peer',
  scenarios: [broadcast, stalls, slowPeer, lossy, slowNode],
}
