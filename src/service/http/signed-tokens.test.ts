/** Signed tokens: which ones a node accepts, and what happens to open streams when one expires or is revoked. */
import { createHmac, generateKeyPairSync, sign, type KeyObject } from 'node:crypto'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { connect } from '@skein/client'
import { SignJWT } from 'jose'
import { expect, test, vi } from 'vitest'
import { WebSocket } from 'ws'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { limits, streamProtocol } from '../../base/limits.ts'
import { openNode, type OpenOptions } from '../../open/open.ts'
import { revocationSpace } from '../auth/permissions.ts'
import { checkPublicKeyFile, SignedTokens } from '../auth/signed-tokens.ts'

const issuer = generateKeyPairSync('ed25519')
const foreignKeys = generateKeyPairSync('ed25519')
const pem = (key: KeyObject): string => key.export({ type: 'spki', format: 'pem' }).toString()
const encode = (part: unknown): string => Buffer.from(JSON.stringify(part)).toString('base64url')
const bearer = (token: string) => ({ authorization: `Bearer ${token}` })
/** A time in the past, so that every revocation is later. */
const startS = 1_700_000_000
const claims = { sub: 'ada', aud: 'skein', iat: startS, exp: startS + 60, grants: ['read,write:tasks'] }

/** Signs without the library that verifies. */
function jwt(changes: object = {}, key: KeyObject = issuer.privateKey): string {
  const signed = `${encode({ alg: 'EdDSA' })}.${encode({ ...claims, ...changes })}`
  return `${signed}.${sign(null, Buffer.from(signed), key).toString('base64url')}`
}

async function serve(options: OpenOptions = {}, keys: string = pem(issuer.publicKey)) {
  await using stack = new AsyncDisposableStack()
  const keyFile = stack.use(await temporaryDir()).path('keys')
  await writeFile(keyFile, keys)
  const node = await openNode({ memory: true, ...options })
  const clock = { nowS: startS }
  const onKeyFileError = vi.fn<(error: Error) => void>()
  const now = (): number => clock.nowS * 1000
  const signedTokens = new SignedTokens(node, { keyFile, audience: 'skein', onKeyFileError, now })
  const { server, request } = stack.use(await serveNode(node, { signedTokens }))
  const send = (token: string, method: string, path: string, body?: unknown) =>
    request(method, path, { headers: bearer(token), body })
  const statusOf = async (token: string): Promise<number> => (await send(token, 'GET', '/v1/me')).status
  const watches = () => server.usage().find(({ resource }) => resource === 'watches')?.count
  const parts = { node, server, signedTokens, url: server.url, keyFile, clock, onKeyFileError }
  return Object.assign(stack.move(), { ...parts, watches, send, statusOf })
}

const write = { type: 'register', op: 'set', value: 1 }

test('a signed token has the permissions of its grants, and writes as its subject', async () => {
  await using it = await serve()
  await using client = await connect({ node: it.url, token: jwt() })
  await client.space('tasks').register('k').set(1).durable
  expect(await it.node.space('tasks').history('k')).toMatchObject([{ agent: 'ada' }])
  await expect(client.space('other').register('k').set(1).durable).rejects.toMatchObject({ code: 'forbidden' })
  expect((await it.send(jwt(), 'POST', '/v1/spaces/tasks/entries/j/ops', write)).status).toBe(200)
  expect((await it.send(jwt(), 'POST', '/v1/revocations', { subject: 'bob' })).status).toBe(403)
})

const [header, payload, signature] = jwt().split('.')
const withHmac = `${encode({ alg: 'HS256' })}.${payload}`
const embeddedKey = `${encode({ alg: 'EdDSA', jwk: foreignKeys.publicKey.export({ format: 'jwk' }) })}.${payload}`

