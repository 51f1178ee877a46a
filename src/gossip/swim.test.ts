import { emptyMemberInfo } from './member-table.ts'
import { describe, expect, test } from 'vitest'
import { limits } from '../base/limits.ts'
import { prng } from '../base/prng.ts'
import type { MemberState, MemberUpdate, NodeId } from '../wire/frame-types.ts'
import { Fleet, nodeId } from '../../test/support/gossip/fleet.test-kit.ts'
import { maxUpdatesPerFrame, Membership, type MembershipFrame, type MembershipOutput } from './swim.ts'
import { PiggybackQueue } from './piggyback-queue.ts'
import { lanTiming } from './swim-timing.ts'
import { fc } from '../../test/support/fast-check.ts'
import { sized } from '../../test/support/random-runs.ts'
import { maxRelayedPings } from './pending-pings.ts'

const a = nodeId(1)
const b = nodeId(2)
const c = nodeId(3)

function update(node: NodeId, state: MemberState, incarnation: number, by: NodeId = node): MemberUpdate {
  return { ...emptyMemberInfo, node, address: `ws://${node}`, incarnation, state, release: '1.0.0', by }
}

/** A machine with links to some others, none of which answers. */
function alone(others: readonly NodeId[] = [b, c]): Membership {
  const self = { ...emptyMemberInfo, node: a, address: 'ws://a', zone: 'z', release: '1.0.0' }
  const machine = new Membership({ self, random: prng(1) })
  for (const node of others) machine.handle({ kind: 'linked', node, address: `ws://${node}` }, 0)
  return machine
}

function deliverUpdates(machine: Membership, from: NodeId, updates: MemberUpdate[], nowMs: number) {
  const frame: MembershipFrame = { kind: 'members', members: updates, wantsReply: false }
  return machine.handle({ kind: 'message', from, frame }, nowMs)
}

function frames(outputs: readonly MembershipOutput[], to?: NodeId): MembershipFrame[] {
  return outputs.flatMap((output) =>
    output.kind === 'send' && (to === undefined || output.to === to) ? [output.frame] : [],
  )
}

function stateOf(machine: Membership, node: NodeId): MemberState | undefined {
  return machine.member(node)?.state
}

/** Feeds timers until the time is reached. */
function pass(machine: Membership, untilMs: number): MembershipOutput[] {
  const outputs: MembershipOutput[] = []
  while (machine.wakeAt <= untilMs) outputs.push(...machine.handle({ kind: 'timer' }, machine.wakeAt))
  return outputs
}

function percentile(values: readonly number[], share: number): number {
  return values.toSorted((x, y) => x - y)[Math.floor((values.length - 1) * share)] ?? Number.NaN
}

test('[G20] the zone and release of a member that is known only from a link are reported once they arrive', () => {
  const machine = alone([b])
  const known = deliverUpdates(machine, b, [{ ...update(b, 'alive', 0), zone: 'east' }], 1)
  expect(known).toMatchObject([
    { kind: 'described', member: { node: b, zone: 'east', release: '1.0.0', state: 'alive' } },
  ])
  expect(deliverUpdates(machine, c, [{ ...update(b, 'alive', 1), zone: 'east' }], 2)).toEqual([])
})

test('a node that left and comes back is notified at once that it must refute this, even within a second of its last list', () => {
  const machine = alone([b])
  deliverUpdates(machine, b, [update(b, 'left', 1)], 100)
  machine.handle({ kind: 'unlinked', node: b }, 110)
  const sent = frames(machine.handle({ kind: 'linked', node: b, address: 'ws://b' }, 200), b)
  const members = sent.flatMap((frame) => (frame.kind === 'members' ? frame.members : []))
  expect(members).toContainEqual(expect.objectContaining({ node: b, state: 'left', incarnation: 1 }))
})

