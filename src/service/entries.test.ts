/** Entries over HTTP: reads, writes, preconditions, pagination, history, and keys that look like paths. */
import { expect, test, vi } from 'vitest'
import { SiblingSummary } from '../crdt/sibling-summary.ts'
import { set } from '../crdt/types/set.ts'
import { OriginLog } from '../replica/log/origin-delta-log.ts'
import type { SpaceHandle } from '../node/api/space-handle.ts'
import { TokenStore } from './auth/tokens.ts'
import { Sessions } from './dedup/sessions.ts'
import { serveNode, temporaryDir, type TestRequest } from '../../test/support/service/http/server.test-kit.ts'
import { Service } from './service.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

test('a record is written, read and deleted', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { request } = it
  const wrote = await request('POST', '/v1/spaces/tasks/entries/t-1/ops', {
    body: { type: 'record', op: 'set', fields: { status: 'todo', priority: 2 } },
    headers: { 'skein-agent': 'agent-7', 'skein-reason': 'a%20plan' },
  })
  expect(wrote).toMatchObject({ status: 200, body: { durable: true, changed: true } })
  const read = await request('GET', '/v1/spaces/tasks/entries/t-1')
  expect(read).toMatchObject({
    status: 200,
    body: { key: 't-1', type: 'record', value: { status: 'todo', priority: 2 }, by: { agent: 'agent-7' } },
  })
  expect(read.body['version']).toBe(wrote.body['version'])
  expect(read.headers.get('etag')).toBe(`"${String(read.body['version'])}"`)
  expect(await request('GET', '/v1/spaces/tasks/entries/t-1/history')).toMatchObject({
    status: 200,
    body: { items: [{ agent: 'agent-7', reason: 'a plan', changes: [{ path: ['status'] }, { path: ['priority'] }] }] },
  })
  expect(await request('DELETE', '/v1/spaces/tasks/entries/t-1')).toMatchObject({
    status: 200,
    body: { changed: true },
  })
  expect(await request('GET', '/v1/spaces/tasks/entries/t-1')).toMatchObject({
    status: 404,
    body: { code: 'not_found' },
  })
})

test('key prefixes are listed like directories, however many entries there are', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const space = it.node.space('s')
  const keys = Array.from({ length: 25_000 }, (_, at) => `refund/${at % 2 === 0 ? 'a' : 'b'}/${at}`)
  keys.push('notes/dns', 'notes/\u{10ffff}', 'notes', 'o-1', 'o-2', 'ä/ö', 'zz')
  for (let at = 0; at < keys.length; at += 5_000) {
    space.transact((tx) => {
      for (const key of keys.slice(at, at + 5_000)) tx.register(key).set(1)
    })
  }
  const tokenFor = (prefix: string): object => {
    const { token } = tokens.create({ agent: 'ann', grants: [{ space: 's', prefix, permissions: ['read'] }] })
    return { headers: { authorization: `Bearer ${token}` } }
  }
  const all = tokenFor('')
  const request = async (query: string): Promise<unknown> =>
    (await it.request('GET', `/v1/spaces/s/prefixes${query}`, all)).body
  const [notes, umlaut] = [
    { prefix: 'notes/', entries: 2 },
    { prefix: 'ä/', entries: 1 },
  ]
  const refund = {
    prefix: 'refund/',
    entries: expect.toSatisfy((count: number) => count > 9_000) as number,
    hasMore: true,
  }
  expect(await request('')).toEqual({ prefixes: [notes, refund, umlaut], entries: 4 })
  expect(await request('?prefix=refund/')).toMatchObject({
    prefixes: [{ prefix: 'refund/a/' }, { prefix: 'refund/b/' }],
  })
  expect(await request('?prefix=notes/')).toEqual({ prefixes: [], entries: 2 })
  expect(await request('?delimiter=-&prefix=o')).toEqual({ prefixes: [{ prefix: 'o-', entries: 2 }], entries: 0 })
  const first = (await request('?limit=1')) as { readonly cursor: string }
  expect(first).toEqual({ prefixes: [notes], entries: 1, cursor: expect.any(String) as string })
  expect(await request(`?limit=2&cursor=${first.cursor}`)).toEqual({ prefixes: [refund, umlaut], entries: 3 })
  // A large number of keys without a delimiter spans several pages.
  const many = (await request('?prefix=refund/&delimiter=x')) as { readonly cursor: string }
  expect(many).toMatchObject({ prefixes: [], entries: 20_000 })
  const rest = await request(`?prefix=refund/&delimiter=x&cursor=${many.cursor}`)
  expect(rest).toEqual({ prefixes: [], entries: 5_000 })
  const notesOnly = tokenFor('notes/')
  expect((await it.request('GET', '/v1/spaces/s/prefixes', notesOnly)).status).toBe(403)
  expect((await it.request('GET', '/v1/spaces/s/prefixes?prefix=notes/', notesOnly)).body).toMatchObject({ entries: 2 })
})

