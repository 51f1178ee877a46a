/** Agents that race with conditional writes throughout a run. `TurnOracle` and `RaceOracle` judge what they observe. */
import { prng } from '../../../src/base/prng.ts'
import type { PlannedOperation } from '../../../src/node/hooks.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import { spaceOf } from '../../../packages/testing/simulated-program.ts'
import {
  generateProgram,
  generateWrite,
  programTypes,
  type ProgramType,
  type Step,
} from '../../support/races/programs.ts'
import { openConflicts } from '../checkers/conflicts.ts'
import { agentOf, makeCall, makeDecision, takesTurn, type Call, type EndedCall } from './calls.ts'
import { ignoreChannel, observeProgress, spoilChannel } from './faulty-channel.ts'
import { hotKey, probePrefix, programPrefix, readRecord, TurnOracle } from './oracle.ts'
import { RaceOracle } from './race-oracle.ts'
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

const programRounds = 10
const localRounds = 3

export function racingAgents(context: CheckerContext): Checker {
  const { seed, faultsMs, holders, leaves } = context.options
  const climate = climateOf(seed)
  const chance = prng(seed).fork(61)
  const oracle = new TurnOracle(context, climate)
  const raceOracle = new RaceOracle(context, climate)
  const name = context.spaceNames[0] as string
  const [fromMs, untilMs] = climate === 'chaos' ? [0, faultsMs + 1_000] : [racesFromMs, racesUntilMs]
  /** Chaos lasts much longer, and gets about as many calls. A fleet with leaves gets fewer, because each costs more. */
  const pace = (climate === 'chaos' ? (2 * untilMs) / (racesUntilMs - racesFromMs) : 1) * (leaves.length > 0 ? 3 : 1)
  /** In a healthy fleet, the agents on the hot entry never pause, so they stop sooner. */
  const hotPauseMs = climate === 'calm' ? 2 : Math.ceil(chance.pick([20, 100]) * pace * context.hosts.length)
  const idleNode = climate === 'old peer' ? 0 : climate === 'bystander' ? context.hosts.length - 1 : undefined
  const racers = (holders[0] ?? []).filter((index) => index !== idleNode)
  // A fleet with leaves has many nodes, so only its first two hosts and its last three nodes have agents.
  if (leaves.length > 0) racers.splice(2, racers.length - 5)
  const hasAgents = ({ index }: Host): boolean => racers.includes(index)

  /** When the last freeze that has delayed an agent was to end. Healing thaws a node early, but does not wake its agents. */
  let lastThawMs = -Infinity

  /** Runs `work` after a delay, unless the process ends. After a freeze, it may run before the machine's next step. */
  const later = (host: Host, delayMs: number, work: () => void): void => {
    const run = host.current
    const attempt = (): void => {
      if (run === undefined || host.current !== run) return
      if (context.now + 1 >= host.frozenUntil) return work()
      lastThawMs = Math.max(lastThawMs, host.frozenUntil)
      context.plan(host.frozenUntil - chance.below(2), attempt)
    }
    context.plan(context.now + delayMs, attempt)
  }

  const send = (planned: Call, then?: (ended: EndedCall) => void): void => {
    if (takesTurn(planned)) oracle.began()
    makeCall(context, planned, (ended) => {
      if (takesTurn(planned)) oracle.ended(ended)
      raceOracle.ended(ended)
      then?.(ended)
    })
  }

  /** Reads, thinks, and writes on the basis of the read. */
  const call = (
    host: Host,
    decide: Decide,
    thinkMs: number,
    then?: (ended: EndedCall) => void,
    queued?: Pick<Call, 'caller' | 'retry'>,
  ): void => {
    const versions: Record<string, string> = {}
    const planned = host.transact(({ machine }) => {
      const space = machine.replica.open(name)
      const operations = decide((key) => {
        const { n, version } = readRecord(host, space, key)
        versions[key] = version
        return n
      })
      return { host, space, operations, versions, readVector: new Map(space.vector), ...queued }
    })
    if (planned === undefined || planned.operations.length === 0) return
    later(host, thinkMs, () => send(planned, then))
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

  const runProgram = (host: Host, type: ProgramType, [step, ...rest]: readonly Step[], isLocal: boolean): void => {
    if (step === undefined) return
    const { operations, isBased, ttlMs } = step
    const planned = host.transact(({ machine }) => {
      const space = machine.replica.open(name)
      const versions: Record<string, string> = {}
      const handles: Record<ProgramType, (key: string) => { get(): { version: string } }> | undefined = spaceOf(
        host,
        name,
      )
      for (const { key, type: own = type } of isBased ? operations : [])
        versions[key] = handles?.[own as ProgramType](key).get().version ?? ''
      return { host, space, operations, versions, readVector: new Map(space.vector), ttlMs, isLocal }
    })
    const goOn = (): void => later(host, chance.pick([0, 0, 30, 400]), () => runProgram(host, type, rest, isLocal))
    if (planned !== undefined) send(planned, goOn)
  }

  /** Corrects a record that is in conflict, to a value that no other decider chooses. */
  const decide = (host: Host, key: string): void => {
    const space = host.replica?.find(name)
    const shown = host.transact(() => openConflicts(host, name).find(({ keys }) => keys.includes(key)))
    if (space === undefined || shown === undefined) return
    const operations = [{ key, type: 'record', op: 'set', fields: { n: -1 - host.index } }]
    oracle.began()
    makeDecision(context, { host, space, shown, choice: { kind: 'write', operations } }, (ended) => {
      oracle.returned()
      raceOracle.decided(ended)
    })
  }

  const someHosts = (): Host[] => {
    const all = context.hosts.filter(hasAgents)
    const first = chance.below(all.length)
    return [...all.slice(first), ...all.slice(0, first)].slice(0, 2 + chance.below(3))
  }

  const startPrograms = (round: number, isLocal: boolean): void => {
    const hosts = someHosts()
    const type = chance.pick(programTypes)
    const key = `${programPrefix}${type}/${round}`
    const creator = chance.pick(hosts)
    const creation = { operations: [generateWrite(chance, type, key, 'first')], isBased: false }
    if (chance.chance(0.6)) later(creator, 0, () => runProgram(creator, type, [creation], isLocal))
    for (const host of hosts)
      later(host, 150, () => runProgram(host, type, generateProgram(chance, type, key, agentOf(host)), isLocal))
  }

  const startDispute = (round: number): void => {
    const key = `dispute/${round}`
    const isBased = chance.chance(0.5)
    for (const host of someHosts()) {
      later(host, 0, () => runProgram(host, 'record', [{ operations: [set(key, host.index)], isBased }], true))
      later(host, 500, () => decide(host, key))
    }
  }

  for (let round = 0; round < programRounds; round++) {
    const atMs = fromMs + Math.floor((round * (untilMs - fromMs)) / programRounds)
    context.plan(atMs, () => (round % 3 === 1 ? startDispute(round) : startPrograms(round, false)))
  }
  // With `local`, programs collide even in a healthy fleet. They come last, because open conflicts slow the oracles down.
  for (let round = 0; round < localRounds; round++)
    context.plan(untilMs - 200, () => startPrograms(programRounds + round, true))

  /** Works off a client's queue of transactions on one entry. Some runs also write an entry that the last did not. */
  const drain = (host: Host, caller: string, runsLeft: number): void => {
    const keys = chance.chance(0.3) ? ['line', `line/${host.index}/${caller}/${runsLeft}`] : ['line']
    const retry = { written: runsLeft > 1 ? ['line'] : [], read: [] }
    const next = (): void => later(host, 1, () => drain(host, caller, runsLeft - 1))
    if (runsLeft > 0) call(host, increment(...keys), chance.pick([0, 0, 0, 5, 40]), next, { caller, retry })
  }
  context.plan(Math.floor((fromMs + untilMs) / 2), () => {
    for (const host of someHosts()) for (const caller of ['a', 'b']) later(host, 0, () => drain(host, caller, 4))
  })

  return {
    opened: (host: Host, run: NodeRun) => {
      observeProgress(run, () => oracle.advanced(host))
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
    stepped: (host) => raceOracle.readClock(host),
    sent: (host, _, bytes) => oracle.sent(host, bytes),
    pendingWork: () => (context.now <= lastThawMs ? 'a frozen agent has calls left to make' : oracle.pendingWork()),
    quiescent: () => {
      oracle.quiescent()
      raceOracle.quiescent()
    },
  }
}