describe('lists', () => {
  const own = (machine: Membership, to: NodeId, nowMs: number): MembershipFrame[] =>
    frames(machine.handle({ kind: 'linked', node: to, address: `ws://${to}` }, nowMs), to)

  test("the first few unknown nodes are asked for their member lists, later ones at a limited rate; the rest get only this node's update", () => {
    const machine = alone([])
    const asks = (at: number, nowMs: number): boolean => {
      const [frame] = own(machine, nodeId(at), nowMs)
      if (frame?.kind !== 'members') throw new Error('says nothing')
      expect(frame.members).toContainEqual(expect.objectContaining({ node: a, state: 'alive' }))
      return frame.wantsReply
    }
    expect([10, 11, 12, 13, 14].map((at) => asks(at, 1))).toEqual([true, true, true, false, false])
    expect([asks(15, 6000), asks(16, 6000)]).toEqual([true, false])
  })

  test('a new node does not pass on its first list, but passes on later ones', () => {
    const list = Array.from({ length: 100 }, (_, at) => update(nodeId(10 + at), 'alive', 0))
    const passedOn = (heardMs: number): number => {
      const machine = alone([b])
      pass(machine, heardMs - 1)
      deliverUpdates(machine, b, list, heardMs)
      expect(machine.size).toBe(list.length + 2)
      const sent = frames(pass(machine, heardMs + 5000)).flatMap((frame) =>
        frame.kind === 'ping' ? frame.updates : frame.kind === 'members' && !frame.wantsReply ? frame.members : [],
      )
      const alive = sent.filter(({ state }) => state === 'alive')
      return new Set(alive.map(({ node }) => node).filter((node) => list.some((update) => update.node === node))).size
    }
    expect(passedOn(5)).toBe(0)
    expect(passedOn(5_000)).toBe(list.length)
  })

  test('members that departed long ago are listed only for a member that may come from the other side of a partition', () => {
    const machine = alone([b, c])
    const gone = Array.from({ length: 100 }, (_, at) => nodeId(100 + at))
    for (const state of ['alive', 'left'] as const) {
      for (const node of gone) deliverUpdates(machine, node, [update(node, state, 1)], 1)
    }
    const listFor = (node: NodeId, nowMs: number): readonly NodeId[] =>
      own(machine, node, nowMs)
        .flatMap((frame) => (frame.kind === 'members' ? frame.members : []))
        .map((update) => update.node)
    expect(listFor(nodeId(10), 60_000)).toEqual(expect.arrayContaining([a, ...gone]))
    expect(listFor(nodeId(11), 600_000)).not.toEqual(expect.arrayContaining([gone[0]]))
    expect(listFor(gone[0] as NodeId, 600_000)).toEqual(expect.arrayContaining([a, ...gone]))
  })

  test('[G7] many nodes that each join through a random one soon know each other', () => {
    const fleet = new Fleet(4)
    const nodes = Array.from({ length: sized(80, 200) }, (_, at) => nodeId(at))
    for (const [at, node] of nodes.entries()) {
      fleet.start(node)
      if (at > 0) fleet.meet(node, nodes[fleet.random.below(at)] as NodeId)
      fleet.run(10)
    }
    fleet.run(15_000)
    for (const node of nodes) expect(fleet.machine(node).size).toBe(nodes.length)
  })
})

