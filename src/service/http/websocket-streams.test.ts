/** The stream: operations and watches over one WebSocket, with limits in both directions. */
import { connect } from 'node:net'
import { expect, test, vi } from 'vitest'
import { WebSocket } from 'ws'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { TokenStore } from '../auth/tokens.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { Service } from '../service.ts'
import { Lookahead } from './stream-lookahead.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

const memory = () => openNodeWithPlugins({ memory: true })

test('pipelined requests start in order, and their responses share frames', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  expect(await stream.take((message) => 'hello' in message)).toEqual({
    hello: {
      node: it.node.id,
      name: it.node.settings.name,
      protocol: 'skein.1',
      at: expect.any(Number) as number,
      groups: true,
      deadlines: true,
      retries: true,
      definitions: true,
    },
  })
  const count = 200
  stream.send(
    ...Array.from({ length: count }, (_, i) => ({
      id: i,
      do: 'op',
      space: 'tasks',
      key: 'n',
      operation: { type: 'counter', op: 'incr', by: 1 },
      agent: 'agent-7',
    })),
    { id: count, do: 'get', space: 'tasks', key: 'n' },
  )
  // The read follows the writes in the frame, so it sees all of them.
  expect(await stream.take(({ id }) => id === count)).toMatchObject({ ok: { value: count, by: { agent: 'agent-7' } } })
  for (let id = 0; id < count; id++) {
    expect(await stream.take((message) => message['id'] === id)).toMatchObject({ ok: { changed: true, durable: true } })
  }
  // On a busy machine, the requests arrive in several parts.
  expect(stream.frames.length).toBeLessThan(count / 2)
})

test('every operation gets a response, and every invalid request a problem', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  const record = { space: 's', key: 'k' }
  const wrote = await stream.request({
    do: 'op',
    ...record,
    operation: { type: 'record', op: 'set', fields: { a: 1 } },
  })
  const { version } = wrote['ok'] as { version: string }
  expect(await stream.request({ do: 'get', ...record, ifNoneMatch: version })).toMatchObject({
    ok: { unchanged: true },
  })
  expect(await stream.request({ do: 'get', ...record, siblings: true, after: version })).toMatchObject({
    ok: { value: { a: 1 }, siblings: [{ path: ['a'], value: 1 }] },
  })
  expect(await stream.request({ do: 'list', space: 's', prefix: 'k' })).toMatchObject({
    ok: { entries: [{ key: 'k' }] },
  })
  expect(await stream.request({ do: 'history', ...record })).toMatchObject({ ok: { items: [{ cleared: false }] } })
  expect(await stream.request({ do: 'spaces' })).toMatchObject({ ok: { spaces: [{ name: 's' }] } })
  expect(await stream.request({ do: 'visibility', space: 's', token: version })).toMatchObject({ ok: { here: true } })
  const operations = [{ key: 'k', op: 'delete' }]
  expect(await stream.request({ do: 'transact', space: 's', operations })).toMatchObject({
    ok: { entries: [{ key: 'k' }] },
  })
  expect(await stream.request({ do: 'delete', ...record })).toMatchObject({ problem: { code: 'not_found' } })
  for (const wrong of [
    { do: 'fly' },
    { do: 'get', space: 's' },
    { do: 'get', ...record, colour: 'red' },
    { do: 'get', space: 's', key: 5 },
    { do: 'op', ...record, operation: { op: 'set' } },
    { do: 'op', ...record, operation: { type: 'record', op: 'set', fields: {} }, wait: 'long' },
    { do: 'list', space: 's', limit: 0 },
    { do: 'tasks', space: 's', where: { a: {} } },
    { do: 'transact', space: 's', operations: [] },
    { do: 'watch' },
    { do: 'watch', space: 's', prefix: 'a', key: 'b' },
    { do: 'unwatch' },
    { do: 'constructor' },
  ]) {
    expect(await stream.request(wrong), `${JSON.stringify(wrong)}`).toMatchObject({
      problem: { code: 'invalid_argument' },
    })
  }
})

test('a watch reports changes, resumes from a token, and ends on request', async () => {
  await using it = await serveNode(await memory())
  const tasks = it.node.space('tasks')
  await using stream = await StreamClient.open(it.server.url)
  stream.send({ id: 1, do: 'watch', space: 'tasks', prefix: 't-' })
  await stream.take(({ id }) => id === 1)
  tasks.register('other').set(1)
  tasks.register('t-1').set(1)
  const first = await stream.take(({ watch }) => watch === 1)
  expect(first).toMatchObject({ event: { kind: 'change', key: 't-1' } })
  expect(await stream.request({ do: 'unwatch', watch: 1 })).toMatchObject({ ok: { watching: false } })
  expect(await stream.take(({ watch }) => watch === 1)).toEqual({ watch: 1, end: 'over' })
  tasks.register('t-2').set(1)
  const { token } = first['event'] as { token: string }
  stream.send({ id: 2, do: 'watch', space: 'tasks', prefix: 't-', since: token })
  expect(await stream.take(({ watch }) => watch === 2)).toMatchObject({ event: { key: 't-2' } })
  expect(
    await stream.request({ do: 'watch', space: 'tasks', since: 'nonsense' }).then(({ problem }) => problem),
  ).toBeUndefined()
})

