/** Presence among a few nodes. The tests choose which of them have links. */
import { describe, expect, test } from 'vitest'
import { limits } from '../base/limits.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import { decodePacket, encodePacket } from '../wire/codec.ts'
import type { NodeId, PresenceFrame, SpaceId } from '../wire/frame-types.ts'
import type { Member } from './member-table.ts'
import { Presence, type PresenceInput, type PresenceOutput } from './presence.ts'

const space = '00000000000000aa' as SpaceId
const spaces = new Set([space])
const id = (at: number): NodeId => `${at}`.padStart(16, '0') as NodeId

/** Frames go through the codec and arrive at once. Time advances only in `pass`. */
class Rooms {
  nowMs = 1_000_000
  readonly nodes = new Map<NodeId, Presence>()
  readonly cut = new Set<string>()
  readonly dead = new Set<NodeId>()
  readonly events: string[] = []
  frames = 0

  constructor(count: number) {
    for (let at = 0; at < count; at++) this.start(id(at))
  }

  start(node: NodeId): void {
    this.nodes.set(
      node,
      new Presence({
        self: node,
        members: {
          member: (other) => this.#member(other),
          members: () => this.#members(node),
          hasDeparted: (other) => this.dead.has(other),
        },
        roster: { mayHold: () => true },
        isLeaf: false,
        peers: () =>
          [...this.nodes.keys()]
            .filter((other) => this.isLinked(node, other))
            .map((other) => ({ node: other, spaces })),
      }),
    )
  }

  isLinked(one: NodeId, other: NodeId): boolean {
    const both = [one, other].sort().join(' ')
    return one !== other && this.nodes.has(one) && this.nodes.has(other) && !this.cut.has(both)
  }

  #member(node: NodeId): Member | undefined {
    if (!this.nodes.has(node) && !this.dead.has(node)) return undefined
    const state = this.dead.has(node) ? 'dead' : 'alive'
    return { node, state } as Member
  }

  *#members(self: NodeId): MapIterator<Member> {
    for (const node of this.nodes.keys()) if (node !== self) yield this.#member(node) as Member
  }

  feed(node: NodeId, input: PresenceInput): void {
    this.#obey(node, this.nodes.get(node)?.handle(input, this.nowMs) ?? [])
  }

  #obey(node: NodeId, outputs: readonly PresenceOutput[]): void {
    for (const output of outputs) {
      if (output.kind === 'changed') {
        const shown = output.value === undefined ? 'gone' : JSON.stringify(decodeValue(output.value))
        this.events.push(`${Number(node)}: ${output.agent}@${Number(output.node)} ${shown}`)
        continue
      }
      this.frames++
      const { frames, fault } = decodePacket(encodePacket([output.frame]))
      expect(fault).toBeUndefined()
      if (this.isLinked(node, output.to)) {
        for (const frame of frames) this.feed(output.to, { kind: 'message', from: node, frame: frame as PresenceFrame })
      }
    }
  }

  set(at: number, agent: string, value: unknown, ttlMs = 30_000): void {
    const bytes = value === undefined ? new Uint8Array(0) : encodeValue(value as string)
    this.feed(id(at), { kind: 'set', space, agent, value: bytes, ttlMs })
  }

  pass(ms: number): void {
    const until = this.nowMs + ms
    for (;;) {
      const next = Math.min(...[...this.nodes.values()].map(({ wakeAt }) => wakeAt))
      if (next > until) break
      this.nowMs = Math.max(this.nowMs, next)
      for (const [node, presence] of this.nodes) if (presence.wakeAt <= this.nowMs) this.feed(node, { kind: 'timer' })
    }
    this.nowMs = until
  }

  seen(at: number): string[] {
    return (this.nodes.get(id(at))?.list(space, this.nowMs) ?? []).map(
      ({ agent, node, value }) => `${agent}@${Number(node)} ${JSON.stringify(decodeValue(value))}`,
    )
  }
}