describe('a fleet', () => {
  test('[G7] all nodes come to know each other through the one that they all joined', () => {
    const fleet = new Fleet(1)
    const nodes = fleet.startMany(100)
    fleet.run(20_000)
    for (const node of nodes) {
      expect(fleet.machine(node).size).toBe(100)
      expect(
        [...fleet.machine(node).members()].every(({ zone, release }) => zone === 'here' && release === '1.0.0'),
      ).toBe(true)
    }
    expect(fleet.seen.every(({ state }) => state === 'alive')).toBe(true)
  })

  test('[G1] most nodes see a death within 9 s, and all within 13 s', () => {
    const delays: number[] = []
    for (let seed = 0; seed < 6; seed++) {
      const fleet = new Fleet(seed)
      const nodes = fleet.startMany(50)
      fleet.run(60_000)
      const victim = fleet.random.pick(nodes)
      fleet.kill(victim)
      fleet.run(20_000)
      const deaths = fleet.seen.filter(({ state }) => state === 'dead')
      expect(deaths.every(({ of }) => of === victim)).toBe(true)
      expect(new Set(deaths.map(({ by }) => by)).size).toBe(49)
      delays.push(...deaths.map(({ atMs }) => atMs - 60_000))
    }
    expect(percentile(delays, 0.5)).toBeLessThan(9000)
    expect(percentile(delays, 1)).toBeLessThan(13_000)
  })

  test.each([0, 0.1])(
    '[G2] no node is declared dead when a tenth of the fleet stalls for 5 s, with a message loss of %d',
    (loss) => {
      let suspicions = 0
      for (let seed = 0; seed < 4; seed++) {
        const fleet = new Fleet(seed, { delayMs: [0.2, 5], loss })
        const nodes = fleet.startMany(50)
        fleet.run(20_000)
        fleet.seen.length = 0
        for (let round = 0; round < 3; round++) {
          for (let at = 0; at < 5; at++) {
            const node = nodes[(5 * round + at) % nodes.length] as NodeId
            const delayMs = seed % 2 === 0 ? 0 : fleet.random.below(5000)
            fleet.at(fleet.nowMs + delayMs, () => fleet.freeze(node, 5000))
          }
          fleet.run(20_000)
        }
        suspicions += fleet.seen.filter(({ state }) => state === 'suspect').length
        expect(fleet.seen.filter(({ state }) => state === 'dead')).toEqual([])
        if (loss > 0) continue
        const doubted = nodes.filter((node) =>
          fleet
            .machine(node)
            .active()
            .some(({ state }) => state !== 'alive'),
        )
        expect(doubted).toEqual([])
      }
      expect(suspicions).toBeGreaterThan(100)
    },
  )

  test('[G3] a node that was suspected is alive everywhere under a higher incarnation', () => {
    const fleet = new Fleet(3)
    const nodes = fleet.startMany(20)
    fleet.run(10_000)
    const late = nodes[7] as NodeId
    fleet.freeze(late, 5000)
    fleet.run(15_000)
    expect(fleet.machine(late).incarnation).toBeGreaterThan(0)
    for (const node of nodes) {
      if (node === late) continue
      expect(fleet.machine(node).member(late)).toMatchObject({
        state: 'alive',
        incarnation: fleet.machine(late).incarnation,
      })
    }
  })

  test('[G5] a node that restarts after its death is alive again under a higher incarnation', () => {
    const fleet = new Fleet(4)
    const nodes = fleet.startMany(10)
    fleet.run(10_000)
    const again = nodes[4] as NodeId
    fleet.kill(again)
    fleet.run(30_000)
    for (const node of nodes) if (node !== again) expect(stateOf(fleet.machine(node), again)).toBe('dead')
    fleet.start(again)
    fleet.meet(again, nodes[0] as NodeId)
    fleet.run(5000)
    for (const node of nodes) {
      expect(fleet.machine(node).size).toBe(10)
      if (node !== again) expect(stateOf(fleet.machine(node), again)).toBe('alive')
    }
    expect(fleet.machine(again).incarnation).toBeGreaterThan(0)
  })

  test('[G5] a node is alive again when it restarts before its death was noticed, or after it left', () => {
    const fleet = new Fleet(5)
    const nodes = fleet.startMany(10)
    fleet.run(10_000)
    const [first, again, leaver] = nodes as [NodeId, NodeId, NodeId]
    fleet.start(again)
    fleet.meet(again, first)
    fleet.input(leaver, { kind: 'leave' })
    fleet.run(1000)
    fleet.kill(leaver)
    fleet.run(2000)
    fleet.start(leaver)
    fleet.meet(leaver, first)
    fleet.run(20_000)
    for (const node of nodes) expect(fleet.machine(node).size).toBe(10)
  })

  test('[G20] a node that restarts at another address is known there, however soon it restarts', () => {
    for (const goneMs of [0, 500, 1500]) {
      const fleet = new Fleet(5)
      const nodes = fleet.startMany(6)
      fleet.run(10_000)
      const [first, again] = nodes as [NodeId, NodeId]
      fleet.kill(again)
      fleet.run(goneMs)
      fleet.start(again, 'ws://elsewhere')
      fleet.meet(again, first)
      fleet.run(5000)
      const others = nodes.filter((node) => node !== again)
      expect(new Set(others.map((node) => fleet.machine(node).member(again)?.address))).toEqual(
        new Set(['ws://elsewhere']),
      )
      expect(fleet.machine(again).incarnation).toBeLessThan(3)
    }
  })

  test('[G5] a node that left and restarts without contacting any member is found, even after many deaths', () => {
    const fleet = new Fleet(5)
    const nodes = fleet.startMany(10)
    fleet.run(10_000)
    const [, leaver, ...others] = nodes as [NodeId, NodeId, ...NodeId[]]
    fleet.input(leaver, { kind: 'leave' })
    fleet.run(1000)
    for (const node of [leaver, ...others.slice(1)]) fleet.kill(node)
    fleet.run(60_000)
    fleet.start(leaver)
    fleet.run(10_000)
    expect(
      fleet
        .machine(others[0] as NodeId)
        .active()
        .map(({ node }) => node),
    ).toContain(leaver)
  })

  test('[G6] all nodes learn at once that a node leaves, and none suspects it', () => {
    const fleet = new Fleet(6)
    const nodes = fleet.startMany(60)
    fleet.run(20_000)
    fleet.seen.length = 0
    const leaver = nodes[9] as NodeId
    fleet.input(leaver, { kind: 'leave' })
    fleet.run(500)
    fleet.kill(leaver)
    fleet.run(20_000)
    expect(fleet.seen).toHaveLength(59)
    expect(fleet.seen.every(({ of, state }) => of === leaver && state === 'left')).toBe(true)
    expect(Math.max(...fleet.seen.map(({ atMs }) => atMs))).toBeLessThan(22_000)
  })

  test('[G7] after a partition both sides find each other again, and no node declares a member of its own side dead', () => {
    const fleet = new Fleet(7)
    const nodes = fleet.startMany(30)
    fleet.run(20_000)
    const left = new Set(nodes.slice(0, 15))
    fleet.cut = (from, to) => left.has(from) !== left.has(to)
    fleet.run(60_000)
    for (const node of nodes) expect(fleet.machine(node).size).toBe(15)
    fleet.seen.length = 0
    fleet.cut = () => false
    fleet.run(15_000)
    for (const node of nodes) expect(fleet.machine(node).size).toBe(30)
    expect(fleet.seen.filter(({ state }) => state === 'dead')).toEqual([])
  })

  test('two nodes that cannot reach each other do not suspect each other, because others ping for them', () => {
    const fleet = new Fleet(8)
    const nodes = fleet.startMany(12)
    fleet.run(5000)
    const [x, y] = nodes.slice(3) as [NodeId, NodeId]
    fleet.cut = (from, to) => (from === x && to === y) || (from === y && to === x)
    fleet.seen.length = 0
    fleet.run(60_000)
    expect(fleet.seen).toEqual([])
  })

  test('[G9] in an idle fleet each node sends one ping and one ack per period, and no updates', () => {
    const fleet = new Fleet(9)
    const nodes = fleet.startMany(40)
    fleet.run(60_000)
    const before = fleet.sent
    fleet.run(20_000)
    const each = (fleet.sent - before) / nodes.length / 20
    expect(each).toBeGreaterThan(1.9)
    expect(each).toBeLessThan(2.2)
  })
})