test('large responses are sent in frames of limited length', async () => {
  await using it = await serveNode(await memory())
  const value = 'v'.repeat(limits.valueBytes - 5)
  for (let i = 0; i < 30; i++) it.node.space('s').register(`k${i}`).set(value)
  await using stream = await StreamClient.open(it.server.url)
  const lengths: number[] = []
  stream.socket.on('message', (data: Buffer) => lengths.push(data.length))
  stream.send(...Array.from({ length: 90 }, (_, id) => ({ id, do: 'get', space: 's', key: `k${id % 30}` })))
  for (let id = 0; id < 90; id++)
    expect(await stream.take((message) => message['id'] === id)).toMatchObject({ ok: { value } })
  expect(Math.max(...lengths)).toBeLessThan(limits.streamBufferBytes + limits.valueBytes)
})

test('only a few large responses are built at a time, and only while the client reads', async () => {
  await using it = await serveNode(await memory())
  const space = it.node.space('s')
  for (let i = 0; i < 10; i++) space.register(`k${i}`).set('v'.repeat(limits.valueBytes - 5))
  using listed = vi.spyOn(Service.prototype, 'list')
  await using stream = await StreamClient.open(it.server.url)
  stream.send(...Array.from({ length: 24 }, (_, id) => ({ id, do: 'list', space: 's' })))
  const first = await stream.take(({ id }) => id !== undefined)
  expect(first?.['ok']).toMatchObject({
    entries: [{ key: 'k0' }, { key: 'k1' }, { key: 'k2' }],
    cursor: expect.any(String) as string,
  })
  expect(listed.mock.calls.length).toBeLessThan(12)
  for (let left = 23; left > 0; left--) await stream.take(({ id }) => id !== undefined)
})

test('a client with many requests does not block other clients', async () => {
  await using it = await serveNode(await memory())
  const streams = await Promise.all(Array.from({ length: 5 }, () => StreamClient.open(it.server.url)))
  const turns = [0]
  using _slow = vi.spyOn(Service.prototype, 'get').mockImplementation(() => {
    turns.push((turns.pop() as number) + 1)
    for (const untilMs = performance.now() + 1; performance.now() < untilMs;);
    throw new SkeinError('not_found', 'not there')
  })
  const ticking = setInterval(() => turns.push(0), 1)
  const requests = Array.from({ length: 40 }, (_, id) => ({ id, do: 'get', space: 's', key: 'k' }))
  for (const stream of streams) stream.send(...requests)
  for (const stream of streams) for (const { id } of requests) await stream.take((message) => message['id'] === id)
  clearInterval(ticking)
  expect(Math.max(...turns)).toBeLessThan(25)
  for (const stream of streams) await stream[Symbol.asyncDispose]()
})

test('a history with long values has several pages', async () => {
  await using it = await serveNode(await memory())
  const register = it.node.space('s').register('k')
  for (let i = 0; i < 20; i++) register.set(`${i}`.padEnd(limits.valueBytes - 5))
  await using stream = await StreamClient.open(it.server.url)
  const counts: number[] = []
  for (let cursor: unknown; counts.length === 0 || cursor !== undefined;) {
    const response = await stream.request({
      do: 'history',
      space: 's',
      key: 'k',
      ...(cursor !== undefined && { cursor }),
    })
    const page = response['ok'] as { readonly items: readonly unknown[]; readonly cursor?: string }
    counts.push(page.items.length)
    cursor = page.cursor
  }
  // Every change but the first also has the value that it replaced.
  expect(counts).toEqual([2, ...Array.from({ length: 18 }, () => 1)])
})

test('requests above the rate limit are delayed, and keep their order', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const headers = { authorization: `Bearer ${tokens.create({ agent: 'a' }).token}` }
  await using it = await serveNode(await memory(), { tokens, requestsPerSecond: 200 })
  await using stream = await StreamClient.open(it.server.url, { headers })
  const ids = Array.from({ length: 450 }, (_, id) => id)
  for (let at = 0; at < ids.length; at += 50) {
    const append = (id: number) => ({ type: 'log', op: 'append', values: [id] })
    stream.send(...ids.slice(at, at + 50).map((id) => ({ id, do: 'op', space: 's', key: 'l', operation: append(id) })))
    await new Promise((resolve) => setTimeout(resolve, 10))
  }
  for (const id of ids)
    expect(await stream.take((message) => message['id'] === id)).toMatchObject({ ok: { changed: true } })
  expect(it.node.space('s').log('l').get().value).toEqual(ids)
})

