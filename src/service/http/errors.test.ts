/** Provokes each error code that the OpenAPI document lists, over HTTP. */
import { once } from 'node:events'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { connect } from 'node:net'
import { json } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { afterAll, expect, test } from 'vitest'
import * as Y from 'yjs'
import { z } from 'zod'
import type { ErrorCode } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { originId } from '../../crdt/version-vector.ts'
import { endAutomerge } from '../../../test/support/crdt/types/automerge-end.test-kit.ts'
import { FaultyStore } from '../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { clash, type NodeOpener } from '../../../test/support/node/conflicts/clash.test-kit.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openComposed } from '../../open/features.ts'
import { newJoinToken } from '../../node/security/join-token.ts'
import { TokenStore } from '../auth/tokens.ts'
import { codesOf } from './open-api.ts'
import { statusOf } from '../problem-details.ts'
import type { Route } from './route.ts'
import { requesterOf, serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import type { TestResponse, TestRequest, ServedNode } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { routes } from '../../../test/support/daemon-routes.ts'

const provoked = new Set<string>()

function check(response: TestResponse, code: ErrorCode): void {
  expect(response.body).toMatchObject({ code, status: response.status, retryable: expect.any(Boolean) as boolean })
  expect(response.status).toBe(statusOf[code])
  expect(response.headers.get('content-type')).toBe('application/problem+json; charset=utf-8')
  for (const name of ['type', 'title', 'detail', 'state', 'action']) expect(response.body[name]).toBeTypeOf('string')
  provoked.add(code)
}

afterAll(() => {
  const promised = new Set(routes.flatMap((route) => [...codesOf(route).values()].flat()))
  expect([...promised].filter((code) => !provoked.has(code)).sort()).toEqual([])
})

/** The route of a request. */
function routeOf(method: string, path: string): Route | undefined {
  const plain = path.split('?')[0] ?? ''
  return routes.find(({ http }) => new RegExp(`^${http.replaceAll(/\{\w+\}/g, '[^/]+')}$`).test(`${method} ${plain}`))
}

const memory = () => openNodeWithPlugins({ memory: true })
const fleet: NodeOpener = (agent, join) =>
  openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join })
const op = (key: string) => `/v1/spaces/s/entries/${key}/ops`
const set = (value: unknown) => ({ body: { type: 'register', op: 'set', value } })

/** The deepest possible body. */
const deep = `{"type":"register","op":"set","value":${'['.repeat(100_000)}${']'.repeat(100_000)}}`

/** A version with more unknown origins than are accepted. */
const unknownOrigins = Array.from({ length: 65 }, (_, i) => `${i.toString(16).padStart(32, '0')}-1`).join('_')

