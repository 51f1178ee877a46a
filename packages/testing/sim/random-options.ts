/** Swarm testing (Groce et al., 2012): every seed draws its own mix of sizes, types, limits and faults. */
import { prng, types, type Prng, type SyncLimits } from '@skein/core/simulator'
import type { DiskDurability } from './disk.ts'
import type { Action, Scenario } from './scenario.ts'

/** Fault classes. A seed may omit any of them entirely. */
export const faultClasses = [
  'crash',
  'network',
  'netem',
  'clock',
  'freeze',
  'disk',
  'directory',
  'corruption',
  'twin',
] as const
export type FaultClass = (typeof faultClasses)[number]

export interface SimOptions {
  readonly seed: number
  readonly nodes: number
  /** For each space, the nodes that replicate it. */
  readonly holders: readonly (readonly number[])[]
  readonly types: readonly string[]
  readonly writes: number
  /** Duration of the fault phase, after which all faults heal. */
  readonly faultsMs: number
  readonly faults: Readonly<Record<FaultClass, number>>
  readonly retention: { readonly retentionMs: number; readonly retentionBytes: number }
  readonly cacheBytes: number
  /** Overrides for the limits of anti-entropy. */
  readonly syncLimits: Partial<SyncLimits>
  /** The durability level of each node, by node index. */
  readonly durability: readonly DiskDurability[]
  /**
   * By node index: `skewMs` is the offset of the node's clock, and `driftPpm` is the clock's drift in parts per
   * million.
   */
  readonly skewMs: readonly number[]
  readonly driftPpm: readonly number[]
  readonly latencyMs: readonly [min: number, max: number]
  readonly syncMs: readonly [min: number, max: number]
  /** Rows per page of a scan. */
  readonly pageRows: number
  /** The number of distinct keys for each CRDT type. All writers use the same keys. */
  readonly keysPerType: number
  /** All nodes are restarted when the faults end, including those that are up. */
  readonly restartAll: boolean
  /** Nodes start without spaces, and open each one that they replicate when they first write to it or hear of it. */
  readonly opensLazily: boolean
  /** Some nodes restart as a later release that sends additional frames. */
  readonly upgrades: boolean
  /** Nodes that never recover: they stay down, or can receive but not send. The others must converge without them. */
  readonly lost: readonly { readonly node: number; readonly how: 'down' | 'mute' }[]
  /**
   * How many times a node is deliberately killed while it receives or applies a snapshot. Random crashes would rarely
   * hit that moment.
   */
  readonly snapshotCrashes: number
  /** Some writes add so much to a log or a set that it is stored in chunks. */
  readonly largeEntries: boolean
  /** Spaces have conflict rules, and agents resolve the conflicts that these detect. */
  readonly rules: boolean
  /**
   * Whether to use the extended set of conflict rules. Some of these rules block writes to an entry while its conflict
   * is open. Others cover schemas, texts and documents.
   */
  readonly extendedRules: boolean
  /** Nodes send notifications about open conflicts. */
  readonly notifies: boolean
  /** Agents publish their presence. */
  readonly presence: boolean
  /** The nodes that lose all data when their process ends, and start again as new nodes. */
  readonly diskless: readonly number[]
  /** The nodes without an address. Each joins one host, and some host must replicate each of its spaces. */
  readonly leaves: readonly number[]
}

const documents = types.filter((type) => type.isDocument === true).map(({ name }) => name)
/** All types except the documents, whose libraries are slow. */
export const cheapTypes: readonly string[] = types.map(({ name }) => name).filter((name) => !documents.includes(name))

/** Returns a value between `-max` and `max` with a log-uniform magnitude, so usually a small one. */
function signedMagnitude(chance: Prng, max: number): number {
  const size = Math.floor(max ** (chance.uint32() / 0x1_0000_0000))
  return chance.chance(0.5) ? size : -size
}

function between(chance: Prng, min: number, max: number): number {
  return min + chance.below(max - min + 1)
}

function nonEmptySubset<T>(chance: Prng, items: readonly T[], probability: number): T[] {
  const subset = items.filter(() => chance.chance(probability))
  return subset.length > 0 ? subset : [chance.pick(items)]
}

