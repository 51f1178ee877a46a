/**
 * Schemas by key prefix, and `AnySpace`. Every test runs the same code on a node's space and on a client's. The type
 * checker verifies the `@ts-expect-error` and `expectTypeOf` lines.
 */
import { afterAll, describe, expect, expectTypeOf, test } from 'vitest'
import { z } from 'zod'
import {
  defineSpace,
  openNode,
  type AnySpace,
  type SpaceDefinition,
  type SpaceHandle,
  type SpaceSchemas,
  type Value,
} from '../../src/index.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect, type AnySpace as AnySpaceOfClient, type ClientSpace } from './index.ts'

const it = await serveNode(await openNode({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

const Task = z.object({
  status: z.enum(['todo', 'done']),
  owner: z.object({ name: z.string(), shift: z.number().optional() }).optional(),
})
const User = z.object({ email: z.email(), name: z.string().optional() })
const Admin = z.object({ level: z.number() })
const schemas = {
  'task/': Task,
  'user/admin/': Admin,
  'user/': User,
  'events/': { log: z.object({ did: z.string() }), register: z.number() },
}
type Task = z.infer<typeof Task>
type User = z.infer<typeof User>
type Admin = z.infer<typeof Admin>
const definition = defineSpace({ schemas })

let spaceCount = 0

describe.each(['node', 'client'] as const)('the space of a %s', (host) => {
  function open<Schemas extends SpaceSchemas>(declared: SpaceDefinition<Schemas>): AnySpace<Schemas> {
    const name = `space-${++spaceCount}`
    const embedded = it.node.space(name, declared)
    return host === 'node' ? embedded : client.space(name, declared)
  }

  test('is an AnySpace: it reads, writes, transacts, watches and reports durability', async () => {
    async function agent(space: AnySpaceOfClient): Promise<unknown> {
      await using watch = space.watch({ prefix: 'job-', values: true })
      await watch.ready
      const { fence } = await space.claim('lock').acquire(60_000)
      const receipt = space.as({ reason: 'finished' }).transact((tx) => {
        tx.claim('lock').check(fence)
        tx.record('job-1').set({ status: 'done' })
        tx.counter('finished').incr()
      })
      await receipt.durable
      const rivalError = await (async () => space.claim('lock').check(fence + 1).durable)().catch(
        (error: unknown) => error,
      )
      return {
        changed: await receipt.changed,
        reached: await receipt.reached(),
        event: (await watch.next()).value,
        finished: (await space.counter('finished').get()).value,
        keys: (await Array.fromAsync(space.entries())).map(({ key }) => key),
        has: await space.has('job-2'),
        history: await space.history('job-1'),
        rivalError,
      }
    }
    expect(await agent(open(defineSpace({})))).toMatchObject({
      changed: true,
      reached: [],
      event: { key: 'job-1', value: { status: 'done' } },
      finished: 1,
      keys: ['finished', 'job-1', 'lock'],
      has: false,
      history: [{ reason: 'finished' }],
      rivalError: { code: 'stale_fence' },
    })
  })

  test('[A4] types and validates each key by its longest prefix', async () => {
    const space = open(definition)
    space.record('task/1').set({ status: 'todo' })
    space.record('user/1').set({ email: 'ada@example.com' })
    space.record('user/admin/1').set({ level: 3 })
    space.record('other').set({ anything: true })
    space.log('events/today').append({ did: 'refund' })
    // @ts-expect-error A user has no status.
    await expect(async () => space.record('user/1').set({ status: 'todo' })).rejects.toThrow(
      'user/1: status: not a field of the schema',
    )
    // @ts-expect-error The longer prefix wins.
    await expect(async () => space.record('user/admin/1').set({ email: 'a@example.com' })).rejects.toThrow(
      'Known: level',
    )
    // @ts-expect-error Not a status.
    await expect(async () => space.as({ reason: 'r' }).record('task/1').set({ status: 'nearly' })).rejects.toThrow(
      'task/1: status: ',
    )
    // @ts-expect-error Not a string.
    await expect(async () => space.record('task/1').set({ owner: { name: {} } })).rejects.toThrow(
      'task/1: owner.name: ',
    )
    // @ts-expect-error `replace` needs every required field.
    await expect(async () => space.record('user/1').replace({ name: 'Ada' })).rejects.toThrow('user/1: email: ')
    // @ts-expect-error Not a string.
    await expect(async () => space.log('events/today').append({ did: 7 })).rejects.toThrow('events/today: 0.did: ')
    // @ts-expect-error Not a number.
    await expect(async () => space.register('events/count').set('7')).rejects.toThrow('events/count: ')
    await expect(async () => space.record('user/1').set({ email: 'ada' })).rejects.toThrow(
      expect.objectContaining({ code: 'schema_violation' }),
    )
    const id = String(spaceCount)
    expectTypeOf((await space.record(`task/${id}`).get()).value).toEqualTypeOf<Task | undefined>()
    expectTypeOf((await space.record(`user/${id}`).get()).value).toEqualTypeOf<User | Admin | undefined>()
    expectTypeOf((await space.record('user/1').get()).value).toEqualTypeOf<User | undefined>()
    expectTypeOf((await space.register('another').get()).value).toEqualTypeOf<Value | undefined>()
    expectTypeOf((await space.register<string>('events/x').get()).value).toEqualTypeOf<string | undefined>()
    expect((await space.record('task/1').get()).value).toEqual({ status: 'todo' })
  })

  test('accepts a write of some of the fields', async () => {
    const space = open(definition)
    space.record('task/1').set({ status: 'todo', owner: { name: 'ada' } })
    space.record('task/1').set({ owner: { shift: 2 } })
    expect((await space.record('task/1').get()).value).toEqual({ status: 'todo', owner: { name: 'ada', shift: 2 } })
  })

  test('rejects a misspelt field, and suggests the nearest', async () => {
    const space = open(definition)
    const task = space.record('task/1')
    task.set({ status: 'todo', owner: { name: 'ada', shift: 1 } })
    // @ts-expect-error Misspelt.
    await expect(async () => task.unset('onwer')).rejects.toThrow(
      'task/1: onwer: not a field of the schema. Did you mean owner?',
    )
    // @ts-expect-error Misspelt.
    await expect(async () => task.unset(['owner', 'shfit'])).rejects.toThrow(
      'owner.shfit: not a field of the schema. Did you mean shift?',
    )
    // @ts-expect-error Misspelt.
    await expect(async () => task.set({ onwer: { name: 'bob' } })).rejects.toThrow('Did you mean owner?')
    await expect(async () => task.unset(['owner', 'name'])).rejects.toThrow('task/1: owner.name: ')
    task.unset(['owner', 'shift'])
    task.unset('owner')
    expect((await task.get()).value).toEqual({ status: 'todo' })
  })

  test('validates transactions, and then writes nothing', async () => {
    const space = open(definition)
    await expect(async () =>
      space.transact((tx) => {
        tx.counter('n').incr()
        // @ts-expect-error Not a status.
        tx.record('task/1').set({ status: 'nearly' })
      }),
    ).rejects.toThrow('task/1: status: ')
    // @ts-expect-error Misspelt.
    await expect(async () => space.transact((tx) => tx.record('task/1').unset('onwer'))).rejects.toThrow(
      'Did you mean owner?',
    )
    const count: number = await space.transact(async (tx) => (await tx.counter('n').get()).value)
    expect(count).toBe(0)
    expect(await space.has('n')).toBe(false)
  })

  test('types listings and watches by their prefix', async () => {
    const space = open(definition)
    await using all = space.watch({ prefix: 'task/', values: true })
    await using one = space.record('task/1').watch({ values: true })
    await space.record('task/1').set({ status: 'todo' }).durable
    const seen: (Task | undefined)[] = []
    for await (const row of space.entries('task/')) {
      if (row.type === 'record') seen.push(row.value, (await space.record(row.key).get()).value)
    }
    const [{ value: event }, { value: ofHandle }] = [await all.next(), await one.next()]
    if (event?.kind === 'change' && event.type === 'record') seen.push(event.value)
    if (ofHandle?.kind === 'change') seen.push(ofHandle.value)
    expect(seen.map((task) => task?.status)).toEqual(['todo', 'todo', 'todo', 'todo'])
  })

  test('checks field names only where the schema lists them', async () => {
    const { jsonSchema: _jsonSchema, ...withoutJsonSchema } = Admin['~standard']
    const variants = z.discriminatedUnion('kind', [
      z.object({ kind: z.literal('card'), last4: z.string() }),
      z.object({ kind: z.literal('bank'), iban: z.string(), scan: z.instanceof(Uint8Array).optional() }),
    ])
    const anyNames = { 'loose/': z.looseObject({}), 'map/': z.record(z.string(), z.number()) }
    const space = open(
      defineSpace({ schemas: { ...anyNames, 'opaque/': { '~standard': withoutJsonSchema }, 'pay/': variants } }),
    )
    space.record('loose/1').set({ a: 1 })
    space.record('map/1').set({ a: 1 })
    space.record('pay/1').set({ kind: 'bank', iban: 'DE02' })
    // @ts-expect-error Only the compiler knows the names of a schema without a JSON Schema.
    space.record('opaque/1').set({ level: 1, levle: 2 })
    // @ts-expect-error No variant has this field.
    await expect(async () => space.record('pay/1').set({ ibna: 'DE03' })).rejects.toThrow('Did you mean iban?')
    await space.record('pay/1').set({ iban: 'DE03' }).durable
    expect(await Array.fromAsync(space.entries())).toHaveLength(4)
  })

  test('rejects a definition that did not come from defineSpace', () => {
    const raw = { schema: Task } as SpaceDefinition
    expect(() => (host === 'node' ? it.node : client).space('raw', raw)).toThrow('must be the result of defineSpace()')
  })
})

test('a schema for all keys does not apply to the records of durable tasks', async () => {
  const ofAll = defineSpace({ schemas: { '': Task } })
  for (const space of [it.node.space('queue', ofAll), client.space('queue', ofAll)]) {
    await space.tasks.add(`review/${++spaceCount}`, { input: null })
  }
  expect((await client.space('queue').tasks.list()).tasks).toHaveLength(2)
})

test('a space with schemas can be passed where any space is expected, but not where other schemas are', () => {
  const [embedded, remote] = [it.node.space('typed', definition), client.space('typed', definition)]
  const untyped: readonly [SpaceHandle, ClientSpace, AnySpace, AnySpace] = [embedded, remote, embedded, remote]
  // @ts-expect-error Here `task/` holds users.
  const other: AnySpace<{ 'task/': typeof User }> = embedded
  expect([...untyped, other].map(({ name }) => name)).toEqual(Array.from({ length: 5 }, () => 'typed'))
})