const cases: readonly [code: ErrorCode, method: string, path: string, init?: TestRequest][] = [
  ['peer_unreachable', 'POST', '/v1/bench', { body: { valueBytes: 8, durationMs: 100, timeoutMs: 100 } }],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries?limit=0'],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries?limit=many'],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries?colour=red'],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries/%ff'],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries/%E0%A4%A'],
  ['invalid_argument', 'GET', '/v1/watch'],
  ['invalid_argument', 'GET', '/v1/watch?space=s&prefix=a&key=b'],
  ['invalid_argument', 'GET', '/readyz?gaps=-1'],
  ['invalid_argument', 'POST', op('k'), { body: '{"type":' }],
  ['invalid_argument', 'POST', op('k'), { body: '' }],
  ['invalid_argument', 'POST', op('k'), { body: [] }],
  ['invalid_argument', 'POST', op('k'), { body: { type: 'register', op: 'set' } }],
  ['invalid_argument', 'POST', op('k'), { body: { type: 'counter', op: 'incr', by: '1' } }],
  ['invalid_argument', 'POST', op('k'), { body: { type: 'text', op: 'update', update: 'not base64!' } }],
  ['invalid_argument', 'POST', `${op('k')}?wait=long`, set(1)],
  ['invalid_argument', 'POST', `${op('k')}?timeout=999999`, set(1)],
  ['invalid_argument', 'POST', op('k'), { ...set(1), headers: { 'skein-agent': '%' } }],
  ['invalid_argument', 'POST', op('k'), { ...set(1), headers: { 'idempotency-key': 'x'.repeat(300) } }],
  ['deadline_exceeded', 'POST', op('k'), { ...set(1), headers: { 'skein-deadline': '1' } }],
  ['invalid_argument', 'POST', '/v1/spaces/s/transact', { body: { operations: [] } }],
  ['invalid_argument', 'GET', `/v1/spaces/s/entries/${'x'.repeat(limits.keyBytes + 1)}`],
  ['invalid_argument', 'GET', `/v1/spaces/s/entries/${'x'.repeat(5 * limits.keyBytes)}`],
  ['invalid_argument', 'PUT', `/v1/spaces/${'x'.repeat(limits.spaceNameBytes + 1)}`],
  ['invalid_argument', 'POST', `/v1/spaces/${'x'.repeat(limits.spaceNameBytes + 1)}/last-write-wins`, { body: {} }],
  ['invalid_argument', 'POST', '/v1/spaces/s/transact', { body: { operations: [{ key: '', op: 'delete' }] } }],
  ['invalid_argument', 'POST', op('k'), { body: '{"type":"register","op":"set","value":"\\ud800"}' }],
  ['invalid_argument', 'POST', op('k'), { body: '{"type":"record","op":"set","fields":{"__proto__":1}}' }],
  ['too_large', 'POST', op('k'), set(JSON.parse(`${'['.repeat(40)}${']'.repeat(40)}`))],
  ['too_large', 'POST', op('k'), { body: deep }],
  ['too_large', 'POST', op('k'), { body: deep, headers: { 'idempotency-key': 'deep' } }],
  ['too_large', 'POST', op('k'), set('x'.repeat(limits.valueBytes + 1))],
  ['too_large', 'POST', op('k'), set('x'.repeat(limits.requestBytes))],
  ['response_too_large', 'GET', '/v1/spaces/s/entries/large?siblings=true'],
  ['invalid_token', 'GET', '/v1/spaces/s/entries/large?cursor=W10'],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries/there?limit=10'],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries/large?limit=10&newest=10'],
  ['invalid_argument', 'POST', op('k'), { body: { type: 'register', op: 'fly' } }],
  ['invalid_argument', 'POST', op('k'), { body: { type: 'register', op: 'constructor' } }],
  ['invalid_argument', 'GET', '/v1/spaces/s/entries/there?type=tree'],
  ['type_mismatch', 'POST', op('there'), { body: { type: 'counter', op: 'incr', by: 1 } }],
  ['out_of_range', 'POST', op('full'), { body: { type: 'counter', op: 'incr', by: 1 } }],
  ['budget_exceeded', 'POST', op('b'), { body: { type: 'budget', op: 'spend', amount: 11 } }],
  ['invalid_operation', 'POST', op('b'), { body: { type: 'budget', op: 'refund', id: 'none' } }],
  ['invalid_operation', 'DELETE', '/v1/spaces/s/entries/b'],
  [
    'claim_held',
    'POST',
    op('lock'),
    { body: { type: 'claim', op: 'acquire', ttlMs: 1000 }, headers: { 'skein-agent': 'b' } },
  ],
  ['stale_fence', 'POST', op('lock'), { body: { type: 'claim', op: 'renew', fence: 9, ttlMs: 1000 } }],
  ['out_of_range', 'POST', op('list'), { body: { type: 'list', op: 'remove', at: 5, count: 1 } }],
  ['invalid_argument', 'POST', op('text'), { body: { type: 'text', op: 'update', update: '////' } }],
  // The second character of the Yjs client 7, and a deletion of the second character of the client 8.
  ['update_incomplete', 'POST', op('typed'), { body: { type: 'text', op: 'update', update: 'AAEIAQEB' } }],
  ['version_mismatch', 'POST', op('there'), { ...set(2), headers: { 'if-none-match': '*' } }],
  ['version_mismatch', 'POST', op('nowhere'), { ...set(2), headers: { 'if-match': '*' } }],
  ['invalid_token', 'POST', op('there'), { ...set(2), headers: { 'if-match': '"x"' } }],
  ['invalid_token', 'GET', '/v1/spaces/s/entries?cursor=nonsense'],
  ['invalid_token', 'GET', '/v1/spaces/s/entries/there/history?cursor=W10'],
  ['invalid_token', 'GET', '/v1/spaces?cursor=W10'],
  ['invalid_token', 'GET', '/v1/visibility?space=s&token=nonsense'],
  ['invalid_token', 'GET', `/v1/visibility?space=s&token=${'a'.repeat(32)}-1_${'a'.repeat(32)}-2&wait=all`],
  ['replica_behind', 'GET', `/v1/visibility?space=s&token=${unknownOrigins}&wait=all`],
  ['invalid_token', 'GET', '/v1/watch?space=s&since=nonsense'],
  [
    'unsupported_media',
    'POST',
    op('k'),
    { body: 'a=1', headers: { 'content-type': 'application/x-www-form-urlencoded' } },
  ],
  ['unsupported_media', 'POST', op('k'), { body: '{}', headers: { 'content-type': 'text/plain' } }],
  [
    'unsupported_media',
    'POST',
    op('k'),
    { body: '{}', headers: { 'content-type': 'application/json', 'content-encoding': 'br' } },
  ],
  [
    'invalid_argument',
    'POST',
    op('k'),
    { body: '{}', headers: { 'content-type': 'application/json', 'content-encoding': 'gzip' } },
  ],
  ['not_found', 'GET', '/v1/spaces/s/entries/nowhere'],
  ['not_found', 'GET', '/v1/spaces/nowhere/entries'],
  ['not_found', 'GET', '/v1/spaces/nowhere/entries?after='],
  ['invalid_argument', 'GET', `/v1/spaces/${'s'.repeat(300)}/entries?after=`],
  ['not_found', 'GET', '/v1/nowhere'],
  ['method_not_allowed', 'PATCH', '/v1/spaces'],
  ['invalid_argument', 'POST', '/v1/spaces/s/count', { body: 'null', headers: { 'content-type': 'application/json' } }],
  ['invalid_argument', 'POST', `/v1/spaces/${'s'.repeat(300)}/drop`],
  ['invalid_argument', 'GET', `/v1/memory/${'s'.repeat(300)}`],
  ['not_found', 'DELETE', '/v1/spaces/nowhere'],
  ['not_found', 'POST', '/v1/sync?space=nowhere'],
  ['not_found', 'GET', '/v1/watch?space=nowhere'],
  ['forbidden', 'GET', '/v1/spaces', { headers: { origin: 'http://evil.example' } }],
  ['forbidden', 'GET', '/healthz', { headers: { origin: 'null' } }],
  ['replica_behind', 'GET', `/v1/spaces/s/entries?after=${'0'.repeat(31)}1-1&timeout=1`],
]

