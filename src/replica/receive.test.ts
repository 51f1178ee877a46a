import { describe, expect, test, vi } from 'vitest'
import { prng } from '../base/prng.ts'
import { State } from '../../test/support/crdt/state.test-model.ts'
import { decodeDelta, encodeDelta, chainHashWords, type CellWrite, type Delta } from '../crdt/delta.ts'
import type { Dot, OriginId } from '../crdt/version-vector.ts'
import { set } from '../crdt/types/set.ts'
import { register } from '../crdt/types/register.ts'
import { missingDeltas } from './log/missing-deltas.ts'
import type { ReceiveOutcome, Replica } from './replica.ts'
import type { Space } from './space.ts'
import { MapRows, bodyOf, commit, faults, openReplica } from '../../test/support/replica/rows.test-kit.ts'
import { maxCausalBufferDeltas } from './log/causal-buffer.ts'

const nowMs = 1_800_000_000_000

function put(replica: Replica, space: Space, key: string, value: unknown): Dot {
  const operation = register.operations['set']
  if (operation === undefined) throw new Error('no set')
  const { dot } = replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
    change.run(space.entry(key), register, operation, { value }),
  )
  if (dot === undefined) throw new Error('nothing was written')
  return dot
}

function give(from: Space, to: Replica, into: Space, dot: Dot): ReceiveOutcome {
  return to.receive(into, dot, bodyOf(from, dot.origin, dot.seq), nowMs)
}

function value(space: Space, key: string): unknown {
  return register.read(space.entry(key).cells(register.id)).value
}

function pair(): [Replica, Space, Replica, Space] {
  const [one, two] = [openReplica(new MapRows(), 'aaaaaaaaaaaaaaaa'), openReplica(new MapRows(), 'bbbbbbbbbbbbbbbb')]
  return [one, one.open('s'), two, two.open('s')]
}

describe('the causal buffer', () => {
  test('[R13] a delta that arrives early is applied once its predecessors are there', () => {
    const [one, x, two, y] = pair()
    const three = openReplica(new MapRows(), 'cccccccccccccccc')
    const z = three.open('s')
    const first = put(one, x, 'k', 1)
    const second = put(one, x, 'k', 2)
    expect([give(x, two, y, first), give(x, two, y, second)]).toEqual(['applied', 'applied'])
    const answer = put(two, y, 'k', 3)
    // In reverse order: the reply follows both, and has another origin.
    expect(give(y, three, z, answer)).toBe('held')
    expect(give(x, three, z, second)).toBe('held')
    expect(give(x, three, z, second)).toBe('known')
    expect(value(z, 'k')).toBeUndefined()
    expect(give(x, three, z, first)).toBe('applied')
    expect(value(z, 'k')).toBe(3)
    expect(z.causalBuffer.size).toBe(0)
    expect(z.history.contextDigest()).toEqual(y.history.contextDigest())
  })

  test('[R13] a buffered delta does not keep its packet in memory', () => {
    const [one, x, two, y] = pair()
    const [first, second] = [put(one, x, 'k', 'first'), put(one, x, 'k', 'second')]
    const packet = new Uint8Array(10_000)
    const body = bodyOf(x, second.origin, second.seq)
    packet.set(body, 5000)
    expect(two.receive(y, second, packet.subarray(5000, 5000 + body.length), nowMs)).toBe('held')
    packet.fill(0)
    give(x, two, y, first)
    expect(value(y, 'k')).toBe('second')
  })

  test('[R13] in any order, with losses and duplicates, everything is applied in the end, and nothing twice', () => {
    const random = prng(7)
    for (let round = 0; round < 20; round++) {
      const [one, x, two, y] = pair()
      const all: [Space, Dot][] = []
      for (let i = 0; i < 30; i++) {
        if (random.chance(0.5)) all.push([x, put(one, x, `k${random.below(3)}`, i)])
        else all.push([y, put(two, y, `k${random.below(3)}`, i)])
        for (const [space, dot] of all)
          if (random.chance(0.1)) give(space, space === x ? two : one, space === x ? y : x, dot)
      }
      const three = openReplica(new MapRows(), 'cccccccccccccccc')
      const z = three.open('s')
      const left = [...all]
      for (let step = 0; left.length > 0; step++) {
        const at = random.below(left.length)
        const [space, dot] = left[at] as [Space, Dot]
        if (random.chance(0.3)) continue
        if (random.chance(0.7)) left.splice(at, 1)
        give(space, three, z, dot)
        expect(step).toBeLessThan(10_000)
      }
      expect(z.causalBuffer.size).toBe(0)
      expect([...z.vector.values()].reduce((a, b) => a + b, 0)).toBe(30)
    }
  })

  test('[R13] the causal buffer is bounded over all spaces, and a delta that did not fit can be received again', () => {
    const [one, x, two, y] = pair()
    const dots = Array.from({ length: maxCausalBufferDeltas + 2 }, (_, i) => put(one, x, 'k', i))
    for (const dot of dots.slice(1, -1)) expect(give(x, two, y, dot)).toBe('held')
    const last = dots.at(-1) as Dot
    expect(give(x, two, y, last)).toBe('full')
    expect(give(x, two, y, dots[0] as Dot)).toBe('applied')
    expect(give(x, two, y, last)).toBe('applied')
    expect(value(y, 'k')).toBe(dots.length - 1)
  })

  test('[R13] a delta whose predecessors never arrive is dropped and reported', () => {
    const [one, x, two, y] = pair()
    put(one, x, 'k', 1)
    const second = put(one, x, 'k', 2)
    give(x, two, y, second)
    expect(y.causalBuffer.drop(nowMs - 1)).toEqual([])
    expect(y.causalBuffer.drop(nowMs)).toEqual([second])
    expect(y.causalBuffer.size).toBe(0)
  })
})

