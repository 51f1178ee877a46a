/**
 * Admission control: hosts, origins, tokens and their permissions, and the socket in the data directory. Also shutdown.
 */
import http, { request, type Server } from 'node:http'
import { connect } from 'node:net'
import { chmod, readFile, stat, writeFile } from 'node:fs/promises'
import { expect, test, vi } from 'vitest'
import { limits } from '../../base/limits.ts'
import { TokenStore } from '../auth/tokens.ts'
import { createHttp, type RejectedRequest } from './create-http-api.ts'
import { requesterOf, serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { Service } from '../service.ts'

const memory = () => openNodeWithPlugins({ memory: true })

/** `fetch` always sets the Host header itself. This function sends the given one. */
function rawRequest(
  options: { readonly host?: string; readonly port?: number; readonly socketPath?: string },
  path: string,
  headers: Readonly<Record<string, string>>,
  method: string = 'GET',
): Promise<{
  readonly status: number | undefined
  readonly headers: Readonly<Record<string, unknown>>
  readonly body: string
}> {
  return new Promise((resolve, reject) => {
    const outgoing = request({ host: '127.0.0.1', ...options, path, headers, method }, (response) => {
      let body = ''
      response.on('data', (chunk: Buffer) => (body += chunk.toString()))
      response.on('end', () => resolve({ status: response.statusCode, headers: response.headers, body }))
    })
    outgoing.on('error', reject)
    outgoing.end()
  })
}

/** Sends raw bytes, and returns everything that the server sends until it closes. Each character is one byte. */
function sendRaw(port: number, bytes: string): Promise<string> {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1', () => socket.write(bytes, 'latin1'))
    let text = ''
    socket.on('data', (chunk) => (text += chunk.toString()))
    socket.on('error', () => undefined)
    socket.on('close', () => resolve(text))
  })
}

test('requests are served only if their Host header names this host', async () => {
  await using it = await serveNode(await memory(), { names: ['node-a.example'] })
  const { port } = it.server
  for (const host of [
    'localhost',
    `localhost:${port}`,
    '127.0.0.1:1',
    '[::1]:80',
    'LOCALHOST',
    'node-a.example:7401',
  ]) {
    expect((await rawRequest({ port }, '/v1/spaces', { host })).status, `${host}`).toBe(200)
  }
  for (const host of [
    'evil.example',
    'localhost.evil.example',
    '127.0.0.1.evil.example',
    '[::1',
    'a@localhost',
    '10.0.0.1',
  ]) {
    expect((await rawRequest({ port }, '/v1/spaces', { host })).status, `${host}`).toBe(403)
  }
})

test('a server on all interfaces accepts the address of the connection as its name', async ({ skip }) => {
  skip(process.platform !== 'linux', 'only Linux has further loopback addresses')
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  tokens.create({ agent: 'a', grants: [{ permissions: ['read'] }] })
  await using node = await memory()
  await using server = await createHttp({ node, host: '0.0.0.0', port: 0, tokens })
  const statusAs = async (host: string): Promise<number | undefined> =>
    (await rawRequest({ host: '127.0.0.2', port: server.port }, '/healthz', { host: `${host}:${server.port}` })).status
  expect([await statusAs('127.0.0.2'), await statusAs('127.0.0.3')]).toEqual([200, 403])
})

test('a request with two Host headers is rejected', async () => {
  await using it = await serveNode(await memory())
  for (const second of ['evil.example', 'localhost']) {
    const request = `GET /v1/spaces HTTP/1.1\r\nHost: localhost\r\nhOST: ${second}\r\nConnection: close\r\n\r\n`
    expect(await sendRaw(it.server.port, request)).toMatch(/^HTTP\/1.1 400 .*"code":"invalid_argument"/s)
  }
})