async function filled(it: ServedNode): Promise<void> {
  const space = it.node.space('s')
  space.register('there').set(1)
  space.log('large').append(...Array.from({ length: limits.readSiblings + 1 }, (_, at) => at))
  space.counter('full').incr(Number.MAX_SAFE_INTEGER)
  space.budget('b').grant(10)
  space.as({ agent: 'a' }).claim('lock').acquire(60_000)
  space.list('list').insert(0, 1)
  space.as({ agent: 'a' }).text('typed').update(Buffer.from('AQEIAAQBBHRleHQBeAA=', 'base64'))
  await it.node.flush()
}

test('a missing, unreachable or unsupported arbiter is reported as such', async () => {
  const gone = async (): Promise<never> => Promise.reject(new Error('no answer'))
  const unconditional = { read: async () => undefined, write: async () => '1' }
  const arbiters = [
    ['misconfigured', undefined],
    ['dependency_failed', { read: gone, write: gone }],
    ['misconfigured', unconditional],
  ] as const
  for (const [code, arbiter] of arbiters) {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true, ...(arbiter && { arbiter }) }))
    check(await it.request('POST', '/v1/arbiter/accept', { body: {} }), code)
  }
})

test('an embedding model that does not respond is reported as such', async () => {
  const embed = async (): Promise<never> => Promise.reject(new Error('no answer'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, embeddings: { model: 'none', embed } }))
  await it.node.space('memory').register('there').set(1).durable
  check(await it.request('POST', '/v1/memory/memory/embed', { body: {} }), 'dependency_failed')
})

