/** Contexts behave like plain maps. Their size on disk grows with what is new, not with the square of the number of origins. */
import { describe, expect, test, vi } from 'vitest'
import { prng } from '../../base/prng.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import { register } from '../../crdt/types/register.ts'
import { decodePacket, encodePacket } from '../../wire/codec.ts'
import type { SnapshotBegin } from '../../wire/frame-types.ts'
import { OriginContext } from './context-anchors.ts'
import { Context } from './causal-context.ts'
import type { Replica } from '../replica.ts'
import { spaceRange, table, tableRange } from '../rows/row-keys.ts'
import { MapRows, commit, openReplica, rowsIn } from '../../../test/support/replica/rows.test-kit.ts'
import type { Space } from '../space.ts'
import { headOf, positionsOf } from './origin-position-codec.ts'
import { seeds } from '../../../test/support/random-runs.ts'

const nowMs = 1_800_000_000_000
const nodes = ['aaaaaaaaaaaaaaaa', 'bbbbbbbbbbbbbbbb', 'cccccccccccccccc']

function put(replica: Replica, space: Space, key: string, value: unknown): void {
  const operation = register.operations['set'] as NonNullable<(typeof register.operations)['set']>
  replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
    change.run(space.entry(key), register, operation, { value }),
  )
}

/** Sends everything that the other replica is missing. */
function pull(replica: Replica, space: Space, from: Space): void {
  const lacking = [...from.logs.values()].flatMap((log) => {
    const first = (space.vector.get(log.origin) ?? 0) + 1
    return Array.from({ length: Math.max(0, log.seq - first + 1) }, (_, at) => ({ log, seq: first + at }))
  })
  for (const { log, seq } of lacking) {
    const { body, localSeq } = log.entry(seq) as { body: Uint8Array; localSeq: number }
    expect(localSeq).toBeGreaterThan(0)
    replica.receive(space, { origin: log.origin, seq }, body.slice(), nowMs)
  }
}

/** What each origin had seen, read from the deltas themselves. */
function byDefinition(space: Space): Map<OriginId, Map<OriginId, number>> {
  const all = new Map<OriginId, Map<OriginId, number>>()
  for (const log of space.logs.values()) {
    const seen = new Map<OriginId, number>()
    all.set(log.origin, seen)
    for (let seq = 1; seq <= log.seq; seq++) {
      const { context } = decodeDelta(log.origin, seq, log.entry(seq)?.body as Uint8Array)
      for (const dot of context) seen.set(dot.origin, Math.max(dot.seq, seen.get(dot.origin) ?? 0))
    }
  }
  return all
}

function expectContexts(space: Space, wanted: ReadonlyMap<OriginId, ReadonlyMap<OriginId, number>>): void {
  for (const [origin, seen] of wanted) {
    const context = space.logs.get(origin)?.context
    const whole = Array.from(context?.whole() ?? [], ([number, seq]) => [space.origins.nameOf(number), seq] as const)
    expect(new Map(whole)).toEqual(seen)
    for (const other of wanted.keys()) expect(context?.get(other)).toBe(seen.get(other))
  }
}

/** Nodes are opened, read, write and close again and again. Some pull from others, and some do not. */
function history(opens: number, seed: number): MapRows[] {
  const random = prng(seed)
  const disks = nodes.map(() => new MapRows())
  for (let i = 0; i < opens; i++) {
    const at = random.below(nodes.length)
    const rows = disks[at] as MapRows
    const replica = openReplica(rows, nodes[at] as string)
    const space = replica.open('s')
    for (const other of disks) {
      if (other !== rows && random.chance(0.5)) pull(replica, space, openReplica(other, 'dddddddddddddddd').open('s'))
      put(replica, space, `k${random.below(5)}`, i)
      if (random.chance(0.5)) commit(replica, rows)
    }
    commit(replica, rows)
  }
  return disks
}

function bytesOf(rows: MapRows): number {
  return [table.writer, table.context]
    .flatMap((each) => rows.list(tableRange(each)))
    .reduce((sum, [, row]) => sum + row.length, 0)
}

