/** The scenarios (a) to (k) as data, with their goals. They address the questions that arise when choosing a system. */
import type { Contestant } from './contestant.ts'
import type { LagRun, Scenario, Setting } from './scenario.ts'

const valueBytes = 128

function includesAll(): undefined {
  return undefined
}

function catchesUp({ system }: Contestant): string | undefined {
  return system.catchesUp ? undefined : 'it never resends missed writes'
}

/** Scenarios (a) to (e) show the cost of a disk. For failing links and processes, one form of Skein is enough. */
function oneOfOurs({ id, system }: Contestant): string | undefined {
  return system.kind !== 'skein' || id === 'skein os' ? undefined : 'between nodes it works like skein os'
}

/** For settings that take long for each system. */
function oneVariant(contestant: Contestant): string | undefined {
  const { system, variant } = contestant
  return variant === system.variants[0] ? oneOfOurs(contestant) : `one variant of ${system.name} is enough`
}

/** For scenarios without catch-up, where the simplest floor is enough. */
function oneOfEach(contestant: Contestant): string | undefined {
  const { id, system } = contestant
  return system.kind === 'floor' && id !== 'raw ws' ? 'one floor is enough' : oneVariant(contestant)
}

/** Includes `skein disk`, to show the cost of a disk with eight nodes as well. */
function syncedToo(contestant: Contestant): string | undefined {
  return contestant.id === 'skein disk' ? undefined : oneOfEach(contestant)
}

function only(...ids: readonly string[]): NonNullable<Setting['excludes']> {
  return ({ id }) => (ids.includes(id) ? undefined : `it takes long, so it is limited to ${ids.join(', ')}`)
}

function documented(contestant: Contestant): string | undefined {
  const { system } = contestant
  const hasDocuments = system.kind === 'skein' || system.kind === 'crdt'
  return hasDocuments ? oneOfOurs(contestant) : 'it has no documents that merge'
}

/** For scenarios whose links go through the shaper, in addition to their own exclusions. */
function shaped(excludes: Scenario['excludes']): Scenario['excludes'] {
  return (contestant) => {
    return contestant.variant.isReplicated === true ? 'the shaper does not reach its replicas' : excludes(contestant)
  }
}

function restarts(contestant: Contestant): string | undefined {
  return contestant.system.restarts ? oneVariant(contestant) : 'a killed node restarts without state'
}

function healing(contestant: Contestant): string | undefined {
  return catchesUp(contestant) ?? oneVariant(contestant)
}

/** For scenarios in which half of the nodes write during a partition, and are compared afterwards. */
function muchState(contestant: Contestant): string | undefined {
  if (contestant.system.kind === 'server')
    return 'clients that are partitioned from the server cannot write, and they hold no state'
  return healing(contestant)
}

interface Lag {
  readonly nodes: number
  readonly slices: number
  readonly sliceWrites: number
  /** Writes before the measurement, chosen for the same number of deliveries a second at every size. */
  readonly warming: number
  /** Further writes at four times the rate, so that the fleet has been in use for a while. */
  readonly used?: number
  readonly seconds: number
  readonly smaller?: number
}

function lagAt({ nodes, slices, sliceWrites, warming, used = 0, seconds, smaller }: Lag): Setting<LagRun> {
  const first = { writes: warming, rate: Math.ceil(1_200 / nodes) }
  return {
    label: `N = ${nodes}`,
    rounds: slices,
    withinSeconds: 30,
    seconds,
    ...(smaller !== undefined && { after: { setting: `N = ${smaller}` } }),
    ...(nodes > 3 && { excludes: nodes > 8 ? oneOfEach : syncedToo }),
    run: {
      kind: 'lag',
      nodes,
      rate: 50,
      valueBytes,
      warming: used === 0 ? [first] : [first, { writes: used, rate: 4 * first.rate }],
      slices,
      sliceWrites,
      isTogether: nodes <= 8,
    },
  }
}