test('invalid UTF-8 is rejected in paths, queries, headers and bodies', async () => {
  await using it = await serveNode(await memory())
  const write = (value: string, headers = ''): string => {
    const body = `{"type":"register","op":"set","value":"${value}"}`
    const commonHeaders = `Host: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n`
    return `POST /v1/spaces/s/entries/k/ops HTTP/1.1\r\n${commonHeaders}${headers}\r\n${body}`
  }
  const list = (prefix: string): string =>
    `GET /v1/spaces/s/entries?prefix=${prefix} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n`
  expect(await sendRaw(it.server.port, write('\xc3\xbc', 'Skein-Agent: j%C3%B6rg\r\n'))).toMatch(/^HTTP\/1.1 200 /)
  expect(it.node.space('s').register('k').get().value).toBe('ü')
  expect(await sendRaw(it.server.port, list('%C3%BC'))).toMatch(/^HTTP\/1.1 200 /)
  for (const wrong of [
    write('\xfc'),
    write('\xed\xa0\x80'),
    write('x', 'Skein-Agent: j\xf6rg\r\n'),
    write('x', 'Skein-Reason: \xc3\xb6\r\n'),
    list('%FC'),
    list('%C3'),
  ]) {
    expect(await sendRaw(it.server.port, wrong), wrong).toMatch(/^HTTP\/1.1 400 .*"code":"invalid_argument"/s)
  }
  expect(it.node.space('s').register('k').get().value).toBe('ü')
})

test('a web page is served only if its origin is configured', async () => {
  await using it = await serveNode(await memory(), { origins: ['https://ops.example'] })
  const { port } = it.server
  const host = 'localhost'
  const good = await rawRequest({ port }, '/v1/spaces', {
    host,
    origin: 'https://ops.example',
    'sec-fetch-site': 'cross-site',
  })
  expect(good).toMatchObject({ status: 200, headers: { 'access-control-allow-origin': 'https://ops.example' } })
  const preflight = await rawRequest(
    { port },
    '/v1/spaces/s/entries/k/ops',
    { host, origin: 'https://ops.example', 'access-control-request-method': 'POST' },
    'OPTIONS',
  )
  expect(preflight.status).toBe(204)
  expect(preflight.headers['access-control-allow-methods']).toContain('POST')
  for (const headers of [
    { host, origin: 'https://evil.example' },
    { host, origin: 'null' },
    { host: `localhost:${port}`, origin: `https://localhost:${port}` },
    { host: `localhost:${port}`, origin: `http://localhost:${port + 1}` },
    { host: `localhost:${port}`, origin: `http://127.0.0.1:${port}` },
    { host, 'sec-fetch-site': 'cross-site' },
    { host, 'sec-fetch-site': 'same-site' },
  ]) {
    expect((await rawRequest({ port }, '/v1/spaces', headers)).status, `${JSON.stringify(headers)}`).toBe(403)
    expect((await rawRequest({ port }, '/v1/spaces', headers, 'OPTIONS')).status, `${JSON.stringify(headers)}`).toBe(
      403,
    )
  }
})

test('a page from the node itself is served, but not under a rebound host name', async () => {
  await using it = await serveNode(await memory())
  const { port } = it.server
  const as = (host: string) => ({ host, origin: `http://${host}`, 'sec-fetch-site': 'same-origin' })
  const own = await rawRequest({ port }, '/v1/me', as(`localhost:${port}`))
  expect([own.status, own.headers['access-control-allow-origin']]).toEqual([200, undefined])
  expect((await rawRequest({ port }, '/v1/me', as(`evil.example:${port}`))).status).toBe(403)
  await using stream = await StreamClient.open(it.server.url, { origin: it.server.url })
  expect(await stream.request({ do: 'me' })).toMatchObject({ ok: { id: 'local', grants: [{ space: '*' }] } })
  await expect(StreamClient.open(it.server.url, { origin: 'https://evil.example' })).rejects.toThrow('403')
})

