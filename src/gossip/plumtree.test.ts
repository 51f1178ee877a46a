import { describe, expect, test } from 'vitest'
import type { Dot, NodeId, SpaceId } from '../wire/frame-types.ts'
import { Broadcast, lanBroadcast, type BroadcastInput, type BroadcastOutput } from './plumtree.ts'
import { nodeId, originOf, type Overlay, Overlays, space } from '../../test/support/gossip/fleet.test-kit.ts'
import { NeighbourRings, rings } from './neighbour-rings.ts'
import { fc } from '../../test/support/fast-check.ts'
import { maxBroadcastTrees } from './overlay.ts'

const other = '00000000000000bb' as SpaceId

/** A machine with links to members that do not exist. */
function alone(count: number, spacesOf: (at: number) => SpaceId[] = () => [space]) {
  const roster = new NeighbourRings()
  const self = { node: nodeId(0), zone: '', spaces: new Set([space, other]) }
  for (let at = 1; at <= count; at++) {
    roster.set({ node: nodeId(at), zone: '', spaces: new Set(spacesOf(at)) })
  }
  const applied = new Map<string, number>()
  const machine = new Broadcast({ self, roster, applied: (of, origin) => applied.get(of + origin) ?? 0 })
  const connects = machine.handle({ kind: 'hold', space }, 0)
  for (const output of connects) if (output.kind === 'connect') machine.handle({ kind: 'linked', node: output.node }, 0)
  const apply = (dot: Dot, of: SpaceId = space): number => applied.set(of + dot.origin, dot.seq).size
  return { machine, roster, apply, connects }
}

function pushes(outputs: readonly BroadcastOutput[]): NodeId[] {
  return outputs.flatMap((output) => (output.kind === 'push' ? [output.to] : []))
}

function sends(outputs: readonly BroadcastOutput[]) {
  return outputs.flatMap((output) => (output.kind === 'send' ? [{ to: output.to, ...output.frame }] : []))
}

function local(seq: number, of: SpaceId = space): BroadcastInput {
  return { kind: 'applied', space: of, dot: { origin: originOf(nodeId(0)), seq }, sizeBytes: 100, cause: 'local' }
}

function pushed(writer: NodeId, seq: number, from: NodeId, hops = 1): BroadcastInput {
  return { kind: 'applied', space, dot: { origin: originOf(writer), seq }, sizeBytes: 100, cause: 'push', from, hops }
}

function duplicate(writer: NodeId, seq: number, from: NodeId, hops = 1): BroadcastInput {
  return { kind: 'duplicate', space, dot: { origin: originOf(writer), seq }, from, hops }
}

