import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import {
  countWithPlan,
  expectedRows,
  indexChoices,
  listRecords,
  randomFields,
  randomKey,
  randomQuery,
  readPages,
  writeRandomly,
} from '../../../test/support/node/queries.test-model.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { prng } from '../../base/prng.ts'
import { checkQuery, type Query } from '../../handles/query.ts'
import { StoredEntry } from '../../replica/entries/entry.ts'
import { table, tableRange } from '../../replica/rows/row-keys.ts'
import { SortedIndex } from '../../replica/indexes/sorted-index.ts'
import { Entries } from '../../replica/entries/space-entries.ts'
import { SpaceIndexes } from '../../replica/indexes/space-indexes.ts'
import type { Space } from '../../replica/space.ts'
import { defineSpace } from '../../open/define-space.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { IndexBuilder } from '../../node/storage/secondary-index-builder.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openNode } from '../../open/open.ts'
import { isRowTooLarge, readRow } from './queries.ts'
import { RecordFilter } from '../record-filter.ts'
import { chunkBytes } from '../../replica/entries/entry-chunks.ts'

const slowPoll = { timeout: 60_000 }
const byStatus = { prefix: 'order/', fields: ['status', 'at'] }
const failed = { prefix: 'order/', where: { status: 'failed' } }

/** Every tenth order has failed. */
function addOrders(space: SpaceHandle, count: number): void {
  for (let at = 0; at < count; at++) space.record(`order/${at}`).set({ status: at % 10 === 0 ? 'failed' : 'done', at })
}

async function indexRows(node: SkeinNode): Promise<string> {
  await node.flush()
  const rows = (await Array.fromAsync(node.store.range(tableRange(table.index)))).flat(2)
  return Buffer.concat(rows).toString('latin1')
}

test.each([0, indexChoices.length])(
  '[M70] with %i indexes, queries equal a filter over the listing',
  { tags: 'nightly' },
  async (count) => {
    await using node = await openNode({ memory: true })
    const space = node.space('shop', defineSpace({ indexes: indexChoices.slice(0, count) }))
    const chance = prng(1)
    for (let round = 0; round < 200; round++) {
      // These writes are not stored when the queries start.
      for (let at = 0; at < 3; at++) space.record(randomKey(chance)).set(randomFields(chance))
      if (round % 2 === 0) space.delete(randomKey(chance))
      const query = randomQuery(chance)
      const counting = space.count({ prefix: query.prefix ?? '', where: query.where ?? {} })
      const { rows } = await readPages(space, query)
      const expected = expectedRows(await listRecords(space), query)
      expect([rows, await counting], JSON.stringify(query)).toEqual([expected, expected.length])
    }
  },
)

test('an index examines only the rows of the page, and a count reads no record', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  addOrders(space, 1_000)
  await node.flush()
  const index = 'order/(status,at)'
  const newest = await space.query({ ...failed, orderBy: 'at', order: 'desc', limit: 2, select: ['at'] })
  expect(newest).toMatchObject({
    rows: [{ key: 'order/990', value: { at: 990 } }, { key: 'order/980' }],
    index,
    scanned: 3,
  })
  const range = { prefix: 'order/', where: { status: 'failed', at: { gt: 100, lte: 200 } } }
  expect(await countWithPlan(node, space, range)).toEqual({ count: 10, index, scanned: 10 })
  expect(await countWithPlan(node, space, { prefix: 'order/', where: { at: 5 } })).toEqual({
    count: 1,
    index: null,
    scanned: 1_000,
  })
  // The index covers only its prefix.
  expect(await countWithPlan(node, space, { where: failed.where })).toMatchObject({ count: 100, index: null })
})

test('[M70] a query answers from its first moment, although records are written and stored while it waits', async () => {
  await using node = await openNode({ memory: true, cacheBytes: 2 ** 20 })
  const space = node.space('shop', defineSpace({ indexes: indexChoices }))
  const chance = prng(2)
  for (let round = 0; round < 60; round++) {
    writeRandomly(chance, space, 10)
    const query = { ...randomQuery(chance), limit: 100 }
    const expected = expectedRows(await listRecords(space), query)
    const resume = Promise.withResolvers<void>()
    const paused = Promise.withResolvers<void>()
    const { scheduler } = node
    const enter = scheduler.enter.bind(scheduler)
    using _ = vi.spyOn(scheduler, 'tryContinue').mockImplementation((caller) => caller !== 'slow')
    using __ = vi.spyOn(scheduler, 'enter').mockImplementation((caller) => {
      if (caller !== 'slow') return enter(caller)
      paused.resolve()
      return resume.promise
    })
    const page = node.queries.page(node.replica.find('shop') as Space, checkQuery(query), readRow, { caller: 'slow' })
    await Promise.race([paused.promise, page])
    for (let step = 0; step < 3; step++) {
      if (chance.chance(0.3)) await node.flush()
      else writeRandomly(chance, space, 10)
    }
    resume.resolve()
    expect((await page).rows.map(({ key, value }) => ({ key, value }))).toEqual(expected)
  }
  expect(node.replica.find('shop')?.entries.snapshots).toEqual([])
})