test('a login code is exchanged for its token once, within a minute', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  expect(await it.request('POST', '/v1/codes')).toMatchObject({ status: 401 })
  const { id, token } = tokens.create({ agent: 'ann', grants: [{ space: 's', permissions: ['read'] }] })
  const headers = { authorization: `Bearer ${token}` }
  const redeem = (code: unknown) => it.request('POST', '/v1/codes/redeem', { body: { code } })
  const [first, second] = [
    await it.request('POST', '/v1/codes', { headers }),
    await it.request('POST', '/v1/codes', { headers }),
  ]
  expect(await redeem(first.body['code'])).toMatchObject({ status: 200, body: { token } })
  expect(await redeem(first.body['code'])).toMatchObject({ status: 401 })
  using time = vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 60_000)
  expect(await redeem(second.body['code'])).toMatchObject({ status: 401 })
  time.mockRestore()
  expect((await it.request('GET', '/v1/me', { headers })).body).toEqual({
    id: `token:${id}`,
    agent: 'ann',
    grants: [{ space: 's', prefix: '', permissions: ['read'] }],
  })
})

test('an agent that requests very many login codes evicts its own, not that of the operator', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  const codeFor = async (token: string): Promise<unknown> => {
    const { body } = await it.request('POST', '/v1/codes', { headers: { authorization: `Bearer ${token}` } })
    return body['code']
  }
  const [operator, agent] = [tokens.create({ agent: 'operator' }), tokens.create({ agent: 'agent-7' })]
  const code = await codeFor(operator.token)
  for (let count = 0; count < 150; count++) await codeFor(agent.token)
  expect(await it.request('POST', '/v1/codes/redeem', { body: { code } })).toMatchObject({
    status: 200,
    body: { token: operator.token },
  })
})

test('a token reads and writes only where it has permission, and only as its agent', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  it.node.space('tasks').register('b-1').set(1)
  it.node.space('other').register('k').set(1)
  const grants = [
    { space: 'tasks', prefix: 'a-', permissions: ['read', 'write'] },
    { space: 'tasks', prefix: 'b-', permissions: ['read'] },
  ] as const
  const { token } = tokens.create({ agent: 'agent-7', grants })
  expect((await it.request('GET', '/v1/spaces')).status).toBe(401)
  const request = (method: string, path: string, body?: unknown, headers = {}) =>
    it.request(method, path, {
      ...(body !== undefined && { body }),
      headers: { authorization: `Bearer ${token}`, ...headers },
    })
  const set = { type: 'register', op: 'set', value: 2 }
  const wrote = await request('POST', '/v1/spaces/tasks/entries/a-1/ops', set)
  expect(wrote.status).toBe(200)
  const version = String(wrote.body['version'])
  expect(await request('GET', '/v1/spaces/tasks/entries/a-1')).toMatchObject({ body: { by: { agent: 'agent-7' } } })
  expect((await request('GET', '/v1/spaces/tasks/entries?prefix=a-')).status).toBe(200)
  expect((await request('GET', `/v1/spaces/tasks/entries/a-1?after=${version}`)).status).toBe(200)
  expect((await request('GET', `/v1/visibility?space=tasks&token=${version}`)).body).toMatchObject({ here: true })
  expect((await request('GET', '/v1/spaces/tasks/entries/b-1')).status).toBe(200)
  expect(await request('GET', '/v1/spaces')).toMatchObject({ body: { spaces: [{ name: 'tasks' }] } })
  const forbidden: readonly (readonly [string, string, unknown?, object?])[] = [
    ['POST', '/v1/spaces/tasks/entries/b-1/ops', set],
    ['POST', '/v1/spaces/tasks/entries/a-1/ops', set, { 'skein-agent': 'agent-8' }],
    [
      'POST',
      '/v1/spaces/tasks/transact',
      {
        operations: [
          { key: 'a-1', ...set },
          { key: 'b-1', ...set },
        ],
      },
    ],
    ['DELETE', '/v1/spaces/tasks/entries/b-1'],
    ['GET', '/v1/spaces/tasks/entries'],
    ['GET', '/v1/spaces/tasks/entries?prefix=a'],
    ['GET', `/v1/spaces/tasks/entries/c?after=${version}`],
    ['GET', '/v1/spaces/other/entries/k'],
    ['GET', `/v1/spaces/other/entries/k?after=${version}`],
    ['GET', '/v1/spaces/other'],
    ['GET', '/v1/watch?space=tasks'],
    ['GET', '/v1/watch?space=tasks&key=c'],
    ['PUT', '/v1/spaces/fresh'],
    ['DELETE', '/v1/spaces/tasks'],
    ['POST', '/v1/sync'],
    ['GET', '/v1/verify'],
    ['GET', '/v1/visibility?space=other&token='],
  ]
  for (const [method, path, body, headers] of forbidden) {
    expect(await request(method, path, body, headers), `${method} ${path}`).toMatchObject({ status: 403 })
  }
  await using stream = await StreamClient.open(it.server.url, { headers: { authorization: `Bearer ${token}` } })
  expect(await stream.request({ do: 'get', space: 'other', key: 'k' })).toMatchObject({
    problem: { code: 'forbidden' },
  })
  await expect(StreamClient.open(it.server.url)).rejects.toThrow('401')
  // Revocation is immediate, even for open connections. A token is still required when none remain.
  const { id } = tokens.list()[0] as { id: string }
  expect(tokens.revoke(id)).toBe(true)
  expect((await request('GET', '/v1/spaces')).status).toBe(401)
  stream.send({ id: 99, do: 'spaces' })
  expect(await stream.closed).toEqual({ code: 1008, reason: 'unauthenticated' })
  expect((await it.request('GET', '/v1/spaces')).status).toBe(401)
  expect((await it.request('GET', '/healthz')).status).toBe(200)
})