test('each invalid request gets its documented error code', async () => {
  await using it = await serveNode(await memory())
  await filled(it)
  for (const [code, method, path, init] of cases) {
    const response = await it.request(method, path, init)
    expect(response.body['code'], `${method} ${path} ${JSON.stringify(response.body).slice(0, 500)}`).toBe(code)
    check(response, code)
    const route = routeOf(method, path)
    if (route !== undefined) expect([...codesOf(route).values()].flat(), `${method} ${path}`).toContain(code)
  }
  const first = { headers: { 'idempotency-key': 'k' } }
  await it.request('POST', op('once'), { ...set(1), ...first })
  check(await it.request('POST', op('once'), { ...set(2), ...first }), 'idempotency_conflict')
  const { body: unknown } = await it.request('POST', op('k'), { body: { type: 'set', op: 'fly' } })
  expect(unknown['detail']).toBe('set has no operation fly; use one of add, remove')
  const { body: noType } = await it.request('POST', op('k'), { body: { type: 'tree', op: 'set' } })
  expect(noType).toMatchObject({
    code: 'invalid_argument',
    detail: expect.stringContaining('register, record, ') as string,
  })
  const operations = ['right', 'wrong'].map((key) => ({
    key,
    type: 'counter',
    op: 'incr',
    by: key === 'right' ? 1 : 'x',
  }))
  const { body: oneOfTwo } = await it.request('POST', '/v1/spaces/s/transact', { body: { operations } })
  expect(oneOfTwo['detail']).toMatch(/^counter "wrong" in space "s": by must be/)
  expect(oneOfTwo['details']).toMatchObject({ key: 'wrong' })
  // None of these requests created a space.
  expect(it.node.status().spaces.map(({ name }) => name)).toEqual(['s'])
})

test('[M32] a write that violates an invariant is rejected, and the error names the other entry', async () => {
  await using it = await serveNode(await memory())
  const space = it.node.space('s', defineSpace({ rules: [{ rule: 'unique', field: 'mail' }] }))
  space.record('ada').set({ mail: 'a@b.c' })
  const rejected = await it.request('POST', op('bob'), {
    body: { type: 'record', op: 'set', fields: { mail: 'a@b.c' } },
  })
  check(rejected, 'constraint_violation')
  expect(rejected).toMatchObject({ status: 409, body: { details: { rule: 'unique', key: 'bob', other: 'ada' } } })
})

test('a write that violates a declared schema is rejected', async () => {
  await using it = await serveNode(await memory())
  it.node.space('s', defineSpace({ schemas: { 'card/': z.object({ status: z.enum(['todo', 'done']) }) } }))
  const body = { type: 'record', op: 'set', fields: { status: 'DONE' } }
  check(await it.request('POST', op('card%2F1'), { body }), 'schema_violation')
})