test('a view can read the chunks of a large record that was stored after the view was created', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  const value = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`field-${at}`, 'x'.repeat(3_000)]))
  space.record('order/1').set(value)
  const stored = node.replica.find('shop') as Space
  await node.scans.view(stored, 'order/', {}, async (view) => {
    const reads: (() => StoredEntry)[] = []
    const everything = { index: stored.indexes.sorted[0], ranges: [{ gte: '', lt: '\xff' }] }
    await view.scan(everything, (_, read) => reads.push(read) > 0)
    await node.flush()
    expect(reads.map((read) => readRow(read(), undefined).value)).toEqual([value])
  })
})

test('a query beside 800 unstored records copies only those of its page, and indexes none', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  addOrders(space, 800)
  // A checkpoint during the query would have it copy the entries of that batch.
  const resume = Promise.withResolvers<void>()
  const write = node.store.write.bind(node.store)
  vi.spyOn(node.store, 'write').mockImplementation((batch) => resume.promise.then(() => write(batch)))
  // No background work, which may copy entries too, runs during the query.
  using _ = vi.spyOn(node.scheduler, 'tryContinue').mockReturnValue(true)
  using copies = vi.spyOn(StoredEntry.prototype, 'copy')
  using sortKeys = vi.spyOn(SortedIndex.prototype, 'sortKeys')
  const first = await space.first({ ...failed, orderBy: 'at' }).finally(resume.resolve)
  expect([first?.key, copies.mock.calls.length, sortKeys.mock.calls.length]).toEqual(['order/0', 2, 0])
})

test.each(['asc', 'desc'] as const)('taking records in %s order scans the store once for each page', async (order) => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  for (let at = 0; at < 1_200; at++) space.record(`order/${at}`).set({ status: 'failed', at })
  await node.flush()
  let scans = 0
  const snapshot = node.store.snapshot.bind(node.store)
  vi.spyOn(node.store, 'snapshot').mockImplementation(() => {
    const rows = snapshot()
    return {
      ...rows,
      range(range) {
        if (range.gte[0] === table.index) scans++
        return rows.range(range)
      },
    }
  })
  let taken = 0
  for (let round = 0; round < 70; round++) {
    const { rows } = await space.query({ ...failed, orderBy: 'at', order, limit: 20 })
    for (const { key } of rows) space.record(key).set({ status: 'done' })
    taken += rows.length
    if (round % 3 === 0) await node.flush()
  }
  // Three scans read a page of the store each, and the fourth finds the end of the range.
  expect({ taken, scans }).toEqual({ taken: 1_200, scans: 4 })
})

test('a scan decodes only the rows whose bytes may match, lets other work run, and can be aborted', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  addOrders(space, 1_000)
  await node.flush()
  const decoded = vi.spyOn(Entries.prototype, 'fromRow')
  onTestFinished(() => decoded.mockRestore())
  expect(await space.count(failed)).toBe(100)
  // The first match is decoded once more, to see that it has the field.
  expect(decoded).toHaveBeenCalledTimes(101)

  // Every reading of this clock uses up most of the scheduler's tick.
  let nowMs = performance.now()
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => (nowMs += 6))
  onTestFinished(() => clock.mockRestore())
  // A tick is also measured in processor time, of which a quick scan could take too little.
  const usage = vi.spyOn(process, 'cpuUsage').mockReturnValue({ user: 1_000_000, system: 0 })
  onTestFinished(() => usage.mockRestore())
  const stop = new AbortController()
  setImmediate(() => stop.abort())
  await expect(space.count({ where: { status: 'none' }, signal: stop.signal })).rejects.toMatchObject({
    code: 'aborted',
  })
})