test('a client that sends too fast is paused, and loses nothing', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  const count = 3 * limits.streamRequests
  stream.send(
    ...Array.from({ length: count }, (_, id) => ({
      id,
      do: 'op',
      space: 's',
      key: 'n',
      operation: { type: 'counter', op: 'incr', by: 1 },
    })),
  )
  await stream.take(({ id }) => id === count - 1)
  expect(it.node.space('s').counter('n').get().value).toBe(count)
})

test('a client that reads nothing uses limited memory, and its watch reports a gap', { tags: 'nightly' }, async () => {
  await using it = await serveNode(await memory())
  const space = it.node.space('s')
  await using stream = await StreamClient.open(it.server.url)
  await stream.request({ do: 'watch', space: 's' })
  stream.socket.pause()
  const reason = 'r'.repeat(limits.reasonBytes)
  const writer = space.as({ reason })
  for (let i = 0; i < 40 * limits.watchBuffer; i++) {
    writer.register(`k${i % 100}`).set(i)
    if (i % 200 === 199) await new Promise((resolve) => setImmediate(resolve))
  }
  stream.socket.resume()
  const gap = await stream.take(({ event }) => (event as { kind?: string } | undefined)?.kind === 'gap')
  expect(gap).toMatchObject({ event: { cause: 'slow' } })
})

test('a frame that is not a list of messages closes the connection with a reason', async () => {
  await using it = await serveNode(await memory())
  for (const frame of ['{}', '[', '[1]', '[{"id":"x"}]', '[{"id":-1}]', '[null]', Buffer.from([1, 2])]) {
    await using stream = await StreamClient.open(it.server.url)
    stream.socket.send(frame)
    expect(await stream.closed).toMatchObject({ code: 1007 })
  }
  await using stream = await StreamClient.open(it.server.url)
  stream.socket.send(JSON.stringify([{ id: 1, do: 'x'.repeat(limits.requestBytes) }]))
  expect(await stream.closed).toMatchObject({ code: 1009 })
})

test('deeply nested requests are rejected', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  const deep = `${'['.repeat(100_000)}${']'.repeat(100_000)}`
  const operation = `{"type":"register","op":"set","value":${deep}}`
  stream.socket.send(`[{"id":1,"do":"op","space":"s","key":"k","operation":${operation},"idempotencyKey":"k"}]`)
  expect(await stream.take(({ id }) => id === 1)).toMatchObject({ problem: { code: 'too_large' } })
  stream.socket.send(`[{"id":2,"do":"op","space":"s","key":"k","operation":${operation}}]`)
  expect(await stream.take(({ id }) => id === 2)).toMatchObject({ problem: { code: 'too_large' } })
  stream.socket.send(`[{"id":3,"do":${deep}}]`)
  expect(await stream.take(({ id }) => id === 3)).toMatchObject({ problem: { code: 'invalid_argument' } })
})

test('[OW7] behind a request that waits, the stream looks at later frames, up to a limit', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  const [waiting, opened] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const gate = vi.fn<() => Promise<void> | undefined>().mockImplementationOnce(() => {
    waiting.resolve()
    return opened.promise
  })
  using _gate = vi.spyOn(Service.prototype, 'gateWrites').mockReturnValueOnce(gate)
  using after = vi.spyOn(Lookahead.prototype, 'after')
  using pause = vi.spyOn(WebSocket.prototype, 'pause')
  const write = (id: number, value: string): void =>
    stream.send({ id, do: 'op', space: 's', key: 'k', operation: { type: 'register', op: 'set', value } })
  write(1, 'first')
  await waiting.promise
  pause.mockClear()
  write(2, 'second')
  await vi.waitFor(() => expect(after).toHaveReturnedWith([expect.objectContaining({ id: 2 })]), 20_000)
  expect(pause).not.toHaveBeenCalled()
  for (let id = 3; id <= 40; id++) write(id, 'x'.repeat(30_000))
  await vi.waitFor(() => expect(pause).toHaveBeenCalled(), 20_000)
  opened.resolve()
  expect(await stream.take(({ id }) => id === 40)).toHaveProperty('ok')
})

test('closing completes open requests, ends watches and sends a final message', async () => {
  const node = await memory()
  const it = await serveNode(node)
  node.space('s').register('k').set(1)
  await using stream = await StreamClient.open(it.server.url)
  await stream.request({ do: 'watch', space: 's' })
  await it.server.close()
  expect(await stream.closed).toEqual({ code: 1001, reason: 'closing' })
  expect(stream.frames.flat()).toContainEqual({ watch: 1, end: 'closing' })
  expect(stream.frames.flat().at(-1)).toEqual({ bye: 'closing', drained: true })
  await node.close()
})

