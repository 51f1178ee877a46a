/** Stock automerge-repo clients, and hostile ones, over real sockets. */
import { generateKeyPairSync, randomBytes, sign } from 'node:crypto'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import * as A from '@automerge/automerge'
import {
  cbor,
  decodeHeads,
  generateAutomergeUrl,
  Repo,
  type DocHandle,
  type StorageId,
} from '@automerge/automerge-repo'
import { WebSocketClientAdapter } from '@automerge/automerge-repo-network-websocket'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { WebSocket } from 'ws'
import { getHealthReport } from '../../../../../packages/health/health-report.ts'
import { cluster } from '../../../../../packages/testing/cluster/index.ts'
import { temporaryDir } from '../../../../../test/support/service/http/server.test-kit.ts'
import { SkeinError } from '../../../../base/errors.ts'
import { limits } from '../../../../base/limits.ts'
import { encodeSyncMessage, parseSyncMessage, type SyncMessage } from '../../../automerge-sync.ts'
import type { SkeinNode } from '../../../../node/node.ts'
import { openNode, type OpenOptions } from '../../../../open/open.ts'
import { trustedCaller } from '../../../../service/auth/authorize.ts'
import { SignedTokens } from '../../../../service/auth/signed-tokens.ts'
import { TokenStore } from '../../../../service/auth/tokens.ts'
import { createHttp, type HttpOptions } from '../../../../service/http/create-http-api.ts'

vi.setConfig({ testTimeout: 120_000 })

interface Notes {
  items: string[]
}

const until = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { timeout: 60_000, interval: 20 })

async function serve(node: SkeinNode, options: Partial<HttpOptions> = {}) {
  const server = await createHttp({ node, port: 0, auth: 'none', ...options })
  onTestFinished(() => server.close())
  const { port } = new URL(server.url)
  return { node, server, port: Number(port), url: `ws://127.0.0.1:${port}/v1/automerge/docs` }
}

async function serveAlone(options: OpenOptions = {}, http: (node: SkeinNode) => Partial<HttpOptions> = () => ({})) {
  const node = await openNode({ memory: true, ...options })
  onTestFinished(() => node.close())
  return serve(node, http(node))
}

/** The stock adapter. It also records what it only logs, and stays disconnected after the test. */
class Adapter extends WebSocketClientAdapter {
  readonly errors: string[] = []
  readonly closeCodes: number[] = []
  isStopped = false
  /** Under Node.js, the adapter rethrows a connection reset as an uncaught exception. */
  override onError = (): void => undefined

  override connect(...args: Parameters<WebSocketClientAdapter['connect']>): void {
    if (this.isStopped) return
    super.connect(...args)
    this.socket?.addEventListener('close', ({ code }) => void this.closeCodes.push(code))
    // The adapter removes its own listener before it closes a socket, which is an error during a handshake.
    this.socket?.addEventListener('error', () => undefined)
  }

  override receiveMessage(bytes: Uint8Array): void {
    const { type, message } = cbor.decode<{ type: string; message: string }>(new Uint8Array(bytes))
    if (type === 'error') this.errors.push(message)
    super.receiveMessage(bytes)
  }
}

/** Returns a repository once it has joined, or once its first socket has been closed. */
async function connect(url: string) {
  const adapter = new Adapter(url, 500)
  const repo = new Repo({ network: [adapter] })
  onTestFinished(() => {
    adapter.isStopped = true
    adapter.disconnect()
  })
  await until(() => expect(repo.peers.length + adapter.closeCodes.length).toBeGreaterThan(0))
  return Object.assign(repo, { adapter })
}

const add = (handle: DocHandle<Notes>, item: string): void => handle.change(({ items }) => void items.push(item))
const itemsOf = (handle: DocHandle<Notes>): string[] => handle.doc().items.toSorted()
const stored = (node: SkeinNode, { documentId }: DocHandle<Notes>) => node.space('docs').doc<Notes>(documentId)

