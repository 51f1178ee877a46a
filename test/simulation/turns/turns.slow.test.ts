import { afterEach, describe, expect, test, vi } from 'vitest'
import { Liveness } from '../../../src/coordination/liveness.ts'
import { Tickets } from '../../../src/coordination/tickets.ts'
import { TurnProtocol } from '../../../src/coordination/turn-protocol.ts'
import { checkVersion } from '../../../src/crdt/based-on.ts'
import type { OriginId } from '../../../src/crdt/version-vector.ts'
import { noteWins } from '../../../src/crdt/wins.ts'
import type { Space } from '../../../src/replica/space.ts'
import { completeScenario } from '../../../packages/testing/sim/scenario-defaults.ts'
import { runScenario } from '../../../packages/testing/sim/simulation.ts'
import { runSeed, settingsFor } from '../campaign.test-kit.ts'
import { allCheckers } from '../checkers/all-checkers.ts'
import { hotKey } from './oracle.ts'
import { racingAgents } from './racing-agents.ts'
import { climateOf, turnsScenario } from './scenarios.ts'

vi.mock('../../../src/crdt/based-on.ts', { spy: true })
vi.mock('../../../src/crdt/wins.ts', { spy: true })

afterEach(() => {
  vi.restoreAllMocks()
  vi.mocked(checkVersion).mockReset()
  vi.mocked(noteWins).mockReset()
})

const calmSeed = 27
const oldPeerSeed = 7
const chaosSeed = 93

test.each([
  [
    '[OW1] [OW4] [OW5] a healthy fleet has one winner, and no conflict although its clocks differ',
    calmSeed,
    'version_mismatch',
  ],
  ['[OW1] twelve distant nodes keep their places in a queue that takes over 2 s', 364, 'in turn'],
  ['[OW1] stalls never give two winners their turns', 55, 'without a turn'],
  ['[OW2] nodes restart, leave and join', 32, 'in turn'],
  ['[OW2] a partition costs one short wait, and soon after it there is one winner again', 42, 'a second winner'],
  ['[OW2] a one-way partition that cuts off two writers costs under 1 s', 1343, 'without a turn'],
  ['[OW2] a home that lacks the feature costs one short wait', oldPeerSeed, 'an uncontended write paid for a fault'],
  ['[OW3] lost and forged messages break no other rule', chaosSeed, 'a second winner'],
  ['[OW5] a silent node that has been forgotten leaves no timer', 66, 'without a turn'],
])('%s (seed %i)', (_, seed, event) => {
  const { violation, counts } = runSeed(seed, 0, 'turns', false)
  expect(violation).toBeUndefined()
  expect(Object.keys(counts)).toContain(`turns, ${climateOf(seed)}: ${event}`)
})

test('[OW5] a fleet counts as idle only after the calls that a freeze has delayed beyond the healing', () => {
  const freeze = { kind: 'freeze', node: 1, at: 1_000, forMs: 30_000 } as const
  const faultsMs = 2_000
  const scenario = completeScenario({ seed: chaosSeed, nodes: 3, faultsMs, actions: [freeze] })
  const { violations, convergedMs } = runScenario(scenario, settingsFor.turns)
  expect(violations).toEqual([])
  expect(faultsMs + convergedMs).toBeGreaterThan(freeze.at + freeze.forMs)
})

