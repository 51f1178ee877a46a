/** The token decides whether a stock Yjs client is an agent or a person. */
import { generateKeyPairSync } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { SignJWT } from 'jose'
import { expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../../../../test/support/service/http/server.test-kit.ts'
import { connectEditor, until } from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { openNode } from '../../../../open/open.ts'
import { SignedTokens } from '../../../../service/auth/signed-tokens.ts'
import { TokenStore } from '../../../../service/auth/tokens.ts'

async function serve() {
  await using stack = new AsyncDisposableStack()
  const dir = stack.use(await temporaryDir())
  const { publicKey, privateKey } = generateKeyPairSync('ed25519')
  await writeFile(dir.path('keys'), publicKey.export({ type: 'spki', format: 'pem' }))
  const node = await openNode({ memory: true })
  const tokens = new TokenStore(dir.path('tokens.json'))
  const signedTokens = new SignedTokens(node, { keyFile: dir.path('keys'), audience: 'skein', onKeyFileError() {} })
  const { url } = stack.use(await serveNode(node, { tokens, signedTokens })).server
  const sign = (sub: string, kind?: unknown): Promise<string> =>
    new SignJWT({ sub, kind, aud: 'skein', iat: 1, exp: 9e10, grants: ['read,write:docs'] })
      .setProtectedHeader({ alg: 'EdDSA' })
      .sign(privateKey)
  return Object.assign(stack.move(), { node, url, tokens, sign })
}

test.each([
  ['yjs', 'signed'],
  ['hocuspocus', 'signed'],
  ['yjs', 'local'],
] as const)(
  '[M60] [M63] an agent on %s with a %s token gets a conflict, authorship and undo',
  async (protocol, source) => {
    await using it = await serve()
    const notes = it.node.space('docs').text('notes')
    notes.insert(0, 'Pay within 7 days.')
    const token =
      source === 'signed'
        ? await it.sign('bot', 'agent')
        : it.tokens.create({ agent: 'bot', grants: [{ permissions: ['read', 'write'] }] }).token
    using bot = connectEditor(protocol, it.url, { token })
    using away = connectEditor('hocuspocus', it.url, { token: await it.sign('ada') })
    await until(() => expect([bot.text.length, away.text.length, away.isSaved]).toEqual([18, 18, true]))
    away.unplug()
    for (const [{ text }, term] of [
      [bot, '30 days'],
      [away, 'two weeks'],
    ] as const) {
      text.delete(11, 6)
      text.insert(11, term)
    }
    await until(() => expect(notes.get().value).toBe('Pay within 30 days.'))
    expect(notes.authors()).toContainEqual({ root: 'text', paragraph: 0, agent: 'bot', text: '30 days' })

    using ada = connectEditor('hocuspocus', it.url, { token: await it.sign('ada'), resume: away })
    await until(async () => expect(await Array.fromAsync(it.node.conflicts.list({}))).toHaveLength(1))
    await until(() => expect(ada.text.toString()).toContain('30 days'))
    notes.undo({ agent: 'bot' })
    await until(() => expect(ada.text.toString()).not.toContain('30 days'))
    expect(ada.text.toString()).toContain('two weeks')
  },
)

test('a signed token without a kind is for a person, and one with an unknown kind is rejected', async () => {
  await using it = await serve()
  using ada = connectEditor('hocuspocus', it.url, { token: await it.sign('ada') })
  using bot = connectEditor('yjs', it.url, { token: await it.sign('bot', 'robot') })
  ada.type('hello')
  await until(() => expect([ada.isSaved, bot.endings]).toEqual([true, ['4401 unauthenticated']]))
  expect(await it.node.space('docs').text('notes').history()).toMatchObject([{ agent: 'ada', reason: 'editor' }])
})

test('keys beyond an allowance are neither shown to others nor stored under their name', async () => {
  await using it = await serve()
  const notes = it.node.space('docs').text('notes')
  const { token } = it.tokens.create({ agent: 'bot', allowanceBytes: 8192 })
  using ada = connectEditor('hocuspocus', it.url, { token: await it.sign('ada') })
  using bot = connectEditor('yjs', it.url, { token })
  await until(() => expect([ada.isSaved, bot.isSynced]).toEqual([true, true]))
  // A saved edit shows that the node has the agent's step 2, so that the next ones are relayed.
  bot.type('.')
  await until(() => expect([bot.isSaved, ada.text.length]).toEqual([true, 1]))
  for (let key = 0; key < 8; key++) bot.type('x'.repeat(5000))
  await until(() => expect(bot.endings).toContain('1013 allowance_exceeded'))
  await until(() => expect(ada.text.toString()).toBe(notes.get().value))
  expect(ada.text.length).toBe(10_001)
  expect(ada.endings).toEqual([])
  expect(notes.authors().map(({ agent }) => agent)).toEqual(['bot'])
})

test('a key that was relayed is stored, even if other writes use up the allowance first', async () => {
  await using it = await serve()
  const space = it.node.space('docs')
  const { token } = it.tokens.create({ agent: 'bot', allowanceBytes: 8192 })
  using ada = connectEditor('hocuspocus', it.url, { token: await it.sign('ada') })
  using bot = connectEditor('hocuspocus', it.url, { token })
  await until(() => expect([ada.isSaved, bot.isSaved]).toEqual([true, true]))
  ada.text.observe(() => void space.as({ agent: 'bot' }).register('large').set('x'.repeat(10_000)))
  bot.type('hello')
  await until(() => expect(space.text('notes').get().value).toBe('hello'))
  expect(space.text('notes').authors()).toMatchObject([{ agent: 'bot' }])
  expect([ada.endings, bot.endings]).toEqual([[], []])
})
