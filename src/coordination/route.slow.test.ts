/** Turns through relays, in fleets of state machines. */
import { describe, expect, test, vi } from 'vitest'
import { idOf, RacingFleet } from '../../test/support/coordination/racing-fleet.test-kit.ts'
import { ReplicaSets } from '../node/machine/replica-sets.ts'
import { encodeMessage } from '../wire/channels.ts'
import { Home } from './home.ts'
import { Liveness } from './liveness.ts'
import { turnsChannel } from './messages.ts'
import { maxWaitMs, probeAfterMs, pullAfterMs, silenceMs } from './timing.ts'
import { TurnProtocol } from './turn-protocol.ts'

const oneWinner = [{ value: 1, withoutTurn: false }]
const faults = ['resets its links', 'falls silent'] as const

function fail(fleet: RacingFleet, at: number, fault: (typeof faults)[number]): void {
  fleet.stopped.set(at, [])
  if (fault === 'resets its links') fleet.partition(at)
}

function dialsOf({ outputs }: RacingFleet): number[] {
  return outputs.flatMap(({ at, output }) => (output.kind === 'dial' ? [at] : []))
}

/** Lets each racer increment one register. Each must find the write of the one before it. */
function expectAllIncrements(fleet: RacingFleet, racers: readonly number[]): void {
  expect(fleet.race(racers, Infinity).map(({ value }) => value)).toEqual(racers.map((_, at) => at + 1))
}

for (const [size, options] of [
  [36, { tags: 'nightly' }],
  [256, { tags: 'nightly', timeout: 900_000 }],
] as const) {
  test(`[OW1] ${size} hosts have one winner from their first race on, and few dial the home`, options, () => {
    const fleet = new RacingFleet(size)
    const [home, ...others] = fleet.hosts as [number, ...number[]]
    expect(fleet.race(others.filter((at) => !fleet.peersOf(home).includes(at)))).toMatchObject(oneWinner)
    fleet.advanceMs(500, 2)
    expect(dialsOf(fleet).length).toBeLessThan(size / 4)
    expect(fleet.race(fleet.hosts)).toMatchObject(oneWinner)

    // No host dials a second time, although the pause is longer than an idle link stays open.
    const diallers = dialsOf(fleet)
    fleet.idle(30_000)
    expect(fleet.race(fleet.hosts)).toMatchObject(oneWinner)
    fleet.advanceMs(500, 2)
    diallers.push(...dialsOf(fleet))
    expect(diallers).toEqual([...new Set(diallers)])

    fleet.idle(0)
    using rankings = vi.spyOn(ReplicaSets.prototype, 'possibleHosts')
    using polls = vi.spyOn(Home.prototype, 'polled')
    expectAllIncrements(fleet, others.slice(-12))
    expect([dialsOf(fleet), rankings.mock.calls.length, polls.mock.calls.length]).toEqual([[], 0, 0])
    expect(Math.max(...others.map((at) => fleet.peersOf(at).length))).toBeLessThanOrEqual(20)

    fleet.advanceMs(500, 2)
    fail(fleet, home, 'falls silent')
    const failedMs = fleet.nowMs
    expect(fleet.race(others)).toHaveLength(1)
    expect(fleet.nowMs - failedMs).toBeLessThan(maxWaitMs)
    expect(polls.mock.calls.length).toBeLessThan(size)
  })
}

for (const [hosts, jobs, options] of [
  [4, 12, {}],
  [32, 1_000, { tags: 'nightly', timeout: 900_000 }],
] as const) {
  test(`[OW1] ${jobs} jobs on ${hosts} hosts have one winner, and dial only if their host fails`, options, () => {
    const fleet = new RacingFleet(hosts, jobs)
    expect(fleet.race(fleet.jobs)).toMatchObject(oneWinner)
    expectAllIncrements(fleet, fleet.jobs.slice(0, 12))
    expect(dialsOf(fleet)).toEqual([])
    const host = fleet.hosts[1] as number
    fail(fleet, host, 'falls silent')
    expect(fleet.race(fleet.jobs)).toHaveLength(1)
  })
}

describe.for(faults)('a node %s', (fault) => {
  test.for([0, 1, 3])('[OW1] as the host of rank %i, before its jobs ask', (rank) => {
    const fleet = new RacingFleet(4, 8)
    fail(fleet, fleet.hosts[rank] as number, fault)
    expectAllIncrements(fleet, fleet.jobs)
  })

  test.for([0, 1, 3])('[OW1] as the host of rank %i, while its job has the turn', (rank) => {
    const fleet = new RacingFleet(4, 8)
    const host = fleet.hosts[rank] as number
    fleet.beforeWrite = (at) => {
      if (fleet.peersOf(at).includes(host)) fail(fleet, host, fault)
    }
    expectAllIncrements(fleet, fleet.jobs)
  })

  test('[OW8] as a job that has the turn, and the next write reports the doubt', () => {
    const fleet = new RacingFleet(3, 3)
    fleet.beforeWrite = (at) => {
      if (fleet.stopped.size === 0) fail(fleet, at, fault)
    }
    const distant = fleet.jobs.filter((at) => !fleet.peersOf(at).includes(fleet.hosts[0] as number))
    expect(fleet.race(distant).map(({ withoutTurn }) => withoutTurn)).toEqual([false, true])
  })
})