test('[M12] a write to an entry that a conflict holds is rejected', async () => {
  const rules = [{ rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }] as const
  await using it = await serveNode(await memory())
  const here = it.node.space('s', defineSpace({ rules }))
  here.record('t').set({ status: 'done' })
  await using elsewhere = await memory()
  const { result } = elsewhere.space('s').record('t').set({ status: 'cancelled' })
  expect(result).toBeUndefined()
  for (const [origin, log] of elsewhere.replica.spaces[0]?.logs ?? []) {
    const space = it.node.replica.open('s')
    const body = log.entry(1)?.body ?? new Uint8Array(0)
    expect(it.node.replica.receive(space, { origin, seq: 1 }, body, Date.now())).toBe('applied')
  }
  const [conflict] = await Array.fromAsync(it.node.conflicts.list())
  const rejected = await it.request('POST', op('t'), { body: { type: 'record', op: 'set', fields: { a: 1 } } })
  check(rejected, 'entry_held')
  expect(rejected.body).toMatchObject({ details: { key: 't', conflict: conflict?.id } })
  check(await it.request('DELETE', '/v1/spaces/s/entries/t'), 'entry_held')
  const { id = '', revision = '' } = conflict ?? {}
  await it.node.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  expect((await it.request('POST', op('t'), { body: { type: 'record', op: 'set', fields: { a: 1 } } })).status).toBe(
    200,
  )
})

test('requests without a token or permission, over the rate limit, or to a foreign host are rejected', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'a', grants: [{ space: 's', permissions: ['read'] }] })
  await using it = await serveNode(await memory(), { tokens, requestsPerSecond: 2 })
  it.node.space('s').register('there').set(1)
  check(await it.request('GET', '/v1/spaces'), 'unauthenticated')
  const headers = { authorization: `Bearer ${token}` }
  check(await it.request('POST', op('k'), { ...set(1), headers }), 'forbidden')
  const sparing = { authorization: `Bearer ${tokens.create({ agent: 'b', allowanceBytes: 1 }).token}` }
  await it.request('POST', op('k'), { ...set(1), headers: sparing })
  check(await it.request('POST', op('k'), { ...set(2), headers: sparing }), 'allowance_exceeded')
  const responses = await Promise.all(Array.from({ length: 5 }, () => it.request('GET', '/v1/spaces', { headers })))
  const limited = responses.find(({ status }) => status === 429) as TestResponse
  check(limited, 'rate_limited')
  expect(Number(limited.headers.get('retry-after'))).toBeGreaterThan(0)

  const text = await new Promise<string>((resolve) => {
    let all = ''
    const socket = connect(it.server.port, '127.0.0.1', () =>
      socket.write('GET /healthz HTTP/1.1\r\nhost: evil.example\r\nconnection: close\r\n\r\n'),
    )
    socket.on('data', (chunk) => (all += chunk.toString()))
    socket.on('close', () => resolve(all))
  })
  expect(text).toMatch(/^HTTP\/1.1 403 .*"code":"forbidden"/s)
  provoked.add('forbidden')
})

/** Rules whose conflicts only a human approver may resolve. */
const owned = defineSpace({ rules: [{ rule: 'field', needsPerson: true }], approvers: ['person-*'] })

test('a request for a step that was cancelled is rejected', async () => {
  await using it = await serveNode(await memory())
  const { tasks } = it.node.space('s')
  const { attempt = '' } = (await tasks.begin('order/1', { input: 1 })) ?? {}
  const add = (more = {}) => it.request('POST', '/v1/tasks/s', { body: { task: 'charge/1', input: 1, ...more } })
  await add({ for: { id: 'order/1', attempt } })
  await tasks.decide('charge/1', 'drop')
  check(await add(), 'task_cancelled')
})