describe('contexts of many origins', () => {
  test('[R18] after any number of restarts they equal what the deltas say', () => {
    for (const seed of seeds(1, 3)) {
      for (const rows of history(90, seed)) {
        const space = openReplica(rows, 'dddddddddddddddd').open('s')
        expect(space.logs.size).toBeGreaterThan(30)
        expectContexts(space, byDefinition(space))
        expect(rowsIn(rows, table.context)).toBeGreaterThan(20)
      }
    }
  })

  test('[R18] their rows grow with what is new, not with everything that was seen', () => {
    const [rows] = [new MapRows()]
    const bytes: number[] = []
    for (let i = 1; i <= 200; i++) {
      const replica = openReplica(rows, nodes[0] as string)
      put(replica, replica.open('s'), 'k', i)
      commit(replica, rows)
      if (i % 100 === 0) bytes.push(bytesOf(rows))
    }
    const [half = 0, whole = 0] = bytes
    expect(whole).toBeLessThan(2.2 * half)
    expect(whole).toBeLessThan(200 * 64)
  })

  test('[R18] a new replica stores them as differences from each other', () => {
    const from = openReplica(new MapRows())
    for (let i = 0; i < 300; i++) {
      from.renew(i.toString(16).padStart(16, '0'))
      put(from, from.open('s'), 'k', i)
    }
    const { positions } = from.open('s').state()
    const into = openReplica(new MapRows(), 'eeeeeeeeeeeeeeee').open('s')
    for (const { origin } of positions) into.origins.numberOf(origin)
    const compared = vi.spyOn(Context.prototype, 'changesTo')
    into.history.raise(positions)
    const differences = compared.mock.results.map(({ value }) => (value as readonly unknown[]).length)
    expect(differences.reduce((sum, some) => sum + some, 0)).toBeLessThan(10 * positions.length)
    compared.mockRestore()
    expect(Array.from(into.state().positions, ({ context }) => context.size)).toEqual(positions.map((_, at) => at))
  })

  test('[R18] a long-lived origin writes few changes for each delta while others come and go, and forgets none', () => {
    const rows = new MapRows()
    const stays = openReplica(rows, nodes[0] as string)
    const comes = openReplica(new MapRows(), nodes[1] as string)
    const [space, theirs] = [stays.open('s'), comes.open('s')]
    const written: number[] = []
    put(stays, space, 'own', 0)
    for (let i = 1; i <= 500; i++) {
      comes.renew(i.toString(16).padStart(16, '0'))
      put(comes, theirs, `k${i}`, i)
      const { origin } = comes
      stays.receive(space, { origin, seq: 1 }, theirs.logs.get(origin)?.entry(1)?.body.slice() as Uint8Array, nowMs)
      if (i % 10 !== 0) continue
      put(stays, space, 'own', i)
      commit(stays, rows)
      written.push(Math.max(...rows.list(tableRange(table.writer)).map(([, row]) => row.length)))
    }
    expect(Math.max(...written)).toBeLessThan(1200)
    const seen = byDefinition(space).get(stays.origin) as Map<OriginId, number>
    expect(seen.size).toBe(500)
    expectContexts(openReplica(rows, 'dddddddddddddddd').open('s'), new Map([[stays.origin, seen]]))
  })

  test('[R18] finding what an origin had not seen compares only the differences', () => {
    const asked = vi.spyOn(OriginContext.prototype, 'get')
    for (const rows of history(90, 5)) {
      const space = openReplica(rows, 'dddddddddddddddd').open('s')
      let [differing, looks] = [0, 0]
      for (const [origin, seen] of byDefinition(space)) {
        const unseen = [...space.vector].filter(([other, seq]) => other !== origin && seq > (seen.get(other) ?? 0))
        asked.mockClear()
        const found = space.history.unseenBy(origin)
        looks += asked.mock.calls.length
        differing += unseen.length
        expect(new Map(found)).toEqual(new Map(unseen.map(([other]) => [other, (seen.get(other) ?? 0) + 1])))
      }
      expect(looks).toBeLessThan(differing + 17 * space.logs.size)
    }
    asked.mockRestore()
  })

  test('[R18] a snapshot encodes them as differences, and they arrive unchanged', () => {
    const [rows] = history(120, 4)
    const from = openReplica(rows as MapRows, 'dddddddddddddddd').open('s')
    const { positions } = from.state()
    const heads = positions.map((stand, at) => headOf(from, stand, positions[at - 1]?.context))
    const offer: SnapshotBegin = {
      kind: 'snapshot-begin',
      space: from.id,
      session: 1,
      heads,
      ranges: new Uint8Array(0),
      count: 0,
      root: new Uint8Array(16),
    }
    const packet = encodePacket([offer])
    expect(packet.length).toBeLessThan(120 * positions.length)
    const [arrived] = decodePacket(packet.slice()).frames as [SnapshotBegin]
    const disk = new MapRows()
    const replica = openReplica(disk, 'eeeeeeeeeeeeeeee')
    const into = replica.open('s')
    // The other replica numbers its origins differently.
    into.origins.numberOf('f'.repeat(32) as OriginId)
    replica.merge(into, nowMs, arrived.heads, () => into.history.raise(positionsOf(into, [arrived.heads])))
    const wanted = byDefinition(from)
    expectContexts(into, wanted)
    commit(replica, disk)
    expectContexts(openReplica(disk, 'eeeeeeeeeeeeeeee').open('s'), wanted)
  })

  test('[R18] unused anchors are deleted at the next start', () => {
    const [rows = new MapRows()] = history(90, 5)
    const replica = openReplica(rows, nodes[0] as string)
    const space = replica.open('s')
    const many = rowsIn(rows, table.context)
    // Also anchors that other anchors build on.
    const gone = [...space.logs.keys()].filter((_, at) => at % 2 === 0)
    replica.merge(space, nowMs, [], () => gone.forEach((origin) => space.history.dropHead(origin)))
    commit(replica, rows)
    const again = openReplica(rows, nodes[0] as string)
    const left = again.open('s')
    put(again, left, 'k', 'x')
    commit(again, rows)
    expect(rowsIn(rows, table.context)).toBeLessThan(many)
    const kept = byDefinition(left)
    expect(kept.size).toBe(space.logs.size + 1)
    expectContexts(openReplica(rows, nodes[0] as string).open('s'), kept)
  })

  test('[R18] no context builds on a deleted anchor', () => {
    const [rows = new MapRows()] = history(90, 5)
    const replica = openReplica(rows, nodes[0] as string)
    const space = replica.open('s')
    const newest = [...space.logs.values()].sort((a, b) => b.context.anchor.id - a.context.anchor.id)
    replica.merge(space, nowMs, [], () => newest.slice(0, 12).forEach(({ origin }) => space.history.dropHead(origin)))
    commit(replica, rows)
    put(replica, space, 'k', 'x')
    commit(replica, rows)
    const again = openReplica(rows, nodes[0] as string).open('s')
    expect(again.logs.get(replica.origin)?.context.whole().size).toBe(space.logs.size - 1)
  })

  test('[R18] an anchor that is created and left within the first batch does not build on a deleted one', () => {
    const [rows = new MapRows()] = history(90, 5)
    const replica = openReplica(rows, nodes[0] as string)
    const space = replica.open('s')
    const newest = [...space.logs.values()].sort((a, b) => b.context.anchor.id - a.context.anchor.id)
    put(replica, space, 'k', 'x')
    const dropped = [...newest.slice(0, 12).map(({ origin }) => origin), replica.origin]
    replica.merge(space, nowMs, [], () => dropped.forEach((origin) => space.history.dropHead(origin)))
    commit(replica, rows)
    const again = openReplica(rows, nodes[0] as string).open('s')
    expect(again.logs.size).toBe(space.logs.size)
  })

  test('[R18] the remaining rows of a deleted space do not prevent a start', () => {
    const [rows = new MapRows()] = history(90, 5)
    const replica = openReplica(rows, nodes[0] as string)
    const number = replica.open('s').number
    replica.deleteSpace('s')
    commit(replica, rows)
    for (const each of [table.writer, table.log, table.context]) {
      for (const [key] of rows.list(spaceRange(each, number))) {
        replica.remove(key)
        commit(replica, rows)
        if (each !== table.context) continue
        expect(openReplica(rows, nodes[0] as string).find('s')).toBe(undefined)
      }
    }
    expect(openReplica(rows, nodes[0] as string).open('s').generation).toBe(2)
  })
})