function isAcknowledged<T>(handle: DocHandle<T>, node: SkeinNode): boolean {
  const heads = handle.getSyncInfo(node.id as StorageId)?.lastHeads
  return heads !== undefined && decodeHeads(heads).join() === A.getHeads(handle.doc()).join()
}

const acknowledged = <T>(handle: DocHandle<T>, node: SkeinNode): Promise<unknown> =>
  until(() => expect(isAcknowledged(handle, node)).toBe(true))

describe('several nodes', () => {
  test(
    'clients and an agent lose no change through a partition, a crash and a restart',
    { tags: 'nightly' },
    async () => {
      await using fleet = await cluster(3, { transport: 'ws' })
      const [first, second, third] = await Promise.all([0, 1, 2].map((index) => serve(fleet.nodes[index] as SkeinNode)))
      if (!first || !second || !third) throw new Error('three servers')
      const ada = (await connect(first.url)).create<Notes>({ items: [] })
      await acknowledged(ada, first.node)
      await fleet.converged()
      const bob = await (await connect(second.url)).find<Notes>(ada.url)

      await fleet.partition([0], { mode: 'reset' })
      add(ada, 'ada, partitioned')
      add(bob, 'bob, partitioned')
      stored(third.node, ada).change(({ items }) => void items.push('agent'))
      await acknowledged(ada, first.node)
      await until(() => expect(itemsOf(bob)).toEqual(['agent', 'bob, partitioned']))

      await fleet.kill(0)
      await first.server.close()
      add(ada, 'ada, offline')
      const restarted = await fleet.restart(0)
      expect(stored(restarted, ada).get().value.items).toEqual(['ada, partitioned'])
      await serve(restarted, { port: first.port })
      await fleet.heal()

      const all = ['ada, offline', 'ada, partitioned', 'agent', 'bob, partitioned']
      await until(() => expect([itemsOf(ada), itemsOf(bob)]).toEqual([all, all]))
      await fleet.converged()
      const late = await (await connect(third.url)).find<Notes>(ada.url)
      for (const node of fleet.nodes) expect(stored(node, ada).get().value).toEqual(late.doc())
      expect(itemsOf(late)).toEqual(all)
    },
  )

  test('a node that lags waits for a document, and reports only an unknown one as unavailable', async () => {
    await using fleet = await cluster(2)
    const [writer, lagging] = fleet.nodes
    writer.space('docs').counter('ready').incr()
    await fleet.converged()
    const repo = await connect((await serve(lagging)).url)
    await fleet.delay(200)
    const url = generateAutomergeUrl()
    const finding = repo.find<Notes>(url)
    writer.space('docs').doc(url.slice('automerge:'.length)).set(['items'], ['late'])
    expect(itemsOf(await finding)).toEqual(['late'])

    const unknown = generateAutomergeUrl()
    await expect(repo.find(unknown)).rejects.toThrow('unavailable')
    writer.space('docs').doc(unknown.slice('automerge:'.length)).set(['items'], ['created'])
    await until(async () => expect(itemsOf(await repo.find<Notes>(unknown))).toEqual(['created']))
  })

  test('with wait=peers:1, a change is acknowledged only once another node has it', async () => {
    await using fleet = await cluster(2)
    const [near, far] = fleet.nodes
    const { url } = await serve(near)
    const ada = (await connect(`${url}?wait=peers:1`)).create<Notes>({ items: [] })
    await acknowledged(ada, near)
    const bob = await (await connect(url)).find<Notes>(ada.url)
    await fleet.partition([0], [1])
    add(ada, 'one')
    // Two round trips of another client give an early acknowledgement time to arrive.
    await until(() => expect(itemsOf(bob)).toEqual(['one']))
    add(bob, 'two')
    await acknowledged(bob, near)
    expect(isAcknowledged(ada, near)).toBe(false)
    await fleet.heal()
    await acknowledged(ada, near)
    expect(stored(far, ada).get().value.items).toContain('one')
  })

  test('every ephemeral message reaches the clients of the same node, and the latest those of other nodes', async () => {
    await using fleet = await cluster(2)
    const [here, there] = [await serve(fleet.nodes[0]), await serve(fleet.nodes[1])]
    const ada = (await connect(here.url)).create<Notes>({ items: [] })
    await acknowledged(ada, here.node)
    await fleet.converged()
    const listen = async (url: string): Promise<unknown[]> => {
      const messages: unknown[] = []
      const handle = await (await connect(url)).find<Notes>(ada.url)
      handle.on('ephemeral-message', ({ message }) => messages.push(message))
      return messages
    }
    const [near, far] = [await listen(here.url), await listen(there.url)]
    const cursors = Array.from({ length: 20 }, (_, at) => ({ at }))
    for (const cursor of cursors) ada.broadcast(cursor)
    await until(() => expect([near, far.at(-1)]).toEqual([cursors, cursors.at(-1)]))
    expect(here.node.space('docs').presence.list()).toEqual([])
  })
})