describe('a mesh', () => {
  test.each([2, 5, 32])('[G10] %d members: each gets one copy over one hop, and IHAVEs cause no pulls', (count) => {
    const overlays = new Overlays(1, count)
    for (let round = 0; round < 5; round++) {
      const spread = overlays.measure(overlays.all, 500)
      expect(spread.missing).toBe(0)
      expect(Math.max(...spread.hops)).toBe(1)
      expect(spread.payloads).toBe(count * (count - 1))
      expect(spread.pulls).toBe(0)
      expect(spread.notices).toBeLessThanOrEqual(2 * count)
    }
  })

  test('[G11] two nodes without a link are bridged by a third, first by a pull and then by pushes', () => {
    const overlays = new Overlays(2, 10)
    const [writer, far] = overlays.all as [Overlay, Overlay]
    overlays.measure(overlays.all, 500)
    overlays.unlink(writer, far)
    const first = overlays.measure([writer], 1000)
    expect(first).toMatchObject({ missing: 0, pulls: 1 })
    expect(first.lastMs[0]).toBeLessThan(lanBroadcast.ihaveMs + lanBroadcast.maxGraftMs)
    const second = overlays.measure([writer], 1000)
    expect(second).toMatchObject({ missing: 0, pulls: 0, hops: [2] })
    expect(second.lastMs[0]).toBeLessThan(3)
    // The other direction is another tree with its own bridge.
    expect(overlays.measure([far], 1000).missing).toBe(0)
    // Once the link is back, the bridge is pruned and the direct link stays.
    overlays.link(writer, far)
    for (let round = 0; round < 5; round++) overlays.measure([writer], 1000)
    expect(overlays.measure([writer], 1000)).toMatchObject({ hops: [1], payloads: 9, missing: 0 })
  })

  test('[G15] a node connects and pushes only to members that replicate the space', () => {
    const { machine, connects, apply } = alone(9, (at) =>
      at % 3 === 0 ? [space, other] : at % 3 === 1 ? [space] : [other],
    )
    expect(connects).toHaveLength(6)
    apply({ origin: originOf(nodeId(0)), seq: 1 })
    expect(pushes(machine.handle(local(1), 1)).toSorted()).toEqual([1, 3, 4, 6, 7, 9].map(nodeId).toSorted())
    expect(pushes(machine.handle(local(1, other), 1))).toEqual([])
    expect(machine.handle({ kind: 'hold', space: other }, 2).filter(({ kind }) => kind === 'connect')).toHaveLength(3)
    const both = machine.handle({ kind: 'drop', space }, 3)
    expect(both.filter(({ kind }) => kind === 'disconnect')).toHaveLength(3)
  })

  test('a member is connected when it joins the roster, and disconnected when it leaves', () => {
    const { machine, roster } = alone(3)
    roster.set({ node: nodeId(9), zone: '', spaces: new Set([space]) })
    expect(machine.handle({ kind: 'roster' }, 1)).toEqual([{ kind: 'connect', node: nodeId(9) }])
    machine.handle({ kind: 'linked', node: nodeId(9) }, 2)
    expect(pushes(machine.handle(local(1), 3))).toContain(nodeId(9))
    roster.delete(nodeId(9))
    expect(machine.handle({ kind: 'roster' }, 4)).toEqual([{ kind: 'disconnect', node: nodeId(9) }])
    expect(pushes(machine.handle(local(2), 5))).toHaveLength(3)
  })
})

