/** Large entries on real nodes: what their calls read, and the rows that their deletion leaves. */
import { expect, test, vi } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../open/open.ts'
import { table, tableRange } from '../../replica/rows/row-keys.ts'
import { Space } from '../../replica/space.ts'
import type { SkeinNode } from '../node.ts'

/** Enough for 80 chunks or more. */
const values = Array.from({ length: 360 }, (_, at) => `${at}`.padEnd(900, '.'))
const shortItems = (from: number, to: number): string[] =>
  Array.from({ length: to - from }, (_, at) => `${from + at}`.padEnd(100, '.'))

async function chunkRows({ store }: SkeinNode): Promise<number> {
  const pages = await Promise.all([table.chunk, table.branch].map((id) => Array.fromAsync(store.range(tableRange(id)))))
  return pages.flat(2).length
}

test('[R50] [R51] with an empty cache and a watcher, a call reads a few rows of a large entry', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  await space.log('log').append(...values)
  await space.log('log').append(...values.slice(0, 10))
  await space.log('short items').append(...shortItems(0, 2000))
  await space.set('set').add(...values)
  await space.record('record').set(Object.fromEntries(values.entries()))
  await space.list('list').insert(0, ...values)
  const watch = space.watch({ values: true })
  const get = vi.spyOn(node.store, 'get')
  const calls: Readonly<Record<string, () => unknown>> = {
    append: () => space.log('log').append('last'),
    newest: () => (space.read('log', 'log', { newest: 10 }), space.flag('read').enable()),
    trim: () => space.log('short items').appendKeeping(2000, ...shortItems(2000, 2040)),
    transaction: () =>
      space.atomically((tx) => {
        const log = tx.log('short items')
        for (const value of shortItems(2040, 2042)) log.appendKeeping(2000, value)
        expect(log.newest(3)).toEqual(shortItems(2039, 2042))
      }),
    add: () => space.set('set').add('new'),
    remove: () => space.set('set').remove(values[7] as string),
    field: () => space.record('record').set({ 7: 'new' }),
    conditional: () =>
      space
        .as({ basedOn: space.version('record') })
        .record('record')
        .set({ 8: 'new' }),
    unset: () => space.record('record').unset('9'),
    ...Object.fromEntries(['log', 'set', 'record', 'list'].map((key) => [`delete ${key}`, () => space.delete(key)])),
  }
  vi.spyOn(node.reclaimer, 'entriesDeleted').mockReturnValue()
  for (const [name, call] of Object.entries(calls)) {
    await node.flush()
    node.replica.open('s').entries.leaveCache()
    get.mockClear()
    // These entries are small enough for the log to keep their values, unless the disk is short of room.
    if (name.startsWith('delete')) vi.spyOn(node.replica.room, 'isShort', 'get').mockReturnValue(true)
    await call()
    await watch.next()
    await node.flush()
    const reads = get.mock.calls.filter(([key]) => key[0] === table.chunk || key[0] === table.branch)
    expect(reads.length, name).toBeLessThan(12)
  }
  expect(space.log('short items').get().value).toEqual(shortItems(42, 2042))
  await watch.return()
})

test('long lists that are being edited do not displace each other from a small cache', async () => {
  await using node = await openNode({ memory: true, cacheBytes: 1 << 20 })
  const lists = ['a', 'b', 'c', 'd', 'e', 'f'].map((key) => node.space('s').list(key))
  const insertInEach = async (): Promise<void> => {
    for (const list of lists) {
      await list.insert(100, 'new')
      await node.flush()
    }
  }
  for (const list of lists) await list.insert(0, ...values)
  await insertInEach()
  const get = vi.spyOn(node.store, 'get')
  await insertInEach()
  expect(get.mock.calls.length).toBeLessThan(4 * lists.length)
})

test('[R51] the rows of a deleted entry are removed after a restart, and before a purge completes', async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('data')
  {
    await using node = await openNode({ dir })
    await node
      .space('s')
      .set('k')
      .add(...values)
    await node.flush()
    using _stopped = vi.spyOn(Space.prototype, 'removeDroppedRows').mockReturnValue(false)
    await node.space('s').delete('k')
    await node.flush()
    expect(await chunkRows(node)).toBeGreaterThan(64)
  }
  await using node = await openNode({ dir })
  await expect.poll(() => chunkRows(node), { timeout: 60_000 }).toBe(0)

  await node
    .space('s')
    .set('k')
    .add(...values)
  await node.flush()
  // The removal takes as many steps as that of a much larger entry.
  const removal = vi.spyOn(node.replica.open('s'), 'removeDroppedRows')
  for (let step = 0; step < 200; step++) removal.mockReturnValueOnce(true)
  const compact = node.store.compact.bind(node.store)
  const rowsAtCompaction: number[] = []
  vi.spyOn(node.store, 'compact').mockImplementation(async () => {
    rowsAtCompaction.push(await chunkRows(node))
    await compact()
  })
  await node.space('s').purge('k')
  await expect.poll(() => rowsAtCompaction, { timeout: 60_000 }).toEqual([0])
})