test('reading presence requires permission to read the whole space', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  it.node.space('s').as({ agent: 'ann' }).presence.set({ doing: 'b-secret' })
  const bearer = (agent: string, prefix: string): { authorization: string } => ({
    authorization: `Bearer ${tokens.create({ agent, grants: [{ space: 's', prefix, permissions: ['read', 'write'] }] }).token}`,
  })
  const [narrow, wide] = [bearer('bob', 'a-'), bearer('cyd', '')]
  const published = await it.request('PUT', '/v1/spaces/s/presence/bob', { headers: narrow, body: { value: 1 } })
  expect(published.status).toBe(200)
  for (const path of ['/v1/spaces/s/presence', '/v1/watch/presence?space=s']) {
    expect(await it.request('GET', path, { headers: narrow }), path).toMatchObject({ body: { code: 'forbidden' } })
  }
  await using stream = await StreamClient.open(it.server.url, { headers: narrow })
  const watched = await stream.request({ do: 'watch', space: 's', presence: true })
  expect(watched).toMatchObject({ problem: { code: 'forbidden' } })
  const { body } = await it.request('GET', '/v1/spaces/s/presence', { headers: wide })
  expect(body).toMatchObject({ present: [{ agent: 'ann' }, { agent: 'bob' }] })
})

test('rules that are rejected because of their agent do not create a space', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens, auth: 'none' })
  const body = { rules: [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }] }
  const long = { 'skein-agent': 'x'.repeat(limits.agentBytes + 1) }
  expect(await it.request('PUT', '/v1/spaces/s', { body, headers: long })).toMatchObject({
    body: { code: 'invalid_argument' },
  })
  const { token } = tokens.create({ agent: 'agent-7', grants: [{ permissions: ['admin'] }] })
  const headers = { authorization: `Bearer ${token}`, 'skein-agent': 'agent-8' }
  expect(await it.request('PUT', '/v1/spaces/s', { body, headers })).toMatchObject({ body: { code: 'forbidden' } })
  expect(it.node.status().spaces).toEqual([])
})

test('a token for the space `prometheus` reads metrics and peers, and a token for another space cannot read metrics', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens, metrics: () => 'skein_cells 1\n' })
  it.node.space('s').register('k').set(1)
  const { token } = tokens.create({ agent: 'prometheus', grants: [{ space: 'prometheus', permissions: ['read'] }] })
  const statusOf = async (path: string): Promise<number> =>
    (await it.request('GET', path, { headers: { authorization: `Bearer ${token}` } })).status
  const other = tokens.create({ agent: 'agent-7', grants: [{ space: 's', permissions: ['read'] }] })
  const headers = { authorization: `Bearer ${other.token}` }
  expect(await it.request('GET', '/metrics', { headers })).toMatchObject({ status: 403 })
  expect(await Promise.all(['/metrics', '/v1/peers', '/v1/spaces/s/entries/k'].map(statusOf))).toEqual([200, 200, 403])
})