describe('trees', () => {
  test.each([33, 100, 400])(
    '[G12] %d members, several writers: few hops, and one copy each once the trees have settled',
    (count) => {
      const overlays = new Overlays(3, count)
      const writers = overlays.all.slice(0, 8)
      for (let round = 0; round < 12; round++) expect(overlays.measure(writers, 500).missing).toBe(0)
      const spread = overlays.measure(writers, 500)
      expect(spread.missing).toBe(0)
      expect(Math.max(...spread.hops)).toBeLessThanOrEqual(count > 100 ? 6 : 4)
      expect(spread.payloads / count / writers.length).toBeLessThan(1.1)
    },
  )

  test.each([100, 300])(
    '[G19] %d members with random delays: few hops, one copy each, and no node depends on notices',
    (count) => {
      const overlays = new Overlays(8, count, { delayMs: [1, 2], loss: 0, chance: 1 })
      const writers = overlays.all.slice(0, 8)
      for (let round = 0; round < 12; round++) overlays.measure(writers, 500)
      for (let round = 0; round < 8; round++) {
        const spread = overlays.measure(writers, 500)
        expect(spread).toMatchObject({ missing: 0, pulls: 0 })
        expect(Math.max(...spread.hops)).toBeLessThanOrEqual(count > 100 ? 5 : 4)
        expect(Math.max(...spread.lastMs)).toBeLessThanOrEqual(10)
        expect(spread.payloads / count / writers.length).toBeLessThan(1.1)
      }
    },
  )

  test('[G13] a node that repeatedly gets announced deltas only by catch-up asks a neighbour for pushes', () => {
    const { machine, apply } = alone(60)
    const [first, second] = machine.neighbours(space) as [NodeId, NodeId]
    const dotOf = (seq: number): Dot => ({ origin: originOf(nodeId(50)), seq })
    let nowMs = 0
    /** An IHAVE, then the delta by anti-entropy before the pull is due. Optionally `late` pushes it afterwards. */
    const caughtUp = (seq: number, late?: NodeId): ReturnType<typeof sends> => {
      nowMs += 10_000
      machine.handle({ kind: 'message', from: first, frame: { kind: 'ihave', space, dots: [dotOf(seq)] } }, nowMs)
      apply(dotOf(seq))
      machine.handle(
        { kind: 'applied', space, dot: dotOf(seq), sizeBytes: 9, cause: 'catch-up', from: second },
        nowMs + 30,
      )
      if (late !== undefined) machine.handle(duplicate(nodeId(50), seq, late), nowMs + 40)
      const sent: ReturnType<typeof sends> = []
      while (machine.wakeAt < Infinity) sent.push(...sends(machine.handle({ kind: 'timer' }, machine.wakeAt)))
      return sent.filter(({ kind }) => kind === 'pull')
    }
    expect(caughtUp(1)).toEqual([])
    expect(caughtUp(2, second)).toEqual([])
    expect(caughtUp(3)).toEqual([])
    expect(caughtUp(4)).toEqual([{ to: first, kind: 'pull', space, after: [dotOf(4)], graft: true }])
    expect(caughtUp(5)).toEqual([])
  })

  test('[G13] a node does not pull beyond the end of an origin that was closed after a fork', () => {
    const { machine, apply } = alone(60)
    const [from] = machine.neighbours(space) as [NodeId]
    const origin = originOf(nodeId(50))
    const sent: ReturnType<typeof sends> = []
    for (let seq = 1; seq <= 5; seq++) {
      apply({ origin, seq: seq - 1 })
      machine.handle({ kind: 'message', from, frame: { kind: 'ihave', space, dots: [{ origin, seq }] } }, seq * 10_000)
      apply({ origin, seq: Infinity })
      while (machine.wakeAt < Infinity) sent.push(...sends(machine.handle({ kind: 'timer' }, machine.wakeAt)))
    }
    expect(sent.filter(({ kind }) => kind === 'pull')).toEqual([])
  })

  test.each([0.05, 0.2])('[G13] with a message loss of %d, pulls bring every delta to all members', (loss) => {
    const overlays = new Overlays(4, 60, { delayMs: [0.2, 5], loss })
    const writers = overlays.all.slice(0, 4)
    let pulls = 0
    for (let round = 0; round < 10; round++) pulls += overlays.measure(writers, 300).pulls
    overlays.loss = 0
    // One more write by each reveals the last losses.
    const end = overlays.measure(writers, 10_000)
    expect(end.missing).toBe(0)
    expect(pulls).toBeGreaterThan(0)
  })

  test('[G12] writers beyond the limit share a tree, and their deltas still go to all neighbours', () => {
    const { machine, apply } = alone(60)
    const from = machine.neighbours(space)[0] as NodeId
    for (let writer = 0; writer < 5 * maxBroadcastTrees; writer++) {
      apply({ origin: originOf(nodeId(1000 + writer)), seq: 1 })
      const outputs = machine.handle(pushed(nodeId(1000 + writer), 1, from), 1)
      expect(pushes(outputs)).toHaveLength(machine.neighbours(space).length - 1)
    }
  })

  test('[G10] a fleet can shrink into a mesh and grow back into trees', () => {
    const overlays = new Overlays(6, 40)
    const writers = overlays.all.slice(0, 4)
    for (let round = 0; round < 8; round++) overlays.measure(writers, 500)
    const gone = overlays.all.slice(30)
    for (const overlay of gone) overlays.remove(overlay)
    for (let round = 0; round < 2; round++) {
      const spread = overlays.measure(writers, 500)
      expect(spread).toMatchObject({ hops: [1, 1, 1, 1], payloads: 4 * 29, missing: 0, pulls: 0 })
    }
    for (const overlay of gone) overlays.restore(overlay)
    for (let round = 0; round < 8; round++) expect(overlays.measure(writers, 500).missing).toBe(0)
    expect(overlays.measure(writers, 500).payloads / 160).toBeLessThan(1.2)
  })

  test('[G12] the trees of departed writers are freed for new ones', () => {
    const { machine, roster, apply } = alone(60)
    const [from, second] = machine.neighbours(space) as [NodeId, NodeId]
    const writers = Array.from({ length: maxBroadcastTrees + 10 }, (_, at) => nodeId(1000 + at))
    for (const writer of writers) machine.handle(pushed(writer, 1, from), 1)
    roster.set({ node: nodeId(70), zone: '', spaces: new Set() })
    machine.handle({ kind: 'roster' }, 2)
    const [one, other] = [nodeId(70), nodeId(5)]
    for (const writer of [one, other]) {
      apply({ origin: originOf(writer), seq: 1 })
      machine.handle(pushed(writer, 1, from), 3)
    }
    // Each has a tree of its own again, so a prune for one writer does not affect the other.
    machine.handle({ kind: 'message', from: second, frame: { kind: 'prune', space, writers: [one] } }, 4)
    expect(pushes(machine.handle(pushed(one, 2, from), 5))).not.toContain(second)
    expect(pushes(machine.handle(pushed(other, 2, from), 5))).toContain(second)
  })

  test('[G12] dead neighbours are replaced, and the trees recover', () => {
    const overlays = new Overlays(5, 80)
    const writers = overlays.all.slice(0, 4)
    for (let round = 0; round < 8; round++) overlays.measure(writers, 500)
    const gone = overlays.all.slice(40, 60)
    for (const overlay of gone) overlays.remove(overlay)
    for (let round = 0; round < 3; round++) overlays.measure(writers, 2000)
    expect(overlays.measure(writers, 2000).missing).toBe(0)
  })

  test('the next member on the ring replaces an unreachable neighbour, and is notified so', () => {
    const { machine } = alone(100)
    const [first] = machine.neighbours(space) as [NodeId]
    const outputs = machine.handle({ kind: 'unlinked', node: first, failed: true }, 5)
    const fresh = outputs.flatMap((output) => (output.kind === 'connect' ? [output.node] : []))
    expect(fresh.length).toBeGreaterThan(0)
    expect(outputs.some(({ kind }) => kind === 'disconnect')).toBe(false)
    expect(machine.neighbours(space)).not.toContain(first)
    const hello = machine.handle({ kind: 'linked', node: fresh[0] as NodeId }, 6)
    expect(sends(hello)).toEqual([{ to: fresh[0], kind: 'ihave', space, dots: [] }])
    // When the first member is reachable again, it becomes a neighbour again, and its replacement is notified to stop.
    const back = machine.handle({ kind: 'linked', node: first }, 7)
    expect(machine.neighbours(space)).toContain(first)
    expect(sends(back)).toContainEqual({ to: fresh[0], kind: 'prune', space, writers: [] })
  })

  test('a node that chose this one as a neighbour gets pushes until it ends the relation', () => {
    const { machine, roster } = alone(100)
    const near = new Set(machine.neighbours(space))
    const guest = nodeId(Array.from({ length: 100 }, (_, at) => at + 1).find((at) => !near.has(nodeId(at))) as number)
    machine.handle({ kind: 'linked', node: guest }, 1)
    expect(pushes(machine.handle(local(1), 1))).not.toContain(guest)
    machine.handle({ kind: 'message', from: guest, frame: { kind: 'ihave', space, dots: [] } }, 2)
    expect(pushes(machine.handle(local(2), 2))).toContain(guest)
    roster.set({ node: nodeId(500), zone: '', spaces: new Set([space]) })
    machine.handle({ kind: 'roster' }, 3)
    expect(machine.neighbours(space)).toContain(guest)
    machine.handle({ kind: 'message', from: guest, frame: { kind: 'prune', space, writers: [] } }, 4)
    expect(pushes(machine.handle(local(3), 4))).not.toContain(guest)
  })

  test('[G14] a link is pruned for one writer after three duplicates, and a pull grafts it again', () => {
    const { machine, apply } = alone(60)
    const [first, second] = machine.neighbours(space) as [NodeId, NodeId]
    const writer = nodeId(50)
    const sent: ReturnType<typeof sends> = []
    for (let seq = 1; seq <= 3; seq++) {
      machine.handle(pushed(writer, seq, first), seq)
      sent.push(...sends(machine.handle(duplicate(writer, seq, second), seq)))
      expect(sent).toHaveLength(seq < 3 ? 0 : 1)
    }
    expect(sent).toEqual([{ to: second, kind: 'prune', space, writers: [writer] }])
    // When the peer becomes the source, its count of duplicates starts again.
    machine.handle(duplicate(writer, 3, second), 4)
    machine.handle(duplicate(writer, 3, second), 4)
    machine.handle(pushed(writer, 4, first, 3), 4)
    machine.handle(duplicate(writer, 4, first, 3), 4)
    machine.handle(duplicate(writer, 4, second, 1), 4)
    machine.handle(pushed(writer, 5, second, 1), 4)
    expect(sends(machine.handle(duplicate(writer, 5, second, 1), 4))).toEqual([])

    const prune = { kind: 'prune', space, writers: [writer] } as const
    machine.handle({ kind: 'message', from: second, frame: prune }, 5)
    expect(pushes(machine.handle(pushed(writer, 5, first), 5))).not.toContain(second)
    expect(pushes(machine.handle(pushed(nodeId(51), 1, first), 5))).toContain(second)
    const after = [{ origin: originOf(writer), seq: 5 }]
    apply({ origin: originOf(writer), seq: 5 })
    const pull = { kind: 'pull', space, after, graft: true } as const
    machine.handle({ kind: 'message', from: second, frame: pull }, 6)
    expect(pushes(machine.handle(pushed(writer, 6, first), 6))).toContain(second)
  })

  test('[G14] an IHAVE leads to a pull only if the delta does not arrive within a few hops', () => {
    const { machine, apply } = alone(60)
    const [first, second] = machine.neighbours(space) as [NodeId, NodeId]
    const dot = { origin: originOf(nodeId(50)), seq: 1 }
    const ihave = { kind: 'ihave', space, dots: [dot] } as const
    expect(sends(machine.handle({ kind: 'message', from: first, frame: ihave }, 0))).toEqual([])
    const waitMs = lanBroadcast.graftHops * lanBroadcast.hopMs
    expect(machine.wakeAt).toBe(waitMs)
    apply(dot)
    machine.handle(pushed(nodeId(50), 1, second), 10)
    expect(machine.hopMs).toBeLessThan(lanBroadcast.hopMs)
    const outputs = sends(machine.handle({ kind: 'timer' }, 200))
    expect(outputs.filter(({ kind }) => kind === 'pull')).toEqual([])
    // The sender of the IHAVE has the delta. Only the others get an IHAVE.
    expect(outputs.map(({ to }) => to)).not.toContain(first)

    const next = { ...ihave, dots: [{ ...dot, seq: 3 }] } as const
    machine.handle({ kind: 'message', from: first, frame: next }, 300)
    machine.handle({ kind: 'message', from: second, frame: next }, 301)
    const asked: NodeId[] = []
    while (machine.wakeAt < Infinity) {
      for (const frame of sends(machine.handle({ kind: 'timer' }, machine.wakeAt))) {
        if (frame.kind !== 'pull') continue
        expect(frame).toMatchObject({ after: [{ ...dot, seq: 1 }], graft: true })
        asked.push(frame.to)
      }
    }
    // The sources are asked in turn, and then the gap is left to anti-entropy.
    expect(asked).toEqual([first, second, first])
  })

  test('[G13] deltas from catch-up are only announced to others, but deltas from a pull are pushed on', () => {
    const { machine, apply } = alone(60)
    const [first] = machine.neighbours(space) as [NodeId]
    const dot = { origin: originOf(nodeId(50)), seq: 1 }
    apply(dot)
    const caughtUp = { kind: 'applied', space, dot, sizeBytes: 10, cause: 'catch-up', from: first } as const
    expect(pushes(machine.handle(caughtUp, 1))).toEqual([])
    const notices = sends(machine.handle({ kind: 'timer' }, 100))
    expect(new Set(notices.map(({ to }) => to))).toEqual(
      new Set(machine.neighbours(space).filter((neighbour) => neighbour !== first)),
    )
    machine.handle({ kind: 'held', space, dot: { ...dot, seq: 3 }, from: first }, 200)
    expect(sends(machine.handle({ kind: 'timer' }, 1000))).toMatchObject([{ kind: 'pull', to: first }])
    apply({ ...dot, seq: 2 })
    expect(pushes(machine.handle({ ...caughtUp, dot: { ...dot, seq: 2 } }, 1001)).length).toBeGreaterThan(rings)
  })
})