describe('one node', () => {
  test('a document waits while the node catches up, and other documents do not', async () => {
    const { node, url } = await serveAlone()
    const wanted = generateAutomergeUrl()
    const whenKnown = vi.spyOn(node.documents, 'whenKnown').mockRejectedValue(new SkeinError('catching_up', 'behind'))
    const repo = await connect(url)
    const finding = repo.find<Notes>(wanted)
    await until(() => expect(whenKnown).toHaveBeenCalled())
    await acknowledged(repo.create<Notes>({ items: [] }), node)
    node.space('docs').doc(wanted.slice('automerge:'.length)).set(['items'], ['arrived'])
    whenKnown.mockRestore()
    expect(itemsOf(await finding)).toEqual(['arrived'])
    expect(repo.adapter.closeCodes).toEqual([])
  })

  test('a long history is uploaded and downloaded, and later changes follow', { tags: 'nightly' }, async () => {
    const { node, url } = await serveAlone()
    let history = A.from<{ items: string[] }>({ items: [] })
    for (let at = 0; at < 600; at++) history = A.change(history, ({ items }) => void items.push(`${at}`))
    const ada = (await connect(url)).import<Notes>(A.save(history))
    await acknowledged(ada, node)
    const bob = await (await connect(url)).find<Notes>(ada.url)
    add(ada, 'last')
    await until(() => expect(bob.doc().items).toEqual([...history.items, 'last']))
  })

  test('a full document reports an error, is not acknowledged, and still receives changes', async () => {
    const { node, url } = await serveAlone({ documentBytes: 2 ** 20 })
    const repo = await connect(url)
    const ada = repo.create<Notes>({ items: [] })
    await acknowledged(ada, node)
    add(ada, 'a'.repeat(6000))
    await until(() => expect(repo.adapter.errors).toEqual([expect.stringMatching(/too_large.*documentBytes/)]))
    stored(node, ada).change(({ items }) => void items.push('agent'))
    await until(() => expect(itemsOf(ada)).toContain('agent'))
    expect(isAcknowledged(ada, node)).toBe(false)
    await acknowledged(repo.create<Notes>({ items: [] }), node)
  })

  test('a deletion of many pages is saved, and so is what follows it', async () => {
    const { node, url } = await serveAlone()
    const ada = (await connect(url)).create({ body: 'word '.repeat(3000) })
    await acknowledged(ada, node)
    ada.change((draft) => A.splice(draft, ['body'], 0, 15_000))
    ada.change((draft) => A.splice(draft, ['body'], 0, 0, 'A new start.'))
    await acknowledged(ada, node)
    expect(node.space('docs').doc(ada.documentId).get().value).toEqual({ body: 'A new start.' })
  })

  test.for([false, ''])('a new grid of 128 by 128 times %j is saved', async (value) => {
    const { node, url } = await serveAlone()
    const grid = Array.from({ length: 128 }, () => Array.from({ length: 128 }, () => value))
    const ada = (await connect(url)).create({ grid })
    await acknowledged(ada, node)
    expect(node.space('docs').doc(ada.documentId).get().value).toEqual({ grid })
  })

  test('changes that are too large only together are saved', async () => {
    const { node, url } = await serveAlone()
    const raw = await rawClient(url)
    const actor = 'aa'
    const create = A.getLastLocalChange(A.from({ x: null }, actor)) as Uint8Array
    const [first] = repeatedDeletions(actor, create, 2, 2, 6000)
    const [second, hash] = repeatedDeletions(actor, first, 3, 6002, 6000)
    raw.sync('d', { heads: [hash], changes: [create, first, second] })
    expect(parseSyncMessage((await raw.next('sync')).data).heads).toEqual([hash])
    expect(node.unsavedEdits.recent).toEqual([])
  })

  test(
    'a history of more than 8 MiB is saved, with the other documents of its client',
    { tags: 'nightly' },
    async () => {
      const { node, url } = await serveAlone()
      let scans = A.init<Record<string, Uint8Array>>()
      for (let at = 0; at < 43; at++)
        scans = A.change(scans, (draft) => void (draft[at] = new Uint8Array(randomBytes(200_000))))
      const raw = await rawClient(url)
      raw.sync('scans', { heads: A.getHeads(scans), changes: A.getAllChanges(scans) })
      const notes = A.from({ items: ['small'] })
      raw.sync('notes', { heads: A.getHeads(notes), changes: A.getAllChanges(notes) })
      await until(() => expect(node.space('docs').doc('notes').get().value).toEqual({ items: ['small'] }))
      expect(Object.keys(node.space('docs').doc<object>('scans').get().value)).toHaveLength(43)
    },
  )

  test('a rejected change and an oversized message are logged once, and shown in the health report', async () => {
    const logged: string[] = []
    const { node, server, url } = await serveAlone({ documentBytes: 2 ** 20 }, () => ({
      socketObserver: { unsaved: (_, { key = 'socket', reason }) => void logged.push(`${key}: ${reason}`) },
    }))
    const full = A.from({ body: 'a'.repeat(6000) })
    for (let attempt = 0; attempt < 2; attempt++) {
      const raw = await rawClient(url)
      raw.sync('full', { heads: A.getHeads(full), changes: A.getAllChanges(full) })
      await raw.next('error')
    }
    const raw = await rawClient(url)
    await raw.next('peer')
    raw.socket.on('error', () => undefined).send(new Uint8Array(4 * limits.syncMessageBytes + 1))
    await raw.closed
    expect(logged).toEqual([
      expect.stringMatching(/^full: too_large.*documentBytes/),
      expect.stringMatching(/^socket: too_large: a message must have at most/),
    ])
    const { problems } = await getHealthReport(server.service, trustedCaller('test'))
    expect(problems.map(({ kind, summary }) => `${kind}: ${summary}`)).toEqual([
      'unsaved_edits: Edits of a client to full in docs were not saved',
      'unsaved_edits: Edits of a client to docs were not saved',
    ])
    const grants = [{ permissions: ['read'], space: 'other', prefix: '' }] as const
    expect((await getHealthReport(server.service, { id: 'eve', agent: 'eve', grants })).problems).toEqual([])
    expect(node.space('docs').has('full')).toBe(false)
  })

  test('a connected client does not write a deleted document again', async () => {
    const { node, url } = await serveAlone()
    const repo = await connect(url)
    const ada = repo.create<Notes>({ items: [] })
    await acknowledged(ada, node)
    stored(node, ada).delete()
    add(ada, 'late')
    await until(() => expect(repo.adapter.errors).toEqual([expect.stringContaining('was deleted')]))
    await acknowledged(repo.create<Notes>({ items: [] }), node)
    expect(stored(node, ada).get().exists).toBe(false)
  })
})