describe('one member', () => {
  test('pings every member once before any twice', () => {
    const others = Array.from({ length: 9 }, (_, at) => nodeId(10 + at))
    const machine = alone(others)
    const pinged: NodeId[] = []
    for (let periods = 0; periods < 18;) {
      for (const output of machine.handle({ kind: 'timer' }, machine.wakeAt)) {
        if (output.kind !== 'send' || output.frame.kind !== 'ping') continue
        periods++
        pinged.push(output.to)
        const ack: MembershipFrame = { kind: 'ack', seq: output.frame.seq, updates: [] }
        machine.handle({ kind: 'message', from: output.to, frame: ack }, machine.wakeAt - 1)
      }
    }
    // Each of the two rounds has all nine.
    expect(new Set(pinged.slice(0, 9)).size).toBe(9)
    expect(new Set(pinged.slice(9, 18)).size).toBe(9)
    expect(machine.health).toBe(0)
  })

  test('requests indirect pings before it suspects a member, and keeps its local health score if the helpers send nacks', () => {
    const machine = alone([b, c])
    const ping = pass(machine, 999).find((frame) => frame.kind === 'send' && frame.frame.kind === 'ping')
    if (ping?.kind !== 'send') throw new Error('no ping')
    const helper = ping.to === b ? c : b
    const sent = frames(pass(machine, 999 + lanTiming.ackMs), helper)
    const asked = sent.filter(({ kind }) => kind === 'ping-request')
    expect(asked).toMatchObject([{ kind: 'ping-request', target: ping.to }])
    const { seq } = ping.frame as { seq: number }
    machine.handle({ kind: 'message', from: helper, frame: { kind: 'nack', seq } }, machine.wakeAt - 1)
    expect(stateOf(machine, ping.to)).toBe('suspect')
    expect(machine.health).toBe(0)
  })

  test('advertises a full disk, replacing the problem that it advertised before', () => {
    const machine = alone([b, c])
    machine.handle({ kind: 'problem', code: 'full' }, 10)
    const updates = frames(pass(machine, 3_000)).flatMap((frame) =>
      'updates' in frame ? frame.updates : frame.kind === 'members' ? frame.members : [],
    )
    const own = updates.find(({ node }) => node === a)
    expect([own?.incarnation, own?.problem]).toEqual([1, 'full'])
  })

  test('raises its local health score when no member responds, and after a stall', () => {
    const machine = alone([b, c])
    pass(machine, 10_000)
    expect(machine.health).toBeGreaterThan(2)
    expect(machine.wakeAt).toBeGreaterThan(0)
    machine.handle({ kind: 'lag', lagMs: 3000 }, 10_001)
    expect(machine.health).toBeGreaterThan(4)
  })

  test('[G2] a stall of its own event loop moves all deadlines', () => {
    const machine = alone([b, c])
    deliverUpdates(machine, c, [update(b, 'suspect', 0, c)], 100)
    expect(stateOf(machine, b)).toBe('suspect')
    const stalled = machine.handle({ kind: 'timer' }, 60_000)
    expect(stalled.some((output) => output.kind === 'changed')).toBe(false)
    expect(stateOf(machine, b)).toBe('suspect')
    deliverUpdates(machine, b, [update(b, 'alive', 1)], 60_001)
    expect(stateOf(machine, b)).toBe('alive')
  })

  test('[G2] a stall moves the deadlines even if a message arrives before the late timer', () => {
    const machine = alone([b, c])
    deliverUpdates(machine, c, [update(b, 'suspect', 0, c)], 100)
    deliverUpdates(machine, c, [update(nodeId(8), 'alive', 0)], 60_000)
    expect(stateOf(machine, b)).toBe('suspect')
    expect(machine.health).toBeGreaterThan(0)
  })

  test('independent confirmations shorten a suspicion', () => {
    const others = Array.from({ length: 20 }, (_, at) => nodeId(10 + at))
    const [victim, ...reporters] = others as [NodeId, ...NodeId[]]
    const deadAfter = (count: number): number => {
      const machine = alone(others)
      for (const by of reporters.slice(0, count)) deliverUpdates(machine, by, [update(victim, 'suspect', 0, by)], 1)
      while (stateOf(machine, victim) === 'suspect') machine.handle({ kind: 'timer' }, machine.wakeAt)
      return machine.wakeAt
    }
    const [one, two, four, six] = [1, 2, 4, 6].map(deadAfter) as [number, number, number, number]
    expect(one).toBeGreaterThan(two)
    expect(two).toBeGreaterThan(four)
    expect(Math.abs(four - six)).toBeLessThan(500)
    expect(four).toBeGreaterThan(lanTiming.suspicionPeriods * lanTiming.periodMs)
  })

  test('a reporter counts once, however many members relay its suspicion', () => {
    const others = Array.from({ length: 20 }, (_, at) => nodeId(10 + at))
    const [victim, reporter, ...relays] = others as [NodeId, NodeId, ...NodeId[]]
    const deadAfter = (count: number): number => {
      const machine = alone(others)
      for (const relay of relays.slice(0, count))
        deliverUpdates(machine, relay, [update(victim, 'suspect', 0, reporter)], 1)
      expect(stateOf(machine, victim)).toBe('suspect')
      while (stateOf(machine, victim) === 'suspect') machine.handle({ kind: 'timer' }, machine.wakeAt)
      return machine.wakeAt
    }
    expect([deadAfter(2), deadAfter(4)]).toEqual([deadAfter(1), deadAfter(1)])
  })

  test('[G3] refutes a suspicion at once, to its issuer and to the node that relayed it', () => {
    const machine = alone([b, c])
    const outputs = deliverUpdates(machine, c, [update(a, 'suspect', 4, b)], 10)
    expect(machine.incarnation).toBe(5)
    for (const node of [b, c]) {
      expect(frames(outputs, node)).toContainEqual({
        kind: 'members',
        members: [expect.objectContaining({ node: a, state: 'alive', incarnation: 5 })],
        wantsReply: false,
      })
    }
    // A node that has missed the refutation gets a response, but the incarnation stays.
    expect(frames(deliverUpdates(machine, c, [update(a, 'dead', 4, b)], 2000), c)).not.toEqual([])
    expect(machine.incarnation).toBe(5)
  })

  test('[G3] the next ping tells a suspect that it is suspected, so that it can refute', () => {
    const machine = alone([b])
    deliverUpdates(machine, c, [update(b, 'suspect', 3, c)], 5)
    const pings = frames(pass(machine, 3000), b).filter(({ kind }) => kind === 'ping')
    expect(pings[0]).toMatchObject({ updates: [{ node: b, state: 'suspect', incarnation: 3 }] })
  })

  test('[G4] a reported death is believed only after the member has been suspect for some periods', () => {
    const machine = alone([b, c])
    deliverUpdates(machine, c, [update(b, 'dead', 0, c)], 10)
    expect(stateOf(machine, b)).toBe('suspect')
    pass(machine, 1499)
    deliverUpdates(machine, c, [update(b, 'dead', 0, c)], 1500)
    expect(stateOf(machine, b)).toBe('suspect')
    pass(machine, 4000)
    expect(stateOf(machine, b)).toBe('dead')
    deliverUpdates(machine, b, [update(b, 'alive', 0)], 4001)
    expect(stateOf(machine, b)).toBe('dead')
    deliverUpdates(machine, b, [update(b, 'alive', 1)], 4002)
    expect(stateOf(machine, b)).toBe('alive')
  })

  test('[G6] only the member itself can announce that it left', () => {
    const machine = alone([b, c])
    deliverUpdates(machine, c, [update(b, 'left', 5, c)], 10)
    expect(stateOf(machine, b)).toBe('alive')
    deliverUpdates(machine, c, [update(b, 'left', 5, b)], 11)
    expect(stateOf(machine, b)).toBe('left')
  })

  test('the higher incarnation wins; within one incarnation, suspect wins over alive', () => {
    const machine = alone([b, c])
    deliverUpdates(machine, c, [update(b, 'alive', 5)], 1)
    deliverUpdates(machine, c, [update(b, 'suspect', 4, c)], 2)
    expect(stateOf(machine, b)).toBe('alive')
    deliverUpdates(machine, c, [update(b, 'suspect', 5, c)], 3)
    expect(stateOf(machine, b)).toBe('suspect')
    deliverUpdates(machine, c, [update(b, 'alive', 5)], 4)
    expect(stateOf(machine, b)).toBe('suspect')
    deliverUpdates(machine, c, [update(b, 'alive', 6)], 5)
    expect(machine.member(b)).toMatchObject({ state: 'alive', incarnation: 6 })
  })

  test('dead members are forgotten after a while, and the death of an unknown member is ignored', () => {
    const machine = alone([b, c])
    deliverUpdates(machine, c, [update(b, 'left', 1)], 1)
    deliverUpdates(machine, c, [update(nodeId(9), 'dead', 1, c)], 2)
    expect(machine.member(nodeId(9))).toBeUndefined()
    machine.handle({ kind: 'timer' }, 3)
    const outputs = machine.handle({ kind: 'timer' }, lanTiming.forgetMs + 120_000)
    expect(outputs).toContainEqual({ kind: 'forgotten', node: b })
    expect(machine.member(b)).toBeUndefined()
  })

  test('[G7] an awaited member is still pinged after a week, until it is no longer awaited', () => {
    let awaited = [b]
    const self = { ...emptyMemberInfo, node: a, address: 'ws://a', zone: '', release: '1.0.0' }
    const machine = new Membership({ self, random: prng(1), isAwaited: (node) => awaited.includes(node) })
    for (const node of [b, c]) machine.handle({ kind: 'linked', node, address: `ws://${node}` }, 0)
    pass(machine, 60_000)
    const weekMs = 7 * 86_400_000
    machine.handle({ kind: 'timer' }, weekMs)
    expect(machine.member(c)).toBeUndefined()
    expect(frames(pass(machine, weekMs + 20_000), b)).toContainEqual(expect.objectContaining({ kind: 'ping' }))
    awaited = []
    pass(machine, weekMs + 120_000)
    expect(machine.member(b)).toBeUndefined()
  })
})