test('[C4.7] a later delta was applied over a gap, or twice by two routes (Automerge, Akka): it waits, and counts once', () => {
  const [one, x, two, y] = pair()
  const dots = [1, 2, 3].map((value) => put(one, x, 'k', value))
  expect(give(x, two, y, dots[2] as Dot)).toBe('held')
  expect([y.vector.size, value(y, 'k')]).toEqual([0, undefined])
  // A request meanwhile starts at the gap, and brings the waiting delta again.
  for (const { origin, seq, bodies } of missingDeltas(x, y.vector, 1e9).runs) {
    const received = bodies.map((body, at) => two.receive(y, { origin, seq: seq + at }, body, nowMs))
    expect(received).toEqual(['applied', 'applied', 'known'])
  }
  expect([[...y.vector], value(y, 'k')]).toEqual([[[one.origin, 3]], 3])
})

test('[C4.19] one lost message let a cloud of dots grow without end, and peers were told about it: it is bounded and local', () => {
  const [one, x, two, y] = pair()
  const digest = y.history.contextDigest()
  const dots = Array.from({ length: maxCausalBufferDeltas + 50 }, (_, i) => put(one, x, 'k', i))
  for (const dot of dots.slice(1)) give(x, two, y, dot)
  expect(y.causalBuffer.size).toBe(maxCausalBufferDeltas)
  expect([y.vector.size, y.history.contextDigest()]).toEqual([0, digest])
  expect(missingDeltas(y, new Map(), 1e9).runs).toEqual([])
  give(x, two, y, dots[0] as Dot)
  expect([...y.vector]).toEqual([[one.origin, maxCausalBufferDeltas + 1]])
})

describe('void deltas', () => {
  const foreign = 'f'.repeat(32) as OriginId
  const write = (more: Partial<CellWrite>): CellWrite => ({
    key: 'k',
    type: register.id,
    path: '\xc0',
    value: new Uint8Array([1]),
    expires: 0,
    supersedes: [],
    ...more,
  })
  const cases: [string, (own: OriginId) => Partial<Delta>][] = [
    [
      'supersedes a dot that its writer had not seen',
      () => ({ writes: [write({ supersedes: [{ origin: foreign, seq: 1 }] })] }),
    ],
    [
      'supersedes a later dot of its own',
      (own) => ({
        writes: [
          write({
            supersedes: [
              { origin: own, seq: 1 },
              { origin: own, seq: 9 },
            ],
          }),
        ],
      }),
    ],
    [
      'keeps what it had not seen',
      () => ({ clears: [{ key: 'k', type: 0, keep: [{ origin: foreign, seq: 1 }] }], writes: [] }),
    ],
    ['names its own origin as seen', (own) => ({ context: [{ origin: own, seq: 1 }] })],
  ]

  test.each(cases)('[R14] a delta that %s advances vector and chain, and changes no cell', (_, make) => {
    const [one, x, two, y] = pair()
    give(x, two, y, put(one, x, 'k', 'kept'))
    const root = [...y.tree.root]
    const before = y.history.contextDigest()
    const events: unknown[] = []
    const rows = new MapRows()
    const three = openReplica(rows, 'cccccccccccccccc', {
      changed: (change) => {
        if (change.kind === 'applied') events.push(change.fault)
      },
    })
    const z = three.open('s')
    give(x, three, z, { origin: one.origin, seq: 1 })
    const { origin } = one
    const forged = encodeDelta({
      origin,
      seq: 2,
      time: 2 ** 40,
      ...chainHashWords(y.history.chainOf(origin)),
      context: [],
      agent: 'a',
      reason: undefined,
      clears: [],
      writes: [write({})],
      ...make(origin),
    }).slice()
    expect(two.receive(y, { origin, seq: 2 }, forged, nowMs)).toBe('applied')
    expect(three.receive(z, { origin, seq: 2 }, forged, nowMs)).toBe('applied')
    expect([...y.tree.root]).toEqual(root)
    expect(y.history.contextDigest()).not.toEqual(before)
    expect(y.history.contextDigest()).toEqual(z.history.contextDigest())
    expect(events).toEqual([undefined, expect.any(String)])
    commit(three, rows)
    expect(faults(rows, z)).toEqual([])
    // The reference implementation agrees.
    const state = new State()
    state.apply(decodeDelta(origin, 1, bodyOf(x, origin, 1)))
    const cells = [...state.cells()]
    state.apply(decodeDelta(origin, 2, forged))
    expect([...state.cells()]).toEqual(cells)
    expect(state.vector.get(origin)).toBe(2)
  })
})

