/**
 * The laws that every type in the table must obey. Each runs over random histories. A failure names the seed and the
 * number of steps, shrunk, which is enough to reproduce it.
 */
import { unpack } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import { toHex } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import { prng, type Prng } from '../base/prng.ts'
import type { Value } from '../base/encoding/value.ts'
import { pathOf, pathValue } from './cell-model-and-merge.ts'
import { decodeDelta, encodeDelta, type CellWrite, type Delta } from './delta.ts'
import type { Dot } from './version-vector.ts'
import { State } from '../../test/support/crdt/state.test-model.ts'
import type { CrdtType, Reading } from './crdt-type-interface.ts'
import { types, typeOf } from './types/all-types.ts'
import {
  History,
  entryKey,
  inAnyOrder,
  origin,
  type Outcome,
  type Plan,
  type Replica,
} from '../../test/support/crdt/history.test-model.ts'
import { twins } from '../../test/support/crdt/twins.test-model.ts'
import { anyValue } from '../../packages/testing/sim/crdt-workload.ts'
import { fc } from '../../test/support/fast-check.ts'
import { sized } from '../../test/support/random-runs.ts'

const runs = sized(8, 200)

/** Evaluates the lazy part of a reading, so that readings can be compared. */
function evaluated(reading: Reading<unknown>): unknown {
  return { ...reading, roots: reading.roots?.() }
}

async function forAll(law: (plan: Plan) => void, numRuns: number = runs): Promise<void> {
  const plans = fc.record({ seed: fc.integer(), steps: fc.integer({ min: 1, max: 30 }), restarts: fc.boolean() })
  const property = fc.property(plans, ({ seed, steps, restarts }) => law({ seed, steps, restarts, deletes: !restarts }))
  await fc.assert(property, { numRuns })
}

/** Whether an operation changes nothing when it is repeated in the same millisecond. */
function isRepeatable({ name, repeatable, mergesWithin }: CrdtType): boolean {
  return name === 'claim' || (repeatable === true && mergesWithin !== true)
}

const join = (...states: readonly State[]): State => {
  const joined = new State()
  for (const state of states) joined.merge(state)
  return joined
}

const families: readonly (readonly [name: string, types: readonly CrdtType[]])[] = [
  ...types.map((type) => [type.name, [type]] as const),
  ['several types under one key', types],
]

const lost = (dot: Dot, value: unknown): readonly [dot: string, value: string] => [
  `${dot.origin} ${dot.seq}`,
  toHex(encodeValue(value)),
]

/** Losses of one delta in several places have no defined order, so sort them. */
function inOneOrder(found: readonly (readonly [dot: string, value: string])[]): readonly (readonly [string, string])[] {
  return found.toSorted(([dotA, a], [dotB, b]) => (dotA === dotB ? (a < b ? -1 : 1) : 0))
}

