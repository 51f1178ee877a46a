import { describe, expect, test } from 'vitest'
import { limits } from '../base/limits.ts'
import { pathOf } from './cell-model-and-merge.ts'
import { ChangeSet, type Entry } from './change-set.ts'
import { originId, type OriginId } from './version-vector.ts'
import { State } from '../../test/support/crdt/state.test-model.ts'
import type { CrdtType } from './crdt-type-interface.ts'
import { claim } from './types/claim.ts'
import { counter } from './types/counter.ts'
import { list } from './types/list.ts'
import { record } from './types/record.ts'
import { register } from './types/register.ts'
import { set } from './types/set.ts'
import { typeOf } from './types/all-types.ts'

const [a, b] = [originId('a'.repeat(32)), originId('b'.repeat(32))]
let time = 1e12

function run(change: ChangeSet, entry: Entry, type: CrdtType, name: string, args: object, ttlMs = 0): unknown {
  return change.run(entry, type, type.operations[name]!, args as Record<string, unknown>, ttlMs)
}

function by(origin: OriginId): { origin: OriginId; time: number } {
  return { origin, time: ++time }
}

describe('a change set', () => {
  test('shows later operations what earlier ones staged, and writes each cell once', () => {
    const state = new State()
    const delta = state.transact(by(a), (change) => {
      const entry = state.entry('k')
      run(change, entry, record, 'set', { fields: { x: 1, y: { z: 2 } } })
      run(change, entry, record, 'set', { fields: { x: 2 } })
      run(change, entry, record, 'unset', { paths: ['y'] })
      expect(record.read(change.cells(entry, record)).value).toEqual({ x: 2 })
    })
    expect(delta?.writes).toHaveLength(1)
    expect(record.read(state.entry('k').cells(record.id)).value).toEqual({ x: 2 })
  })

  test('replaces all siblings of a cell from which it has already removed one', () => {
    const [state, other] = [new State(), new State()]
    state.transact(by(a), (change) => run(change, state.entry('k'), register, 'set', { value: 1 }))
    other.transact(by(b), (change) => run(change, other.entry('k'), register, 'set', { value: 2 }))
    state.merge(other)
    const entry = state.entry('k')
    state.transact(by(a), (change) => {
      change.removeSibling(entry, register.id, pathOf(null), { origin: a, seq: 1 })
      run(change, entry, register, 'set', { value: 3 })
    })
    expect(register.read(state.entry('k').cells(register.id))).toMatchObject({ value: 3, concurrent: [] })
  })

  test('whose operations cancel out yields no delta', () => {
    const state = new State()
    const delta = state.transact(by(a), (change) => {
      run(change, state.entry('k'), set, 'add', { values: ['x'] })
      run(change, state.entry('k'), set, 'remove', { values: ['x'] })
      run(change, state.entry('l'), counter, 'incr', { by: 3 })
      change.delete(state.entry('l'), typeOf)
    })
    expect(delta).toBeUndefined()
  })

  test('can delete and rewrite an entry in one delta', () => {
    const state = new State()
    state.transact(by(a), (change) => run(change, state.entry('k'), record, 'set', { fields: { old: 1 } }))
    const delta = state.transact(by(a), (change) => {
      change.delete(state.entry('k'), typeOf)
      run(change, state.entry('k'), counter, 'incr', { by: 5 })
    })
    expect(delta?.clears).toHaveLength(1)
    expect(state.entry('k').types()).toEqual([counter.id])
    expect(counter.read(state.entry('k').cells(counter.id)).value).toBe(5)
  })

  test('deletes its own writes even if a claim under the same key keeps its fence', () => {
    const [state, other] = [new State(), new State()]
    state.transact(by(a), (change) => run(change, state.entry('k'), register, 'set', { value: 1 }))
    other.transact(by(b), (change) => run(change, other.entry('k'), claim, 'acquire', { ttlMs: 1 }))
    state.merge(other)
    expect(state.entry('k').types()).toEqual([register.id, claim.id])
    state.transact(by(a), (change) => {
      run(change, state.entry('k'), register, 'set', { value: 2 })
      change.delete(state.entry('k'), typeOf)
    })
    expect(state.entry('k').types()).toEqual([claim.id])
  })

  test('leaves no memo behind when it is abandoned', () => {
    const state = new State()
    state.transact(by(a), (change) => run(change, state.entry('k'), list, 'insert', { at: 0, values: ['kept'] }))
    for (const key of ['k', 'new']) {
      const entry = state.entry(key)
      const change = new ChangeSet({
        origin: a,
        seq: 9,
        time: ++time,
        nowMs: 0,
        agent: 'a',
        retired: () => false,
        unchangedMs: () => 0,
      })
      run(change, entry, list, 'insert', { at: 0, values: ['dropped'] })
      run(change, entry, list, 'insert', { at: 1, values: ['dropped too'] })
      change.abandon()
      expect(entry.cells(list.id).memo.value).toBeUndefined()
    }
    expect(list.read(state.entry('k').cells(list.id)).value).toEqual(['kept'])
  })

  test('[R3] cannot be committed after an operation failed half way, even if the error was caught', () => {
    const state = new State()
    const half = (): unknown =>
      state.transact(by(a), (change) => {
        try {
          run(change, state.entry('k'), record, 'set', { fields: { a: 1, b: () => 1 } })
        } catch {
          // A caller that continues must not be able to commit half of it.
        }
        run(change, state.entry('l'), counter, 'incr', { by: 1 })
      })
    expect(half).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    expect(state.keys()).toEqual([])
    const delta = state.transact(by(a), (change) => {
      expect(() => run(change, state.entry('k'), record, 'set', { fields: 7 })).toThrow()
      run(change, state.entry('l'), counter, 'incr', { by: 1 })
    })
    expect(delta?.writes).toHaveLength(1)
  })

  test('rejects another type than the live one, too many writes, and expiry for a counter', () => {
    const state = new State()
    state.transact(by(a), (change) => run(change, state.entry('k'), counter, 'incr', { by: 1 }))
    const rejection = (code: string): unknown => expect.objectContaining({ code })
    expect(() => state.transact(by(a), (change) => run(change, state.entry('k'), set, 'add', { values: [1] }))).toThrow(
      rejection('type_mismatch'),
    )
    const values = Array.from({ length: limits.deltaWrites + 1 }, (_, i) => i)
    expect(() => state.transact(by(a), (change) => run(change, state.entry('s'), set, 'add', { values }))).toThrow(
      rejection('too_large'),
    )
    expect(() =>
      state.transact(by(a), (change) => run(change, state.entry('k'), counter, 'incr', { by: 1 }, 1000)),
    ).toThrow(rejection('invalid_argument'))
    expect(counter.read(state.entry('k').cells(counter.id)).value).toBe(1)
  })

  test('is rejected at the first write beyond the limit, and only reads the cells that an operation needs', () => {
    const state = new State()
    const values = Array.from({ length: 2000 }, (_, i) => i)
    state.transact(by(a), (change) => run(change, state.entry('k'), set, 'add', { values }))
    let reads = 0
    const entry: Entry = {
      key: 'k',
      types: () => state.entry('k').types(),
      cells: (type) => {
        const cells = state.entry('k').cells(type)
        return {
          key: 'k',
          version: undefined,
          memo: cells.memo,
          empty: cells.empty,
          get: (path) => cells.get(path),
          *all(from) {
            for (const cell of cells.all(from)) {
              reads++
              yield cell
            }
          },
        }
      },
    }
    const many = Array.from({ length: limits.deltaWrites }, (_, i) => -1 - i)
    const tooMany = 'a transaction must write at most'
    const all = (change: ChangeSet): void => {
      for (const value of values.slice(1)) run(change, entry, set, 'remove', { values: [value] })
      expect(() => run(change, state.entry('l'), set, 'add', { values: many })).toThrow(tooMany)
    }
    expect(() => state.transact(by(a), all)).toThrow(tooMany)
    expect(reads).toBeLessThan(10 * values.length)
  })

  test('a getter inside a value may write too, and an array may grow while it is read', () => {
    const state = new State()
    const growing: unknown[] = [0]
    Object.defineProperty(growing, 0, { enumerable: true, get: () => growing.push(1) && 'x' })
    state.transact(by(a), (change) => {
      const value = {
        x: 1,
        get y() {
          run(change, state.entry('inner'), register, 'set', {
            value: 'a long text that would be written over the outer one',
          })
          return 2
        },
      }
      run(change, state.entry('outer'), register, 'set', { value })
      run(change, state.entry('grown'), register, 'set', { value: growing })
    })
    const read = (key: string): unknown => register.read(state.entry(key).cells(register.id)).value
    expect([read('outer'), read('grown')]).toEqual([{ x: 1, y: 2 }, ['x']])
    expect(State.decode(state.encode()).encode()).toEqual(state.encode())
  })

  test('writes an unchanged value again only if its expiry changes', () => {
    const state = new State()
    const write = (ttlMs: number) =>
      state.transact(by(a), (change) => run(change, state.entry('k'), register, 'set', { value: 1 }, ttlMs))
    expect(write(0)).toBeDefined()
    expect(write(0)).toBeUndefined()
    expect(write(5000)).toBeDefined()
    expect(write(0)).toBeDefined()
    expect(write(0)).toBeUndefined()
  })

  test('does not replace a remove-wins marker by one that expires sooner', () => {
    const state = new State()
    const forbid = (ttlMs: number) =>
      state.transact(by(a), (change) =>
        run(change, state.entry('k'), set, 'remove', { values: ['x'], wins: 'remove' }, ttlMs),
      )
    expect([5000, 1000, 6000, 0, 5000, 0].map((ttlMs) => forbid(ttlMs) !== undefined)).toEqual([
      true,
      false,
      true,
      true,
      false,
      false,
    ])
  })

  test('writes the existence of an object again if everything that shows it would expire earlier', () => {
    const state = new State()
    const write = (fields: object, ttlMs = 0) =>
      state.transact(by(a), (change) =>
        run(change, state.entry('k'), record, 'set', { fields, permanent: ttlMs === 0 }, ttlMs),
      )
    for (const first of [{ x: {} }, { x: { y: 1 } }]) {
      write(first, 5000)
      expect(write({ x: {} }, 1000)).toBeUndefined()
      expect(write({ x: {} })).toBeDefined()
      expect(write({ x: {} })).toBeUndefined()
      write({ x: 1 })
    }
  })
})

describe('a snapshot', () => {
  test('has only one valid order of cells', () => {
    const [one, two] = [new State(), new State()]
    const first = one.transact(by(a), (change) => run(change, one.entry('k'), register, 'set', { value: 'a' }))!
    const second = two.transact(by(b), (change) => run(change, two.entry('k'), register, 'set', { value: 'b' }))!
    one.apply(second)
    two.apply(first)
    const bytes = one.encode()
    expect(two.encode()).toEqual(bytes)
    expect(State.decode(bytes).encode()).toEqual(bytes)
    // Swap the two siblings. Each item is encoded as a difference from the previous one.
    const swapped = new State()
    swapped.merge(one)
    const siblings = [...swapped.entry('k').cells(register.id).all()][0]![1] as unknown[]
    siblings.reverse()
    expect(() => State.decode(swapped.encode())).toThrow(expect.objectContaining({ code: 'malformed' }))
  })
})
