/** Queries through the library, the client and HTTP. The type checker verifies the `@ts-expect-error` lines. */
import { afterAll, describe, expect, expectTypeOf, test } from 'vitest'
import { z } from 'zod'
import { defineSpace, openNode, type AnySpace, type Query } from '../../src/index.ts'
import { executeOperation } from '../../src/service/operation.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'
import type { Grant } from '../../src/service/auth/authorize.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect } from './index.ts'
import { features } from '../../src/open/features.ts'

const it = await serveNode(await openNode({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

const Order = z.object({
  status: z.enum(['open', 'failed']),
  at: z.number(),
  owner: z.object({ name: z.string(), shift: z.number() }).optional(),
})
const schemas = { 'order/': Order }
const shop = defineSpace({ schemas, indexes: [{ prefix: 'order/', fields: ['status', 'at'] }] })

describe.each(['node', 'client'] as const)('the space of a %s', (host) => {
  const open = (name: string): AnySpace<typeof schemas> =>
    host === 'node' ? it.node.space(`${host}-${name}`, shop) : client.space(`${host}-${name}`, shop)

  test('pages through an index that its definition declares, with rows typed by the schema', async () => {
    const space = open('pages')
    for (let at = 0; at < 5; at++) {
      const owner = { name: 'ann', shift: at }
      await space.record(`order/${at}`).set({ status: at === 3 ? 'open' : 'failed', at, owner }).durable
    }
    const query = {
      prefix: 'order/',
      where: { status: 'failed', at: { gte: 1 } },
      orderBy: 'at',
      order: 'desc',
      limit: 2,
    } as const
    const first = await space.query({ ...query, select: ['at', 'owner.name'] })
    expect(first).toMatchObject({ index: 'order/(status,at)', scanned: 3 })
    expect(first.rows.map(({ value }) => value)).toEqual([4, 2].map((at) => ({ at, owner: { name: 'ann' } })))
    expectTypeOf(first.rows[0]?.value.owner).toEqualTypeOf<{ name: string } | undefined>()
    // @ts-expect-error The field was not selected.
    expect(first.rows[0]?.value.status).toBeUndefined()
    const second = await space.query({ ...query, cursor: first.cursor })
    expectTypeOf(second.rows[0]?.value.status).toEqualTypeOf<'open' | 'failed' | undefined>()
    expect([second.rows.map(({ key }) => key), second.cursor]).toEqual([['order/1'], undefined])
    expect(await space.count({ prefix: 'order/', where: { 'owner.shift': { lt: 2 } } })).toBe(2)
    await expect(space.query({ ...query, order: 'asc', cursor: first.cursor })).rejects.toMatchObject({
      code: 'invalid_token',
    })
  })

  test('rejects unknown fields, at compile time and at run time', async () => {
    const space = open('fields')
    const prefix = 'order/'
    // @ts-expect-error A misspelt field.
    await expect(space.query({ prefix, where: { at: 1, stauts: 'open' } })).rejects.toThrow(
      /not stauts\. Did you mean status/,
    )
    // @ts-expect-error A misspelt nested field.
    await expect(space.count({ prefix, where: { 'owner.nme': 'ann' } })).rejects.toThrow(/not owner\.nme/)
    // @ts-expect-error An unknown field.
    await expect(space.query({ prefix, orderBy: 'total' })).rejects.toThrow(/^orderBy must name a field/)
    // @ts-expect-error An unknown field.
    await expect(space.query({ prefix, select: ['total'] })).rejects.toThrow(/^select must name a field/)
    // @ts-expect-error A value that the field cannot have.
    expect((await space.query({ prefix, where: { status: 'lost' } })).rows).toEqual([])
    // Keys without a schema may have any field.
    expect((await space.query({ prefix: 'note/', where: { total: 1 } })).rows).toEqual([])
  })
})

test('an index of a definition must name fields of its schema', () => {
  // @ts-expect-error A misspelt field.
  expect(() => defineSpace({ schemas, indexes: [{ prefix: 'order/', fields: ['stauts'] }] })).toThrow(
    /Did you mean status/,
  )
})

test('a client creates, lists and drops indexes, and a missing space has no rows', async () => {
  const space = client.space('indexes')
  expect([await space.query({}), await space.indexes()]).toEqual([{ rows: [], index: null, scanned: 0 }, []])
  const index = { fields: ['n'] }
  expect([await space.createIndex(index), await space.createIndex(index)]).toEqual([true, false])
  expect(await space.indexes()).toEqual([{ name: '(n)', prefix: '', fields: ['n'], state: 'ready' }])
  expect([await space.dropIndex(index), await space.indexes()]).toEqual([true, []])
})

test.each<[unknown, RegExp]>([
  [{ where: { n: { gtee: 1 } } }, /where\.n\.gtee is not an operator.*Did you mean gte/],
  [{ where: { owner: { name: 'ann' } } }, /Name a nested field with dots/],
  [{ where: { n: {} } }, /must have an operator/],
  [{ where: { n: [1] } }, /must be compared with a string/],
  [{ where: { n: { gt: 1, lt: 'z' } } }, /bounds of the same type/],
  [{ where: { n: { in: 1 } } }, /must be a list/],
  [{ orderBy: ['a.__proto__'] }, /__proto__/],
  [{ limit: 1_001 }, /limit must be/],
  [{ oderBy: ['n'] }, /oderBy is not/],
])('the library and HTTP reject %j', async (query, message) => {
  await expect(it.node.space('errors').query(query as Query)).rejects.toThrow(message)
  const { status, body } = await it.request('POST', '/v1/spaces/errors/query', { body: query })
  expect([status, JSON.stringify(body)]).toEqual([400, expect.stringMatching(message)])
})

test('a caller queries only the prefixes that it may read, and needs admin to change indexes', async () => {
  const space = it.node.space('tenants', defineSpace({ indexes: [{ fields: ['n'] }] }))
  for (const key of ['ann/1', 'bob/1', 'bob/2']) await space.record(key).set({ n: 1 }).durable
  const grants: readonly Grant[] = [{ space: 'tenants', prefix: 'ann/', permissions: ['read', 'write'] }]
  const call = { service: it.server.service, caller: { id: 'ann', agent: 'ann', grants }, recheck: () => undefined }
  const { operations } = await loadRegistry(features())
  const run = (name: string, args: object): Promise<unknown> =>
    executeOperation(operations.find((operation) => operation.name === name) as never, call, {
      space: 'tenants',
      ...args,
    })
  const where = { n: 1 }
  // The index covers the keys of others too. Not even `scanned` reveals them.
  expect(await run('count', { prefix: 'ann/', where })).toEqual({ count: 1, index: '(n)', scanned: 1 })
  expect(await run('query', { prefix: 'ann/', where })).toMatchObject({ rows: [{ key: 'ann/1' }], scanned: 1 })
  const forbidden = [
    ['query', { where }],
    ['count', { prefix: 'bob/' }],
    ['createIndex', { prefix: 'ann/', fields: ['m'] }],
    ['dropIndex', { fields: ['n'] }],
  ] as const
  for (const [name, args] of forbidden) await expect(run(name, args), name).rejects.toMatchObject({ code: 'forbidden' })
  expect(await run('createIndex', { fields: ['n'] })).toEqual({ created: false })
})