test('invalid tokens are rate limited, and valid ones from the same address are not', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'a' })
  await using it = await serveNode(await memory(), { tokens })
  const request = async (sent: string): Promise<number> =>
    (await it.request('GET', '/v1/spaces', { headers: { authorization: `Bearer ${sent}` } })).status
  const guesses = await Promise.all(
    Array.from({ length: 5 * limits.invalidTokensPerSecond }, (_, at) =>
      request(`skt1_${String(at).padStart(43, 'A')}`),
    ),
  )
  expect(new Set(guesses)).toEqual(new Set([401, 429]))
  // A valid token that was not used before, as after a restart.
  expect(await request(token)).toBe(200)
})

test('rejections that precede routing are counted by stage and code', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'a', grants: [{ space: 's', permissions: ['read'] }] })
  const counts = new Map<string, number>()
  const onRejected = ({ at, code }: RejectedRequest): void =>
    void counts.set(`${at} ${code}`, 1 + (counts.get(`${at} ${code}`) ?? 0))
  using createServer = vi.spyOn(http, 'createServer')
  await using it = await serveNode(await memory(), { tokens, onRejected })
  const { port, url } = it.server
  const headers = { authorization: `Bearer ${token}` }

  await sendRaw(port, 'rubbish\r\n\r\n')
  expect((await it.request('GET', '/v1/spaces/%zz/entries', { headers })).status).toBe(400)
  await expect(StreamClient.open(url)).rejects.toThrow('401')
  const upgrade = `host: localhost\r\nauthorization: Bearer ${token}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n`
  expect(await sendRaw(port, `GET /v1/stream HTTP/1.1\r\n${upgrade}`)).toMatch(/^HTTP\/1.1 400 /)
  {
    await using stream = await StreamClient.open(url, { headers })
    await stream.request({ do: 'list', space: 'other' })
    stream.socket.send('{}')
    await stream.closed
  }
  for (const { value } of createServer.mock.results) (value as Server).maxConnections = 0
  expect(await sendRaw(port, '')).toBe('')
  expect(Object.fromEntries(counts)).toEqual({
    'request invalid_argument': 2,
    'upgrade unauthenticated': 1,
    'upgrade invalid_argument': 1,
    'stream forbidden': 1,
    'stream invalid_argument': 1,
    'connection rate_limited': 1,
  })
})

test('a read that waited for a version fails if its token was revoked meanwhile', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  const { id, token } = tokens.create({ agent: 'agent-7' })
  const entry = it.node.space('s').register('k')
  entry.set(1)
  const next = `${it.node.replica.origin}-2`
  const headers = { authorization: `Bearer ${token}` }
  using caughtUp = vi.spyOn(Service.prototype, 'caughtUp')
  const waits = ['entries/k', 'entries'].map((path) =>
    it.request('GET', `/v1/spaces/s/${path}?after=${next}`, { headers }),
  )
  await expect.poll(() => caughtUp.mock.calls.length).toBeGreaterThanOrEqual(2)
  tokens.revoke(id)
  entry.set('secret')
  expect((await Promise.all(waits)).map(({ status }) => status)).toEqual([401, 401])
})

test('an event stream ends when its token is revoked', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  it.node.space('s').register('k').set(1)
  const { token, id } = tokens.create({ agent: 'a' })
  const response = await fetch(`${it.server.url}/v1/watch?space=s`, { headers: { authorization: `Bearer ${token}` } })
  expect(response.status).toBe(200)
  tokens.revoke(id)
  await expect(response.text()).rejects.toThrow('terminated')
})