describe.each(families)('%s', (_name, members) => {
  test('merge is commutative, associative and idempotent', async () => {
    await forAll((plan) => {
      const [a, b, c] = new History(plan, members).replicas.map(({ state }) => state) as [State, State, State]
      const whole = join(a, b, c).encode()
      expect(join(b, a).encode()).toEqual(join(a, b).encode())
      expect(join(join(a, b), c).encode()).toEqual(whole)
      expect(join(a, join(b, c)).encode()).toEqual(whole)
      expect(join(c, b, a).encode()).toEqual(whole)
      expect(join(a, a).encode()).toEqual(a.encode())
      expect(join(a, b, a, b).encode()).toEqual(join(a, b).encode())
    })
  })

  test('deltas in any causal order, some of them twice, give the same state as merging the replicas', async () => {
    await forAll((plan) => {
      const history = new History(plan, members)
      const merged = join(...history.replicas.map(({ state }) => state)).encode()
      const chance = prng(plan.seed ^ 1)
      expect(inAnyOrder(history.deltas, chance).encode()).toEqual(merged)
      const [first] = history.replicas
      expect(inAnyOrder(first?.deltas ?? [], chance).encode()).toEqual(first?.state.encode())
      history.settle()
      for (const { state } of history.replicas) expect(state.encode()).toEqual(merged)
    })
  })

  test('a state round-trips through its bytes, which are canonical and plain MessagePack', async () => {
    await forAll((plan) => {
      for (const { state } of new History(plan, members).replicas) {
        const bytes = state.encode()
        const decoded = State.decode(bytes)
        expect(decoded.encode()).toEqual(bytes)
        expect(decoded.vector).toEqual(state.vector)
        for (const type of members) {
          const read = type.read(decoded.entry(entryKey).cells(type.id))
          expect(evaluated(read)).toEqual(evaluated(type.read(state.entry(entryKey).cells(type.id))))
        }
        // Copy the bytes, because msgpackr attaches a view of its own to its input.
        expect(encodeValue(unpack(bytes.slice()))).toEqual(bytes)
        expect(encodeValue(decodeValue(bytes))).toEqual(bytes)
      }
    })
  })

  test('a single sibling has no concurrent values unless its type merges within, and isContested agrees with a full read', async () => {
    await forAll((plan) => {
      for (const { state } of new History(plan, members).replicas) {
        for (const type of members) {
          const cells = state.entry(entryKey).cells(type.id)
          const count = [...cells.all()].reduce((sum, [, siblings]) => sum + siblings.length, 0)
          const { concurrent } = type.read(cells)
          if (count === 1 && type.mergesWithin !== true) expect(concurrent).toEqual([])
          if (type.isContested !== undefined) expect(type.isContested(cells)).toBe(concurrent.length > 0)
        }
      }
    })
  })

  test('removed entries do not return by merging anything that the remover had seen', async () => {
    await forAll((plan) => {
      const history = new History(plan, members)
      const past = history.replicas.map(({ state }) => state.clone())
      history.settle()
      const before = history.replicas[0]?.state as State
      const after = before.clone()
      const write = { origin: origin(9, 9), time: 2 ** 40 }
      try {
        after.delete(write, entryKey, typeOf)
      } catch {
        // A type that rejects deletion must change nothing.
        expect(after.encode()).toEqual(before.encode())
      }
      for (const type of members) {
        if (type.delete === undefined && !members.some((member) => member.delete !== undefined)) {
          expect(after.entry(entryKey).cells(type.id).empty).toBe(true)
        }
      }
      for (const earlier of [...past, before]) {
        expect(join(after, earlier).encode()).toEqual(after.encode())
        expect(join(earlier, after).encode()).toEqual(after.encode())
      }
      expect(after.clone().delete({ ...write, time: write.time + 1 }, 'another key', typeOf)).toBeUndefined()
    })
  })

  test('an operation yields a delta exactly if it changes the state', async () => {
    await forAll((plan) => {
      new History(
        {
          ...plan,
          each: ({ replica, event, delta, rejected, before }) => {
            const { state } = replica
            if (delta === undefined) {
              expect(state.encode()).toEqual(before)
              return
            }
            expect(state.encode()).not.toEqual(before)
            expect(rejected).toBeUndefined()
            const again = { origin: event.origin, time: replica.clock.last + 1, nowMs: event.nowMs, agent: event.agent }
            const name = event.operation
            const [type] = members
            if (name === 'delete entry') expect(state.clone().delete(again, entryKey, typeOf)).toBeUndefined()
            else if (members.length === 1 && type && name === 'acquire') {
              expect(() => state.clone().local(again, entryKey, type, name, event.args)).toThrow('held by')
            } else if (members.length === 1 && type && isRepeatable(type)) {
              expect(state.clone().local(again, entryKey, type, name, event.args).delta).toBeUndefined()
            }
          },
        },
        members,
      )
    })
  })
})

/** Replaces parts of a value, in canonical form, as a faulty peer might. */
function spoiled(value: Value, chance: Prng): unknown {
  if (chance.chance(0.3)) return anyValue(chance)
  if (value instanceof Uint8Array)
    return chance.chance(0.5) ? value.slice(1) : value.map((byte) => byte ^ chance.below(256))
  if (Array.isArray(value)) {
    const items = value.map((item: Value) => (chance.chance(0.4) ? spoiled(item, chance) : item))
    return chance.chance(0.3) ? items.slice(1) : items
  }
  if (typeof value === 'object' && value !== null) {
    return Object.fromEntries(
      Object.entries(value).map(([name, item]) => [name, chance.chance(0.4) ? spoiled(item, chance) : item]),
    )
  }
  return typeof value === 'number' ? chance.pick([-value, value + 0.5, 2 ** 53, value - 1]) : anyValue(chance)
}