test.each([
  ['signed by another key', jwt({}, foreignKeys.privateKey), 'signature'],
  [
    'with altered claims',
    `${header}.${encode({ ...claims, grants: ['write'], sub: 'cfo' })}.${signature}`,
    'signature',
  ],
  ['with alg none', `${encode({ alg: 'none' })}.${payload}.`, 'signature'],
  [
    'that uses the public key as an HMAC secret',
    `${withHmac}.${createHmac('sha256', pem(issuer.publicKey)).update(withHmac).digest('base64url')}`,
    'signature',
  ],
  [
    'that brings its own key',
    `${embeddedKey}.${sign(null, Buffer.from(embeddedKey), foreignKeys.privateKey).toString('base64url')}`,
    'signature',
  ],
  ['with a truncated signature', jwt().slice(0, -4), 'signature'],
  ['without a signature', `${header}.${payload}`, 'malformed'],
  ['that is not JSON', 'a.b.c', 'malformed'],
  ['that expired long ago', jwt({ exp: startS - 3600 }), 'expired'],
  ['that has just expired', jwt({ exp: startS }), 'expired'],
  ['without an expiry', jwt({ exp: undefined }), 'claims'],
  ['that is not valid yet', jwt({ nbf: startS + 3600 }), 'claims'],
  ['issued in the future', jwt({ iat: startS * 1000 }), 'claims'],
  ['whose expiry is in milliseconds', jwt({ exp: claims.exp * 1000 }), 'claims'],
  ['whose subject is the author of conflict records', jwt({ sub: 'skein' }), 'claims'],
  ['whose subject is a conflict policy', jwt({ sub: 'policy:evidence' }), 'claims'],
  ['for another audience', jwt({ aud: 'shop' }), 'claims'],
  ['without grants', jwt({ grants: undefined }), 'claims'],
  ['with an empty space in a grant', jwt({ grants: ['write:'] }), 'claims'],
  ['whose subject is not a string', jwt({ sub: 7 }), 'claims'],
])('a token %s gets a 401 and changes nothing', async (_name, token, reason) => {
  await using it = await serve()
  const { status, body } = await it.send(token, 'POST', '/v1/spaces/tasks/entries/k/ops', write)
  expect([status, body]).toMatchObject([401, { code: 'unauthenticated', details: { reason } }])
  await expect(connect({ node: it.url, token })).rejects.toMatchObject({ code: 'unauthenticated' })
  expect(it.node.status().spaces).toEqual([])
})

test('a JSON Web Key Set may hold the ECDSA and RSA keys of several issuers', async () => {
  const pairs = {
    ES256: generateKeyPairSync('ec', { namedCurve: 'P-256' }),
    ES384: generateKeyPairSync('ec', { namedCurve: 'P-384' }),
    RS256: generateKeyPairSync('rsa', { modulusLength: 2048 }),
  }
  const keys = Object.values(pairs).map(({ publicKey }) => publicKey.export({ format: 'jwk' }))
  await using it = await serve({}, JSON.stringify({ keys }))
  for (const [alg, { privateKey }] of Object.entries(pairs))
    expect(await it.statusOf(await new SignJWT(claims).setProtectedHeader({ alg }).sign(privateKey))).toBe(200)
})

test.each([
  [issuer.privateKey.export({ type: 'pkcs8', format: 'pem' }), 'private or shared key'],
  [JSON.stringify({ keys: [{ kty: 'oct', k: 'c2VjcmV0' }] }), 'private or shared key'],
  [pem(generateKeyPairSync('rsa', { modulusLength: 1024 }).publicKey), 'at least 2048 bits'],
  ['{"keys":7}', 'must contain public keys'],
  ['', 'must contain 1 to'],
])('an unsuitable key file is rejected: %#', async (text, message) => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('keys'), text)
  expect(() => checkPublicKeyFile(folder.path('keys'))).toThrow(message)
})

test('changes of the key file apply without a restart, and an invalid file rejects every token', async () => {
  await using it = await serve()
  const [old, next] = [jwt(), jwt({}, foreignKeys.privateKey)]
  expect([await it.statusOf(old), await it.statusOf(next)]).toEqual([200, 401])
  await writeFile(it.keyFile, pem(foreignKeys.publicKey))
  await expect.poll(() => it.statusOf(old), { interval: 200 }).toBe(401)
  expect(await it.statusOf(next)).toBe(200)
  await writeFile(it.keyFile, 'garbage')
  await expect.poll(() => it.statusOf(next), { interval: 200 }).toBe(401)
  expect(it.onKeyFileError).toHaveBeenCalledOnce()
})