export function randomOptions(seed: number, corruptionRate: number = 0): SimOptions {
  const chance = prng(seed)
  const nodes = chance.chance(0.7) ? between(chance, 2, 4) : between(chance, 5, 9)
  const all = Array.from({ length: nodes }, (_, node) => node)
  const spaces = chance.chance(0.7) ? 1 : between(chance, 2, 3)
  const holders = Array.from({ length: spaces }, () => {
    if (nodes === 2 || chance.chance(0.8)) return all
    const subset = all.filter(() => chance.chance(0.7))
    return subset.length >= 2 ? subset : all
  })
  const types: string[] = nonEmptySubset(chance, cheapTypes, chance.pick([0.3, 0.7, 1]))
  if (chance.chance(0.03)) types.push(chance.pick(documents))
  const isCalm = chance.chance(0.35)
  const rate = chance.pick([0.5, 1, 1, 2])
  const faultCount = (max: number): number =>
    isCalm && chance.chance(0.6) ? 0 : Math.round(rate * chance.below(max + 1))
  const isRough = chance.chance(0.15)
  // Options added later use separate random streams, so that the scenarios of existing seeds do not change.
  const twin = nodes > 2 && prng(seed).fork(20).chance(0.15)
  const rules = prng(seed).fork(21).chance(0.2)
  // Draw from a separate random stream, so that these options do not change the scenarios of the seeds in regression
  // tests.
  const more = prng(seed).fork(46)
  const extendedRules = rules && more.chance(0.5)
  const drawn: SimOptions = {
    seed,
    nodes,
    holders,
    types: extendedRules ? [...new Set([...types, 'record', more.pick(documents)])] : types,
    writes: chance.pick([20, 60, 100, 150, 250]),
    faultsMs: 1000 * between(chance, 5, chance.chance(0.2) ? 90 : 30),
    faults: {
      crash: faultCount(5),
      network: faultCount(6),
      netem: faultCount(4),
      clock: chance.chance(0.4) ? faultCount(4) : 0,
      freeze: chance.chance(0.4) ? faultCount(3) : 0,
      disk: chance.chance(0.4) ? faultCount(3) : 0,
      directory: chance.chance(0.3) ? faultCount(3) : 0,
      corruption: chance.chance(corruptionRate) ? faultCount(2) : 0,
      twin: twin ? 1 : 0,
    },
    retention: retentionFor(twin, {
      retentionMs: chance.pick([0, 500, 3_000, 10_000, 60_000, 86_400_000]),
      retentionBytes: chance.pick([500, 4_000, 20_000, 1_000_000, 64 << 20]),
    }),
    cacheBytes: chance.pick([2_000, 20_000, 1_000_000]),
    syncLimits: chance.chance(0.5) ? {} : drawBounds(chance),
    durability: all.map(() => (chance.chance(0.75) ? 'disk' : 'os')),
    // Most runs keep the clocks within 20 s of the true time, because nodes reject each other if their clocks differ by
    // more than a minute. A tenth of the clocks may be off by up to an hour.
    skewMs: all.map(() => signedMagnitude(chance, chance.chance(0.9) ? chance.pick([200, 20_000]) : 3_600_000)),
    driftPpm: all.map(() => (chance.chance(0.8) ? 0 : signedMagnitude(chance, 1000))),
    latencyMs: isRough ? [20, 400] : [1, chance.pick([1, 5, 60])],
    syncMs: isRough ? [5, 200] : [1, chance.pick([2, 10])],
    pageRows: chance.pick([1, 3, 16, 256]),
    keysPerType: chance.pick([1, 2, 6, 30]),
    restartAll: chance.chance(0.2),
    opensLazily: chance.chance(0.3),
    upgrades: chance.chance(0.15),
    lost: drawLost(chance, nodes, holders),
    snapshotCrashes: chance.chance(0.4) ? 1 + chance.below(4) : 0,
    rules,
    extendedRules,
    notifies: prng(seed).fork(22).chance(0.5),
    // Draw from a separate random stream, so that this option does not change the scenarios of the seeds in regression
    // tests.
    presence: prng(seed).fork(27).chance(0.15),
    largeEntries: prng(seed).fork(119).chance(0.2),
    diskless: [],
    leaves: [],
  }
  // Give a crash many chances to hit a snapshot transfer. These limits make nodes always use snapshots, stage them as
  // rows, split them into many chunks, and apply them one entry at a time.
  const slowSnapshots = { bootstrapSiblings: 0, stepCells: 1, cellBytes: 100, blockBytes: 64 }
  return drawn.snapshotCrashes === 0 ? drawn : { ...drawn, syncLimits: { ...drawn.syncLimits, ...slowSnapshots } }
}

function drawLost(chance: Prng, nodes: number, holders: readonly (readonly number[])[]): SimOptions['lost'] {
  if (nodes < 3 || !chance.chance(0.12)) return []
  const lost: { node: number; how: 'down' | 'mute' }[] = []
  for (let remaining = 1 + chance.below(nodes - 2); remaining > 0; remaining--) {
    const node = chance.below(nodes)
    const gone = new Set([node, ...lost.map((lostNode) => lostNode.node)])
    const isEnough = holders.every((replicas) => replicas.filter((replica) => !gone.has(replica)).length >= 2)
    if (isEnough && gone.size > lost.length) lost.push({ node, how: chance.pick(['down', 'mute'] as const) })
  }
  return lost
}