describe('[G7] a peer that lists a departed member as alive is told, although no list would name the member', () => {
  const job = { address: '', isDiskless: true, host: b }

  test.each([
    ['a job that had moved', job, 1, 10],
    ['a diskless host', { isDiskless: true }, 0, 10],
    ['a host that left long ago', {}, 0, 2 * lanTiming.departedListedMs],
  ])('%s', (_, info, incarnation, nowMs) => {
    const machine = alone([b])
    const stale = { ...update(c, 'alive', 0), ...info }
    deliverUpdates(machine, b, [stale, { ...stale, state: 'left', incarnation }], 1)
    const [answer] = frames(deliverUpdates(machine, b, [stale], nowMs), b)
    expect(answer).toMatchObject({ kind: 'members', members: [{ node: c, state: 'left', incarnation }] })
  })
})

describe('[G21] the record of a leaf', () => {
  const leaf = { ...update(c, 'alive', 0), address: '' }

  test('gains its first host within one incarnation, and keeps it', () => {
    const machine = alone([b])
    deliverUpdates(machine, b, [leaf, { ...leaf, host: b }, leaf], 1)
    expect(machine.member(c)?.host).toBe(b)
  })

  test('is not refuted when a peer returns it without the host', () => {
    const machine = new Membership({ self: leaf, random: prng(1) })
    machine.handle({ kind: 'linked', node: b, address: 'ws://b' }, 0)
    deliverUpdates(machine, b, [leaf], 1)
    expect([machine.host, machine.incarnation]).toEqual([b, 0])
  })

  test('is shown to the member when it connects with an address', () => {
    const machine = alone([b])
    deliverUpdates(machine, b, [leaf], 1)
    const [list] = frames(machine.handle({ kind: 'linked', node: c, address: 'ws://c' }, 2), c)
    expect(list).toMatchObject({ wantsReply: true, members: [{ node: a }, { node: c, address: '' }] })
  })

  test('does not stay alive for ever by naming a leaf as its host', () => {
    const machine = alone([])
    deliverUpdates(machine, b, [{ ...leaf, host: c }], 1)
    pass(machine, 120_000)
    expect(stateOf(machine, c)).toBe('dead')
  })
})