test('[M70] a new index reports its progress, gives no partial answer, and resumes after a restart', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-queries-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const open = (): Promise<SkeinNode> => openNode({ dir, durability: 'os' })
  let cursor: string | undefined
  {
    await using node = await open()
    const space = node.space('shop')
    addOrders(space, 4_000)
    await node.flush()
    node.space('shop', defineSpace({ indexes: [byStatus] }))
    cursor = (await space.query({ ...failed, orderBy: 'at', limit: 1 })).cursor
    await space.dropIndex(byStatus)
    await space.createIndex(byStatus)
    while ((await space.indexes())[0]?.indexed === 0) await new Promise(setImmediate)
    expect(await space.indexes()).toMatchObject([{ state: 'building', total: 4_001 }])
  }
  await using node = await open()
  const space = node.space('shop')
  const [[resumed], counted] = await Promise.all([space.indexes(), countWithPlan(node, space, failed)])
  expect(resumed?.indexed).toBeGreaterThan(0)
  expect(counted).toMatchObject({ count: 400, index: null, building: 'order/(status,at)' })
  await expect
    .poll(() => countWithPlan(node, space, failed), slowPoll)
    .toEqual({ count: 400, index: 'order/(status,at)', scanned: 400 })
  // A cursor does not depend on the plan.
  expect((await space.query({ ...failed, orderBy: 'at', limit: 1, cursor })).rows[0]?.key).toBe('order/10')
  expect([await space.dropIndex(byStatus), await space.dropIndex(byStatus)]).toEqual([true, false])
  await expect.poll(() => indexRows(node), slowPoll).toBe('')
})

test('a corrupt index row fails one query, and the index is rebuilt', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  addOrders(space, 100)
  await node.flush()
  const range = (): never => {
    throw new SkeinError('store_corrupt', 'checksum mismatch')
  }
  vi.spyOn(node.store, 'snapshot').mockReturnValueOnce({ ...node.store.snapshot(), range })
  await expect(space.count(failed)).rejects.toMatchObject({ code: 'store_corrupt' })
  expect(await countWithPlan(node, space, failed)).toMatchObject({ count: 10, index: null })
  await expect
    .poll(() => countWithPlan(node, space, failed), slowPoll)
    .toMatchObject({ count: 10, index: 'order/(status,at)' })
})

test('a purge removes the values of a record from its indexes', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  space.record('order/1').set({ status: 'secret' })
  expect(await indexRows(node)).toContain('secret')
  await space.purge('order/1')
  expect(await indexRows(node)).not.toContain('secret')
})

test('a purge removes the rows of a dropped index before it compacts the store', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  space.record('order/1').set({ status: 'secret' })
  await node.flush()
  // The background work has not reached the dropped index, as when it is building another one.
  const builder = vi.spyOn(IndexBuilder.prototype, 'run').mockResolvedValue()
  onTestFinished(() => builder.mockRestore())
  await space.dropIndex(byStatus)
  let compacted = await indexRows(node)
  expect(compacted).toContain('secret')
  vi.spyOn(node.store, 'compact').mockImplementation(async () => void (compacted = await indexRows(node)))
  await space.purge('order/1')
  expect(compacted).not.toContain('secret')
})

test('the deletion of a space removes the rows of its indexes', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  addOrders(space, 10)
  expect(await indexRows(node)).toContain('failed')
  await node.deleteSpace('shop')
  await expect.poll(() => indexRows(node), slowPoll).toBe('')
})

test('[M70] an index is rebuilt if writes have bypassed it', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-queries-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const open = (): Promise<SkeinNode> => openNode({ dir, durability: 'os' })
  {
    await using node = await open()
    const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
    addOrders(space, 10)
  }
  {
    // This run leaves all index rows as they are, including the catalog.
    using _ = vi.spyOn(SpaceIndexes.prototype, 'flush').mockReturnValue()
    await using node = await open()
    const space = node.space('shop')
    space.delete('order/0')
    for (const key of ['order/1', 'order/2']) space.record(key).set({ status: 'failed' })
  }
  await using node = await open()
  const space = node.space('shop')
  expect(await space.count(failed)).toBe(2)
  await expect
    .poll(() => countWithPlan(node, space, failed), slowPoll)
    .toEqual({ count: 2, index: 'order/(status,at)', scanned: 2 })
})

test('records in several chunks are indexed and scanned, and a page of large rows ends early with a cursor', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  const padding = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`field-${at}`, 'x'.repeat(3_000)]))
  for (let at = 0; at < 3; at++) space.record(`order/${at}`).set({ ...padding, status: 'new', at })
  await node.flush()
  for (let at = 0; at < 3; at++) space.record(`order/${at}`).set({ status: 'failed' })
  await node.flush()
  for (const query of [failed, { where: failed.where }]) {
    expect((await space.query(query)).rows).toHaveLength(2)
    expect((await readPages(space, query)).rows.map(({ value }) => value['at'])).toEqual([0, 1, 2])
  }
  expect(await countWithPlan(node, space, { prefix: 'order/', where: { status: 'new' } })).toMatchObject({ scanned: 0 })
})

