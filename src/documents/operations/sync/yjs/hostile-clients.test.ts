/** Clients that break the protocol or exceed a limit lose their own socket, and change nothing for the others. */
import { expect, test } from 'vitest'
import * as Y from 'yjs'
import { serveNode } from '../../../../../test/support/service/http/server.test-kit.ts'
import {
  connectBare,
  connectEditor,
  message,
  until,
  type BareSocket,
} from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { limits } from '../../../../base/limits.ts'
import { maxTypeDepth } from '../../../../crdt/types/text/yjs-apply-updates.ts'
import { openNode } from '../../../../open/open.ts'
import type { HttpOptions } from '../../../../service/http/create-http-api.ts'
import { maxSyncUnauthenticatedBytes } from '../client-socket.ts'
import { maxSyncTotalBufferBytes } from '../sync-sockets.ts'
import { maxSyncAwarenessClients } from './awareness.ts'

const path = '/v1/yjs/docs/notes'
const emptyVector = Uint8Array.of(0)
const emptyUpdate = Uint8Array.of(0, 0)
const awareness = (client: number, clock: number, json: string): Uint8Array =>
  message(1, message(1, client, clock, json))

/** A node whose document `notes` has an honest editor. */
async function serve(options: Partial<HttpOptions> = {}) {
  await using stack = new AsyncDisposableStack()
  const { node, server } = stack.use(await serveNode(await openNode({ memory: true }), options))
  const ada = stack.use(connectEditor('hocuspocus', server.url))
  ada.type('hello')
  ada.awareness.setLocalState({ name: 'ada' })
  await until(() => expect(ada.isSaved).toBe(true))
  const text = node.space('docs').text('notes')
  return Object.assign(stack.move(), { node, server, url: server.url, ada, text })
}

/** Returns the updates with which a new client types these strings. */
function typed(...parts: readonly string[]): Uint8Array[] {
  const doc = new Y.Doc()
  doc.clientID = 7
  const updates: Uint8Array[] = []
  doc.on('update', (update: Uint8Array) => updates.push(update))
  for (const part of parts) doc.getText('text').insert(doc.getText('text').length, part)
  return updates
}

/** Resolves once the node has served everything that the socket has sent. */
async function served({ socket, received }: BareSocket, prefix: readonly string[] = []): Promise<void> {
  const step2 = Buffer.from(message(...prefix, 0, 1))
  const answers = (): number => received.filter((bytes) => bytes.subarray(0, step2.length).equals(step2)).length
  const before = answers()
  socket.send(message(...prefix, 0, 0, emptyVector))
  await until(() => expect(answers()).toBeGreaterThan(before))
}

const [first = emptyUpdate, second = emptyUpdate] = typed('one', 'two')

test.each([
  ['a truncated update', message(0, 2, first.subarray(0, -2)), '4400 invalid_argument'],
  ['an update with trailing bytes', message(0, 2, Uint8Array.of(...first, 0)), '4400 invalid_argument'],
  ['a truncated message', message(0, 2, first).subarray(0, -1), '4400 invalid_argument'],
  ['an empty message', new Uint8Array(0), '4400 invalid_argument'],
  ['an unknown sync step', message(0, 3, first), '4400 invalid_argument'],
  ['a state vector that declares 2^40 clients', message(0, 0, message(2 ** 40)), '4400 invalid_argument'],
  ['a text message', 'hello', '4400 invalid_argument'],
  ['an awareness state that is not JSON', awareness(7, 1, '{'), '4400 invalid_argument'],
  ['a huge awareness state', awareness(7, 1, `"${'x'.repeat(limits.syncAwarenessBytes)}"`), '4413 too_large'],
  ['a large message', new Uint8Array(limits.syncMessageBytes + 1), '4413 too_large'],
  ['a huge message', new Uint8Array(4 * limits.syncMessageBytes + 1), '1009'],
])('%s closes the socket and changes nothing', async (_, data, closing) => {
  await using it = await serve()
  const before = it.text.get().version
  using eve = await connectBare(it.url, path)
  eve.socket.send(data)
  eve.socket.send(message(0, 2, first))
  expect(await eve.closed).toBe(closing)
  expect(it.text.get().version).toBe(before)
  it.ada.type('!')
  await until(() => expect(it.text.get().value).toBe('hello!'))
  expect([it.ada.text.toString(), it.ada.endings]).toEqual(['hello!', []])
})