/** Returns a change of about 100 bytes that deletes the field `x` over and over, and its hash. */
function repeatedDeletions(actor: string, after: Uint8Array, seq: number, startOp: number, count: number) {
  const ops = Array.from({ length: count }, () => ({ action: 'del', obj: '_root', key: 'x', pred: [`1@${actor}`] }))
  const deps = [A.decodeChange(after).hash]
  const bytes = A.encodeChange({ actor, author: null, seq, startOp, time: 0, message: null, deps, ops })
  return [bytes, A.decodeChange(bytes).hash] as const
}

/** A client that sends whatever the test says. */
async function rawClient(url: string) {
  const socket = new WebSocket(url)
  onTestFinished(() => socket.terminate())
  const received: { type: string; data: Uint8Array; message?: string }[] = []
  socket.on('message', (bytes: Buffer) => received.push(cbor.decode(bytes)))
  const closed = new Promise<number>((resolve) => socket.once('close', resolve))
  await once(socket, 'open')
  const send = (fields: object): void => socket.send(cbor.encode({ senderId: 'raw', ...fields }))
  send({ type: 'join', supportedProtocolVersions: ['1'] })
  const sync = (documentId: string, parts: Partial<SyncMessage>): void => {
    const empty = { version: 1, heads: [], need: [], have: undefined, changes: [], flags: new Uint8Array() } as const
    send({ type: 'sync', documentId, data: encodeSyncMessage({ ...empty, ...parts }) })
  }
  const next = async (type: string) => {
    await until(() => expect(received.map((message) => message.type)).toContain(type))
    return received.splice(0, received.findIndex((message) => message.type === type) + 1).at(-1) as (typeof received)[0]
  }
  return { socket, closed, send, sync, next }
}