/**
 * Returns the log retention for a run. A run that clones a running node always gets long retention. The clone causes a
 * fork, and nodes need the log to detect a fork reliably. Once every log has pruned the start of the fork, nodes detect
 * the fork only where their cells differ. See docs/internals/decisions/sync.md#known-limitations.
 */
function retentionFor(isCloned: boolean, retention: SimOptions['retention']): SimOptions['retention'] {
  return isCloned ? { retentionMs: 86_400_000, retentionBytes: 64 << 20 } : retention
}

/**
 * Draws tiny anti-entropy limits, so that small scenarios reach them. Send windows then fill up, snapshots are staged
 * and applied in steps, and sync sessions wait for each other.
 */
function drawBounds(chance: Prng): Partial<SyncLimits> {
  const maybe = <T>(name: keyof SyncLimits, ...values: T[]): Record<string, T> =>
    chance.chance(0.5) ? { [name]: chance.pick(values) } : {}
  /** Draws what a removed limit used to draw, so that the fixed seeds of tests keep their scenarios. */
  const skipRemovedLimit = (values: number): Partial<SyncLimits> => {
    if (chance.chance(0.5)) chance.below(values)
    return {}
  }
  return {
    ...maybe('roundPeers', 2, 3),
    ...maybe('windowBytes', 1_000, 8_000),
    ...maybe('chunkBytes', 100, 1_000),
    ...maybe('bootstrapSiblings', 0, 5, 50),
    ...skipRemovedLimit(3),
    ...skipRemovedLimit(2),
    ...maybe('stepCells', 1, 3),
    ...maybe('maxSnapshotSenders', 1, 2),
    ...maybe('storedMs', 500),
  }
}

/**
 * Expands a seed into its scenario. `corruptionRate` is the fraction of seeds with corrupt rows, which may lose the
 * last copy of some data.
 */
export function generateScenario(seed: number, corruptionRate: number = 0): Scenario {
  const options = randomOptions(seed, corruptionRate)
  return { options, actions: generateActions(options) }
}

/** Draws the writes and faults that the options call for. */
export function generateActions(options: SimOptions): Action[] {
  const chance = prng(options.seed).fork(1)
  const { holders, faultsMs, faults } = options
  const actions: Action[] = []
  const writes = chance.fork(1)
  /**
   * The time of the next write. Writes come in bursts with pauses between them, to cover both busy and idle periods.
   */
  let at = 0
  for (let remaining = options.writes; remaining > 0; remaining--) {
    if (writes.chance(0.15)) at = writes.below(faultsMs)
    at += writes.below(writes.chance(0.7) ? 20 : 400)
    const space = writes.below(holders.length)
    const node = writes.pick(holders[space] as readonly number[])
    // No space is deleted in a run with twins (clones of a running node), because an older copy of the directory may
    // miss the deletion. That case is not tested yet.
    const isDeletion = writes.chance(0.002) && faults.twin === 0
    if (isDeletion) actions.push({ kind: 'delete-space', at: at % faultsMs, chance: 0, node, space })
    const operations = writes.chance(0.8) ? 1 : between(writes, 2, 6)
    actions.push({ kind: 'write', at: at % faultsMs, chance: writes.uint32(), node, space, operations })
  }
  for (const [index, name] of faultClasses.entries()) {
    const own = chance.fork(10 + index)
    for (let remaining = faults[name]; remaining > 0; remaining--) actions.push(...faultGenerators[name](own, options))
  }
  if (options.presence) actions.push(...presenceActions(options, prng(options.seed).fork(28)))
  return actions.sort((a, b) => a.at - b.at)
}

function presenceActions({ holders, faultsMs, faults }: SimOptions, chance: Prng): Action[] {
  return Array.from({ length: 5 + chance.below(40) }, () => {
    const space = chance.below(holders.length)
    const node = chance.pick(holders[space] as readonly number[])
    // Use a short TTL if the run has twins (a running node and its clone). Twins may publish different presence values
    // for one agent under the same version, and nodes then disagree until those values expire.
    const maxTtlMs = faults.twin > 0 ? 30_000 : 900_000
    const ttlMs = chance.chance(0.2) ? 0 : 1 + chance.below(chance.chance(0.5) ? 5_000 : maxTtlMs)
    const agent = chance.pick(['ann', 'bob', 'cyd'])
    return { kind: 'show', at: chance.below(faultsMs), chance: chance.uint32(), node, space, agent, ttlMs }
  })
}

