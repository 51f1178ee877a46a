/** Conditional writes in a healthy fleet: alone, on one hot key, and many at a time through one client. */
import { setTimeout as sleep } from 'node:timers/promises'
import { percentile } from '../harness/measure.ts'
import type { Figure, Goal } from '../harness/scenario.ts'
import type { Entries, SwapOutcome } from './deployment.ts'
import { Rounds, sum } from './rounds.ts'

/** A way to write, with a client on each host. The first is on the host of the home or the leader. */
export interface Contender {
  readonly name: string
  readonly clients: readonly Entries[]
}

export interface Sizes {
  readonly rounds: number
  /** The duration of one contender's part of a round. */
  readonly sliceMs: number
  readonly creations: number
}

const agentsPerHost = 2
const agentsOfOneClient = 20
/** Ends the warm-up on a busy machine. */
const maxWarmUpMs = 15_000
let keyCount = 0

function newKey(): string {
  return `key-${keyCount++}`
}

/** The retry loop of both systems, with exponential backoff. Returns undefined if it gave up at `endMs`. */
async function increment(entries: Entries, key: string, endMs: number): Promise<SwapOutcome | undefined> {
  for (let backoffMs = 2; performance.now() < endMs; backoffMs = Math.min(1.3 * backoffMs, 500)) {
    const read = await entries.get(key)
    const outcome = await read.swap((read.value ?? 0) + 1)
    if (outcome !== 'rejected') return outcome
    await sleep(Math.random() * backoffMs)
  }
  return undefined
}

/** Lets V8 compile the code of the daemons and the clients, which takes some thousand writes. */
export async function warmUp({ clients }: Contender, writesPerHost: number): Promise<void> {
  const agents = clients.flatMap((client) => Array.from({ length: 4 }, () => ({ client, key: newKey() })))
  const endMs = performance.now() + maxWarmUpMs
  await Promise.all(
    agents.map(async ({ client, key }) => {
      for (let write = 0; write < writesPerHost / 4; write++) await increment(client, key, endMs)
    }),
  )
}

function countWithoutTurn(outcomes: readonly (SwapOutcome | undefined)[]): number {
  return outcomes.filter((outcome) => outcome === 'withoutTurn').length
}

/** One call at a time, from each host in turn. The figure of the fleet is the mean of the hosts' medians. */
export async function uncontended(
  [ours, theirs, synced, local]: readonly [Contender, Contender, Contender, Contender],
  { rounds: count, sliceMs }: Sizes,
  goal: Goal,
): Promise<Figure[]> {
  const rounds = await Rounds.alternate([ours, theirs, synced, local], count, async ({ clients }) => {
    const agents = clients.map((client) => ({ client, key: newKey(), swaps: [] as number[], wholes: [] as number[] }))
    await Promise.all(agents.map(({ client, key }) => client.create(key, 0)))
    const outcomes: SwapOutcome[] = []
    for (const endMs = performance.now() + sliceMs; performance.now() < endMs;) {
      for (const { client, key, swaps, wholes } of agents) {
        const startMs = performance.now()
        const read = await client.get(key)
        const readMs = performance.now()
        outcomes.push(await read.swap(outcomes.length + 1))
        swaps.push(performance.now() - readMs)
        wholes.push(performance.now() - startMs)
      }
    }
    if (outcomes.includes('rejected')) throw new Error('an uncontended update was rejected')
    const [atHome = NaN, ...away] = agents.map(({ swaps }) => percentile(swaps, 0.5))
    return {
      atHome,
      away: sum(away) / away.length,
      update: (atHome + sum(away)) / agents.length,
      withRead: sum(agents.map(({ wholes }) => percentile(wholes, 0.5))) / agents.length,
      withoutTurn: countWithoutTurn(outcomes),
    }
  })
  return [
    rounds.ratio('update', 'update', ours, theirs, goal),
    rounds.ratio('update', 'update', synced, theirs),
    rounds.ratio('update', 'update', local, theirs),
    rounds.ratio('get and update', 'withRead', ours, theirs),
    ...rounds.each('update at the home or leader', 'atHome', 'ms'),
    ...rounds.each('update on another host', 'away', 'ms'),
    rounds.total('updates without a turn', 'withoutTurn', ours),
  ]
}