/** A delta that a faulty peer crafted on top of a state. */
function nonsense(state: State, type: CrdtType, chance: Prng): Delta {
  const writes: CellWrite[] = []
  const paths = new Set<string>()
  const live = [...state.entry(entryKey).cells(type.id).all()]
  for (let left = 1 + chance.below(4); left > 0; left--) {
    const cell = live.length > 0 ? chance.pick(live) : undefined
    const sibling = cell?.[1][0]
    const path =
      chance.chance(0.5) && cell ? cell[0] : pathOf(cell ? spoiled(pathValue(cell[0]), chance) : anyValue(chance))
    if (paths.has(path) || path.length > limits.pathBytes) continue
    paths.add(path)
    const value = encodeValue(sibling ? spoiled(decodeValue(sibling.value), chance) : anyValue(chance)).slice()
    writes.push({ key: entryKey, type: type.id, path, value, expires: 0, supersedes: [] })
  }
  const faulty = origin(0xbad, 1)
  const seq = (state.vector.get(faulty) ?? 0) + 1
  const time = 5_000 * 2048 + chance.below(100_000)
  const context = state.contextOf(faulty)
  const body = { time, prevHashHigh: 0, prevHashLow: 0, context, agent: 'x', reason: undefined, clears: [], writes }
  return decodeDelta(faulty, seq, encodeDelta({ origin: faulty, seq, ...body }))
}

describe.each(types.map((type) => [type.name, type] as const))('%s', (name, type) => {
  test('the histories contain every operation, with an effect unless it is a fence', () => {
    const missing = new Set(Object.keys(type.operations))
    const each = ({ event: { operation }, delta, rejected }: Outcome): void => {
      const isFence = type.operations[operation]?.conditional === 'fence'
      if (isFence) expect(delta).toBeUndefined()
      if (isFence ? rejected === undefined : delta !== undefined) missing.delete(operation)
    }
    for (let seed = 0; seed < 200 && missing.size > 0; seed++) new History({ seed, steps: 30, each }, [type])
    expect([...missing], 'operations to generate in crdt-workload.ts').toEqual([])
  })

  test('skips invalid cells of a faulty peer, on all replicas alike, and can still be written', async () => {
    await forAll((plan) => {
      const history = new History({ ...plan, steps: Math.min(plan.steps, 12) }, [type])
      const [replica, other] = history.replicas as [Replica, Replica]
      for (let round = 0; round < 4; round++) {
        const delta = nonsense(replica.state, type, history.chance)
        replica.state.apply(delta)
        replica.deltas.push(delta)
        replica.read(type)
        for (let writes = 0; writes < 3; writes++) history.write(replica, type)
      }
      other.merge(replica, history.events, history.worldMs)
      replica.merge(other, history.events, history.worldMs)
      expect(evaluated(other.read(type))).toEqual(evaluated(replica.read(type)))
      expect(other.state.encode()).toEqual(replica.state.encode())
    })
  })

  test('agrees with its reference model on every replica after every step', async () => {
    const twin = twins[name]
    if (twin === undefined) return
    const view = (value: unknown): unknown => (twin.view === undefined ? value : twin.view(value))
    await forAll((plan) => {
      const history = new History(
        {
          ...plan,
          omits: twin.omits,
          each: ({ replica, event, delta, answer, rejected }) => {
            if (twin.answer) expect(rejected === undefined ? answer : { rejected }).toEqual(twin.answer(event))
            const reading = replica.read(type)
            const expected = twin.read(replica.known)
            expect(view(reading.value)).toEqual(expected.value)
            const found = reading.concurrent.map(({ dot, value }) => lost(dot, value))
            expect(inOneOrder(found)).toEqual(
              inOneOrder(expected.concurrent.map((other) => lost(other.event, other.shown))),
            )
            // A suppressed write must not have been visible in the twin either.
            if (delta !== undefined || rejected !== undefined) return
            expect(twin.read(new Set([...replica.known, event])).value).toEqual(expected.value)
          },
        },
        [type],
      )
      for (const replica of history.replicas)
        expect(view(replica.read(type).value)).toEqual(twin.read(replica.known).value)
      history.settle()
      const [first] = history.replicas
      expect(view(first?.read(type).value)).toEqual(twin.read(new Set(history.events.values())).value)
    })
  })
})