test('an update without its predecessor is not acknowledged, and does not reach the others', async () => {
  await using it = await serve()
  using eve = await connectBare(it.url, path)
  eve.socket.send(message(0, 2, second))
  expect(await eve.closed).toMatch(/^1013 /)
  expect(eve.received).toEqual([])
  it.text.insert(0, '>')
  await until(() => expect(it.ada.text.toString()).toBe('>hello'))
  expect(it.ada.doc.store.pendingStructs).toBeNull()
})

test('Hocuspocus gets no acknowledgement for the offline keys that it replays, because it no longer counts them', async () => {
  await using it = await serve()
  using eve = await connectBare(it.url, '/v1/hocuspocus/docs')
  const both = Y.mergeUpdates([first, second])
  eve.socket.send(message('notes', 2, 0, ''))
  eve.socket.send(message('notes', 0, 0, Y.encodeStateVectorFromUpdate(first)))
  for (const update of [first, second]) eve.socket.send(message('notes', 0, 2, update))
  eve.socket.send(message('notes', 0, 1, both))
  const acknowledgements = (): number => eve.received.filter((bytes) => bytes.equals(message('notes', 8, 1))).length
  await until(() => expect(acknowledgements()).toBeGreaterThan(0))
  await served(eve, ['notes'])
  // One for the key that was typed after step 1, and one for step 2.
  expect(acknowledgements()).toBe(2)
})

test("a client cannot move or remove another's cursor, and has a bounded number of its own", async () => {
  await using it = await serve()
  using bob = connectEditor('yjs', it.url)
  await until(() => expect(bob.others()).toEqual(['ada']))
  using eve = await connectBare(it.url, path)
  eve.socket.send(message(0, 1, emptyUpdate))
  eve.socket.send(awareness(it.ada.doc.clientID, 1000, '{"name":"forged"}'))
  eve.socket.send(awareness(it.ada.doc.clientID, 1001, 'null'))
  for (let client = 1; client <= 100; client++) eve.socket.send(awareness(client, 1, '{"name":"eve"}'))
  eve.socket.send(message(0, 2, first))
  await until(() => expect(bob.text.toString()).toContain('one'))
  expect(bob.others()).toEqual(['ada', ...Array<string>(maxSyncAwarenessClients).fill('eve')])
})

test('a flood of awareness states does not reach the other editors', async () => {
  const events: string[] = []
  await using it = await serve({ socketObserver: { event: (_, event) => void events.push(event) } })
  using eve = await connectBare(it.url, path)
  const json = JSON.stringify({ name: 'x'.repeat(limits.syncAwarenessBytes - 100) })
  let clock = 0
  await until(() => {
    for (let count = 0; count < 50; count++) eve.socket.send(awareness(7, ++clock, json))
    expect(events).toContain('awareness_dropped')
  })
  expect(it.ada.endings).toEqual([])
})

test('one message cannot cause many broadcasts', async () => {
  await using it = await serve()
  using bob = await connectBare(it.url, path)
  using eve = await connectBare(it.url, path)
  await served(bob)
  const departures = Array.from({ length: 1000 }, (_, at) => [7, 2 + at, 'null']).flat()
  eve.socket.send(awareness(7, 1, '{}'))
  eve.socket.send(message(1, message(1000, ...departures)))
  await served(eve)
  await served(bob)
  expect(bob.received.length).toBeLessThan(100)
})

test('a flood of pings closes the socket, since the `ws` library bounds its unsent answers', async () => {
  await using it = await serve()
  using eve = await connectBare(it.url, path)
  for (let count = 0; count < 1000; count++) eve.socket.ping()
  expect(await eve.closed).toBe('1006')
})

test('the state vectors that the node keeps count against the limit on memory', { tags: 'nightly' }, async () => {
  const closes: number[] = []
  await using it = await serve({ socketObserver: { closed: (_, code) => void closes.push(code) } })
  using eve = await connectBare(it.url, '/v1/hocuspocus/docs')
  eve.socket.send(message('notes', 2, 0, ''))
  await served(eve, ['notes'])
  const padded = new Uint8Array(limits.syncMessageBytes - 100)
  for (let at = 0; at <= maxSyncTotalBufferBytes / padded.length; at++) {
    eve.socket.send(message(`notes\0${at}`, 2, 0, ''))
    eve.socket.send(message(`notes\0${at}`, 0, 0, padded))
  }
  await until(() => expect(closes).toEqual([1013]))
  expect(it.ada.endings).toEqual([])
})

