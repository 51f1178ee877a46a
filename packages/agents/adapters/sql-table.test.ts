import { DatabaseSync, type SQLInputValue } from 'node:sqlite'
import { describe, expect, test } from 'vitest'
import { adapterSuite } from '../../testing/adapter-suite.ts'
import type { ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { table, type TableOptions } from './sql-table.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

function openAdapter(options: Partial<TableOptions> = {}): { database: DatabaseSync; adapter: ResourceAdapter } {
  const database = new DatabaseSync(':memory:')
  database.exec('create table "access" (tenant text primary key, plan text, seats integer)')
  const query: TableOptions['query'] = (text, values) => database.prepare(text).all(...(values as SQLInputValue[]))
  const adapter = table({
    name: 'access',
    key: 'tenant',
    columns: ['plan', 'seats'],
    placeholder: '?',
    query,
    ...options,
  })
  return { database, adapter }
}

const attempt = { idempotencyKey: 'a', fence: 1, signal: new AbortController().signal }

describe('an SQLite table', () => {
  const open = () => {
    const { database, adapter } = openAdapter()
    const fail = (): void => database.close()
    return { adapter, fields: { plan: 'team', seats: 3 }, changes: { plan: 'free' }, fail }
  }
  for (const { name, run } of adapterSuite(open)) test(name, run)
})

test('a concurrent change between the observation and the update is preserved', async () => {
  const { database, adapter } = openAdapter()
  const created = (await adapter.create?.('t-1', { plan: null, seats: 3 }, attempt)) as ObservedResource
  database.exec(`update access set plan = 'gift'`)
  await expect(adapter.update?.(created, { plan: 'free' }, attempt)).rejects.toMatchObject({
    name: 'RejectedError',
    message: 'access: row t-1 was changed or removed concurrently',
  })
  await adapter.update?.(created, { seats: 4 }, attempt)
  expect(database.prepare('select * from access').all()).toEqual([{ tenant: 't-1', plan: 'gift', seats: 4 }])
})

test('values are parameters, and names are quoted', async () => {
  const { database, adapter } = openAdapter()
  const evil = `'; drop table access; --`
  const created = (await adapter.create?.(evil, { plan: evil }, attempt)) as ObservedResource
  await adapter.update?.({ ...created, fields: { plan: evil } }, { plan: `${evil}2` }, attempt)
  expect(database.prepare('select * from access').all()).toEqual([{ tenant: evil, plan: `${evil}2`, seats: null }])
  await expect(openAdapter({ name: evil }).adapter.create?.('t-1', {}, attempt)).rejects.toThrow('no such table')
})

test('the signal aborts a query that hangs', async () => {
  const { adapter } = openAdapter({ query: () => new Promise(() => {}) })
  const listing = adapter.list({ signal: AbortSignal.timeout(20) })[Symbol.asyncIterator]()
  await expect(listing.next()).rejects.toThrow('timeout')
})