test('invalid decisions and rules get their documented error codes', async () => {
  const [node, , { id, revision }] = await clash(fleet, ['t-1'], owned)
  await using it = await serveNode(node)
  const headers = { 'skein-agent': 'person-1' }
  const path = `/v1/conflicts/${id}/resolve`
  const body = { revision, choice: { kind: 'dismiss' }, reason: 'a test' }
  const nested: unknown = JSON.parse(`${'['.repeat(40)}${']'.repeat(40)}`)
  const wrong: readonly [code: ErrorCode, path: string, body: unknown][] = [
    ['not_found', `/v1/conflicts/${'0'.repeat(32)}/resolve`, body],
    ['not_found', '/v1/conflicts/none/resolve', body],
    ['not_found', `${path}?space=nowhere`, body],
    ['version_mismatch', path, { ...body, revision: 'other' }],
    ['invalid_argument', path, { choice: { kind: 'dismiss' } }],
    ['invalid_argument', path, { revision }],
    ['invalid_argument', path, { ...body, choice: { kind: 'toss' } }],
    ['invalid_argument', path, { ...body, choice: { kind: 'pick' } }],
    ['invalid_argument', path, { ...body, choice: { kind: 'pick', side: 'nobody' } }],
    ['invalid_argument', path, { ...body, choice: { kind: 'write', value: { a: 1 } } }],
    ['invalid_argument', path, { ...body, choice: { kind: 'write', operations: [null] } }],
    [
      'invalid_argument',
      path,
      { ...body, choice: { kind: 'write', operations: [{ key: 't-1', type: 'text', op: 'update', update: '%' }] } },
    ],
    ['invalid_argument', path, `{"revision":"${revision}","choice":{"kind":"write","value":[{"__proto__":1}]}}`],
    ['too_large', path, { ...body, choice: { kind: 'write', value: nested } }],
    ['too_large', path, { ...body, choice: { kind: 'write', value: 'x'.repeat(limits.valueBytes + 1) } }],
    ['invalid_argument', path, `{"revision":"${revision}","choice":{"kind":"write","value":"\\ud800"}}`],
  ]
  for (const [code, at, requestBody] of wrong) {
    const response = await it.request('POST', at, { body: requestBody, headers })
    expect(response.body['code'], `${code}: ${JSON.stringify(response.body).slice(0, 500)}`).toBe(code)
    check(response, code)
  }
  check(await it.request('POST', path, { body }), 'not_permitted')
  expect(node.conflicts.get(id)).toMatchObject({ state: 'open', revision })
  check(await it.request('GET', '/v1/conflicts/none'), 'not_found')
  check(await it.request('GET', '/v1/conflicts?cursor=W10'), 'invalid_token')
  check(await it.request('GET', '/v1/conflicts?space=nowhere'), 'not_found')
  check(await it.request('GET', '/v1/conflicts?state=lost'), 'invalid_argument')
  expect(await it.request('POST', path, { body, headers })).toMatchObject({ status: 200 })
  check(
    await it.request('POST', path, { body: { ...body, choice: { kind: 'keep-both' } }, headers }),
    'conflict_closed',
  )
  check(await it.request('PUT', '/v1/spaces/s', { body: { rules: [] } }), 'rules_superseded')
  check(await it.request('PUT', '/v1/spaces/new', { body: { rules: [{ rule: 'effect' }] } }), 'invalid_argument')
  expect(node.replica.find('new')).toBeUndefined()
})

test('a reservation from before a restart cannot be used until all members have responded', async () => {
  await using folder = await temporaryDir()
  let id = ''
  {
    await using node = await openNodeWithPlugins({ dir: folder.path('data') })
    await node.peers.add('00000000000000bb')
    node.space('s').budget('b').grant(10)
    id = node.space('s').budget('b').reserve(5).result.id
  }
  await using it = await serveNode(await openNodeWithPlugins({ dir: folder.path('data') }))
  check(
    await it.request('POST', op('b'), { body: { type: 'budget', op: 'settle', id, amount: 1 } }),
    'reservation_pending',
  )
  await it.node.peers.forget('00000000000000bb')
  expect((await it.request('POST', op('b'), { body: { type: 'budget', op: 'settle', id, amount: 1 } })).status).toBe(
    200,
  )
})

test('a node that has seeds but has reached none cannot verify', async () => {
  await using it = await serveNode(
    await openNodeWithPlugins({ memory: true, join: 'ws://127.0.0.1:9', joinTimeoutMs: 0 }),
  )
  const met = it.node.fleet.awaitFirstPeer.bind(it.node.fleet)
  it.node.fleet.awaitFirstPeer = () => met({ timeoutMs: 10 })
  check(await it.request('GET', '/v1/verify'), 'replication_timeout')
})