test('a rejected upgrade gets an HTTP response', async () => {
  await using it = await serveNode(await memory())
  const sendRaw = (head: string): Promise<string> =>
    new Promise((resolve, reject) => {
      const socket = connect(it.server.port, '127.0.0.1', () => socket.write(head))
      let text = ''
      socket.on('data', (chunk) => (text += chunk.toString()))
      socket.on('close', () => resolve(text))
      socket.on('error', reject)
    })
  const upgrade =
    'connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n'
  expect(await sendRaw(`GET /v1/stream HTTP/1.1\r\nhost: evil.example\r\n${upgrade}\r\n`)).toMatch(
    /^HTTP\/1.1 403 forbidden/,
  )
  expect(
    await sendRaw(`GET /v1/stream HTTP/1.1\r\nhost: localhost\r\norigin: http://evil.example\r\n${upgrade}\r\n`),
  ).toMatch(/^HTTP\/1.1 403 forbidden/)
  expect(await sendRaw(`GET /v1/other HTTP/1.1\r\nhost: localhost\r\n${upgrade}\r\n`)).toMatch(
    /^HTTP\/1.1 404 not_found/,
  )
  expect(await it.request('GET', '/v1/stream')).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
})

test('a write with an invalid key is rejected, and the others in its group are applied', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  const rows = ['a', '', 'b'].map((key) => [key, 'register', 'set', { value: 1 }])
  for (let time = 0; time < 2; time++) {
    const { ok } = await stream.request({ do: 'ops', space: 's', rows })
    expect(ok).toMatchObject({ durable: true, others: { 1: { problem: { code: 'invalid_argument' } } } })
  }
  expect(it.node.space('s').has('b')).toBe(true)
})

test('[RS1] a resent group applies none of its writes again, not even those that were rejected', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  await stream.request({ do: 'session', session: 'a-session' })
  it.node.space('s').register('k').set(1)
  const rows = ['k', 'n'].map((key) => [key, 'counter', 'incr', { by: 1 }])
  const { ok } = await stream.request({ do: 'ops', space: 's', once: 1, rows })
  expect(ok).toMatchObject({ others: { 0: { problem: { code: 'type_mismatch' } } } })
  it.node.space('s').delete('k')
  await stream.request({ do: 'ops', space: 's', once: 1, rows })
  expect(['k', 'n'].map((key) => it.node.space('s').counter(key).get().value)).toEqual([0, 1])
})

test('a group rejects an operation that needs a turn, unless it is local', async () => {
  await using it = await serveNode(await memory())
  await using stream = await StreamClient.open(it.server.url)
  const rows = [
    ['c', 'claim', 'acquire', { ttlMs: 60_000 }],
    ['n', 'counter', 'incr', { by: 1 }],
  ]
  expect(await stream.request({ do: 'ops', space: 's', rows })).toMatchObject({
    ok: { others: { 0: { problem: { code: 'invalid_argument' } }, 1: { changed: true } } },
  })
  const { ok } = await stream.request({ do: 'ops', space: 's', rows, local: true })
  expect(ok).toMatchObject({ others: { 0: { result: { fence: 1 } } } })
})

test('a late frame on an older connection neither takes the session back nor writes', async () => {
  await using it = await serveNode(await memory())
  await using older = await StreamClient.open(it.server.url)
  await using newer = await StreamClient.open(it.server.url)
  const session = { do: 'session', session: 'a-session' }
  const spend = { do: 'op', space: 's', key: 'b', once: 1, operation: { type: 'budget', op: 'spend', amount: 5 } }
  await newer.request(session)
  expect(await newer.request(spend)).toMatchObject({ problem: { code: 'budget_exceeded' } })
  await it.node.space('s').budget('b').grant(9)
  older.send({ id: 1, ...session }, { id: 2, ...spend })
  await older.closed
  expect(it.node.space('s').budget('b').get().value.spent).toBe(0)
  expect(await newer.request({ ...spend, once: 2 })).toMatchObject({ ok: { changed: true } })
})

test('each rejected write of a group is counted', async () => {
  const onRejected = vi.fn()
  await using it = await serveNode(await memory(), { onRejected })
  await using stream = await StreamClient.open(it.server.url)
  const rows = ['incr', 'no', 'no'].map((op) => ['n', 'counter', op, { by: 1 }])
  await stream.request({ do: 'ops', space: 's', rows })
  expect(onRejected.mock.calls).toEqual(Array(2).fill([{ at: 'stream', code: 'invalid_argument' }]))
})