const pair = (chance: Prng, nodes: number): { from: number; to: number } => {
  const from = chance.below(nodes)
  return { from, to: (from + 1 + chance.below(nodes - 1)) % nodes }
}

function atNode(chance: Prng, { nodes, faultsMs }: SimOptions): { at: number; chance: number; node: number } {
  return { at: chance.below(faultsMs), chance: chance.uint32(), node: chance.below(nodes) }
}

/** A generator for each fault class. Each call returns one or a few actions. */
const faultGenerators: Readonly<Record<FaultClass, (chance: Prng, options: SimOptions) => Action[]>> = {
  crash: (chance, options) => {
    const how = chance.pick(['kill', 'kill', 'power', 'power', 'stop'] as const)
    const forMs = chance.chance(0.6) ? between(chance, 1, 2_000) : between(chance, 2_000, options.faultsMs)
    return [{ kind: 'crash', ...atNode(chance, options), how, forMs }]
  },
  network: (chance, { nodes, faultsMs }) => {
    const at = chance.below(faultsMs)
    const base = { at, chance: chance.uint32() }
    const kind = chance.below(6)
    if (kind === 0) return [{ kind: 'reset-links', ...base, ...pair(chance, nodes) }]
    if (kind === 1) return [{ kind: 'half-open', ...base, ...pair(chance, nodes) }]
    const forMs = between(chance, 500, faultsMs)
    if (kind === 2) {
      const bytesPerSecond = chance.pick([500, 5_000, 50_000])
      return [{ kind: 'slow-link', ...base, forMs, ...pair(chance, nodes), bytesPerSecond }]
    }
    const shape = chance.below(3)
    const isolated = chance.below(nodes)
    const sides = Array.from({ length: nodes }, (_, node) => {
      if (shape === 0) return node === isolated ? 1 : 0
      if (shape === 1) return chance.below(2)
      return node % 3
    })
    return [
      {
        kind: 'partition',
        ...base,
        forMs,
        sides,
        how: chance.pick(['reset', 'blackhole'] as const),
        oneWay: chance.chance(0.25),
        flapMs: chance.chance(0.2) ? between(chance, 100, 3_000) : 0,
      },
    ]
  },
  netem: (chance, { nodes, faultsMs }) => {
    const scope = chance.chance(0.5) ? { from: undefined, to: undefined } : pair(chance, nodes)
    const rate = (max: number): number => (chance.chance(0.5) ? 0 : 1 + chance.below(max))
    return [
      {
        kind: 'netem',
        at: chance.below(faultsMs),
        chance: chance.uint32(),
        forMs: between(chance, 500, faultsMs),
        ...scope,
        loss: rate(300),
        duplicate: rate(200),
        reorder: rate(500),
        garble: chance.chance(0.7) ? 0 : 1 + chance.below(30),
        delayMs: 1 + chance.below(chance.pick([5, 20, 500, 5_000])),
      },
    ]
  },
  clock: (chance, options) => {
    const maxMs = chance.pick([1_000, 10_000, 60_000, 3_600_000, 315_360_000_000])
    const byMs = signedMagnitude(chance, maxMs)
    return [{ kind: 'clock', ...atNode(chance, options), byMs }]
  },
  freeze: (chance, options) => [
    {
      kind: 'freeze',
      ...atNode(chance, options),
      forMs: between(chance, 50, chance.pick([1_000, 10_000, 30_000])),
    },
  ],
  disk: (chance, options) => [
    {
      kind: chance.pick(['disk-full', 'disk-slow'] as const),
      ...atNode(chance, options),
      forMs: between(chance, 200, 10_000),
    },
  ],
  directory: (chance, { nodes, faultsMs }) => {
    const node = chance.below(nodes)
    const at = chance.below(faultsMs)
    const kind = chance.below(5)
    if (kind === 0) return [{ kind: 'wipe', at, chance: chance.uint32(), node }]
    if (kind === 1) return [{ kind: 'clone', at, chance: chance.uint32(), ...pair(chance, nodes) }]
    const before = chance.below(at + 1)
    return [
      { kind: 'backup', at: before, chance: chance.uint32(), node },
      { kind: 'restore', at, chance: chance.uint32(), node },
    ]
  },
  twin: (chance, { nodes, faultsMs }) => [
    { kind: 'twin', at: chance.below(faultsMs), chance: chance.uint32(), ...pair(chance, nodes) },
  ],
  corruption: (chance, options) => [
    { kind: chance.pick(['vanish', 'unreadable'] as const), ...atNode(chance, options) },
  ],
}