test('expiry ends event streams, long polls and watches', async () => {
  await using it = await serve()
  it.node.space('tasks').register('k').set(1)
  const headers = bearer(jwt())
  const events = await fetch(`${it.url}/v1/watch?space=tasks`, { headers })
  await using client = await connect({ node: it.url, token: jwt() })
  const watch = client.space('tasks').watch()
  await watch.ready
  const { token } = (await it.send(jwt(), 'GET', '/v1/spaces/tasks/changes?waitMs=0')).body
  const poll = it.send(jwt(), 'GET', `/v1/spaces/tasks/changes?waitMs=60000&since=${String(token)}`)
  await expect.poll(() => it.watches()).toBe(2)
  it.clock.nowS = claims.exp
  await Promise.all([
    expect(events.text()).rejects.toThrow('terminated'),
    expect(Array.fromAsync(watch)).rejects.toMatchObject({ code: 'unauthenticated' }),
    expect(poll).resolves.toMatchObject({ body: { changes: [] } }),
  ])
})

test('a client with a token function keeps its watches and writes across an expiry', async () => {
  await using it = await serve()
  it.node.space('tasks').register('k').set(0)
  let isIssuerDown = false
  const token = vi.fn<() => Promise<string>>(async () => {
    if (!isIssuerDown) return jwt({ iat: it.clock.nowS, exp: it.clock.nowS + 60 })
    isIssuerDown = false
    throw new Error('the issuer is down')
  })
  await using client = await connect({ node: it.url, token })
  const watch = client.space('tasks').watch({ prefix: 'runs' })
  await watch.ready
  isIssuerDown = true
  it.clock.nowS += 60
  await client.space('tasks').counter('runs').incr(1).durable
  for await (const event of watch) {
    expect(event).toMatchObject({ kind: 'change', key: 'runs' })
    break
  }
  expect([token.mock.calls.length, it.node.space('tasks').counter('runs').get().value]).toEqual([3, 1])
})

test('a worker keeps its task, and its wait for the next one, across an expiry', async () => {
  await using it = await serve()
  const token = (): string => jwt({ iat: it.clock.nowS, exp: it.clock.nowS + 60, grants: ['read,write,work:tasks'] })
  await using client = await connect({ node: it.url, token })
  const { tasks } = client.space('tasks')
  await tasks.add('mail/1', { input: 1 })
  const { attempt = '' } = (await tasks.next(['mail'])) ?? {}
  const next = tasks.next(['mail'], { waitMs: 60_000 })
  await expect.poll(() => it.watches()).toBe(1)
  it.clock.nowS += 60
  await tasks.heartbeat('mail/1', attempt)
  await tasks.finish('mail/1', attempt, { result: 'sent' })
  await tasks.add('mail/2', { input: 2 })
  expect(await next).toMatchObject({ id: 'mail/2' })
})

test('a stream that is paused when its token expires still completes the closing handshake', async () => {
  await using it = await serve()
  const socket = new WebSocket(`${it.url}/v1/stream`, streamProtocol, { headers: bearer(jwt()) })
  await once(socket, 'message')
  // The frame has to wait for its turn, which pauses the socket. The token expires meanwhile.
  vi.spyOn(it.node.scheduler, 'tryContinue').mockImplementationOnce(() => {
    it.clock.nowS = claims.exp
    return false
  })
  const resume = vi.spyOn(WebSocket.prototype, 'resume')
  socket.send('[{"id":1,"do":"me"}]')
  expect(String((await once(socket, 'close'))[1])).toBe('unauthenticated')
  expect(resume).toHaveBeenCalled()
  resume.mockRestore()
})

test.each(['/v1/stream', '/mcp?suffix=a'])('an upgrade of %s that overlaps a shutdown is rejected', async (path) => {
  await using it = await serve()
  const verify = it.signedTokens.verify.bind(it.signedTokens)
  vi.spyOn(it.signedTokens, 'verify').mockImplementation((...args) => {
    void it.server.close()
    return verify(...args)
  })
  const socket = new WebSocket(it.url + path, streamProtocol, { headers: bearer(jwt()) })
  await expect(once(socket, 'open')).rejects.toThrow('503')
})

test('a client of the stream revokes one token', async () => {
  await using it = await serve()
  await using admin = await connect({ node: it.url, token: jwt({ sub: 'operator', grants: ['admin'] }) })
  expect(await admin.call('revoke', { tokenId: 'first' })).toEqual({ unconfirmed: [] })
  expect([await it.statusOf(jwt({ jti: 'first' })), await it.statusOf(jwt({ jti: 'second' }))]).toEqual([401, 200])
})