// Raw sockets merge nothing and y-websocket stores nothing, so ratios to them are reference lines without a goal.
const crdts = { kinds: ['crdt'], description: 'the best CRDT peer' } as const
const floor = { ids: ['raw ws'], description: 'the raw WebSocket mesh' } as const
const composite = { ids: ['raw ws + leveldb'], description: 'raw WebSockets with raw LevelDB batches' } as const

const heldBack = '100 kB a second for one of 4, values of 16 kB'

export const scenarios: readonly Scenario[] = [
  {
    letter: 'a',
    name: 'lag, one write at a time',
    asks: 'How soon do other nodes see a write?',
    answer: 'p50',
    measures:
      'The nodes write round-robin, 50 times a second, in fleets that have already made thousands of writes. Measured: milliseconds from the time when a write was due until each other node can read it.',
    shows: ['p50', 'p90', 'p99', 'p999', 'max', 'seen', 'cpu', 'peak', 'hubPeak', 'bytes'],
    excludes: includesAll,
    settings: {
      full: [
        lagAt({ nodes: 3, slices: 5, sliceWrites: 100, warming: 800, used: 8_000, seconds: 19 }),
        lagAt({ nodes: 8, slices: 3, sliceWrites: 96, warming: 960, used: 3_600, seconds: 22, smaller: 3 }),
        lagAt({ nodes: 16, slices: 1, sliceWrites: 96, warming: 320, seconds: 16, smaller: 8 }),
        // V8 compiles the code of a process after some thousand writes. With 256, the processes of 32 nodes compiled all the time.
        {
          ...lagAt({ nodes: 32, slices: 1, sliceWrites: 96, warming: 2_400, seconds: 85, smaller: 16 }),
          excludes: only('skein os', 'raw ws', 'y-websocket', 'redis memory'),
        },
      ],
      quick: [lagAt({ nodes: 3, slices: 2, sliceWrites: 60, warming: 300, seconds: 6 })],
    },
    goals: [3, 8].flatMap((nodes) => [
      { setting: `N = ${nodes}`, metric: 'p50' as const, of: 'skein os', over: floor },
      { setting: `N = ${nodes}`, metric: 'p99' as const, of: 'skein os', over: floor },
      { setting: `N = ${nodes}`, metric: 'p50' as const, of: 'skein os', over: crdts },
      { setting: `N = ${nodes}`, metric: 'p99' as const, of: 'skein os', over: crdts },
    ]),
  },
  {
    letter: 'b',
    name: 'lag under load',
    asks: 'And while all nodes write a lot?',
    answer: 'p99',
    measures:
      'Three nodes first find their maximum rate of converged writes, then write at shares of it. Measured: milliseconds from the time when a write was due.',
    shows: ['offered', 'p50', 'p99', 'max', 'seen', 'cpu', 'bytes'],
    excludes: includesAll,
    settings: {
      full: [
        {
          label: 'load',
          rounds: 1,
          withinSeconds: 20,
          seconds: 19,
          excludes: oneOfEach,
          run: { kind: 'load', nodes: 3, valueBytes, probe: 4_000, shares: [0.1, 0.5, 0.9], seconds: 3 },
        },
      ],
      quick: [
        {
          label: 'load',
          rounds: 1,
          withinSeconds: 10,
          seconds: 7,
          run: { kind: 'load', nodes: 3, valueBytes, probe: 500, shares: [0.5], seconds: 1 },
        },
      ],
    },
    goals: [],
  },
  {
    letter: 'c',
    name: 'throughput to convergence',
    asks: 'How many writes a second reach all nodes?',
    answer: 'rate',
    measures:
      'Three replicas, after 8,000 writes each, write as fast as they can, with at most 256 unacknowledged writes. Measured: writes a second until every replica has every write.',
    shows: ['rate', 'acked', 'cpu', 'peak', 'hubPeak', 'bytes'],
    excludes: includesAll,
    settings: {
      full: [
        {
          label: '3 x 10,000 distinct keys',
          rounds: 3,
          withinSeconds: 30,
          seconds: 17,
          run: { kind: 'burst', nodes: 3, valueBytes, warming: 8_000, count: 10_000, keys: 'distinct' },
        },
        {
          label: '3 x 3,000 writes to one key',
          rounds: 1,
          withinSeconds: 30,
          seconds: 5,
          excludes: oneOfEach,
          run: { kind: 'burst', nodes: 3, valueBytes, warming: 8_000, count: 3_000, keys: 'one' },
        },
      ],
      quick: [
        {
          label: '3 x 1,000 distinct keys',
          rounds: 1,
          withinSeconds: 15,
          seconds: 4,
          run: { kind: 'burst', nodes: 3, valueBytes, warming: 500, count: 1_000, keys: 'distinct' },
        },
      ],
    },
    goals: [
      { setting: '3 x 10,000 distinct keys', metric: 'rate', of: 'skein os', over: crdts },
      { setting: '3 x 10,000 distinct keys', metric: 'rate', of: 'skein os', over: composite },
      { setting: '3 x 10,000 distinct keys', metric: 'peak', of: 'skein os', over: crdts },
      { setting: '3 x 3,000 writes to one key', metric: 'rate', of: 'skein os', over: crdts },
    ],
  },
  {
    letter: 'd',
    name: 'catch-up',
    asks: 'How soon does a node catch up?',
    answer: 'equal',
    measures:
      'One node of three is partitioned while the others write, then its links heal. Measured: seconds until it has caught up, and the bytes that this takes.',
    shows: ['equal', 'first', 'transfer', 'overhead', 'encoded', 'cpu', 'peak'],
    excludes: shaped(catchesUp),
    settings: {
      full: [
        {
          label: '10,000 missed',
          rounds: 2,
          withinSeconds: 20,
          seconds: 12,
          run: { kind: 'missed', valueBytes, warming: 1_000, count: 10_000 },
        },
        {
          label: '100,000 missed',
          rounds: 1,
          withinSeconds: 30,
          seconds: 17,
          excludes: oneVariant,
          after: { setting: '10,000 missed' },
          run: { kind: 'missed', valueBytes, warming: 1_000, count: 100_000 },
        },
      ],
      quick: [
        {
          label: '1,000 missed',
          rounds: 1,
          withinSeconds: 15,
          seconds: 5,
          run: { kind: 'missed', valueBytes, warming: 1_000, count: 1_000 },
        },
      ],
    },
    goals: ['10,000 missed', '100,000 missed'].flatMap((setting) => [
      { setting, metric: 'encoded' as const, of: 'skein os', atMost: 1.3 },
      { setting, metric: 'transfer' as const, of: 'skein os', over: composite },
    ]),
  },
  {
    letter: 'e',
    name: 'few differences in much state',
    asks: 'How soon are a few differences found in much?',
    answer: 'equal',
    measures:
      'Two nodes with the same entries are partitioned, receive 10 writes and are reconnected, five times. Measured: seconds until they converge, and the bytes in addition to these entries. The bytes of a reconnection without differences are subtracted.',
    shows: ['equal', 'first', 'exchanged', 'envelope', 'trips', 'fill'],
    excludes: shaped(muchState),
    settings: {
      full: [
        {
          label: '10 in 100,000',
          rounds: 1,
          withinSeconds: 40,
          seconds: 29,
          also: 'j',
          run: { kind: 'bulk', valueBytes, entries: 100_000, differing: 10, relinks: 5 },
        },
        {
          label: '10 in 1,000,000',
          rounds: 1,
          withinSeconds: 240,
          seconds: 260,
          excludes: only('skein os'),
          after: { setting: '10 in 100,000', min: { metric: 'fill', value: 6_000 } },
          also: 'j',
          run: { kind: 'bulk', valueBytes, entries: 1_000_000, differing: 10, relinks: 5 },
        },
      ],
      quick: [
        {
          label: '10 in 5,000',
          rounds: 1,
          withinSeconds: 15,
          seconds: 9,
          also: 'j',
          run: { kind: 'bulk', valueBytes, entries: 5_000, differing: 10, relinks: 1 },
        },
      ],
    },
    goals: ['10 in 100,000', '10 in 1,000,000'].flatMap((setting) => [
      { setting, metric: 'envelope' as const, of: 'skein os', atMost: 600 },
      { setting, metric: 'trips' as const, of: 'skein os', atMost: 2 },
    ]),
  },
  {
    letter: 'f',
    name: 'a partition',
    asks: 'How soon are two halves equal again?',
    answer: 'equal',
    measures:
      'Four nodes write 100 times a second in total. Two of them are partitioned from the other two, and the network holds back their messages. Then the links heal and the writes stop. Measured: seconds until all nodes converge.',
    shows: ['equal', 'lost', 'rejected', 'bytes', 'peak'],
    excludes: shaped(healing),
    settings: {
      full: [
        {
          label: '30 s, 2 against 2',
          rounds: 1,
          withinSeconds: 20,
          seconds: 38,
          run: { kind: 'partition', nodes: 4, valueBytes, rate: 100, beforeSeconds: 3, cutSeconds: 30 },
        },
      ],
      quick: [
        {
          label: '3 s, 2 against 2',
          rounds: 1,
          withinSeconds: 15,
          seconds: 8,
          run: { kind: 'partition', nodes: 4, valueBytes, rate: 100, beforeSeconds: 1, cutSeconds: 3 },
        },
      ],
    },
    goals: [
      // Three rounds of anti-entropy, one second each. There is no extra time for the transfer, which takes next to
      // none on loopback.
      { setting: '30 s, 2 against 2', metric: 'equal', of: 'skein os', atMost: 3 },
      { setting: '30 s, 2 against 2', metric: 'lost', of: 'skein os', atMost: 0 },
      { setting: '30 s, 2 against 2', metric: 'rejected', of: 'skein os', atMost: 0 },
    ],
  },
  {
    letter: 'g',
    name: 'one slow peer',
    asks: 'Does a slow node affect the others?',
    answer: 'moved',
    measures:
      'Three nodes write 300 times a second in all. The links of a fourth node have bandwidth for a third of this. Measured: the lag among the three compared with that before and after, and their memory. A slow node leaves more processor time to the others, so they may even be faster.',
    shows: ['p99Before', 'p99', 'moved', 'p50', 'max', 'held', 'equal', 'peak', 'hubPeak'],
    excludes: shaped(oneOfEach),
    settings: {
      full: [
        {
          label: '30 kB a second for one of 4',
          rounds: 1,
          withinSeconds: 20,
          seconds: 18,
          run: { kind: 'slow', nodes: 4, valueBytes, warming: 1_500, rate: 300, seconds: 4, bytesPerSecond: 30_000 },
        },
        // The waiting data must exceed the socket buffers of the system, or nothing would wait in the node.
        {
          label: heldBack,
          rounds: 1,
          withinSeconds: 60,
          seconds: 38,
          excludes: only('skein os'),
          run: {
            kind: 'slow',
            nodes: 4,
            valueBytes: 16_384,
            warming: 100,
            rate: 300,
            seconds: 8,
            bytesPerSecond: 100_000,
          },
        },
      ],
      quick: [
        {
          label: '30 kB a second for one of 4',
          rounds: 1,
          withinSeconds: 15,
          seconds: 7,
          run: { kind: 'slow', nodes: 4, valueBytes, warming: 300, rate: 300, seconds: 2, bytesPerSecond: 30_000 },
        },
      ],
    },
    goals: [
      { setting: '30 kB a second for one of 4', metric: 'moved', of: 'skein os', atMost: 1.1 },
      // 1 MiB.
      { setting: heldBack, metric: 'held', of: 'skein os', atMost: 1_048_576 },
    ],
  },
  {
    letter: 'h',
    name: 'a killed node',
    asks: 'How soon does a killed node work again?',
    answer: 'flows',
    measures:
      'Three nodes write 90 times a second in all. One is killed (SIGKILL) and restarted a second later. Measured: seconds from its start until the others see its writes again, and until it has everything that they had written by then; and the acknowledged writes that are missing at the end.',
    shows: ['flows', 'lost', 'equal'],
    excludes: restarts,
    settings: {
      full: [
        {
          label: 'kill -9',
          rounds: 1,
          withinSeconds: 20,
          seconds: 12,
          run: { kind: 'crash', nodes: 3, valueBytes, rate: 90, beforeSeconds: 3, downSeconds: 1, afterSeconds: 4 },
        },
      ],
      quick: [
        {
          label: 'kill -9',
          rounds: 1,
          withinSeconds: 15,
          seconds: 9,
          run: { kind: 'crash', nodes: 3, valueBytes, rate: 90, beforeSeconds: 1, downSeconds: 1, afterSeconds: 2 },
        },
      ],
    },
    goals: [
      { setting: 'kill -9', metric: 'lost', of: 'skein os', atMost: 0 },
      { setting: 'kill -9', metric: 'flows', of: 'skein os', over: crdts },
    ],
  },
  {
    letter: 'i',
    name: 'wide links',
    asks: 'How soon is a write seen far away?',
    answer: 'p50',
    measures:
      'Like (a) with three nodes, but each link has a delay of 40 ms one way, 5 ms of jitter, and 1 % packet loss. The content of a lost packet arrives when TCP resends it.',
    shows: ['p50', 'p90', 'p99', 'max', 'seen', 'bytes'],
    excludes: shaped(oneOfEach),
    settings: {
      full: [wide(2, 150, 14)],
      quick: [wide(1, 30, 6)],
    },
    goals: [{ setting: '40 ms, 1 % loss', metric: 'p50', of: 'skein os', over: floor }],
  },
  {
    letter: 'j',
    name: 'a cold join',
    asks: 'How soon does a new node have everything?',
    answer: 'equal',
    measures:
      'A third node starts without state and joins two nodes that have all entries. Measured: seconds from its opening until it has them too.',
    shows: ['equal', 'overhead', 'cpu', 'peak'],
    excludes: shaped(muchState),
    // Measured in the runs of (e), with the same fleets.
    settings: { full: [], quick: [] },
    goals: [],
  },
  {
    letter: 'k',
    name: 'documents',
    asks: 'How many keystrokes a second reach all nodes?',
    answer: 'rate',
    measures:
      'One of three nodes replays generated typing as fast as it can. Measured: edits a second until all nodes show the same text. Then all three set fields of one JSON document, round-robin. Measured: the lag.',
    shows: ['rate', 'p50', 'p90', 'p99', 'max', 'seen', 'cpu', 'peak', 'bytes'],
    excludes: documented,
    settings: {
      full: [documentsOf(10_000, 300, 12)],
      quick: [documentsOf(1_000, 60, 5)],
    },
    goals: [],
  },
]

function wide(slices: number, sliceWrites: number, seconds: number): Setting<LagRun> {
  return {
    label: '40 ms, 1 % loss',
    rounds: slices,
    withinSeconds: 20,
    seconds,
    run: {
      kind: 'lag',
      nodes: 3,
      rate: 50,
      valueBytes,
      warming: [{ writes: 300, rate: 400 }],
      slices,
      sliceWrites,
      isTogether: true,
      link: { delayMs: 40, jitterMs: 5, loss: 0.01 },
    },
  }
}

function documentsOf(count: number, writes: number, seconds: number): Setting {
  const run = { kind: 'documents', nodes: 3, valueBytes, count, writes, rate: 50 } as const
  return { label: 'documents', rounds: 1, withinSeconds: 30, seconds, run }
}
