/** The `table` adapter with Postgres. The SQLite tests are in `packages/agents/adapters/sql-table.test.ts`. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import openPostgres from 'postgres'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { postgres, type RunningServer } from '../../support/postgres.ts'
import { adapterSuite } from '../../../packages/testing/adapter-suite.ts'
import { table, type TableOptions } from '../../../packages/agents/adapters/index.ts'
import type { ObservedResource } from '../../../packages/worker/index.ts'

const missing = postgres.missing()
let dir = ''
let server: RunningServer | undefined
let sql: openPostgres.Sql
let query: TableOptions['query'] = () => []

beforeAll(async () => {
  if (missing !== undefined) return
  dir = await mkdtemp(join(tmpdir(), 'skein-postgres-'))
  server = await postgres.start(dir)
  sql = openPostgres(server.url)
  query = async (text, values) => [...(await sql.unsafe(text, [...values] as string[]))]
})

afterAll(async () => {
  if (server !== undefined) await sql.end()
  await server?.[Symbol.asyncDispose]()
  if (dir !== '') await rm(dir, { recursive: true, force: true })
})

let tables = 0

async function open() {
  const name = `public.Access ${++tables}`
  const place = `public."Access ${tables}"`
  await query(`create table ${place} (tenant text primary key, plan text, seats integer)`, [])
  const adapter = table({ name, key: 'tenant', columns: ['plan', 'seats'], query })
  return {
    adapter,
    place,
    fields: { plan: 'team', seats: 3 },
    changes: { plan: 'free' },
    fail: () => query(`drop table ${place}`, []),
  }
}

for (const { name, run } of adapterSuite(open)) {
  test(name, async ({ skip }) => {
    skip(missing !== undefined, missing)
    await run()
  })
}

test('a concurrent change between the read and the update is preserved', async ({ skip }) => {
  skip(missing !== undefined, missing)
  const { adapter, place } = await open()
  const attempt = { idempotencyKey: 'a', fence: 1, signal: new AbortController().signal }
  const created = (await adapter.create?.('t-1', { plan: null, seats: 3 }, attempt)) as ObservedResource
  await query(`update ${place} set plan = $1`, ['gift'])
  await expect(adapter.update?.(created, { plan: 'free' }, attempt)).rejects.toThrow(
    'was changed or removed concurrently',
  )
  await adapter.update?.(created, { seats: 4 }, attempt)
  expect(await query(`select * from ${place}`, [])).toEqual([{ tenant: 't-1', plan: 'gift', seats: 4 }])
})
