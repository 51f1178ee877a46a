/** The building blocks of scenarios: write, wait for delivery, and check convergence. Every wait has a timeout. */
import { setTimeout as sleep } from 'node:timers/promises'
import { nowUs } from './clock.ts'
import type { Arrived, Keys, Pace, Burst, Written } from './control.ts'
import type { Fleet } from './fleet.ts'
import type { Member } from './member.ts'
import { lagOf, type Timeline } from './sample.ts'
import { keyOf } from './writing.ts'

/** The delay between sending a command and its first write, so that the command arrives in time. */
const leadUs = 50_000
/** The maximum number of unacknowledged writes per node, as in an application that pipelines writes. */
const window = 256
const lookMs = 20
const quietMs = 200
/** A busy process may respond this much later than its command's timeout. */
const responseMs = 10_000

export function soonUs(): number {
  return nowUs() + leadUs
}

/** Makes some nodes write, and throws if a write was rejected. */
async function writeAll(
  members: readonly Member[],
  orders: readonly (Pace | Burst)[],
  endUs: number,
): Promise<Written[]> {
  const withinMs = (endUs - nowUs()) / 1000 + responseMs
  const all = await Promise.all(members.map((member, at) => member.ask('write', orders[at] as Pace | Burst, withinMs)))
  const rejected = all.find((item) => item.rejected > 0)
  if (rejected !== undefined) throw new Error(`${rejected.rejected} writes were rejected: ${rejected.reason}`)
  return all
}

export interface Paced {
  readonly phase: number
  readonly keys: Keys
  readonly valueBytes: number
  /** The total writes per second, spread round-robin over the nodes. */
  readonly rate: number
  readonly writes: number
  readonly exactly: boolean
  readonly firstUs: number
  /** The time limit for the last acknowledgement, counted from the last write. */
  readonly withinMs: number
  readonly isJson?: boolean
}

/** Makes these nodes write round-robin. Returns the number of writes, and when the last was due. */
export async function writePaced(
  members: readonly Member[],
  paced: Paced,
): Promise<{ writes: number; lastUs: number }> {
  const { phase, keys, valueBytes, rate, writes, exactly, firstUs, withinMs, isJson = false } = paced
  const betweenUs = 1e6 / rate
  const count = Math.ceil(writes / members.length)
  await writeAll(
    members,
    members.map((_, at) => ({
      kind: 'pace',
      phase,
      keys,
      valueBytes,
      exactly,
      isJson,
      count,
      firstUs: firstUs + at * betweenUs,
      periodUs: members.length * betweenUs,
    })),
    firstUs + writes * betweenUs + 1000 * withinMs,
  )
  const done = count * members.length
  return { writes: done, lastUs: firstUs + (done - 1) * betweenUs }
}

export interface Offered {
  readonly rejected: number
  /** Writes that were neither acknowledged nor rejected before the timeout, or before the node died. */
  readonly unacknowledged: number
}

/** Like `paced`, but rejections are counted instead of thrown, and `withinMs` counts from now. */
export async function writeOffered(members: readonly Member[], { withinMs, ...load }: Paced): Promise<Offered> {
  const count = Math.ceil(load.writes / members.length)
  const betweenUs = 1e6 / load.rate
  const { phase, keys, valueBytes, exactly } = load
  const all = await Promise.all(
    members.map((member, at) => {
      const times = { firstUs: load.firstUs + at * betweenUs, periodUs: members.length * betweenUs }
      const command: Pace = { kind: 'pace', phase, keys, valueBytes, exactly, count, reportsAcks: true, ...times }
      const late = sleep(withinMs, undefined, { ref: false })
      return Promise.race([member.ask('write', command).catch(() => undefined), late])
    }),
  )
  const rejected = all.reduce((sum, item) => sum + (item?.rejected ?? 0), 0)
  const acknowledged = members.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0)
  return { rejected, unacknowledged: Math.max(0, count * members.length - rejected - acknowledged) }
}

export interface BurstWrites {
  readonly phase: number
  readonly keys: Keys
  readonly valueBytes: number
  /** Writes per node. */
  readonly count: number
  readonly startUs: number
  readonly withinMs: number
}

export function writeBurst(members: readonly Member[], burst: BurstWrites): Promise<Written[]> {
  return writeAll(
    members,
    members.map(() => ({ kind: 'burst', window, ...burst })),
    burst.startUs + 1000 * burst.withinMs,
  )
}