test('a space at its limit of origins accepts no new writer', async () => {
  const node = await memory()
  await using it = await serveNode(node)
  const { vector } = node.replica.open('s')
  for (let i = 0; i < limits.spaceOrigins; i++) vector.set(originId(i.toString(16).padStart(32, '0')), 1)
  check(await it.request('POST', op('k'), set(1)), 'too_many_origins')
})

test('a full disk, a failed store and a closed node have their own error codes', async () => {
  const store = new FaultyStore(openMemoryStore())
  const node = await openComposed({
    store,
    agent: 'local',
    durability: 'memory',
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
    cacheBytes: 2 ** 25,
    node: '00000000000000aa',
    randomId: () => '0000000000000001',
    now: Date.now,
  })
  await using it = await serveNode(node)
  const { request } = it
  await request('POST', op('there'), set(1))

  store.holdWrites()
  const big = node.space('s')
  const value = 'x'.repeat(200_000)
  expect(() => {
    for (let i = 0; i < 10_000; i++) big.register(`k${i}`).set(value)
  }).toThrow(expect.objectContaining({ code: 'busy' }) as Error)
  check(await request('POST', op('there'), set(2)), 'busy')
  store.release()
  await node.flush()

  store.failWrites(Infinity)
  const held = await request('POST', `${op('there')}?timeout=50`, set(3))
  expect(held).toMatchObject({ status: 202, body: { durable: false } })
  check(await request('POST', op('there'), set(4)), 'store_full')
  expect(await request('GET', '/readyz')).toMatchObject({ status: 503, body: { failed: ['state'], state: 'full' } })
  expect(await request('GET', '/v1/spaces/s/entries/there')).toMatchObject({ body: { value: 3 } })
  store.failWrites(0)
  while (node.status().state !== 'open') await new Promise((resolve) => setTimeout(resolve, 10))
  store.failWrites(Infinity, 'store_failed')
  await request('POST', `${op('there')}?timeout=50`, set(5))
  check(await request('POST', op('there'), set(6)), 'store_failed')
  store.failWrites(0)
  while (node.status().state !== 'open') await new Promise((resolve) => setTimeout(resolve, 10))

  // Nothing awaits this write. Its failure must not raise an unhandled rejection.
  store.failWrites(1000)
  expect(await request('POST', `${op('there')}?wait=none`, set(7))).toMatchObject({ status: 202 })
  await node.close()
  check(await request('GET', '/v1/spaces/s/entries/there'), 'closed')
  check(await request('GET', '/healthz'), 'closed')
})

test("a person's typing cannot be undone", async () => {
  await using it = await serveNode(await memory())
  const typed = new Y.Doc()
  typed.getText('text').insert(0, 'mine')
  it.node.space('s').as({ agent: 'ada', reason: 'editor' }).text('k').update(Y.encodeStateAsUpdate(typed))
  const body = { type: 'text', op: 'undo', agent: 'ada' }
  check(await requesterOf(it.server.url)('POST', op('k'), { body }), 'invalid_operation')
})

/** Sends a request over the node's socket, which `fetch` cannot do. */
async function postToSocket(socketPath: string, path: string, body: object): Promise<TestResponse> {
  const sent = httpRequest({ socketPath, path, method: 'POST', headers: { 'content-type': 'application/json' } })
  const [response] = (await once(sent.end(JSON.stringify(body)), 'response')) as [IncomingMessage]
  const headers = new Headers(response.headers as Record<string, string>)
  return { status: response.statusCode ?? 0, headers, body: (await json(response)) as TestResponse['body'] }
}