test('a rejected write does not create its space', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const errorCodeOf = async (path: string, method: string, options: TestRequest): Promise<unknown> =>
    (await it.request(method, `/v1/spaces/slip/${path}`, options)).body['code']
  const release = { key: 'c', type: 'claim', op: 'release', fence: 1 }
  expect([
    await errorCodeOf('entries/k', 'DELETE', {}),
    await errorCodeOf('entries/k/ops', 'POST', { body: { type: 'flag', op: 'enable' }, headers: { 'if-match': '*' } }),
    await errorCodeOf('transact', 'POST', {
      body: { operations: [{ key: 'k', type: 'counter', op: 'incr', by: 1 }, release] },
    }),
  ]).toEqual(['not_found', 'version_mismatch', 'stale_fence'])
  expect(await it.node.spaceNames()).toEqual([])
  await it.request('POST', '/v1/spaces/slip/entries/k/ops', { body: { type: 'register', op: 'set', value: 1 } })
  expect(await it.node.spaceNames()).toEqual(['slip'])
  expect(it.node.space('slip').register('k').get().value).toBe(1)
  // Rejected writes do not consume space numbers.
  expect(it.node.replica.find('slip')?.number).toBe(0)
  // The space remains, because peers may still transfer escrow rights.
  const spend = { type: 'budget', op: 'spend', amount: 1 }
  await it.request('POST', '/v1/spaces/fleet/entries/tokens/ops', { body: spend })
  expect(await it.node.spaceNames()).toEqual(['slip', 'fleet'])
})

test('a transaction is one delta, and returns the results of its operations', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { request } = it
  const done = await request('POST', '/v1/spaces/tasks/transact', {
    body: {
      operations: [
        { key: 'count', type: 'counter', op: 'incr', by: 2 },
        { key: 'lock', type: 'claim', op: 'acquire', ttlMs: 60_000 },
        { key: 'tags', type: 'set', op: 'add', values: ['a', 'b'] },
      ],
    },
  })
  expect(done).toMatchObject({ status: 200, body: { results: [2, { fence: 1 }, null] } })
  expect(done.body['entries']).toHaveLength(3)
  const list = await request('GET', '/v1/spaces/tasks/entries')
  expect((list.body['entries'] as { key: string }[]).map(({ key }) => key)).toEqual(['count', 'lock', 'tags'])
  const rejected = await request('POST', '/v1/spaces/tasks/transact', {
    body: {
      operations: [
        { key: 'count', type: 'counter', op: 'incr', by: 1 },
        { key: 'lock', type: 'set', op: 'add', values: [1] },
      ],
    },
  })
  const detail = 'set "lock" in space "tasks": the entry exists as claim, not as set'
  expect(rejected).toMatchObject({ status: 409, body: { code: 'type_mismatch', detail, details: { live: ['claim'] } } })
  expect(await request('GET', '/v1/spaces/tasks/entries/count')).toMatchObject({ body: { value: 2 } })
})

