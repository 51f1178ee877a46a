/** Agents on all hosts race for each of a series of cards, while the home or the leader fails. */
import { setTimeout as sleep } from 'node:timers/promises'
import { exactly } from '../harness/measure.ts'
import type { Figure, Goal, Unit } from '../harness/scenario.ts'
import { connectAll, hostsFrom, sleepUntil, type Deployment, type Entries, type SwapOutcome } from './deployment.ts'

export interface Fault {
  readonly name: string
  /** Whether the calls on the leader's host count. The agents of a frozen host would be frozen too. */
  readonly countsLeader: boolean
  /** Resolves when the fault has ended. */
  inject(deployment: Deployment, leader: number, forMs: number): Promise<void>
}

export const faults: readonly Fault[] = [
  {
    name: 'partition',
    countsLeader: true,
    async inject({ servers }, leader, forMs) {
      await servers.isolate(leader)
      await sleep(forMs)
      await servers.delay()
    },
  },
  {
    name: 'freeze',
    countsLeader: false,
    async inject({ servers }, leader, forMs) {
      servers.signal(leader, 'SIGSTOP')
      await sleep(forMs)
      servers.signal(leader, 'SIGCONT')
    },
  },
  {
    name: 'rolling restart',
    countsLeader: true,
    async inject(deployment, leader) {
      for (const host of hostsFrom(leader)) {
        await deployment.servers.stop(host)
        await deployment.start(host)
        await deployment.settled()
      }
    },
  },
]

/** A card is due at this interval, however long earlier calls take. */
const cardIntervalMs = 100
/** How long the agents work before the fault, and after the fleet has settled again. */
const marginMs = 1_000
let cardCount = 0

interface Call {
  readonly outcome: SwapOutcome | 'failed'
  readonly tookMs: number
  /** The error, if the call failed. */
  readonly reason?: string
}

async function take(entries: Entries, key: string, agent: number): Promise<Call> {
  const startMs = performance.now()
  try {
    const read = await entries.get(key)
    const outcome = read.value === undefined ? await read.swap(agent) : 'rejected'
    return { outcome, tookMs: performance.now() - startMs }
  } catch (error) {
    return { outcome: 'failed', tookMs: performance.now() - startMs, reason: String(error) }
  }
}

/** Returns the calls for each card, that of the leader's host first. */
async function raceForCards(deployment: Deployment, fault: Fault, forMs: number): Promise<Call[][]> {
  await using stack = new AsyncDisposableStack()
  const { leader, clients } = await connectAll(stack, deployment)
  const over = new AbortController()
  const injection = (async () => {
    await sleep(marginMs)
    await fault.inject(deployment, leader, forMs)
    await deployment.settled()
    await sleep(marginMs)
  })()
  void injection.catch(() => undefined).then(() => over.abort())
  const cards: Promise<Call[]>[] = []
  for (let dueMs = performance.now(); !over.signal.aborted; await sleepUntil((dueMs += cardIntervalMs))) {
    const key = `card-${cardCount++}`
    cards.push(Promise.all(clients.map((client, agent) => take(client, key, agent))))
  }
  await injection
  return await Promise.all(cards)
}

export async function underFault(
  deployment: Deployment,
  fault: Fault,
  forMs: number,
  hasGoals: boolean,
): Promise<{ readonly figures: Figure[]; readonly reasons: string[] }> {
  const cards = await raceForCards(deployment, fault, forMs)
  const others = cards.flatMap((calls) => calls.slice(1))
  const counted = fault.countsLeader ? cards.flat() : others
  const countOf = (calls: readonly Call[], ...outcomes: Call['outcome'][]): number =>
    calls.filter(({ outcome }) => outcomes.includes(outcome)).length
  const duplicates = (...wins: SwapOutcome[]): number => cards.filter((calls) => countOf(calls, ...wins) > 1).length
  const longestMs = Math.max(...counted.map(({ tookMs }) => tookMs))
  const figure = (label: string, unit: Unit, value: number, goal?: Goal): Figure => ({
    name: `${fault.name}, ${deployment.name}: ${label}`,
    unit,
    value: exactly(value),
    ...(hasGoals && goal && { goal }),
  })
  return {
    figures: [
      figure(`failed calls, of ${counted.length}`, 'requests', countOf(counted, 'failed'), { atMost: 0 }),
      figure('of these on the other two hosts', 'requests', countOf(others, 'failed')),
      figure('longest wait', 'ms', longestMs, { atMost: 1000 }),
      figure(`cards taken twice, of ${cards.length}`, 'entries', duplicates('inTurn', 'withoutTurn')),
      figure('of these twice in a turn', 'entries', duplicates('inTurn')),
      figure('writes without a turn', 'requests', countOf(cards.flat(), 'withoutTurn')),
    ],
    reasons: counted.flatMap(({ reason }) => (reason === undefined ? [] : [`${deployment.name}: ${reason}`])),
  }
}