describe('authorization', () => {
  const issuer = generateKeyPairSync('ed25519')
  const startS = 1_700_000_000

  function jwt(sub: string, ...grants: string[]): string {
    const parts = [{ alg: 'EdDSA' }, { sub, aud: 'skein', iat: startS, exp: startS + 60, grants }]
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
    return `${signed}.${sign(null, Buffer.from(signed), issuer.privateKey).toString('base64url')}`
  }

  async function serveSigned() {
    const dir = await temporaryDir()
    onTestFinished(() => dir[Symbol.asyncDispose]())
    const keyFile = dir.path('keys')
    await writeFile(keyFile, issuer.publicKey.export({ type: 'spki', format: 'pem' }))
    const clock = { nowS: startS }
    const options = { keyFile, audience: 'skein', onKeyFileError: () => undefined, now: () => clock.nowS * 1000 }
    const tokens = new TokenStore(dir.path('tokens'))
    const served = await serveAlone({}, (node) => ({
      auth: 'token',
      tokens,
      signedTokens: new SignedTokens(node, options),
    }))
    const writer = await connect(`${served.url}?token=${jwt('ada', 'read,write:docs')}`)
    const ada = writer.create<Notes>({ items: ['first'] })
    await acknowledged(ada, served.node)
    return { ...served, clock, tokens, writer, ada }
  }

  test('a socket needs a valid token, writes as its agent, and is closed when the token expires', async () => {
    const { node, url, clock, writer, ada } = await serveSigned()
    expect(await stored(node, ada).history()).toMatchObject([{ agent: 'ada' }])
    for (const query of ['', '?token=wrong']) expect((await connect(url + query)).adapter.closeCodes[0]).toBe(4401)
    clock.nowS += 3600
    add(ada, 'expired')
    await until(() => expect(writer.adapter.closeCodes[0]).toBe(4401))
    expect(stored(node, ada).get().value.items).toEqual(['first'])
  })

  test('an agent token works until it is revoked', async () => {
    const { url, tokens, ada } = await serveSigned()
    const { id, token } = tokens.create({ agent: 'bob', grants: [{ permissions: ['read'], space: 'docs' }] })
    const repo = await connect(`${url}?token=${token}`)
    expect(itemsOf(await repo.find<Notes>(ada.url))).toEqual(['first'])
    tokens.revoke(id)
    await until(() => expect(repo.adapter.closeCodes[0]).toBe(4401))
  })

  test('a reader follows the document but cannot change it, and others cannot read it', async () => {
    const { node, url, ada } = await serveSigned()
    const readerUrl = `${url}?token=${jwt('bob', 'read:docs')}`
    const bob = await (await connect(readerUrl)).find<Notes>(ada.url)
    add(bob, 'dropped')
    const forged = A.change(A.clone(ada.doc()), ({ items }) => void items.push('forged'))
    const raw = await rawClient(readerUrl)
    raw.sync(ada.documentId, {})
    await raw.next('sync')
    raw.sync(ada.documentId, { heads: A.getHeads(forged), changes: [A.getLastLocalChange(forged) as Uint8Array] })
    // The answer about another document shows that the node has handled the forged change.
    raw.sync('absent', {})
    await raw.next('doc-unavailable')
    add(ada, 'second')
    await until(() => expect(itemsOf(bob)).toContain('second'))
    expect(stored(node, ada).get().value.items).toEqual(['first', 'second'])

    const outsider = await connect(`${url}?token=${jwt('eve', 'read,write:other')}`)
    await expect(outsider.find(ada.url)).rejects.toThrow('unavailable')
    const elsewhere = await connect(`${url}-absent?token=${jwt('bob', 'read')}`)
    await expect(elsewhere.find(ada.url)).rejects.toThrow('unavailable')
    expect(node.replica.find('docs-absent')).toBeUndefined()
  })
})

