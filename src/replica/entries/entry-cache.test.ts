import { expect, test } from 'vitest'
import { MapRows, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { register } from '../../crdt/types/register.ts'

const cacheBytes = 256 * 1024
const coldKeys = Array.from({ length: 400 }, (_, at) => `cold/${at}`)

function setUp() {
  const rows = new MapRows()
  const replica = openReplica(rows, undefined, { cacheBytes })
  const space = replica.open('s')
  const store = (key: string, value: string): void => {
    replica.transact(space, { nowMs: 1_800_000_000_000, agent: 'agent-7', reason: undefined }, (change) =>
      change.run(space.entry(key), register, register.operations['set']!, { value }),
    )
    commit(replica, rows)
  }
  const read = (key: string): unknown => register.read(space.entry(key).cells(register.id)).value
  /** The size of the buffers that the cold entries keep in memory. */
  const heldBytes = (): number => {
    const buffers = new Set(coldKeys.map((key) => space.entries.cached(key)!.bytes.buffer))
    return [...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0)
  }
  return { replica, store, read, heldBytes }
}

test('entries that were written between the writes of a busy one keep less memory than the cache has', () => {
  const { store, read, heldBytes } = setUp()
  for (const key of coldKeys) {
    store(key, key)
    read(key)
    for (let round = 0; round < 5; round++) store('busy', String(round).repeat(800))
  }
  expect(heldBytes()).toBeLessThan(cacheBytes)
  expect(coldKeys.map(read)).toEqual(coldKeys)
})

test('entries that were written between reads from the disk keep less memory than the cache has', () => {
  const { replica, store, read, heldBytes } = setUp()
  const archive = (at: number): string => `archive/${at % 1000}`
  for (let at = 0; at < 1000; at++) store(archive(at), 'x'.repeat(800))
  for (const [at, key] of coldKeys.entries()) {
    store(key, key)
    for (const earlier of coldKeys.slice(0, at + 1)) read(earlier)
    for (let round = 0; round < 5; round++) read(archive(5 * at + round))
    replica.shared.cache.trim()
  }
  expect(heldBytes()).toBeLessThan(cacheBytes)
  expect(coldKeys.map(read)).toEqual(coldKeys)
})