test('a transaction with an If-Match header is rejected', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const body = { operations: [{ key: 'k', type: 'register', op: 'set', value: 1 }] }
  for (const name of ['if-match', 'if-none-match']) {
    const response = await it.request('POST', '/v1/spaces/s/transact', { body, headers: { [name]: '*' } })
    expect(response).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
  }
  expect(it.node.space('s').register('k').get().exists).toBe(false)
})

test('a conditional write succeeds only at that version of the entry', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { request } = it
  const path = '/v1/spaces/s/entries/tags'
  const write = (body: unknown, headers = {}) => request('POST', `${path}/ops`, { body, headers })
  const created = await write({ type: 'set', op: 'add', values: ['a', 'b'] }, { 'if-none-match': '*' })
  const etag = created.headers.get('etag') ?? ''
  expect(await request('GET', path, { headers: { 'if-none-match': etag } })).toMatchObject({ status: 304 })
  // A removal leaves no dot, but still changes the version.
  const removed = await write({ type: 'set', op: 'remove', values: ['b'] }, { 'if-match': etag })
  expect(removed.status).toBe(200)
  expect(await request('GET', path, { headers: { 'if-none-match': etag } })).toMatchObject({ body: { value: ['a'] } })
  const late = await write({ type: 'set', op: 'add', values: ['c'] }, { 'if-match': etag })
  expect(late).toMatchObject({ status: 412, body: { details: { key: 'tags', exists: true } } })
  // A precondition accepts the version from a write's response, and the one from a rejection.
  const { version } = (late.body['details'] ?? {}) as { version: string }
  expect(await write({ type: 'set', op: 'add', values: ['c'] }, { 'if-match': version })).toMatchObject({ status: 200 })
  const old = String(removed.body['version'])
  expect(await write({ type: 'set', op: 'add', values: ['d'] }, { 'if-match': `"${old}"` })).toMatchObject({
    status: 412,
  })
  const operations = [{ key: 'tags', type: 'set', op: 'add', values: ['d'] }]
  expect(
    await request('POST', '/v1/spaces/s/transact', { body: { operations, basedOn: { tags: version } } }),
  ).toMatchObject({ status: 412 })
  const gone = await request('DELETE', path, { headers: { 'if-match': etag } })
  expect(gone.status).toBe(412)
})

test('two entries have the same version only if all their live values are equal', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const versions = new Set<string>()
  // Each space counts its own dots, so these states differ only in what each line changes.
  const state = (name: string, make: (space: SpaceHandle) => unknown): void => {
    make(node.space(name))
    versions.add(node.space(name).version('k').replace(/^.*~/, ''))
  }
  state('nothing', () => undefined)
  state('first', (space) => space.register('k').set(1))
  state('later dot', (space) => {
    space.register('k').set(1)
    space.register('k').set(2)
  })
  state('other type', (space) => space.flag('k').enable())
  state('two fields', (space) => space.record('k').set({ a: 1, b: 1 }))
  state('the one field', (space) => {
    space.record('k').set({ a: 1, b: 1 })
    space.record('k').unset('b')
  })
  state('the other field', (space) => {
    space.record('k').set({ a: 1, b: 1 })
    space.record('k').unset('a')
  })
  expect(versions.size).toBe(7)
})

test('a write to a large entry reads only the part that it changes, even with a precondition', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  await using it = await serveNode(node)
  const tags = node.space('s').set('tags')
  for (let i = 0; i < 5_000; i += 500) tags.add(...Array.from({ length: 500 }, (_, j) => `tag ${i + j}`))
  const url = '/v1/spaces/s/entries/tags'
  const version = String((await it.request('GET', url)).body['version'])
  using addCell = vi.spyOn(SiblingSummary.prototype, 'addCell')
  using read = vi.spyOn(set, 'read')
  expect(await it.request('GET', url, { headers: { 'if-none-match': version } })).toMatchObject({ status: 304 })
  const body = { type: 'set', op: 'add', values: ['new'] }
  expect(await it.request('POST', `${url}/ops`, { body, headers: { 'if-match': version } })).toMatchObject({
    status: 200,
  })
  expect(addCell.mock.calls.length).toBeLessThan(500)
  expect(read).not.toHaveBeenCalled()
})

