/** Unmodified y-websocket and Hocuspocus clients over real sockets: editing, cursors, permissions and saving. */
import { generateKeyPairSync, sign } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { HocuspocusProvider, HocuspocusProviderWebsocket } from '@hocuspocus/provider'
import { cluster } from '@skein/testing/cluster'
import { describe, expect, test, vi } from 'vitest'
import * as Y from 'yjs'
import { serveNode, temporaryDir } from '../../../../../test/support/service/http/server.test-kit.ts'
import { serveTwo } from '../../../../../test/support/service/two-servers.test-kit.ts'
import { connectEditor, protocols, until } from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { openNode } from '../../../../open/open.ts'
import { revocationKey, revocationSpace } from '../../../../base/reserved-keys.ts'
import { SignedTokens } from '../../../../service/auth/signed-tokens.ts'

const issuer = generateKeyPairSync('ed25519')
const startS = 1_700_000_000

function jwt(sub: string, grant: string, lifetimeS: number = 60): string {
  const claims = { sub, aud: 'skein', iat: startS, exp: startS + lifetimeS, grants: [grant] }
  const signed = [{ alg: 'EdDSA' }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.')
  return `${signed}.${sign(null, Buffer.from(signed), issuer.privateKey).toString('base64url')}`
}

/** One node that requires signed tokens. */
async function serveWithTokens() {
  await using stack = new AsyncDisposableStack()
  const keyFile = stack.use(await temporaryDir()).path('keys')
  await writeFile(keyFile, issuer.publicKey.export({ type: 'spki', format: 'pem' }))
  const node = await openNode({ memory: true })
  const clock = { nowS: startS }
  const now = (): number => clock.nowS * 1000
  const signedTokens = new SignedTokens(node, { keyFile, audience: 'skein', onKeyFileError: () => undefined, now })
  const events: string[] = []
  const socketObserver = { event: (_endpoint: string, event: string) => void events.push(event) }
  const { server } = stack.use(await serveNode(node, { signedTokens, socketObserver }))
  return Object.assign(stack.move(), { node, url: server.url, clock, events })
}

test('both clients edit one document at different nodes, together with an agent', async () => {
  await using it = await serveTwo()
  using ada = connectEditor('yjs', it.urls[0], { key: 'team/notes' })
  using bob = connectEditor('hocuspocus', it.urls[1], { key: 'team/notes' })
  // More keys than one compaction takes. A burst can end after any key, so the text that Bob leaves must not be a prefix.
  for (const character of `${'Ship after 7 days.'.repeat(9)}Pay within 7 days.`) {
    ada.type(character)
    await until(() => expect(ada.isSynced).toBe(true))
  }
  await until(() => expect(bob.text.length).toBe(180))
  bob.text.delete(0, 162)
  const agentText = it.fleet.nodes[0].space('docs').text('team/notes')
  await until(() => expect(agentText.get().value).toBe('Pay within 7 days.'))
  agentText.replace('7', '30')
  await until(() => expect([ada.text.toString(), bob.text.toString()]).toEqual(Array(2).fill('Pay within 30 days.')))
  await until(() => expect([ada.isSaved, bob.isSaved]).toEqual([true, true]))
  expect([...ada.endings, ...bob.endings]).toEqual([])
})

describe.each(protocols)('%s', (protocol) => {
  test('cursors cross nodes, are not listed as agents, and survive a move to another node', async () => {
    await using it = await serveTwo()
    using ada = connectEditor(protocol, it.urls[0])
    using bob = connectEditor(protocol, it.urls[1])
    using eve = connectEditor('yjs', it.urls[1])
    for (const [name, editor] of Object.entries({ ada, bob, eve })) editor.awareness.setLocalState({ name })
    await until(() =>
      expect([ada.others(), bob.others()]).toEqual([
        ['bob', 'eve'],
        ['ada', 'eve'],
      ]),
    )
    expect(it.fleet.nodes.flatMap((node) => node.space('docs').presence.list())).toEqual([])

    // Eve's client has echoed the other states. They must not leave with her.
    eve.unplug()
    await until(() => expect([ada.others(), bob.others()]).toEqual([['bob'], ['ada']]))

    // Stop the periodic renewal, which would hide the fault after 15 s.
    for (const { awareness } of [ada, bob]) clearInterval(awareness._checkInterval as number)
    ada.unplug()
    await until(() => expect([ada.others(), bob.others()]).toEqual([[], []]))
    using moved = connectEditor(protocol, it.urls[1], { resume: ada })
    await until(() => expect([moved.others(), bob.others()]).toEqual([['bob'], ['ada']]))
  })

  test('an edit is acknowledged only after the store has it', async () => {
    await using dir = await temporaryDir()
    await using it = await serveNode(await openNode({ dir: dir.dir }))
    using ada = connectEditor(protocol, it.server.url)
    using bob = connectEditor(protocol, it.server.url)
    await until(() => expect([ada.isSynced, ada.isSaved, bob.isSynced]).toEqual([true, true, true]))
    const disk = Promise.withResolvers<void>()
    using _release = { [Symbol.dispose]: disk.resolve }
    const { store } = it.node
    const write = store.write.bind(store)
    vi.spyOn(store, 'append').mockReturnValue(false)
    vi.spyOn(store, 'write').mockImplementation((...args) => disk.promise.then(() => write(...args)))
    ada.type('a')
    await until(() => expect(it.node.space('docs').text('notes').get().value).toBe('a'))
    // Bob's cursor reaches Ada after any acknowledgement that the node has sent to her.
    bob.awareness.setLocalState({ name: 'bob' })
    await until(() => expect(ada.others()).toEqual(['bob']))
    expect(ada.isSaved).toBe(false)
    disk.resolve()
    await until(() => expect(ada.isSaved).toBe(true))
  })

  test('with wait=peers:1, an edit is acknowledged only after a second node has it', async () => {
    await using it = await serveTwo()
    using ada = connectEditor(protocol, it.urls[0], { wait: 'peers:1' })
    using bob = connectEditor(protocol, it.urls[0])
    await until(() => expect([ada.isSynced, ada.isSaved, bob.isSynced]).toEqual([true, true, true]))
    await it.fleet.partition([0], [1])
    ada.type('a')
    await until(() => expect(bob.text.toString()).toBe('a'))
    bob.type('b')
    await until(() => expect(bob.isSaved).toBe(true))
    bob.awareness.setLocalState({ name: 'bob' })
    await until(() => expect(ada.others()).toEqual(['bob']))
    expect(ada.isSaved).toBe(false)
    await it.fleet.heal()
    await until(() => expect(ada.isSaved).toBe(true))
    expect(it.fleet.nodes[1].space('docs').text('notes').get().value).toContain('a')
  })

  test('a node that lags does not report a new document as synced and empty', async () => {
    await using it = await serveTwo()
    await it.fleet.delay(200)
    it.fleet.nodes[0].space('docs').text('notes').insert(0, 'template')
    using ada = connectEditor(protocol, it.urls[1])
    await until(() => expect(ada.firstSyncedText).toBeDefined())
    expect(ada.firstSyncedText).toBe('template')
  })

  test('a reader follows the document, and its edits are dropped', async () => {
    await using it = await serveWithTokens()
    using reader = connectEditor(protocol, it.url, { token: jwt('eve', 'read:docs') })
    await until(() => expect(reader.endings).toContain('1013 replica_behind'))
    expect(await it.node.spaceNames()).toEqual([])
    using ada = connectEditor(protocol, it.url, { token: jwt('ada', 'read,write:docs/no') })
    ada.type('hello')
    await until(() => expect([reader.text.toString(), reader.isSaved]).toEqual(['hello', true]))
    reader.text.delete(0, 1)
    await until(() => expect(it.events).toContain('update_dropped'))
    ada.type('!')
    await until(() => expect(reader.text.toString()).toBe('ello!'))
    // A reader could not resend a key that the node lost, so it gets only stored ones.
    expect(it.node.space('docs').text('notes').get().value).toBe('hello!')
    expect(reader.isSaved).toBe(false)
    expect(it.node.space('docs').text('notes').get()).toMatchObject({ value: 'hello!', by: { agent: 'ada' } })
  })

  test.each([
    ['no token', undefined, 4401, 'unauthenticated'],
    ['a forged token', `${jwt('ada', 'read,write:docs')}x`, 4401, 'unauthenticated'],
    ['a token for other keys', jwt('ada', 'read,write:docs/public/'), 4403, 'forbidden'],
    ['a token that may only write', jwt('ada', 'write:docs'), 4403, 'forbidden'],
  ])('a client with %s gets nothing and writes nothing', async (_, token, closeCode, code) => {
    await using it = await serveWithTokens()
    it.node.space('docs').text('notes').insert(0, 'secret')
    using eve = connectEditor(protocol, it.url, token === undefined ? {} : { token })
    eve.type('x')
    await until(() => expect(eve.endings[0]).toBe(`${protocol === 'yjs' ? closeCode : 'denied'} ${code}`))
    expect([eve.text.toString(), it.node.space('docs').text('notes').get().value]).toEqual(['x', 'secret'])
  })

  test('revocation and expiry close idle sockets', async () => {
    await using it = await serveWithTokens()
    using ada = connectEditor(protocol, it.url, { token: jwt('ada', 'read,write:docs') })
    using bob = connectEditor(protocol, it.url, { token: jwt('bob', 'read,write:docs') })
    await until(() => expect([ada.isSynced, bob.isSynced]).toEqual([true, true]))
    it.node
      .space(revocationSpace)
      .set(revocationKey({ agent: 'ada' }))
      .add(startS * 1000)
    await until(() => expect(ada.endings[0]).toBe('4401 unauthenticated'))
    expect(bob.endings).toEqual([])
    it.clock.nowS += 60
    await until(() => expect(bob.endings[0]).toBe('4401 unauthenticated'))
  })

  test('deleting the entry ends its editors, who do not bring it back', async () => {
    await using it = await serveNode(await openNode({ memory: true }))
    using ada = connectEditor(protocol, it.server.url)
    ada.type('hello')
    await until(() => expect(ada.isSaved).toBe(true))
    it.node.space('docs').delete('notes')
    ada.type('!')
    await until(() => expect(ada.endings).toEqual([`${protocol === 'yjs' ? 4404 : 1000} not_found`]))
    expect(it.node.space('docs').has('notes')).toBe(false)
  })
})

test('a node that has never reached its fleet does not sync an empty document', { tags: 'nightly' }, async () => {
  await using fleet = await cluster(1, { transport: 'ws' })
  await fleet.nodes[0].space('docs').text('notes').insert(0, 'template').durable
  const join = fleet.addresses
  await fleet.stop(0)
  await using it = await serveNode(await openNode({ memory: true, join, joinToken: fleet.joinToken, joinTimeoutMs: 0 }))
  using ada = connectEditor('yjs', it.server.url)
  await until(() => expect(ada.endings).toContain('1013 catching_up'))
  await fleet.restart(0)
  await until(() => expect(ada.firstSyncedText).toBeDefined())
  expect(ada.firstSyncedText).toBe('template')
})

test('with wait=peers:1, a resent edit is not acknowledged while only one node has it', async () => {
  await using it = await serveTwo()
  using ada = connectEditor('hocuspocus', it.urls[0])
  using bob = connectEditor('yjs', it.urls[0])
  await until(() => expect([ada.isSaved, bob.isSynced]).toEqual([true, true]))
  await it.fleet.partition([0], [1])
  ada.type('a')
  await until(() => expect(ada.isSaved).toBe(true))
  ada.unplug()
  await until(() => expect(ada.isSynced).toBe(false))
  using again = connectEditor('hocuspocus', it.urls[0], { resume: ada, wait: 'peers:1' })
  await until(() => expect(again.isSynced).toBe(true))
  // Two round trips through the node, so that an early acknowledgement would have arrived.
  again.awareness.setLocalState({ name: 'ada' })
  await until(() => expect(bob.others()).toEqual(['ada']))
  bob.awareness.setLocalState({ name: 'bob' })
  await until(() => expect(again.others()).toEqual(['bob']))
  expect(again.isSaved).toBe(false)
  await it.fleet.heal()
  await until(() => expect(again.isSaved).toBe(true))
})

test('a Hocuspocus client that renews its token keeps its socket when the old one expires', async () => {
  await using it = await serveWithTokens()
  using stack = new DisposableStack()
  const tokens = [jwt('ada', 'read,write:docs'), jwt('ada', 'read,write:docs', 120)]
  const onAuthenticated = vi.fn<() => void>()
  const url = `${it.url.replace('http', 'ws')}/v1/hocuspocus/docs`
  const provider = new HocuspocusProvider({ url, name: 'notes', token: () => tokens.shift() ?? '', onAuthenticated })
  stack.defer(() => provider.destroy())
  await until(() => expect(provider.isSynced).toBe(true))
  await provider.sendToken()
  await until(() => expect(onAuthenticated).toHaveBeenCalledTimes(2))
  it.clock.nowS += 60
  provider.document.getText('text').insert(0, 'a')
  await until(() => expect(it.node.space('docs').text('notes').get().value).toBe('a'))
  expect(it.events.filter((event) => event === 'connection')).toHaveLength(1)
})

test('a template with fixed ids appears once, although both sides of a partition insert it', async () => {
  await using it = await serveTwo()
  using ada = connectEditor('yjs', it.urls[0])
  using bob = connectEditor('hocuspocus', it.urls[1])
  await until(() => expect([ada.isSynced, bob.isSynced]).toEqual([true, true]))
  await it.fleet.partition([0], [1])
  const seed = new Y.Doc()
  seed.clientID = 0
  seed.getText('text').insert(0, 'Agenda:')
  for (const editor of [ada, bob]) {
    Y.applyUpdate(editor.doc, Y.encodeStateAsUpdate(seed))
    editor.type('x')
  }
  await until(() => expect([ada.isSaved, bob.isSaved]).toEqual([true, true]))
  await it.fleet.heal()
  await until(() => expect([ada.text.toString(), bob.text.toString()]).toEqual(['Agenda:xx', 'Agenda:xx']))
})

test('a paste larger than a delta arrives at another node', async () => {
  await using it = await serveTwo()
  using ada = connectEditor('hocuspocus', it.urls[0])
  using bob = connectEditor('yjs', it.urls[1])
  await until(() => expect([ada.isSynced, bob.isSynced]).toEqual([true, true]))
  ada.type('0123456789'.repeat(200_000))
  await until(() => expect([ada.isSaved, bob.text.length]).toEqual([true, 2_000_000]))
  expect(ada.endings).toEqual([])
})

test('one Hocuspocus socket carries several documents, each with its own token', async () => {
  await using it = await serveWithTokens()
  it.node.space('docs').text('b').insert(0, 'secret')
  using stack = new DisposableStack()
  const websocketProvider = new HocuspocusProviderWebsocket({
    url: `${it.url.replace('http', 'ws')}/v1/hocuspocus/docs`,
  })
  stack.defer(() => websocketProvider.destroy())
  const denied: string[] = []
  const open = (name: string, token: string): HocuspocusProvider => {
    const onAuthenticationFailed = (): void => void denied.push(name)
    const provider = new HocuspocusProvider({
      websocketProvider,
      name,
      token,
      sessionAwareness: true,
      onAuthenticationFailed,
    })
    stack.defer(() => provider.destroy())
    provider.attach()
    return provider
  }
  const writer = open('a', jwt('ada', 'read,write:docs/a'))
  const outsider = open('b', jwt('ada', 'read,write:docs/a'))
  const reader = open('a', jwt('bob', 'read:docs'))
  writer.document.getMap('shapes').set('circle', new Y.Map([['x', 1]]))
  await until(() => expect(reader.document.getMap('shapes').toJSON()).toEqual({ circle: { x: 1 } }))
  expect([writer.authorizedScope, reader.authorizedScope, denied]).toEqual(['read-write', 'readonly', ['b']])
  expect(outsider.document.getText('text').toString()).toBe('')
})