describe('reports to peers', () => {
  test('[R15] only what is on disk counts as durable', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    const { origin } = replica
    put(replica, space, 'k', 1)
    expect(space.history.durableVector()).toEqual(new Map())
    const batch = replica.takeBatch(rows)
    put(replica, space, 'k', 2)
    expect(space.history.durableVector()).toEqual(new Map())
    replica.stored(batch)
    // The redo log has the second write, but only a checkpoint counts.
    replica.redo.logged(replica.redo.count, true)
    expect(space.history.durableVector()).toEqual(new Map([[origin, 1]]))
    replica.stored(replica.takeBatch(rows))
    put(replica, space, 'k', 3)
    expect(space.history.durableVector()).toEqual(new Map([[origin, 2]]))
    expect(openReplica(rows).open('s').history.durableVector()).toEqual(new Map([[origin, 2]]))
  })

  test('[R16] missing deltas are sent in causal order, wherever the chunks end', () => {
    const random = prng(3)
    for (const maxBytes of [1, 100, 1000, 1e9]) {
      const rows = new MapRows()
      const [, , two, y] = pair()
      const one = openReplica(rows, 'dddddddddddddddd')
      const x = one.open('s')
      for (let i = 0; i < 40; i++) {
        const dot = random.chance(0.6) ? put(one, x, 'k', i) : put(two, y, 'k', i)
        if (random.chance(0.7)) {
          const [from, to, into] = dot.origin === one.origin ? ([x, two, y] as const) : ([y, one, x] as const)
          give(from, to, into, dot)
        }
        if (i === 20) commit(one, rows)
      }
      const three = openReplica(new MapRows(), 'cccccccccccccccc')
      const z = three.open('s')
      for (let more = true, rounds = 0; more; rounds++) {
        const part = missingDeltas(x, z.vector, maxBytes)
        expect(part.below).toBe(false)
        for (const { origin, seq, bodies } of part.runs) {
          for (const [at, body] of bodies.entries()) {
            expect(three.receive(z, { origin, seq: seq + at }, body, nowMs)).toBe('applied')
          }
        }
        more = part.more
        expect(rounds).toBeLessThan(100)
      }
      expect(z.vector).toEqual(x.vector)
      expect([...z.tree.root]).toEqual([...x.tree.root])
    }
  })

  test('[R16] catch-up with many origins reads each delta only a few times, however many pieces it takes', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let i = 0; i < 200; i++) {
      replica.renew(i.toString(16).padStart(16, '0'))
      for (const key of ['k', 'l']) put(replica, space, key, i)
    }
    commit(replica, rows)
    const read = vi.spyOn(rows, 'get')
    const theirs = new Map<OriginId, number>()
    let pieces = 0
    for (let more = true; more; pieces++) {
      const part = missingDeltas(space, theirs, 5000)
      for (const { origin, seq, bodies } of part.runs) theirs.set(origin, seq + bodies.length - 1)
      more = part.more
    }
    expect(theirs).toEqual(space.vector)
    expect(pieces).toBeGreaterThan(50)
    expect(read.mock.calls.length).toBeLessThan(4 * 400)
  })

  test('[R16] pruned deltas are reported as below the log', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let i = 0; i < 600; i++) put(replica, space, 'k', i)
    commit(replica, rows)
    replica.prune(nowMs, { retentionMs: 0, retentionBytes: 0 })
    expect(missingDeltas(space, new Map(), 1e9)).toEqual({ runs: [], sizeBytes: 0, more: false, below: true })
    expect(missingDeltas(space, space.vector, 1e9).below).toBe(false)
  })
})

test('[R14] deltas that the types write themselves are never void', () => {
  const [one, x, two, y] = pair()
  const add = set.operations['add']
  const remove = set.operations['remove']
  if (add === undefined || remove === undefined) throw new Error('no operation')
  const random = prng(11)
  for (let i = 0; i < 200; i++) {
    const [replica, space] = random.chance(0.5) ? ([one, x] as const) : ([two, y] as const)
    replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry('s'), set, random.chance(0.6) ? add : remove, { values: [random.below(5)] }),
    )
    const [from, to, into] = random.chance(0.5) ? ([x, two, y] as const) : ([y, one, x] as const)
    for (const { origin, seq, bodies } of missingDeltas(from, into.vector, 1e9).runs) {
      for (const [at, body] of bodies.entries()) to.receive(into, { origin, seq: seq + at }, body, nowMs)
    }
  }
  for (const log of x.logs.values()) expect(log.seq).toBeGreaterThan(0)
})