describe.for(['is reset', 'drops all messages'])('the link between the home and one host %s', (fault) => {
  function breakLink(fleet: RacingFleet, rank: number): readonly [home: number, far: number] {
    const ends = [fleet.hosts[0]!, fleet.hosts[rank]!] as const
    fleet.breakLink(...ends)
    if (fault === 'is reset') fleet.closeLink(...ends)
    return ends
  }

  test.for([1, 3])('[OW1] the host of rank %i and its job take their turns through another', (rank) => {
    const fleet = new RacingFleet(4, 4)
    const [home, far] = breakLink(fleet, rank)
    expect(fleet.race([far])).toMatchObject(oneWinner)
    for (const pauseMs of [0, 20_000]) {
      fleet.idle(pauseMs)
      expect(fleet.race([home, far])).toMatchObject(oneWinner)
      expectAllIncrements(fleet, [...fleet.hosts, ...fleet.jobs])
    }
  })

  test('[OW1] the home pulls the write of that host from the relay', () => {
    const fleet = new RacingFleet(4)
    const [home, far] = breakLink(fleet, 1)
    expect(fleet.race([far], Infinity, 'count')).toMatchObject(oneWinner)
    const wroteMs = fleet.nowMs
    expect(fleet.race([home], Infinity, 'count')).toMatchObject([{ value: 2, withoutTurn: false }])
    expect(fleet.nowMs - wroteMs).toBeLessThan(2 * pullAfterMs)
  })
})

test('[OW2] hosts that take each other for a detour find out, and use the stand-in', () => {
  const fleet = new RacingFleet(3)
  const [home, a, b] = fleet.hosts as [number, number, number]
  fail(fleet, home, 'falls silent')
  fleet.race([a, b], Infinity)
  const claim = encodeMessage(turnsChannel, { kind: 'sought', home: idOf(home), isReached: true })
  fleet.send(a, b, [claim])
  fleet.send(b, a, [claim])
  const startedMs = fleet.nowMs
  expect(fleet.race([a, b])).toHaveLength(1)
  expect(fleet.nowMs - startedMs).toBeLessThan(maxWaitMs)
})

test('[OW2] the search for a detour does not delay the failover from a home that is down', () => {
  const fleet = new RacingFleet(5)
  fail(fleet, fleet.hosts[0]!, 'falls silent')
  const failedMs = fleet.nowMs
  expect(fleet.race([fleet.hosts[3]!])).toMatchObject([{ withoutTurn: true }])
  expect(fleet.nowMs - failedMs).toBeLessThan(silenceMs + probeAfterMs)
})

test('[OW1] jobs keep their places in a queue that takes over 2 s', () => {
  const fleet = new RacingFleet(3, 15)
  fleet.slowLink = { bytesPerSecond: Infinity, delayMs: 60 }
  const startedMs = fleet.nowMs
  expectAllIncrements(fleet, fleet.jobs)
  expect(fleet.nowMs - startedMs).toBeGreaterThan(maxWaitMs)
})

test("[OW1] a relay's answer to a new home includes the write of a job that had its turn", () => {
  const fleet = new RacingFleet(3, 3)
  const [, poller, relay] = fleet.hosts as [number, number, number]
  const space = fleet.machines[relay]!.replica.open('s')
  using received = vi.spyOn(fleet.machines[poller]!.protocolOf(TurnProtocol), 'receive')
  fleet.beforeWrite = () => fleet.send(poller, relay, [encodeMessage(turnsChannel, { kind: 'poll', space: space.id })])
  fleet.race([fleet.jobs[relay]!])
  fleet.idle(200)
  const origins = received.mock.calls.flatMap(([, message]) => (message?.kind === 'vector' ? message.dots.length : []))
  expect(origins).toEqual([2])
})

test('a distant job that has written stops pinging its host once that has answered', () => {
  const fleet = new RacingFleet(3, 3)
  const job = fleet.jobs.find((at) => !fleet.peersOf(at).includes(fleet.hosts[0] as number)) as number
  fleet.slowLink = { bytesPerSecond: Infinity, delayMs: 0.7 * probeAfterMs }
  expect(fleet.race([job])).toMatchObject(oneWinner)
  fleet.advanceMs(maxWaitMs, 10)
  using pings = vi.spyOn(Liveness.prototype, 'pinged')
  fleet.advanceMs(maxWaitMs, 10)
  expect(pings).not.toHaveBeenCalled()
})