test('invalid HTTP and oversized headers get a problem document', async () => {
  await using it = await serveNode(await memory())
  const send = (bytes: string): Promise<string> => sendRaw(it.server.port, bytes)
  const long = `GET /healthz HTTP/1.1\r\nhost: localhost\r\nx: ${'y'.repeat(limits.httpHeaderBytes)}\r\n\r\n`
  expect(await send(long)).toMatch(/^HTTP\/1.1 413 too_large\r\n.*application\/problem\+json.*"code":"too_large"/s)
  for (const garbage of [
    '\x16\x03\x01\x02\0',
    'GET\r\n\r\n',
    'GET / HTTP/9.9\r\n\r\n',
    'POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: -1\r\n\r\n',
  ]) {
    expect(await send(garbage)).toMatch(/^HTTP\/1.1 400 invalid_argument/)
  }
  // Content-Length and chunks together: a proxy may read the request differently than this server.
  const smuggled =
    'POST /healthz HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n'
  expect(await send(smuggled)).toMatch(/^HTTP\/1.1 400 /)
  expect((await it.request('GET', '/healthz')).status).toBe(200)
})

test('the connection of a rejected client is closed even if the client keeps it open', async () => {
  await using it = await serveNode(await memory(), { graceMs: 600_000 })
  const socket = connect({ port: it.server.port, host: '127.0.0.1', allowHalfOpen: true })
  socket.write('GET\r\n\r\n')
  socket.resume()
  await new Promise((resolve) => socket.once('end', resolve))
  // Closing waits for every connection.
  await it.server.close()
  socket.destroy()
})

test('the token file contains only hashes, and other processes see its changes', async () => {
  await using folder = await temporaryDir()
  const path = folder.path('tokens.json')
  let nowMs = 1_000
  const tokens = new TokenStore(path, () => nowMs)
  const created = tokens.create({ agent: 'a', expiresMs: 2_000 })
  expect(created.token).toMatch(/^skt1_[\w-]{43}$/)
  expect(await readFile(path, 'utf8')).not.toContain(created.token.slice(5))
  if (process.platform !== 'win32') expect((await stat(path)).mode & 0o777).toBe(0o600)
  const again = new TokenStore(path, () => nowMs)
  expect(again.find(created.token)).toMatchObject({ agent: 'a' })
  expect(again.list()).toEqual([
    { id: created.id, agent: 'a', grants: created.grants, createdMs: 1_000, expiresMs: 2_000 },
  ])
  for (const wrong of [
    '',
    'skt1_',
    created.token.slice(0, -1),
    `${created.token.slice(0, -1)}!`,
    `skt1_${'A'.repeat(43)}`,
  ]) {
    expect(again.find(wrong)).toBeUndefined()
  }
  nowMs = 2_000
  expect(again.find(created.token)).toBeUndefined()
  expect(() => tokens.create({ agent: '' })).toThrow('agent name')
  expect(() => tokens.create({ agent: 'a', grants: [] })).toThrow('grants')
  expect(() => tokens.create({ agent: 'a', grants: [{ permissions: ['fly' as 'read'] }] })).toThrow('permissions')
  expect(tokens.revoke('nobody')).toBe(false)
  await chmod(path, 0o600)
  await writeFile(path, '{"version":1,"tokens":[{"id":1}]}')
  expect(() => new TokenStore(path)).toThrow('not a valid token file')
})

test('the socket in the data directory grants all permissions, and only its owner can open it', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no socket files')
  await using folder = await temporaryDir()
  const socketPath = folder.path('admin.sock')
  const tokens = new TokenStore(folder.path('tokens.json'))
  tokens.create({ agent: 'a', grants: [{ space: 's', permissions: ['read'] }] })
  await writeFile(socketPath, 'left by a crash')
  {
    await using it = await serveNode(await memory(), { tokens, socketPath })
    expect((await stat(socketPath)).mode & 0o777).toBe(0o600)
    expect((await it.request('GET', '/v1/spaces')).status).toBe(401)
    expect(await rawRequest({ socketPath }, '/v1/spaces/fresh', { host: 'whatever' }, 'PUT')).toMatchObject({
      status: 201,
    })
  }
  await expect(stat(socketPath)).rejects.toThrow('ENOENT')
})