describe('hostile input', () => {
  test('[G8] ping requests cannot make it ping an unknown node, or send more pings than the limit', () => {
    const machine = alone([b, c])
    const ask = (target: NodeId, seq: number) =>
      machine.handle(
        { kind: 'message', from: b, frame: { kind: 'ping-request', seq, target, address: 'ws://victim', updates: [] } },
        10,
      )
    expect(frames(ask(nodeId(77), 1))).toEqual([{ kind: 'nack', seq: 1 }])
    let pings = 0
    for (let seq = 2; seq < 2000; seq++) pings += frames(ask(c, seq)).filter(({ kind }) => kind === 'ping').length
    expect(pings).toBe(maxRelayedPings)
    expect(frames(pass(machine, 3000), c).length).toBeLessThan(10)
  })

  test('[G8] full lists are sent only to members, and to each at most once a second', () => {
    const machine = alone([b, c])
    const ask = (from: NodeId, nowMs: number): number => {
      const frame: MembershipFrame = { kind: 'members', members: [], wantsReply: true }
      return frames(machine.handle({ kind: 'message', from, frame }, nowMs), from).length
    }
    pass(machine, 5000)
    expect([ask(b, 5001), ask(b, 5002), ask(b, 5900), ask(nodeId(9), 5901)]).toEqual([1, 0, 0, 0])
    pass(machine, 6100)
    expect(ask(b, 6101)).toBe(1)
  })

  test('[G8] the member table has a limit, and departed members make room', { tags: 'nightly' }, () => {
    const machine = alone([b, c])
    const flood = (from: number, count: number): void => {
      for (let at = 0; at < count; at += maxUpdatesPerFrame) {
        const many = Array.from({ length: maxUpdatesPerFrame }, (_, more) =>
          update(nodeId(from + at + more), 'alive', 0),
        )
        deliverUpdates(machine, b, many, 10)
      }
    }
    flood(1000, limits.members + 2000)
    expect([...machine.members()]).toHaveLength(limits.members)
    const [one] = machine.active().filter(({ node }) => node !== b && node !== c)
    if (one === undefined) throw new Error('nobody')
    deliverUpdates(machine, b, [update(one.node, 'left', 1)], 11)
    const fresh = nodeId(5)
    deliverUpdates(machine, b, [update(fresh, 'alive', 0)], 12)
    expect(stateOf(machine, fresh)).toBe('alive')
    expect([...machine.members()]).toHaveLength(limits.members)
    // A node with a link replaces one that is only reported to be alive.
    const linked = [b, c, nodeId(6), nodeId(7)]
    for (const node of linked) machine.handle({ kind: 'linked', node, address: `ws://${node}` }, 13)
    expect(linked.map((node) => stateOf(machine, node))).toEqual(['alive', 'alive', 'alive', 'alive'])
    expect([...machine.members()]).toHaveLength(limits.members)
    expect(machine.size).toBe(limits.members + 1)
  })

  test('[G8] no message can make it throw, list itself as a member or stop its timers', async () => {
    const nodes = [a, b, c, nodeId(4), '' as NodeId, 'x'.repeat(1000) as NodeId]
    const node = fc.constantFrom(...nodes)
    const number = fc.oneof(fc.nat(5), fc.constantFrom(-1, 2 ** 53 - 1, 2 ** 48, 2 ** 48 - 1, Number.NaN, 0.5))
    const anyUpdate = fc.record({
      node,
      address: fc.constantFrom('', 'ws://x', 'y'.repeat(5000)),
      incarnation: number,
      state: fc.constantFrom<MemberState>('alive', 'suspect', 'dead', 'left'),
      zone: fc.constantFrom('', 'z'),
      name: fc.constantFrom('', 'n'),
      problem: fc.constantFrom('', 'full'),
      release: fc.constant('1.0.0'),
      isDiskless: fc.boolean(),
      by: node,
    })
    const updates = fc.array(anyUpdate, { maxLength: 6 })
    const frame: fc.Arbitrary<MembershipFrame> = fc.oneof(
      fc.record({ kind: fc.constant('ping' as const), seq: number, updates }),
      fc.record({ kind: fc.constant('ack' as const), seq: number, updates }),
      fc.record({
        kind: fc.constant('ping-request' as const),
        seq: number,
        target: node,
        address: fc.string(),
        updates,
      }),
      fc.record({ kind: fc.constant('nack' as const), seq: number }),
      fc.record({ kind: fc.constant('members' as const), members: updates, wantsReply: fc.boolean() }),
    )
    const input = fc.oneof(
      fc.record({ kind: fc.constant('message' as const), from: node, frame }),
      fc.record({ kind: fc.constant('linked' as const), node, address: fc.string() }),
      fc.record({ kind: fc.constant('unlinked' as const), node }),
      fc.record({ kind: fc.constant('lag' as const), lagMs: number }),
      fc.constant({ kind: 'timer' as const }),
    )
    const steps = fc.array(fc.tuple(input, fc.nat(3000)), { maxLength: 60 })
    await fc.assert(
      fc.property(steps, (given) => {
        const machine = alone()
        let nowMs = 0
        for (const [one, laterMs] of given) {
          nowMs += laterMs
          machine.handle(one, nowMs)
          expect(machine.wakeAt).toBeGreaterThan(nowMs)
          expect(machine.wakeAt).toBeLessThan(nowMs + 20_000)
          expect(machine.member(a)).toBeUndefined()
          expect(machine.size).toBe(machine.active().length + 1)
          expect(machine.health).toBeLessThanOrEqual(8)
        }
      }),
    )
  })
})

describe('PiggybackQueue', () => {
  test('[G9] each update is sent 4 log10(N + 1) times, those sent least often first', () => {
    const queue = new PiggybackQueue()
    queue.add(update(b, 'alive', 1))
    let sentCount = 0
    for (let frame = 0; frame < 100; frame++) sentCount += queue.take(99, c).length
    expect(sentCount).toBe(8)
    expect(queue.empty).toBe(true)
    queue.add(update(b, 'alive', 1))
    expect(queue.take(99, c, 1)).toHaveLength(1)
    queue.add(update(nodeId(4), 'alive', 1))
    expect(queue.take(99, c, 1)).toMatchObject([{ node: nodeId(4) }])
  })

  test('a newer update replaces an older one, but suspicions by different reporters are kept', () => {
    const queue = new PiggybackQueue()
    queue.add(update(b, 'suspect', 1, a))
    queue.add(update(b, 'suspect', 1, c))
    expect(queue.take(10, nodeId(9))).toHaveLength(2)
    queue.add(update(b, 'alive', 2))
    expect(queue.take(10, nodeId(9))).toMatchObject([{ state: 'alive' }])
    queue.forget(b)
    expect(queue.empty).toBe(true)
  })
})
