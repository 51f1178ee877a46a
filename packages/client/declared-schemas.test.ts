/** A schema that one program declares holds for every writer on every node. */
import { afterAll, expect, onTestFinished, test, vi } from 'vitest'
import { z } from 'zod'
import { defineSpace, openNode, type SkeinNode } from '../../src/index.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'
import { connect } from './index.ts'
import { nextMillisecond } from '../../test/support/next-millisecond.ts'

const it = await serveNode(await openNode({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

const Card = z.object({ status: z.enum(['todo', 'done']), priority: z.number().optional() })
const board = defineSpace({ schemas: { 'card/': Card, 'events/': { log: z.string() } } })
const withOwner = defineSpace({ schemas: { 'card/': Card.extend({ owner: z.string().optional() }) } })
const violation = { code: 'schema_violation' }

/** Collects the codes of the warnings of this test. */
function recordWarnings(): readonly unknown[] {
  const codes: unknown[] = []
  const spy = vi.spyOn(process, 'emitWarning').mockImplementation((...args: unknown[]) => void codes.push(args[2]))
  onTestFinished(() => spy.mockRestore())
  return codes
}

/** Reports whether the schema in force is `withOwner`. */
function allowsOwner(node: SkeinNode, space: string): Promise<boolean> {
  return node
    .space(space)
    .count({ prefix: 'card/', where: { owner: 'ada' } })
    .then(
      () => true,
      () => false,
    )
}

test('[A4] another node rejects the writes and queries of a caller without the definition', async () => {
  await using fleet = await cluster(2)
  await fleet.nodes[0]!.space('s', board).record('card/1').set({ status: 'todo', priority: 1 })
  await fleet.converged()
  await using other = await serveNode(fleet.nodes[1]!)
  const post = (path: string, body: unknown) => other.request('POST', `/v1/spaces/s/${path}`, { body })
  const write = (operation: object) =>
    post('transact', { operations: [{ key: 'card/1', type: 'record', ...operation }] })
  expect(await write({ op: 'set', fields: { status: 'DONE', priorty: 'high' } })).toMatchObject({
    status: 422,
    body: {
      ...violation,
      detail: expect.stringContaining(
        'card/1: priorty: not a field of the schema. Did you mean priority?; status: must be one of "todo", "done"',
      ) as unknown,
    },
  })
  for (const operation of [
    { op: 'set', key: 'card/2', fields: { priority: 1 } },
    { op: 'unset', paths: ['status'] },
    { op: 'unset', paths: ['priorty'] },
    { op: 'set', fields: {}, unset: [['priorty']] },
    { op: 'append', key: 'events/today', type: 'log', values: [7] },
  ]) {
    expect((await write(operation)).body, JSON.stringify(operation)).toMatchObject(violation)
  }
  for (const [path, body] of [
    ['query', { orderBy: ['priorty'] }],
    ['query', { select: ['priorty'] }],
    ['count', { where: { priorty: 1 } }],
    ['indexes', { fields: ['priorty'] }],
  ] as const) {
    const response = await post(path, { prefix: 'card/', ...body })
    expect(response, path).toMatchObject({
      status: 400,
      body: { detail: expect.stringContaining('mean priority?') as unknown },
    })
  }
  expect(() => other.node.space('s').watch({ prefix: 'card/', where: { priorty: 1 } })).toThrow('mean priority?')
  await write({ op: 'unset', paths: ['priority'] })
  expect((await post('count', { prefix: 'card/', where: { priority: 1 } })).body).not.toHaveProperty('missingFields')
  expect((await other.request('GET', '/v1/spaces/s/schemas')).body).toMatchObject({
    schemas: { 'card/': { record: { required: ['status'], additionalProperties: false } } },
  })
})

test('the first writes after client.space are checked, also against the rules of a new space', async () => {
  await using folder = await temporaryDir()
  await using stored = await serveNode(await openNode({ dir: folder.dir }))
  await using writer = await connect({ node: stored.server.url })
  const unique = writer.space('u', defineSpace({ rules: [{ rule: 'unique', field: 'n' }] }))
  const writes = [
    unique.record('a').set({ n: 1 }),
    unique.record('b').set({ n: 1 }),
    writer.space('s').record('other').set({ n: 1 }),
    writer.space('s', board).record('card/1').set({ priority: 1 }),
  ]
  expect(await Promise.allSettled(writes)).toMatchObject([
    { status: 'fulfilled' },
    { reason: { code: 'constraint_violation' } },
    { status: 'fulfilled' },
    { reason: violation },
  ])
})

test.each(['node', 'client'] as const)(
  '%s: an edited schema applies, and the old one returns only with a version',
  async (host) => {
    const warnings = recordWarnings()
    const name = `edit-${host}`
    const start = async (definition: object): Promise<boolean> => {
      await (host === 'node' ? it.node.space(name, definition) : client.space(name, definition))
        .record('card/1')
        .set({ status: 'todo' })
      return allowsOwner(it.node, name)
    }
    expect([await start(board), await start(withOwner), warnings.length]).toEqual([false, true, 0])
    expect([await start(board), await start(withOwner), await start(board)]).toEqual([true, true, true])
    expect(warnings).toEqual(['schema_superseded'])
    expect([await start(defineSpace({ schemas: { 'card/': Card }, version: 2 })), await start(withOwner)]).toEqual([
      false,
      false,
    ])
  },
)

test('an old program on a node that has not heard of the new schema does not replace it', async () => {
  await using fleet = await cluster(2)
  const [a, b] = [fleet.nodes[0]!, fleet.nodes[1]!]
  await a.space('s').flag('ready').enable()
  await fleet.converged()
  await fleet.partition([0], [1])
  a.space('s', board)
  await a.space('s', withOwner).record('card/1').set({ status: 'todo', owner: 'ada' })
  await nextMillisecond()
  b.space('s', board)
  await fleet.heal()
  await fleet.converged()
  expect([await allowsOwner(a, 's'), await allowsOwner(b, 's')]).toEqual([true, true])
})

test('a definition leaves the schemas of other prefixes and the rules alone, and {} withdraws a schema', () => {
  const space = it.node.space('shared', board)
  it.node.space('shared', defineSpace({ rules: [{ rule: 'unique', field: 'priority' }] }))
  it.node.space('shared', defineSpace({ schemas: { 'card/draft/': {}, 'events/': {} }, version: 2 }))
  const untyped = it.node.space('shared')
  expect(() => untyped.record('card/1').set({ status: 'DONE' })).toThrow(expect.objectContaining(violation))
  untyped.record('card/draft/1').set({ priority: 1 })
  untyped.log('events/today').append(7)
  expect(() => space.record('card/1').set({ status: 'todo', priority: 1 })).toThrow('violates rule unique')
})

test('a token that may not declare gets a warning, unless the schemas are in force', async () => {
  const warnings = recordWarnings()
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({
    agent: 'bob',
    grants: [{ space: 's', prefix: '', permissions: ['read', 'write'] }],
  })
  await using guarded = await serveNode(await openNode({ memory: true }), { tokens })
  guarded.node.space('s', board)
  await using bob = await connect({ node: guarded.server.url, token })
  await bob.space('s', board).record('card/1').set({ status: 'todo' })
  expect(warnings).toEqual([])
  await bob.space('s', withOwner).record('card/1').set({ status: 'done' })
  await bob.flush()
  expect([warnings, await allowsOwner(guarded.node, 's')]).toEqual([['definition_not_declared'], false])
  // Only compiling would reveal that this schema is invalid.
  const schemas = { 'other/': { register: { pattern: 'a{9000}' } } }
  await expect(bob.call('declareSchemas', { space: 's', schemas })).rejects.toMatchObject({ code: 'forbidden' })
})

test('the calls of a handle whose definition is rejected fail, and write nothing', async () => {
  const uniqueBy = (field: string, version = 1) => defineSpace({ rules: [{ rule: 'unique', field }], version })
  const superseded = { code: 'rules_superseded' }
  it.node.space('edited', uniqueBy('a'))
  const space = client.space('edited', uniqueBy('b'))
  const register = space.as({ reason: 'test' }).register('k')
  const write = async (): Promise<unknown> => register.set(1)
  // The first round is queued before the node responds.
  for (let round = 0; round < 2; round++) {
    const calls = [write(), register.get(), client.space('unrelated').has('k')]
    expect(await Promise.allSettled(calls)).toMatchObject([
      { reason: superseded },
      { reason: superseded },
      { value: false },
    ])
  }
  expect(await client.space('edited').has('k')).toBe(false)
  await client.flush()
  client.space('edited', uniqueBy('c'))
  await expect(client.flush()).rejects.toMatchObject(superseded)
  await client.space('edited', uniqueBy('b', 2)).register('k').set(1)
})

test('a record from before the schema is marked and is a conflict, and can be repaired or deleted', async () => {
  const untyped = client.space('legacy')
  for (const key of ['card/1', 'card/2']) await untyped.record(key).set({ status: 'DONE', priorty: 'high' })
  const space = client.space('legacy', board)
  const marks = async (): Promise<unknown> =>
    (await space.query({ prefix: 'card/' })).rows.map(({ invalid }) => invalid)
  expect(await marks()).toEqual([expect.stringContaining('priorty: not a field'), expect.any(String)])
  await using live = space.watch({ prefix: 'card/', initial: true })
  expect((await live.next()).value).toMatchObject({ invalid: expect.stringContaining('priorty') as unknown })
  const conflicts = (): Promise<unknown[]> => Array.fromAsync(it.node.conflicts.list({ space: 'legacy' }))
  await expect.poll(conflicts).toMatchObject([{ rule: 'schema', severity: 'low' }, { rule: 'schema' }])
  await expect(untyped.record('card/1').set({ status: 'Done' })).rejects.toMatchObject(violation)
  await space.record('card/1').set({ priority: 1 })
  await untyped.record('card/1').unset('priorty')
  await space.record('card/1').set({ status: 'done' })
  await space.record('card/2').delete()
  expect([await marks(), await conflicts()]).toEqual([[undefined], []])
})

test('a refinement holds only for its own program, which is told once', async () => {
  const warnings = recordWarnings()
  const define = () => defineSpace({ schema: z.object({ n: z.number().refine((n) => n % 2 === 0, 'must be even') }) })
  for (const space of [it.node.space('even', define()), client.space('even', define())])
    await expect(async () => space.record('k').set({ n: 1 })).rejects.toThrow('k: n: must be even')
  await client.space('even').record('k').set({ n: 1 })
  expect(warnings).toEqual(['schema_not_derived'])
})

test('too many schemas are rejected before the rest is examined', async () => {
  const schemas = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`${at}/`, {}]))
  const request = client.call('declareSchemas', { space: 'many', schemas: { ...schemas, '.skein/': {} } })
  await expect(request).rejects.toMatchObject({ code: 'too_large' })
})

test('the patterns of all schemas of a space share one limit', async () => {
  const declare = (name: string) => {
    const prefixes = Array.from({ length: 10 }, (_, at) => [`${name}${at}/`, { register: { pattern: 'a{8000}' } }])
    return it.request('PUT', '/v1/spaces/large/schemas', { body: { schemas: Object.fromEntries(prefixes) as object } })
  }
  expect([(await declare('a')).status, (await declare('b')).status]).toEqual([200, 400])
})