test('pages neither skip nor repeat an entry, even with writes between them', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('s')
  const keys = Array.from({ length: 95 }, (_, i) => `k${String(i).padStart(3, '0')}`)
  for (const key of keys) space.record(key).set({ status: Number(key.slice(1)) % 3 === 0 ? 'todo' : 'done', n: 2 })
  space.register('k-other').set('todo')
  await it.node.flush()
  const listed: string[] = []
  let cursor: string | undefined
  do {
    const query = new URLSearchParams({ prefix: 'k', limit: '10', ...(cursor !== undefined && { cursor }) })
    const { body } = await it.request('GET', `/v1/spaces/s/entries?${query.toString()}`)
    listed.push(...(body['entries'] as { key: string }[]).map(({ key }) => key))
    cursor = body['cursor'] as string | undefined
    // Between pages, add an entry before the cursor, and sometimes delete the last one listed.
    space.register(`k000-${listed.length}`).set(1)
    if (listed.length % 20 === 0) space.delete(listed.at(-1) as string)
  } while (cursor !== undefined)
  expect(new Set(listed).size).toBe(listed.length)
  expect(keys.filter((key) => !listed.includes(key))).toEqual([])
  const other = await it.request('GET', `/v1/spaces/s/entries?prefix=x&cursor=${cursorOf('s', 'k', 'k5')}`)
  expect(other).toMatchObject({ status: 400, body: { code: 'invalid_token' } })
})

function cursorOf(...parts: readonly string[]): string {
  return Buffer.from(JSON.stringify(['e1', ...parts])).toString('base64url')
}

test('spaces are listed in pages, created and deleted', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  for (const name of ['c', 'a', 'b']) expect((await it.request('PUT', `/v1/spaces/${name}`)).status).toBe(201)
  expect(await it.request('PUT', '/v1/spaces/a')).toMatchObject({ status: 200, body: { name: 'a', entries: 0 } })
  const first = await it.request('GET', '/v1/spaces?limit=2')
  expect(first).toMatchObject({ body: { spaces: [{ name: 'a' }, { name: 'b' }] } })
  const second = await it.request('GET', `/v1/spaces?limit=2&cursor=${String(first.body['cursor'])}`)
  expect(second).toMatchObject({ body: { spaces: [{ name: 'c' }] } })
  expect(second.body).not.toHaveProperty('cursor')
  expect((await it.request('DELETE', '/v1/spaces/b')).status).toBe(200)
  expect((await it.request('GET', '/v1/spaces/b')).status).toBe(404)
})

test('an empty space survives a restart', async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('data')
  {
    await using it = await serveNode(await openNodeWithPlugins({ dir }))
    expect((await it.request('PUT', '/v1/spaces/fresh')).status).toBe(201)
  }
  await using it = await serveNode(await openNodeWithPlugins({ dir }))
  expect((await it.request('GET', '/v1/spaces/fresh')).status).toBe(200)
})

test('history is paginated', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const register = it.node.space('s').register('k')
  for (let i = 0; i < 25; i++) register.set(i)
  const values: unknown[] = []
  let cursor: string | undefined
  do {
    const { body } = await it.request(
      'GET',
      `/v1/spaces/s/entries/k/history?limit=10${cursor === undefined ? '' : `&cursor=${cursor}`}`,
    )
    for (const { changes } of body['items'] as { changes: { value: unknown }[] }[]) values.push(changes[0]?.value)
    cursor = body['cursor'] as string | undefined
  } while (cursor !== undefined)
  expect(values).toEqual(Array.from({ length: 25 }, (_, i) => i))
})

