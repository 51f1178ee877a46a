/** The system `table` with Postgres. The tests of SQLite are in `packages/world/systems/sql-table.test.ts`. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import openPostgres from 'postgres'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { postgres, type RunningServer } from '../../../bench/tasks/effects/servers.ts'
import { systemSuite } from '../../../packages/testing/system-suite.ts'
import { table, type Found, type TableOptions } from '../../../packages/world/index.ts'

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
  const system = table({ name, key: 'tenant', columns: ['plan', 'seats'], query })
  return {
    system,
    place,
    fields: { plan: 'team', seats: 3 },
    changes: { plan: 'free' },
    fail: () => query(`drop table ${place}`, []),
  }
}

for (const { name, run } of systemSuite(open)) {
  test(name, async ({ skip }) => {
    skip(missing !== undefined, missing)
    await run()
  })
}

test('a change that is made between the read and the update is kept', async ({ skip }) => {
  skip(missing !== undefined, missing)
  const { system, place } = await open()
  const attempt = { idempotencyKey: 'a', fence: 1, signal: new AbortController().signal }
  const made = (await system.create?.('t-1', { plan: null, seats: 3 }, attempt)) as Found
  await query(`update ${place} set plan = $1`, ['gift'])
  await expect(system.update?.(made, { plan: 'free' }, attempt)).rejects.toThrow('somebody else has changed')
  await system.update?.(made, { seats: 4 }, attempt)
  expect(await query(`select * from ${place}`, [])).toEqual([{ tenant: 't-1', plan: 'gift', seats: 4 }])
})