test('a revocation on one node ends the streams on another, and binds a node that joins later', async () => {
  await using a = await serve({ listen: 'ws://127.0.0.1:0' })
  const join = a.node.status().addresses
  await using b = await serve({ join })
  b.node.space('tasks').register('k').set(1)
  const [first, second] = [jwt({ jti: 'first' }), jwt({ jti: 'second' })]
  const admin = jwt({ sub: 'operator', grants: ['admin'] })
  const events = await fetch(`${b.url}/v1/watch?space=tasks`, { headers: bearer(first) })
  expect((await a.send(admin, 'POST', '/v1/revocations', { tokenId: 'first' })).body).toEqual({ unconfirmed: [] })
  expect([await b.statusOf(first), await b.statusOf(second)]).toEqual([401, 200])
  await expect(events.text()).rejects.toThrow('terminated')

  await b.send(admin, 'POST', '/v1/revocations', { subject: 'ada' })
  await using c = await serve({ join })
  await expect.poll(() => c.statusOf(admin)).toBe(200)
  expect([await a.statusOf(second), await c.statusOf(second)]).toEqual([401, 401])
  const laterS = (a.clock.nowS = Math.ceil(Date.now() / 1000) + 1)
  expect(await a.statusOf(jwt({ iat: laterS, exp: laterS + 60 }))).toBe(200)
})

test('a revocation names a job that has not confirmed it', async () => {
  await using folder = await temporaryDir()
  await using host = await serve({ memory: false, dir: folder.path('host'), listen: 'ws://127.0.0.1:0' })
  await using job = await openNode({ memory: true, join: host.node.status().addresses, listen: [], name: 'job' })
  await Promise.all(job.driver.transports.map((transport) => transport.close()))
  await using admin = await connect({ node: host.url, token: jwt({ sub: 'operator', grants: ['admin'] }) })
  expect(await admin.call('revoke', { subject: 'ada', timeoutMs: 2_500 })).toMatchObject({ unconfirmed: ['job'] })
})

test('a node that cannot know the revocations accepts no signed token', async () => {
  await using joining = await serve()
  vi.spyOn(joining.node.firstCatchUp, 'isUnderWay').mockReturnValue(true)
  expect((await joining.send(jwt(), 'GET', '/v1/me')).body).toMatchObject({ code: 'catching_up' })
})

test('a token for all spaces cannot undo a revocation', async () => {
  await using it = await serve()
  const all = jwt({ sub: 'bob', grants: ['read,write,resolve,admin'] })
  await it.send(all, 'POST', '/v1/revocations', { subject: 'ada' })
  for (const path of ['', '/entries/agent%2Fada'])
    expect((await it.send(all, 'DELETE', `/v1/spaces/${revocationSpace}${path}`)).status).toBe(403)
  const space = revocationSpace
  const key = 'agent/ada'
  for (const [name, body] of Object.entries({
    transact: { space, operations: [{ key, ...write }] },
    purge: { space, key },
    purgeAll: { space, prefixes: ['agent/'] },
    dropSpace: { space },
    declare: { space, rules: [] },
    addTask: { space, task: 'mail/1', input: 1 },
  })) {
    expect([name, (await it.send(all, 'POST', `/v1/call/${name}`, body)).status]).toEqual([name, 403])
  }
  expect(await it.statusOf(jwt())).toBe(401)
})

test('a token cannot prevent its revocation by creating spaces, and the revocations take the place of none', async () => {
  await using it = await serve()
  const { replica } = it.node
  using _limit = vi.spyOn(limits, 'spaces', 'get').mockReturnValue(3 as never)
  for (let at = 0; at < limits.spaces; at++) replica.open(`job-${at}`)
  const admin = jwt({ sub: 'bob', grants: ['admin'] })
  expect((await it.send(admin, 'POST', '/v1/revocations', { subject: 'ada' })).status).toBe(200)
  expect(await it.statusOf(jwt())).toBe(401)

  expect(() => replica.open('one more')).toThrow(expect.objectContaining({ code: 'too_large' }))
  await it.node.deleteSpace('job-0')
  expect(replica.open('one more').generation).toBe(1)
})