test('a page of history reads only its part of the log, and the next one continues after pruning', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const register = it.node.space('s').register('k')
  for (let i = 0; i < 1_000; i++) register.set(i)
  const page = async (cursor?: string): Promise<{ readonly first: unknown; readonly cursor: string }> => {
    const more = cursor === undefined ? '' : `&cursor=${cursor}`
    const { body } = await it.request('GET', `/v1/spaces/s/entries/k/history?limit=10${more}`)
    return {
      first: (body['items'] as { changes: { value: unknown }[] }[])[0]?.changes[0]?.value,
      cursor: body['cursor'] as string,
    }
  }
  using read = vi.spyOn(OriginLog.prototype, 'entryOrRemainder')
  const { cursor } = await page()
  expect(await page(cursor)).toMatchObject({ first: 10 })
  expect(read.mock.calls.length).toBeLessThan(100)
  await it.node.prune({ retentionMs: 0 })
  register.set('later')
  expect(await page(cursor)).toMatchObject({ first: 'later' })
})

test('a key may contain any character, percent-encoded', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const keys = [
    'a/b',
    '../../etc/passwd',
    'a/../b',
    '%2F',
    '%',
    '%25',
    'b\0',
    'a\0b',
    '?x=1#y',
    ' ',
    'a;b',
    '//',
    ':key',
    '*',
    'ключ',
    '🪢'.repeat(100),
    'x'.repeat(512),
    'entries/t/ops',
    'constructor',
    '__proto__',
  ]
  for (const key of keys) {
    const path = `/v1/spaces/${encodeURIComponent('sp/ace')}/entries/${encodeURIComponent(key)}`
    const wrote = await it.request('POST', `${path}/ops`, { body: { type: 'register', op: 'set', value: key } })
    expect(wrote.status, `${key} ${JSON.stringify(wrote.body)}`).toBe(200)
    expect(await it.request('GET', path), `${key}`).toMatchObject({ status: 200, body: { key, value: key } })
  }
  const all = [...(await Array.fromAsync(it.node.space('sp/ace').entries()))].map(({ key }) => key)
  expect(all.sort()).toEqual(keys.toSorted())
  // Unencoded slashes make a different path.
  for (const path of ['/v1/spaces/s/entries/', '/v1/spaces//entries/k', '/v1/spaces/s/entries/a/b', '/v1//spaces']) {
    expect((await it.request('GET', path)).status, `${path}`).toBeGreaterThanOrEqual(400)
  }
})

test('an integer that JSON cannot represent exactly is rejected, not rounded', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using stream = await StreamClient.open(it.server.url)
  const set = (value: string): string => `{"type":"register","op":"set","value":${value}}`
  const write = (value: string, headers = {}) =>
    it.request('POST', '/v1/spaces/s/entries/k/ops', { body: set(value), headers })
  for (const value of ['9007199254740993', '[{"id": -1234567890123456789}]']) {
    const code = 'invalid_argument'
    expect(await write(value)).toMatchObject({
      body: { code, detail: expect.stringContaining('as a string') as string },
    })
    expect(await write(value, { 'idempotency-key': value })).toMatchObject({ body: { code } })
    const good = `{"id":2,"do":"op","space":"s","key":"good","operation":${set('1')}}`
    stream.socket.send(`[{"id":1,"do":"op","space":"s","key":"k","operation":${set(value)}},${good}]`)
    expect(await stream.take(({ id }) => id === 1)).toMatchObject({ problem: { code } })
    expect(await stream.take(({ id }) => id === 2)).toMatchObject({ ok: { durable: true } })
  }
  const accepted = [2 ** 53, 2 ** 60, 1e20, 0.1 + 0.2, 'a 1234567890123456789, b']
  for (const value of accepted) {
    expect((await write(JSON.stringify(value))).status).toBe(200)
    expect((await it.request('GET', '/v1/spaces/s/entries/k')).body['value']).toBe(value)
  }
  // Other languages write all digits of a number. This one can be represented exactly.
  expect((await write('1152921504606846976')).status).toBe(200)
})