/** Agents on every host increment one value, without a pause. */
export async function hotKey(
  [ours, theirs, local]: readonly [Contender, Contender, Contender],
  { rounds: count, sliceMs }: Sizes,
): Promise<Figure[]> {
  const rounds = await Rounds.alternate([ours, theirs, local], count, async ({ clients }) => {
    const key = newKey()
    const startMs = performance.now()
    const outcomes = clients.map((): SwapOutcome[] => [])
    let longestMs = 0
    const work = async (client: Entries, host: number): Promise<void> => {
      for (let calledMs = startMs; calledMs < startMs + sliceMs; calledMs = performance.now()) {
        const outcome = await increment(client, key, startMs + sliceMs)
        if (outcome !== undefined) outcomes[host]?.push(outcome)
        longestMs = Math.max(longestMs, performance.now() - calledMs)
      }
    }
    await Promise.all(
      clients.flatMap((client, host) => Array.from({ length: agentsPerHost }, () => work(client, host))),
    )
    const writes = outcomes.flat().length
    const rate = (1000 * writes) / (performance.now() - startMs)
    const shares = outcomes.map(({ length }) => (100 * length) / writes)
    // A further increment has the last value as its basis.
    const [first] = clients as [Entries]
    await increment(first, key, Infinity)
    const lost = writes + 1 - ((await first.get(key)).value ?? 0)
    const [homeShare = NaN] = shares
    const withoutTurn = countWithoutTurn(outcomes.flat())
    return { rate, homeShare, leastShare: Math.min(...shares), longestMs, lost, withoutTurn }
  })
  return [
    rounds.figure('hot key: share of the least served host', 'leastShare', '%', ours, { atLeast: 20 }),
    rounds.figure('hot key: share of the least served host', 'leastShare', '%', theirs),
    ...[ours, theirs].map((of) => rounds.figure('hot key: share of the home or leader', 'homeShare', '%', of)),
    ...[ours, theirs].map((of) => rounds.figure('hot key: longest wait', 'longestMs', 'ms', of)),
    ...rounds.each('hot key: updates', 'rate', 'ops/s'),
    rounds.total('hot key: lost increments', 'lost', ours),
    rounds.total('hot key: updates without a turn', 'withoutTurn', ours),
  ]
}

/** One client, away from the home or leader, writes many keys at a time. */
export async function oneClient(
  [ours, theirs, local]: readonly [Contender, Contender, Contender],
  { rounds: count, sliceMs, creations }: Sizes,
): Promise<Figure[]> {
  const rounds = await Rounds.alternate([ours, theirs, local], count, async ({ clients }) => {
    const client = clients.at(-1) as Entries
    const outcomes: (SwapOutcome | undefined)[] = []
    const startMs = performance.now()
    const work = async (key: string): Promise<void> => {
      while (performance.now() < startMs + sliceMs) outcomes.push(await increment(client, key, Infinity))
    }
    await Promise.all(Array.from({ length: agentsOfOneClient }, newKey).map(work))
    const sentMs = performance.now()
    const rate = (1000 * outcomes.length) / (sentMs - startMs)
    outcomes.push(...(await Promise.all(Array.from({ length: creations }, () => client.create(newKey(), 0)))))
    return { rate, creationsMs: performance.now() - sentMs, withoutTurn: countWithoutTurn(outcomes) }
  })
  return [
    ...rounds.each(`one client: updates of ${agentsOfOneClient} agents`, 'rate', 'ops/s'),
    ...rounds.each(`one client: ${creations.toLocaleString('en')} pipelined creations`, 'creationsMs', 'ms'),
    rounds.total('one client: writes without a turn', 'withoutTurn', ours),
  ]
}