describe('presence', () => {
  test('[PR1] a presence is visible at every node at once, and expires by itself', () => {
    const rooms = new Rooms(3)
    rooms.set(0, 'ann', { doing: 't-1' }, 5_000)
    for (const at of [0, 1, 2]) expect(rooms.seen(at)).toEqual(['ann@0 {"doing":"t-1"}'])
    rooms.pass(4_999)
    expect(rooms.seen(2)).toHaveLength(1)
    rooms.pass(300)
    for (const at of [0, 1, 2]) expect(rooms.seen(at)).toEqual([])
    expect(rooms.events.filter((event) => event.endsWith('gone')).sort()).toEqual(
      [0, 1, 2].map((at) => `${at}: ann@0 gone`),
    )
    // No timer is left.
    rooms.pass(60_000)
    expect([...rooms.nodes.values()].map(({ wakeAt }) => wakeAt)).toEqual([Infinity, Infinity, Infinity])
  })

  test('[PR1] the presence of a node that never turns out to be a member ends', () => {
    const rooms = new Rooms(3)
    const updates = [{ node: id(9), agent: 'ann', version: 1, leftMs: 600_000, value: encodeValue(1) }]
    rooms.feed(id(0), { kind: 'message', from: id(1), frame: { kind: 'presence', space, updates } })
    expect(rooms.seen(0)).toEqual(['ann@9 1'])
    rooms.pass(11_000)
    expect([0, 1, 2].flatMap((at) => rooms.seen(at))).toEqual([])
  })

  test('[PR1] a copy that arrives after the presence has expired is not taken for news', () => {
    const rooms = new Rooms(3)
    const updates = [{ node: id(2), agent: 'ann', version: 1, leftMs: 30, value: encodeValue(1) }]
    for (let copies = 0; copies < 2; copies++) {
      rooms.feed(id(0), { kind: 'message', from: id(1), frame: { kind: 'presence', space, updates } })
      rooms.pass(400)
    }
    expect(rooms.events).toEqual(['0: ann@2 1', '0: ann@2 gone'])
  })

  test('[PR1] a repeated presence stays without an event, and a withdrawn one does not come back', () => {
    const rooms = new Rooms(3)
    rooms.set(0, 'ann', 1, 6_000)
    rooms.pass(4_000)
    rooms.set(0, 'ann', 1, 6_000)
    rooms.pass(4_000)
    expect(rooms.seen(1)).toEqual(['ann@0 1'])
    expect(rooms.events).toHaveLength(3)
    // Node 2 misses the withdrawal and repeats the old update to the others.
    rooms.cut.add([id(0), id(2)].sort().join(' ')).add([id(1), id(2)].sort().join(' '))
    rooms.set(0, 'ann', undefined)
    expect(rooms.seen(1)).toEqual([])
    rooms.cut.clear()
    rooms.feed(id(2), { kind: 'message', from: id(1), frame: { kind: 'presence', space, updates: [] } })
    rooms.pass(1_000)
    expect([rooms.seen(0), rooms.seen(1)]).toEqual([[], []])
    rooms.pass(6_000)
    expect(rooms.seen(2)).toEqual([])
  })

  test('[PR2] a presence ends when its node dies or restarts', () => {
    const rooms = new Rooms(3)
    rooms.feed(id(1), { kind: 'linked', node: id(0), epoch: 'a' })
    rooms.set(0, 'ann', 1)
    rooms.set(2, 'cyd', 1)
    rooms.dead.add(id(2))
    rooms.feed(id(1), { kind: 'departed', node: id(2) })
    expect(rooms.seen(1)).toEqual(['ann@0 1'])
    // An update from a node that has not heard of the death does not bring it back.
    const [{ value } = { value: new Uint8Array(0) }] = rooms.nodes.get(id(2))?.list(space, rooms.nowMs) ?? []
    const updates = [{ node: id(2), agent: 'cyd', version: 2 ** 50, leftMs: 9_000, value: encodeValue(2) }]
    expect(value.length).toBeGreaterThan(0)
    rooms.feed(id(1), { kind: 'message', from: id(0), frame: { kind: 'presence', space, updates } })
    expect(rooms.seen(1)).toEqual(['ann@0 1'])
    rooms.start(id(0))
    rooms.feed(id(1), { kind: 'linked', node: id(0), epoch: 'b' })
    expect(rooms.seen(1)).toEqual([])
  })

  test('[PR2] a restarted node withdraws the updates of its earlier run when it hears them', () => {
    const rooms = new Rooms(3)
    rooms.set(0, 'ann', 1)
    rooms.nowMs -= 60_000
    rooms.start(id(0))
    rooms.set(0, 'bob', 2, 120_000)
    rooms.nowMs += 60_000
    rooms.pass(12_000)
    for (const at of [0, 1, 2]) expect(rooms.seen(at), `${at}`).toEqual(['bob@0 2'])
  })

  test('[PR3] two nodes without a link see each other, and so does a node that joins later', () => {
    const rooms = new Rooms(4)
    rooms.cut.add([id(0), id(3)].sort().join(' '))
    rooms.set(0, 'ann', 1)
    rooms.pass(16_000)
    expect(rooms.seen(3)).toEqual(['ann@0 1'])
    rooms.set(3, 'dan', 4)
    rooms.start(id(4))
    for (const at of [0, 1, 2, 3]) rooms.feed(id(at), { kind: 'holds', node: id(4), spaces })
    expect(rooms.seen(4)).toEqual(['ann@0 1', 'dan@3 4'])
  })

  test('[PR3] two nodes without a link see each other even with a thousand agents each', { tags: 'nightly' }, () => {
    const rooms = new Rooms(3)
    rooms.cut.add([id(0), id(1)].sort().join(' '))
    const agents = Array.from({ length: 1_000 }, (_, at) => `agent-${at}`)
    for (let second = 0; second < 120; second++) {
      const some = agents.slice(100 * (second % 10), 100 * (second % 10) + 100)
      for (const at of [0, 1, 2]) for (const agent of some) rooms.set(at, agent, 1)
      rooms.pass(1_000)
      if (second > 40) expect([rooms.seen(0).length, rooms.seen(1).length], `${second}`).toEqual([3_000, 3_000])
    }
  })

  test('[PR4] updates are sent at most every 100 ms, with only the newest of each agent', () => {
    const rooms = new Rooms(2)
    for (let step = 0; step < 1_000; step++) {
      rooms.set(0, 'ann', step)
      rooms.set(0, 'bob', -step)
      rooms.pass(1)
    }
    rooms.pass(200)
    expect(rooms.frames).toBeLessThanOrEqual(12)
    expect(rooms.seen(1)).toEqual(['ann@0 999', 'bob@0 -999'])
  })

  test('[PR4] agents beyond the limit are rejected, from peers as well', () => {
    const rooms = new Rooms(2)
    const node = rooms.nodes.get(id(0)) as Presence
    const value = encodeValue(1)
    const updates = Array.from({ length: limits.presences + 10 }, (_, at) => ({
      node: id(1),
      agent: `agent-${at}`,
      version: 1,
      leftMs: 60_000,
      value,
    }))
    for (let at = 0; at < updates.length; at += 1000) {
      const frame: PresenceFrame = { kind: 'presence', space, updates: updates.slice(at, at + 1000) }
      rooms.feed(id(0), { kind: 'message', from: id(1), frame })
    }
    expect(node.list(space, rooms.nowMs)).toHaveLength(limits.presences)
    expect(node.hasRoom(space, 'ann', 1)).toBe(false)
    rooms.pass(61_000)
    expect(node.hasRoom(space, 'ann', 1)).toBe(true)
    expect(node.hasRoom(space, 'ann', limits.presencesBytes + 1)).toBe(false)
  })

  test('[PR4] withdrawn agents do not count against the limit for new ones', () => {
    const rooms = new Rooms(2)
    for (let at = 0; at < 1.2 * limits.presences; at++) {
      rooms.set(0, `agent-${at}`, at, limits.presenceMs)
      if (at >= 10) rooms.set(0, `agent-${at - 10}`, undefined)
      rooms.pass(10)
    }
    rooms.pass(200)
    for (const at of [0, 1]) expect(rooms.seen(at)).toHaveLength(10)
  })

  test('[PR1] a forged version near the maximum does not make this node send invalid updates', () => {
    const rooms = new Rooms(3)
    rooms.set(0, 'ann', 1)
    for (const version of [Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER - 1, 2 ** 52 - 1]) {
      const update = { node: id(0), agent: 'ann', version, leftMs: 1_000, value: encodeValue('false') }
      for (const at of [0, 1]) {
        rooms.feed(id(at), {
          kind: 'message',
          from: id(2),
          frame: { kind: 'presence', space, updates: [update] },
        })
      }
      // The codec accepts all frames that follow.
      for (let more = 0; more < 5; more++) {
        rooms.pass(200)
        rooms.set(0, 'ann', more)
      }
      expect(rooms.seen(0)).toEqual(['ann@0 4'])
    }
    // The forged update expires like any other.
    rooms.pass(2_000)
    rooms.set(0, 'ann', 'back')
    rooms.pass(200)
    for (const at of [0, 1, 2]) expect(rooms.seen(at)).toEqual(['ann@0 "back"'])
  })
})