test('a port requires a token by default, even if none has been created', async () => {
  await using folder = await temporaryDir()
  await using node = await memory()
  for (const options of [{}, { tokens: new TokenStore(folder.path('tokens.json')) }]) {
    await using server = await createHttp({ node, port: 0, ...options })
    const statusOf = async (path: string): Promise<number> => (await requesterOf(server.url)('GET', path)).status
    expect(await Promise.all(['/v1/spaces', '/v1/backup', '/metrics', '/mcp'].map(statusOf))).toEqual([
      401, 401, 401, 401,
    ])
    expect(await Promise.all(['/healthz', '/readyz'].map(statusOf))).toEqual([200, 200])
    await expect(StreamClient.open(server.url)).rejects.toThrow('401')
  }
})

test('the server listens beyond loopback only with tokens, and reports a port in use', async () => {
  await using node = await memory()
  await expect(createHttp({ node, auth: 'none', host: '0.0.0.0', port: 0 })).rejects.toMatchObject({
    code: 'invalid_argument',
  })
  await using first = await createHttp({ node, port: 0 })
  await expect(createHttp({ node, port: first.port })).rejects.toMatchObject({ code: 'listen_failed' })
  expect((await requesterOf(first.url)('GET', '/healthz')).status).toBe(200)
})

test('only the health probes support HEAD requests', async () => {
  await using it = await serveNode(await memory())
  expect(await it.request('HEAD', '/healthz')).toMatchObject({ status: 200, body: { text: '' } })
  expect(await it.request('HEAD', '/readyz')).toMatchObject({ status: 200, body: { text: '' } })
  expect((await it.request('HEAD', '/v1/spaces')).status).toBe(405)
})

test('only an admitted request learns which methods a path allows', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  const authorization = `Bearer ${tokens.create({ agent: 'ann' }).token}`
  const answerTo = async (headers: Readonly<Record<string, string>>): Promise<unknown> => {
    const response = await rawRequest({ port: it.server.port }, '/v1/spaces', headers, 'PATCH')
    return [response.status, response.headers['allow']]
  }
  expect(await answerTo({})).toEqual([401, undefined])
  expect(await answerTo({ authorization, host: 'evil.example' })).toEqual([403, undefined])
  expect(await answerTo({ authorization, origin: 'https://evil.example' })).toEqual([403, undefined])
  expect(await answerTo({ authorization })).toEqual([405, 'GET'])
})

test('closing immediately ends requests that wait for other nodes', async () => {
  const node = await memory()
  node.space('s').register('k').set(1)
  const it = await serveNode(node)
  await using stream = await StreamClient.open(it.server.url)
  const body = { type: 'register', op: 'set', value: 2 }
  const written = it.request('POST', '/v1/spaces/s/entries/k/ops?wait=peers:1&timeout=60000', { body })
  stream.send({ id: 1, do: 'visibility', space: 's', token: '', wait: 'peers:1' })
  while (node.space('s').register('k').get().value !== 2) await it.request('GET', '/healthz')
  await it.server.close()
  expect(await written).toMatchObject({ status: 202, body: { durable: true, reached: { met: false } } })
  expect(await stream.take((message) => message['id'] === 1)).toMatchObject({ problem: { code: 'closed' } })
  await node.close()
})

test('closing finishes open requests, and accepts no new ones', async () => {
  const node = await memory()
  node.space('s').register('k').set(1)
  const it = await serveNode(node)
  const waiting = it.request('GET', `/v1/spaces/s/entries?after=${'0'.repeat(31)}1-1&timeout=100`)
  await it.request('GET', '/healthz')
  await it.server.close()
  expect(await waiting).toMatchObject({ status: 503, body: { code: 'replica_behind' } })
  await expect(it.request('GET', '/healthz')).rejects.toThrow('fetch failed')
  // The server does not close the node.
  expect(node.space('s').register('k').get().value).toBe(1)
  await node.close()
})

test("the rejection of another node's token says where the token is valid", async () => {
  await using folder = await temporaryDir()
  await using it = await serveNode(await memory(), { tokens: new TokenStore(folder.path('tokens.json')) })
  const { token } = new TokenStore(folder.path('other.json')).create({ agent: 'ada' })
  const { status, body } = await it.request('GET', '/v1/spaces', { headers: { authorization: `Bearer ${token}` } })
  expect(status).toBe(401)
  expect(JSON.stringify(body)).toContain('valid only at the node that created it')
})