test('a rotation of the join token has its own error codes', async () => {
  const rotate = '/v1/join-token/rotate'
  await using keyless = await serveNode(await memory())
  check(await keyless.request('POST', rotate), 'misconfigured')
  const joinToken = newJoinToken()
  await using folder = await temporaryDir()
  const socketPath = folder.socket
  const node = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0', joinToken })
  await using _server = await serveNode(node, { socketPath })
  check(await postToSocket(socketPath, rotate, { token: joinToken }), 'invalid_argument')
})

test('an evicted node has its own error code', async () => {
  const options = { memory: true, listen: 'ws://127.0.0.1:0', joinToken: newJoinToken(), observer: {} }
  await using host = await openNodeWithPlugins(options)
  await using it = await serveNode(await openNodeWithPlugins({ ...options, join: host.status().addresses }))
  await host.peers.evict(it.node.id)
  await expect.poll(() => it.node.status().membership.state).toBe('evicted')
  check(await it.request('GET', '/v1/spaces'), 'evicted')
  check(await it.request('POST', op('k'), set(1)), 'evicted')
  expect(await it.request('GET', '/readyz')).toMatchObject({ status: 503, body: { membership: { state: 'evicted' } } })
})

test('a partial replica has its own error codes', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, listen: [], spaces: ['s*'] }))
  await it.request('POST', op('k'), set(1))
  check(await it.request('GET', '/v1/spaces/other/entries/k'), 'not_held')
  check(await it.request('POST', '/v1/spaces/s/drop'), 'last_copy')
  it.node.firstCatchUp.isUnderWay = () => true
  const response = await it.request('GET', '/v1/spaces/s/entries/missing')
  check(response, 'catching_up')
  expect(response.headers.get('retry-after')).toBe('1')
})

// This must be the last test with documents: none can be used in this process afterwards.
test('after Automerge has run out of memory, the node is not ready, but other types still work', async () => {
  await using it = await serveNode(await memory())
  const request = requesterOf(it.server.url)
  const title = (value: string) => ({ body: { type: 'doc', op: 'set', path: ['title'], value } })
  await request('POST', op('plan'), title('old'))
  await request('POST', op('there'), set(1))
  expect(await request('GET', '/readyz')).toMatchObject({ status: 200 })
  endAutomerge()
  check(await request('POST', op('plan'), title('new')), 'dependency_failed')
  check(await request('POST', op('other'), title('new')), 'dependency_failed')
  // A value that is in memory can still be read.
  expect(await request('GET', '/v1/spaces/s/entries/plan')).toMatchObject({ body: { value: { title: 'old' } } })
  it.node.replica.open('s').entry('plan').release()
  check(await request('GET', '/v1/spaces/s/entries/plan'), 'dependency_failed')
  expect(await request('GET', '/readyz')).toMatchObject({ status: 503, body: { failed: ['documents'], state: 'open' } })
  expect(await request('POST', op('there'), set(2))).toMatchObject({ status: 200 })
  expect(await request('GET', '/v1/spaces/s/entries')).toMatchObject({
    body: {
      entries: [
        { key: 'plan', failure: 'dependency_failed' },
        { key: 'there', value: 2 },
      ],
    },
  })
})

test('an unexpected error reveals no internals', async () => {
  await using it = await serveNode(await memory(), {
    metrics: () => {
      throw new TypeError('a secret')
    },
  })
  const response = await requesterOf(it.server.url)('GET', '/metrics')
  expect(response).toMatchObject({ status: 500, body: { code: 'internal' } })
  expect(JSON.stringify(response.body)).not.toContain('secret')
})

test('a gzip body is accepted, and one that is too large when decompressed is rejected', async () => {
  await using it = await serveNode(await memory())
  const send = (body: string): Promise<TestResponse> => {
    const sent = { body: gzipSync(body), headers: { 'content-type': 'application/json', 'content-encoding': 'gzip' } }
    return it.request('POST', op('zipped'), sent)
  }
  expect((await send(JSON.stringify(set(7).body))).status).toBe(200)
  expect(it.node.space('s').register('zipped').get().value).toBe(7)
  check(await send(JSON.stringify(' '.repeat(limits.requestBytes))), 'too_large')
})