describe('hostile clients', () => {
  const first = A.from<{ items: (string | null)[] }>({ items: [] }, 'aa')
  const second = A.change(A.clone(first, 'bb'), ({ items }) => void items.push('second'))
  const [firstChange, secondChange] = A.getAllChanges(second) as [Uint8Array, Uint8Array]
  const heads = A.getHeads(second)

  test('the node asks for a change that a Bloom filter has hidden, and acknowledges nothing before it', async () => {
    const { node, url } = await serveAlone()
    const raw = await rawClient(url)
    raw.sync('d', { heads, changes: [secondChange] })
    expect(parseSyncMessage((await raw.next('sync')).data)).toMatchObject({ heads: [], need: A.getHeads(first) })
    raw.sync('d', { heads, changes: [firstChange] })
    await until(() => expect(node.space('docs').doc('d').get().value).toEqual({ items: ['second'] }))
  })

  test.each([
    ['a corrupt change', () => firstChange.with(-1, 0xff), 'invalid_argument'],
    ['a whole document', () => A.save(second), 'invalid_argument'],
    [
      'a small change with very many operations',
      () => A.getLastLocalChange(A.from({ items: Array.from({ length: 80_000 }, () => null) })) as Uint8Array,
      'too_large',
    ],
  ])('%s is rejected and changes nothing', async (_name, change, code) => {
    const { node, url } = await serveAlone()
    const raw = await rawClient(url)
    raw.sync('d', { heads, changes: [change()] })
    expect((await raw.next('error')).message).toContain(code)
    expect(node.space('docs').has('d')).toBe(false)
  })

  test.for([
    ['field', { obj: '_root', key: 'items', pred: ['1@aa'] }],
    ['element', { obj: '1@aa', elemId: '2@aa', pred: ['2@aa'] }],
  ] as const)('repeated deletions of one %s are rejected, even in a large document', async ([, target]) => {
    const { node, url } = await serveAlone()
    const large = A.from({ items: Array.from({ length: 12_000 }, () => null) }, 'aa')
    node
      .space('docs')
      .doc('d')
      .change(A.getLastLocalChange(large) as Uint8Array)
    const ops = Array.from({ length: 12_000 }, () => ({ action: 'del', ...target }))
    const header = { actor: 'aa', seq: 2, startOp: 12_002, time: 0, message: null, deps: A.getHeads(large) }
    const raw = await rawClient(url)
    raw.sync('d', { heads, changes: [A.encodeChange({ ...header, ops } as never)] })
    expect((await raw.next('error')).message).toContain('too much for its size')
  })

  type Raw = Awaited<ReturnType<typeof rawClient>>
  const withBloom = (...bytes: number[]) => ({ have: { lastSync: [], bloom: Uint8Array.of(...bytes) } })

  test.each<[string, (raw: Raw) => void, number]>([
    ['truncated CBOR', ({ socket }) => socket.send(Uint8Array.of(0xa1, 0x61)), 4400],
    ['an array of four billion items', ({ socket }) => socket.send(Uint8Array.of(0x9a, 255, 255, 255, 255)), 4400],
    ['deep nesting', ({ socket }) => socket.send(new Uint8Array(100_000).fill(0x81)), 4400],
    [
      'a malformed sync message',
      ({ send }) => send({ type: 'sync', documentId: 'd', data: Uint8Array.of(0x42, 9) }),
      4400,
    ],
    [
      'a Bloom filter with a billion probes',
      ({ sync }) => sync('d', withBloom(1, 10, 255, 255, 255, 255, 3, 0, 0)),
      4400,
    ],
    ['a Bloom filter without bits', ({ sync }) => sync('d', withBloom(1, 0, 7)), 4400],
    [
      'too many documents',
      ({ sync }) => Array.from({ length: limits.syncSocketDocuments + 1 }, (_, at) => sync(`d-${at}`, {})),
      4413,
    ],
  ])('%s closes the socket', async (_name, attack, code) => {
    const raw = await rawClient((await serveAlone()).url)
    attack(raw)
    expect(await raw.closed).toBe(code)
  })

  test('a reserved key is denied, and a denied document still counts as open', async () => {
    const { server, url } = await serveAlone()
    const raw = await rawClient(url)
    raw.sync('.skein/system/rules', { heads, changes: [firstChange] })
    expect((await raw.next('error')).message).toContain('invalid_argument')
    expect(server.usage().find(({ resource }) => resource === 'documents')?.count).toBe(1)
  })

  test('after a rejected change, the earlier ones are still acknowledged only once they are saved', async () => {
    const { url } = await serveAlone()
    const raw = await rawClient(`${url}?wait=peers:1`)
    const received: string[] = []
    raw.socket.on('message', (bytes: Buffer) => {
      const { type, documentId } = cbor.decode<{ type: string; documentId: string }>(new Uint8Array(bytes))
      if (type === 'sync') received.push(documentId)
    })
    // The second change is so large that it is written separately.
    raw.sync('d', { heads, changes: [firstChange, new Uint8Array(300_000)] })
    await raw.next('error')
    // Answers keep their order, so an early acknowledgement would precede this one.
    raw.sync('unknown', {})
    await raw.next('doc-unavailable')
    expect(received).toEqual([])
  })

  test('a flood of ephemeral messages does not reach the other clients', async () => {
    const events: string[] = []
    const { node, url } = await serveAlone({}, () => ({
      socketObserver: { event: (_, event) => void events.push(event) },
    }))
    node.space('docs').doc('d').set(['items'], [])
    const raw = await rawClient(url)
    raw.sync('d', {})
    await raw.next('sync')
    const data = new Uint8Array(limits.syncAwarenessBytes)
    await until(() => {
      for (let count = 0; count < 50; count++)
        raw.send({ type: 'ephemeral', documentId: 'd', sessionId: 's', count, data })
      expect(events).toContain('ephemeral_dropped')
    })
  })

  test('a client cannot send an ephemeral message in the name of another', async () => {
    const { node, url } = await serveAlone()
    node.space('docs').doc('d').set(['items'], [])
    const [sender, listener] = [await rawClient(url), await rawClient(url)]
    for (const raw of [sender, listener]) raw.sync('d', {})
    for (const raw of [sender, listener]) await raw.next('sync')
    const message = { type: 'ephemeral', documentId: 'd', sessionId: 's', data: Uint8Array.of(1) }
    sender.send({ ...message, count: 1, senderId: 'ada' })
    sender.send({ ...message, count: 2 })
    expect(await listener.next('ephemeral')).toMatchObject({ senderId: 'raw', count: 2 })
  })
})