describe('the simulation finds a planted fault', () => {
  const brokenRule = (seed: number): string | undefined => runSeed(seed, 0, 'turns', false).violation?.rule
  const { granted } = Object.getOwnPropertyDescriptors(Tickets.prototype)
  const { ticketsOf } = Object.getOwnPropertyDescriptors(TurnProtocol.prototype)

  test("[OW1] a turn begins before the last winner's write has arrived", () => {
    vi.spyOn(Tickets.prototype, 'granted').mockImplementation(function (this: Tickets, from, grant, nowMs) {
      granted.value?.call(this, from, { ...grant, dots: [] }, nowMs)
    })
    expect(brokenRule(calmSeed)).toBe('one winner')
  })

  test('a conditional write leaves no note', () => {
    vi.mocked(noteWins).mockReturnValue()
    // Otherwise the oracle for conflicts would report it first.
    const checkers = [racingAgents, ...allCheckers]
    expect(runScenario(turnsScenario(oldPeerSeed), { checkers }).violations[0]?.rule).toBe('listed races')
  })

  test('a decision takes no turn', () => {
    const { enter } = Object.getOwnPropertyDescriptors(Tickets.prototype)
    vi.spyOn(Tickets.prototype, 'enter').mockImplementation(function (this: Tickets, keys, wake) {
      return keys.written.some((key) => key.startsWith('dispute/')) ? false : enter.value?.call(this, keys, wake)
    })
    expect(brokenRule(calmSeed)).toBe('one decider')
  })

  test('[OW1] a node loses its place in the queue with each rejection', () => {
    vi.spyOn(Tickets.prototype, 'rejected').mockImplementation(function (this: Tickets, keys) {
      this.withdraw(keys)
    })
    expect(brokenRule(calmSeed)).toBe('fair turns')
  })

  test('[OW2] no node stands in for a home that does not answer', () => {
    vi.spyOn(Liveness.prototype, 'isSilent').mockReturnValue(false)
    expect(brokenRule(oldPeerSeed)).toBe('bounded waits')
  })

  test('[OW2] a node soon forgets that its home does not answer', () => {
    const { isSilent } = Object.getOwnPropertyDescriptors(Liveness.prototype)
    let calls = 0
    vi.spyOn(Liveness.prototype, 'isSilent').mockImplementation(function (this: Liveness, node) {
      if (++calls % 100 === 0) this.reset(node)
      return isSilent.value?.call(this, node) === true
    })
    expect(brokenRule(oldPeerSeed)).toBe('bounded waits')
  })

  test('[OW3] the replica believes the writes that a forged grant names', () => {
    const spaces = new Map<Tickets | undefined, Space>()
    vi.spyOn(TurnProtocol.prototype, 'ticketsOf').mockImplementation(function (this: TurnProtocol, space) {
      const tickets = ticketsOf.value?.call(this, space) as Tickets
      spaces.set(tickets, space)
      return tickets
    })
    vi.spyOn(Tickets.prototype, 'granted').mockImplementation(function (this: Tickets, from, grant, nowMs) {
      const vector = spaces.get(this)?.vector as Map<OriginId, number>
      for (const { origin, seq } of grant.dots) if (seq > (vector.get(origin) ?? 0) + 1_000) vector.set(origin, seq)
      granted.value?.call(this, from, grant, nowMs)
    })
    expect(brokenRule(chaosSeed)).toBe('watchers')
  })

  test('[OW4] a write is rejected although its entry is unchanged', async () => {
    const actual = await vi.importActual<{ checkVersion: typeof checkVersion }>('../../../src/crdt/based-on.ts')
    vi.mocked(checkVersion).mockImplementation((entry, version, ...rest) =>
      actual.checkVersion(entry, entry.key === hotKey ? '' : version, ...rest),
    )
    expect(brokenRule(calmSeed)).toBe('true rejections')
  })

  test('[OW5] nodes use the channel as soon as they meet', () => {
    vi.spyOn(TurnProtocol.prototype, 'peerArrived').mockImplementation(function (this: TurnProtocol, peer) {
      this.receive(peer, { kind: 'ping', id: 0 }, 0)
    })
    expect(brokenRule(calmSeed)).toBe('idle turns')
  })

  test('[OW5] the timer runs on after the last ticket', () => {
    vi.spyOn(Tickets.prototype, 'isIdle', 'get').mockReturnValue(false)
    expect(brokenRule(calmSeed)).toBe('idle turns')
  })
})
