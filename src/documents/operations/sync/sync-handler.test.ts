/** The handler that an application mounts on its own HTTP server. */
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { SignJWT } from 'jose'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { connectBare, connectEditor, message, until } from '../../../../test/support/service/yjs-clients.test-kit.ts'
import { createSyncHandler, openNode, type SyncHandlerOptions } from '../../../index.ts'

async function mount(options: Omit<SyncHandlerOptions, 'node'>) {
  await using stack = new AsyncDisposableStack()
  const node = stack.use(await openNode({ memory: true }))
  const server = stack.use(createServer().listen(0, '127.0.0.1'))
  await once(server, 'listening')
  const handler = stack.use(await createSyncHandler({ node, ...options }))
  server.on('upgrade', (request, socket, head) => {
    if (!handler.upgrade(request, socket, head)) socket.end('HTTP/1.1 418 Mine\r\n\r\n')
  })
  return Object.assign(stack.move(), { node, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` })
}

test('the application decides who a client is, and keeps its other paths', async () => {
  const basePath = '/collaboration'
  await using it = await mount({
    basePath,
    authenticate: async ({ token }) => (token === 'ticket' ? { agent: 'ada', grants: ['read,write:docs'] } : undefined),
  })
  using ada = connectEditor('hocuspocus', it.url, { basePath, token: 'ticket' })
  using eve = connectEditor('yjs', it.url, { basePath, token: 'guess' })
  using elsewhere = connectEditor('yjs', it.url, { basePath, token: 'ticket', space: 'other' })
  ada.type('hello')
  await until(() =>
    expect([ada.isSaved, eve.endings, elsewhere.endings]).toEqual([true, ['4401 unauthenticated'], ['4403 forbidden']]),
  )
  expect(it.node.space('docs').text('notes').get()).toMatchObject({ value: 'hello', by: { agent: 'ada' } })
  await expect(connectBare(it.url, '/v1/yjs/docs/notes')).rejects.toThrow('418')
})

test("a page of another site cannot use the user's cookies", async () => {
  await using it = await mount({ authenticate: () => ({ agent: 'ada', grants: ['read,write:docs'] }) })
  await expect(connectBare(it.url, '/v1/yjs/docs/notes', { origin: 'https://evil.example' })).rejects.toThrow('403')
  using own = await connectBare(it.url, '/v1/yjs/docs/notes', { origin: it.url })
  own.socket.send(message(0, 0, Uint8Array.of(0)))
  await once(own.socket, 'message')
})

test('an expired identity is closed, and a client cannot keep guessing tokens', async () => {
  await using it = await mount({
    authenticate: ({ token }) => (token === 'old' ? { agent: 'ada', grants: ['read:docs'], expiresMs: 1 } : undefined),
  })
  using expired = await connectBare(it.url, '/v1/yjs/docs/notes?token=old')
  expect(await expired.closed).toBe('4401 unauthenticated')
  using eve = await connectBare(it.url, '/v1/hocuspocus/docs')
  for (let guess = 0; guess < 1000; guess++) eve.socket.send(message('notes', 2, 0, `${guess}`))
  expect(await eve.closed).toBe('1013 rate_limited')
})

test('signed tokens work as on the daemon, and there is no default that admits everyone', async () => {
  await using dir = await temporaryDir()
  const { publicKey, privateKey } = generateKeyPairSync('ed25519')
  await writeFile(dir.path('keys'), publicKey.export({ type: 'spki', format: 'pem' }))
  await using it = await mount({ jwt: { keyFile: dir.path('keys'), audience: 'app' } })
  const claims = { sub: 'ada', aud: 'app', iat: 1, exp: 9e10, grants: ['read,write:docs'] }
  const token = await new SignJWT(claims).setProtectedHeader({ alg: 'EdDSA' }).sign(privateKey)
  using ada = connectEditor('yjs', it.url, { token })
  using eve = connectEditor('yjs', it.url)
  await until(() => expect([ada.isSynced, eve.endings]).toEqual([true, ['4401 unauthenticated']]))
  await expect(createSyncHandler({ node: it.node })).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('the application can declare a client an agent, whose edits can be undone', async () => {
  await using it = await mount({ authenticate: () => ({ agent: 'bot', kind: 'agent', grants: ['read,write:docs'] }) })
  using bot = connectEditor('hocuspocus', it.url)
  bot.type('hello')
  await until(() => expect(bot.isSaved).toBe(true))
  it.node.space('docs').text('notes').undo({ agent: 'bot' })
  await until(() => expect(bot.text.toString()).toBe(''))
})
