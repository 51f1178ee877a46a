/** Agents that race with conditional writes throughout a run. `TurnOracle` judges what they observe. */
import { prng } from '../../../src/base/prng.ts'
import type { PlannedOperation } from '../../../src/node/hooks.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import { makeCall, type EndedCall } from './calls.ts'
import { ignoreChannel, spoilChannel } from './faulty-channel.ts'
import { hotKey, probePrefix, readRecord, TurnOracle } from './oracle.ts'
import { climateOf, racesFromMs, racesUntilMs } from './scenarios.ts'

/** Returns the operations of a call. Each record that it reads becomes part of the call's `basedOn`. */
type Decide = (read: (key: string) => number | undefined) => readonly PlannedOperation[]

const set = (key: string, n: number): PlannedOperation => ({ key, type: 'record', op: 'set', fields: { n } })
const increment =
  (...keys: string[]): Decide =>
  (read) =>
    keys.map((key) => set(key, (read(key) ?? 0) + 1))

/** What the agent on each node does when all are woken by one event. */
const races: readonly ((round: number, node: number) => Decide)[] = [
  (round, node) => (read) => (read(`card/${round}`) === undefined ? [set(`card/${round}`, node)] : []),
  (round) => () => [{ key: `lock/${round}`, type: 'claim', op: 'acquire', ttlMs: 1_000 }],
  (round) => () => [{ key: `funds/${round}`, type: 'budget', op: 'grantOnce', amount: 10 }],
  (_, node) => increment(...(node % 2 === 0 ? ['pair/a', 'pair/b'] : ['pair/b', 'pair/a'])),
  // Write skew: each writes one entry, on the premise that the other is unchanged.
  (_, node) => (read) => [set(`duty/${node % 2}`, (read('duty/0') ?? 0) + (read('duty/1') ?? 0) + 1)],
  // One node changes what the others take as a premise.
  (round, node) => (read) => [set(node === round % 3 ? 'policy' : `plan/${node}`, (read('policy') ?? 0) + 1)],
  (round, node) => (read) => [
    read('slot') !== undefined && (round + node) % 2 === 0
      ? { key: 'slot', op: 'delete' }
      : set('slot', 100 * round + node),
  ],
]

export function racingAgents(context: CheckerContext): Checker {
  const { seed, faultsMs } = context.options
  const climate = climateOf(seed)
  const chance = prng(seed).fork(61)
  const oracle = new TurnOracle(context, climate)
  const name = context.spaceNames[0] as string
  const [fromMs, untilMs] = climate === 'chaos' ? [0, faultsMs + 1_000] : [racesFromMs, racesUntilMs]
  /** Chaos lasts much longer, and gets about as many calls. */
  const pace = climate === 'chaos' ? (2 * untilMs) / (racesUntilMs - racesFromMs) : 1
  /** In a healthy fleet, the agents on the hot entry never pause, so they stop sooner. */
  const hotPauseMs = climate === 'calm' ? 2 : Math.ceil(chance.pick([20, 100]) * pace * context.hosts.length)
  const idleNode = climate === 'old peer' ? 0 : climate === 'bystander' ? context.hosts.length - 1 : undefined
  const hasAgents = ({ index }: Host): boolean =>
    context.options.holders[0]?.includes(index) === true && index !== idleNode

  /** Runs `work` after a delay, unless the process ends. After a freeze, it may run before the machine's next step. */
  const later = (host: Host, delayMs: number, work: () => void): void => {
    const run = host.current
    const attempt = (): void => {
      if (run === undefined || host.current !== run) return
      if (context.now + 1 >= host.frozenUntil) work()
      else context.plan(host.frozenUntil - chance.below(2), attempt)
    }
    context.plan(context.now + delayMs, attempt)
  }

  /** Reads, thinks, and writes on the basis of the read. */
  const call = (host: Host, decide: Decide, thinkMs: number, then?: (ended: EndedCall) => void): void => {
    const versions: Record<string, string> = {}
    const planned = host.transact(({ machine }) => {
      const space = machine.replica.open(name)
      const operations = decide((key) => {
        const { n, version } = readRecord(host, space, key)
        versions[key] = version
        return n
      })
      return { host, space, operations, versions, readVector: new Map(space.vector) }
    })
    if (planned === undefined || planned.operations.length === 0) return
    later(host, thinkMs, () => {
      oracle.began()
      makeCall(context, planned, (ended) => {
        oracle.ended(ended)
        then?.(ended)
      })
    })
  }

  /** Calls `update(fn)` on the hot entry again and again, with its backoff. */
  const keepIncrementing = (host: Host, backoffMs: number): void => {
    if (context.now >= untilMs || oracle.hasMeasuredShares) return
    call(host, increment(hotKey), 0, ({ dot }) => {
      if (dot !== undefined) later(host, 1 + chance.below(hotPauseMs), () => keepIncrementing(host, 2))
      else
        later(host, 1 + chance.below(Math.ceil(backoffMs)), () =>
          keepIncrementing(host, Math.min(1.3 * backoffMs, 500)),
        )
    })
  }

  /** Writes an entry that no other agent wants, so that any wait is the cost of a fault. */
  const keepProbing = (host: Host): void => {
    if (context.now >= untilMs && !oracle.awaitsTurn(host)) return
    const pauseMs = context.now < untilMs && climate !== 'calm' ? Math.ceil(60 * pace * context.hosts.length) : 1_500
    call(host, increment(probePrefix + host.node), 0, () => later(host, pauseMs, () => keepProbing(host)))
  }

  // A run has only some of the races, so that each is frequent.
  const chosenRaces = [chance.pick(races), ...races.filter(() => chance.chance(0.4))]
  const race = (round: number): void => {
    if (context.now >= untilMs) return
    const decideOn = chance.pick(chosenRaces)
    const spreadMs = chance.pick([1, 1, 10, 60])
    for (const host of context.hosts.filter(hasAgents))
      later(host, 0, () => call(host, decideOn(round, host.index), chance.below(spreadMs)))
    context.plan(context.now + Math.ceil((50 + chance.below(400)) * pace), () => race(round + 1))
  }
  context.plan(fromMs, () => race(0))

  return {
    opened: (host: Host, run: NodeRun) => {
      if (climate === 'chaos') spoilChannel(run, chance.fork(host.index), () => !context.healed)
      if (climate === 'old peer' && host.index === 0) ignoreChannel(run)
      if (!hasAgents(host)) return
      // An application starts once its node has joined.
      const delayMs = Math.max(fromMs - context.now, 300)
      later(host, delayMs, () => keepIncrementing(host, 2))
      later(host, delayMs, () => keepProbing(host))
      oracle.started(host)
    },
    applied: (_, __, change) => oracle.applied(change),
    sent: (host, _, bytes) => oracle.sent(host, bytes),
    pendingWork: () => oracle.pendingWork(),
    quiescent: () => oracle.quiescent(),
  }
}