test('a space has a limited number of indexes', async () => {
  await using node = await openNode({ memory: true })
  for (let at = 0; at < limits.indexes; at++) await node.space('shop').createIndex({ fields: [`f${at}`] })
  expect(await node.space('shop').createIndex({ fields: ['f0'] })).toBe(false)
  await expect(node.space('shop').createIndex({ fields: ['more'] })).rejects.toMatchObject({ code: 'too_large' })
})

test('a query that can match nothing says what to write instead', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  space.record('account/1').set({ tags: ['saas', 'eu'] })
  space.record('account/2').set({ tags: ['retail'] })
  await node.flush()
  await expect(async () => space.query({ prefix: 'account/*' })).rejects.toThrow('write "account/"')
  await expect(async () => space.count({ prefix: 'account/*' })).rejects.toThrow('write "account/"')
  await expect(space.query({ where: { tags: 'saas' } })).rejects.toThrow('{"tags":{"contains":"saas"}}')
  const contains = { where: { tags: { contains: 'saas' } } }
  expect((await space.query(contains)).rows).toMatchObject([{ key: 'account/1' }])
  await space.createIndex({ fields: ['tags'] })
  expect(await space.count(contains)).toBe(1)

  space.record('card/1').set({ status: ['todo'] })
  space.record('card/2').set({ status: 'done' })
  expect(await space.count({ where: { status: 'todo' } })).toBe(0)
})

test('a result names the fields that no examined record has', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', defineSpace({ indexes: [byStatus] }))
  expect(await countWithPlan(node, space, { where: { stauts: 'failed' } })).not.toHaveProperty('missingFields')
  addOrders(space, 100)
  space.record('order/55').set({ owner: { name: 'ann' } })
  space.register('order/register').set({ stauts: 'failed' })
  await node.flush()
  const missing = async (query: Query): Promise<unknown> => (await space.query(query)).missingFields
  expect(await missing({ where: { stauts: 'failed', at: 1 } })).toEqual(['stauts'])
  expect(await missing({ where: { 'owner.nme': { ne: 'ann' } } })).toEqual(['owner.nme'])
  expect(await missing({ ...failed, orderBy: 'ta', select: ['at', 'note'] })).toEqual(['ta', 'note'])
  // One record has the fields, although it does not match.
  expect(await missing({ where: { 'owner.name': 'bob' }, select: ['owner'] })).toBeUndefined()
  expect(await countWithPlan(node, space, { where: { stauts: 'failed' } })).toMatchObject({
    count: 0,
    missingFields: ['stauts'],
  })
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  expect(await space.count({ where: { stauts: 'failed' } })).toBe(0)
  expect(warn.mock.lastCall?.[0]).toContain('the field stauts')
})

test('a selected field stays whole if a part of it is selected too', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const order = { items: ['nut', 'bolt'], total: 2 }
  space.record('order/1').set({ order, orders: 1 })
  const selected = async (...select: string[]): Promise<unknown> => (await space.query({ select })).rows[0]?.value
  expect(await selected('order', 'order.items.0')).toEqual({ order })
  expect(await selected('order.items.0', 'order', 'orders')).toEqual({ order, orders: 1 })
})

test('a filter loads only the chunks of a large record that it needs, and a selection fits a response', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const record = space.record('order/1')
  for (let part = 0; part < 12; part++) {
    const items = Object.fromEntries(Array.from({ length: 1_000 }, (_, at) => [`item-${part}-${at}`, at]))
    record.set({ items })
  }
  await node.flush()
  const stored = node.replica.find('shop') as Space
  const read = (entry: StoredEntry, select: readonly string[] | undefined): { value: unknown } =>
    isRowTooLarge(entry, select) ? { value: 'too large' } : readRow(entry, select)
  const rows = async (query: object): Promise<unknown> =>
    (await node.queries.page(stored, checkQuery(query), read)).rows.map(({ value }) => value)
  const where = { items: { exists: true }, 'items.item-3-7': 7 }
  expect(await rows({ where, orderBy: 'items', select: ['items.item-9-5'] })).toEqual([{ items: { 'item-9-5': 5 } }])
  expect(await rows({ where })).toEqual(['too large'])
  const filter = vi.spyOn(RecordFilter.prototype, 'matches')
  expect(await space.count({ where })).toBe(1)
  expect(filter.mock.calls.map(([entry]) => (entry as StoredEntry).weight < 20 * chunkBytes)).toEqual([true])
  filter.mockRestore()
  expect(await rows({ where, select: ['items'] })).toEqual(['too large'])
})