/** When each of these nodes could read this many entries. Throws with the actual count if one never could. */
export async function whenAll(members: readonly Member[], count: number, withinMs: number): Promise<number> {
  const all = await Promise.all(
    members.map((member) => member.ask('until', { count, untilUs: nowUs() + 1000 * withinMs }, withinMs + responseMs)),
  )
  const short = all.findIndex((item) => item.count < count)
  if (short >= 0) {
    const there = (all[short]?.count ?? 0).toLocaleString('en')
    throw new Error(
      `not done within ${Math.round(withinMs / 1000)} s: ${members[short]?.name} has ${there} of ${count.toLocaleString('en')} entries`,
    )
  }
  return Math.max(...all.map(({ atUs }) => atUs))
}

export function keysOf(keys: Keys, writers: number): string[] {
  const seqs = Array.from({ length: keys.count }, (_, seq) => seq)
  if (keys.of === 'shared') return seqs.map((seq) => keyOf(keys, 0, seq))
  return Array.from({ length: writers }, (_, writer) => seqs.map((seq) => keyOf(keys, writer, seq))).flat()
}

/**
 * When all of these nodes had these keys with equal values, confirmed by a second check. Throws if this does not
 * happen in time.
 */
export async function whenEqual(
  members: readonly Member[],
  keys: readonly string[],
  withinMs: number,
): Promise<number> {
  const endUs = nowUs() + 1000 * withinMs
  let equalUs: number | undefined
  for (;;) {
    const checkedUs = nowUs()
    const all = await Promise.all(members.map((member) => member.ask('digest', { keys }, withinMs + responseMs)))
    const atUs = nowUs()
    const [first] = all
    const isEqual = all.every(({ digest, found }) => digest === first?.digest && found === keys.length)
    if (!isEqual) equalUs = undefined
    else if (equalUs === undefined) equalUs = atUs
    else return equalUs
    if (atUs > endUs) {
      const found = all.map((item) => item.found).join(', ')
      throw new Error(
        `not equal within ${Math.round(withinMs / 1000)} s: of ${keys.length} keys, the nodes have ${found}`,
      )
    }
    // Reading many keys takes processor time, which the nodes that still catch up need.
    await sleep(Math.max(lookMs, (atUs - checkedUs) / 1000))
  }
}

export interface LagQuery {
  readonly phase: number
  /** The writes of all of these together, and when the last was due. */
  readonly writes: number
  readonly lastUs: number
  readonly withinMs: number
}

/** The lag among these nodes, once all writes have arrived or the time is over. */
export async function lagAmong(
  members: readonly Member[],
  { phase, writes, lastUs, withinMs }: LagQuery,
): Promise<ReturnType<typeof lagOf>> {
  const expected = writes * (members.length - 1)
  const arrived = (forgets: boolean): Promise<Arrived[]> =>
    Promise.all(members.map((member) => member.ask('arrived', { phase, forgets }, withinMs + responseMs)))
  const endUs = nowUs() + 1000 * withinMs
  while (nowUs() < endUs) {
    const all = await arrived(false)
    if (all.reduce((sum, { count }) => sum + count, 0) >= expected) break
    await sleep(lookMs)
  }
  const waitedUs = nowUs() - lastUs
  // Messages that a system sends after a change belong to its usage.
  await sleep(quietMs)
  return lagOf(await arrived(true), expected, waitedUs)
}

/** The changes that arrived at all of these nodes, on one time axis. */
export function timelineOf(arrived: readonly Arrived[], zeroUs: number, marks: Timeline['marks']): Timeline {
  const tenths = new Map<number, { count: number; maxUs: number }>()
  for (const { timeline } of arrived) {
    for (const [tenth, count, maxUs] of timeline) {
      const entry = tenths.get(tenth) ?? { count: 0, maxUs: 0 }
      tenths.set(tenth, { count: entry.count + count, maxUs: Math.max(entry.maxUs, maxUs) })
    }
  }
  const sorted = [...tenths].sort(([a], [b]) => a - b)
  const arrivals = sorted.map(
    ([tenth, { count, maxUs }]) => [tenth / 10 - zeroUs / 1e6, count, maxUs / 1000] as [number, number, number],
  )
  return { arrivals, marks }
}

/** The bytes of one key and its value. */
export function entryBytes(keys: Keys, valueBytes: number): number {
  return keyOf(keys, 0, keys.count - 1).length + valueBytes
}

/**
 * Lets each node write this many entries as fast as possible, to warm it up before the measurement. Returns the
 * number of entries.
 */
export async function warmUp(fleet: Fleet, count: number, valueBytes: number, withinMs: number): Promise<number> {
  const keys: Keys = { of: 'own', name: 'warm', count: Math.min(count, 100) }
  const nodes = fleet.members.length
  const entries = nodes * keys.count
  await Promise.all([
    writeBurst(fleet.members, { phase: 0, keys, valueBytes, count, startUs: soonUs(), withinMs }),
    whenAll(fleet.members, entries, withinMs),
  ])
  if (fleet.contestant.system.catchesUp) await whenEqual(fleet.members, keysOf(keys, nodes), withinMs)
  return entries
}