test('[C4.23] three nodes never prune or pull, and sixty do not do so for the first deltas', () => {
  const three = new Overlays(7, 3)
  for (let round = 0; round < 20; round++) {
    expect(three.measure(three.all, 300)).toMatchObject({ payloads: 6, prunes: 0, pulls: 0, missing: 0 })
  }
  const sixty = new Overlays(7, 60)
  expect(sixty.measure(sixty.all, 300)).toMatchObject({ prunes: 0, pulls: 0, missing: 0 })
})

test('[G8] no frame can make broadcast throw or exceed its limits', async () => {
  const nodes = [...Array.from({ length: 40 }, (_, at) => nodeId(at)), '' as NodeId, 'x' as NodeId]
  const node = fc.constantFrom(...nodes)
  const dot = fc.record({
    origin: node.map(originOf),
    seq: fc.oneof(fc.nat(9), fc.constantFrom(-1, 2 ** 53, Number.NaN)),
  })
  const of = fc.constantFrom(space, other, 'zz' as SpaceId)
  const frame = fc.oneof(
    fc.record({ kind: fc.constant('ihave' as const), space: of, dots: fc.array(dot, { maxLength: 5 }) }),
    fc.record({
      kind: fc.constant('pull' as const),
      space: of,
      after: fc.array(dot, { maxLength: 5 }),
      graft: fc.boolean(),
    }),
    fc.record({ kind: fc.constant('prune' as const), space: of, writers: fc.array(node, { maxLength: 5 }) }),
  )
  const input: fc.Arbitrary<BroadcastInput> = fc.oneof(
    fc.record({ kind: fc.constant('message' as const), from: node, frame }),
    fc.record({ kind: fc.constant('duplicate' as const), space: of, dot, from: node, hops: fc.nat(32) }),
    fc.record({ kind: fc.constant('held' as const), space: of, dot, from: node }),
    fc.record({ kind: fc.constant('linked' as const), node }),
    fc.record({ kind: fc.constant('unlinked' as const), node, failed: fc.boolean() }),
    fc.constant({ kind: 'timer' as const }),
  )
  const steps = fc.array(fc.tuple(input, fc.nat(200)), { maxLength: 80 })
  await fc.assert(
    fc.property(fc.constantFrom(5, 39), steps, (count, given) => {
      const { machine } = alone(count)
      let nowMs = 0
      for (const [one, laterMs] of given) {
        nowMs += laterMs
        machine.handle(one, nowMs)
        expect(machine.neighbours(space).length).toBeLessThanOrEqual(32)
        expect(machine.wakeAt).toBeGreaterThan(nowMs)
      }
    }),
  )
})