test.each([
  ['nests types too deeply', '4400 invalid_argument', nestDeeply],
  [
    'needs too much memory',
    '4413 too_large',
    (map: Y.Map<unknown>) => void map.set('empty', Array<unknown>(1_100_000).fill([])),
  ],
])('an update of several deltas changes nothing if its last part %s', async (_, closing, spoil) => {
  await using it = await serve()
  const doc = new Y.Doc()
  doc.getText('text').insert(0, 'x'.repeat(1_000_000))
  spoil(doc.getMap('shapes'))
  const before = it.text.get().version
  using eve = await connectBare(it.url, path)
  eve.socket.send(message(0, 2, Y.encodeStateAsUpdate(doc)))
  expect(await eve.closed).toBe(closing)
  expect(it.text.get().version).toBe(before)
})

function nestDeeply(map: Y.Map<unknown>): void {
  for (let depth = 0; depth <= maxTypeDepth; depth++) map = map.set('inner', new Y.Map())
}

test('a client that does not read is closed', async () => {
  const closes: number[] = []
  await using it = await serve({ socketObserver: { closed: (_, code) => void closes.push(code) } })
  it.node.space('docs').text('large').insert(0, 'x'.repeat(500_000))
  using eve = await connectBare(it.url, '/v1/yjs/docs/large')
  eve.socket.pause()
  for (let count = 0; count < 200; count++) eve.socket.send(message(0, 0, emptyVector))
  await until(() => expect(closes).toEqual([1013]))
  await until(() => expect(it.server.usage().find(({ resource }) => resource === 'documents')?.count).toBe(1))
})

test('a socket has a bounded number of documents', async () => {
  await using it = await serve()
  using eve = await connectBare(it.url, '/v1/hocuspocus/docs')
  for (let at = 0; at <= limits.syncSocketDocuments; at++) eve.socket.send(message(`other\0${at}`, 2, 0, ''))
  await until(() => expect(eve.received).toHaveLength(limits.syncSocketDocuments + 1))
  expect(eve.received.slice(-2).map((bytes) => /read-write|too_large/.exec(String(bytes))?.[0])).toEqual([
    'read-write',
    'too_large',
  ])
})

test('a client without a token cannot make the node buffer a large message', async () => {
  await using it = await serveNode(await openNode({ memory: true }), { auth: 'token' })
  using eve = await connectBare(it.server.url, '/v1/hocuspocus/docs')
  eve.socket.send(message('notes', 0, 2, new Uint8Array(4 * maxSyncUnauthenticatedBytes)))
  eve.socket.send(message('notes', 2, 0, 'token'))
  await eve.closed
  expect(eve.received).toEqual([])
})

test('a page of another origin connects only if that origin is configured', async () => {
  await using it = await serve({ origins: ['https://app.example'] })
  await expect(connectBare(it.url, path, { origin: 'https://evil.example' })).rejects.toThrow('403')
  using page = await connectBare(it.url, path, { origin: 'https://app.example' })
  await served(page)
})

test.each([
  ['/v1/yjs/docs/notes?wait=none', '4400 invalid_argument'],
  ['/v1/yjs/docs', '4400 invalid_argument'],
  ['/v1/yjs/docs/.skein%2Fsystem%2Frules', '4400 invalid_argument'],
  ['/v1/yjs/docs/.skein%2Fnotes', '4400 invalid_argument'],
  ['/v1/yjs/docs/counter', '4409 type_mismatch'],
  ['/v1/hocuspocus/docs/notes', '4404 not_found'],
])('%s is closed with %s', async (url, closing) => {
  await using it = await serve()
  it.node.space('docs').counter('counter').incr()
  using eve = await connectBare(it.url, url)
  expect(await eve.closed).toBe(closing)
})

test('an idle client gets messages, so that it does not reconnect, and a shutdown tells it to go elsewhere', async () => {
  await using it = await serve()
  await using idle = await serveNode(await openNode({ memory: true }), { heartbeatMs: 1000 })
  using bob = await connectBare(idle.server.url, path)
  await until(() => expect(bob.received[0]).toEqual(Buffer.from(message(1, message(0)))))
  await it.server.close()
  await until(() => expect(it.ada.endings[0]).toBe('1001 closed'))
})