test('bytes are base64 in requests and responses', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const source = it.node.space('a').text('t')
  source.insert(0, 'hello')
  const update = Buffer.from(source.asUpdate()).toString('base64')
  const body = { type: 'text', op: 'update', update }
  expect(await it.request('POST', '/v1/spaces/b/entries/t/ops', { body })).toMatchObject({ status: 200 })
  expect(await it.request('GET', '/v1/spaces/b/entries/t?siblings=true')).toMatchObject({
    body: { value: 'hello', siblings: [{ value: { $base64: expect.any(String) as string } }] },
  })
})

test('a response waits for the write concern in `wait`, and reports whether it was met', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const body = { type: 'register', op: 'set', value: 1 }
  const wrote = (query: string) =>
    it.request('POST', `/v1/spaces/s/entries/k/ops?${query}`, { body: { ...body, value: query } })
  expect(await wrote('wait=none')).toMatchObject({ status: 202, body: { durable: false } })
  expect(await wrote('wait=durable')).toMatchObject({ status: 200, body: { durable: true } })
  // Without peers, `all` is met at once, and two peers are never reached.
  expect(await wrote('wait=all')).toMatchObject({ status: 200, body: { durable: true, reached: { met: true } } })
  expect(await wrote('wait=peers:2&timeout=10')).toMatchObject({ status: 202, body: { reached: { met: false } } })
  const read = await it.request('GET', '/v1/spaces/s/entries/k')
  const token = String(read.body['version'])
  expect(await it.request('GET', `/v1/visibility?space=s&token=${token}`)).toMatchObject({ body: { here: true } })
  expect(await it.request('GET', `/v1/spaces/s/entries/k?after=${token}`)).toMatchObject({ status: 200 })
})

test('a listing continues after a key, across stored and not yet stored entries', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  const keys = Array.from({ length: 25 }, (_, i) => `k${String(i).padStart(2, '0')}`)
  const listed = ({ prefix = '', after = '' }: { prefix?: string; after?: string }) =>
    Array.fromAsync(space.scan(prefix, after, ({ key }) => key, ''))
  for (const key of keys) space.register(key).set(1)
  expect(await listed({ after: 'k10' })).toEqual(keys.slice(11))
  await node.flush()
  for (const key of keys.slice(0, 5)) space.register(key).set(2)
  expect(await listed({ prefix: 'k0', after: 'k02' })).toEqual(keys.slice(3, 10))
  expect(await listed({ prefix: 'k1', after: 'a' })).toEqual(keys.slice(10, 20))
  expect(await listed({ prefix: 'k1', after: 'k9' })).toEqual([])
})

test('a content type without a body is accepted', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  it.node.space('s').record('k').set({ a: 1 })
  const post = async (path: string) => {
    const headers = { 'content-type': 'application/json' }
    const response = await fetch(`${it.server.url}${path}`, { method: 'POST', headers })
    return { status: response.status, body: await response.json() }
  }
  expect(await post('/v1/spaces/s/entries/k/purge')).toMatchObject({ status: 200, body: { done: [it.node.id] } })
  expect(await post('/v1/spaces/s/entries/k/ops')).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
})

test('a read that waits for a version backs off its polling', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  node.space('s').register('k').set(1)
  const service = new Service(node, await Sessions.open(node))
  using lookups = vi.spyOn(node.replica, 'find')
  vi.useFakeTimers({ toFake: ['setTimeout', 'performance'] })
  try {
    const waits = service.caughtUp('s', `${node.replica.origin}-9`, 60_000)
    const [waited] = await Promise.allSettled([waits, vi.advanceTimersByTimeAsync(60_000)])
    expect(waited).toMatchObject({ status: 'rejected', reason: { code: 'replica_behind' } })
  } finally {
    vi.useRealTimers()
  }
  expect(lookups.mock.calls.length).toBeLessThan(100)
})
