/** `text.bind`, on an embedded node and through the client. */
import { describe, expect, test, vi } from 'vitest'
import * as Y from 'yjs'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openNode } from '../../src/index.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'
import { connect } from './connect-from-node.ts'

const textOf = ({ doc }: { readonly doc: Y.Doc }): Y.Text => doc.getText('text')

describe.each(['embedded', 'client'])('a Y.Doc that is bound (%s)', (kind) => {
  async function setUp() {
    const cleanup = new AsyncDisposableStack()
    const { node, server } = cleanup.use(await serveNode(await openNode({ memory: true })))
    const owner = kind === 'client' ? cleanup.use(await connect({ node: server.url })) : node
    return {
      owner,
      stored: node.space('docs').text('k'),
      text: owner.space('docs').as({ agent: 'writer' }).text('k'),
      [Symbol.asyncDispose]: () => cleanup.disposeAsync(),
    }
  }

  test('merges with the entry, and then follows it in both directions', async () => {
    await using it = await setUp()
    it.stored.insert(0, 'stored')
    const doc = new Y.Doc()
    doc.getMap('meta').set('draft', true)
    await using binding = await it.text.bind(doc)
    expect(textOf(binding).toJSON()).toBe('stored')

    it.stored.insert(0, 'more ')
    await expect.poll(() => textOf(binding).toJSON()).toBe('more stored')
    for (const character of ' and typed') textOf(binding).insert(textOf(binding).length, character)
    expect(binding.hasUnsavedEdits).toBe(true)
    await binding.flush()
    expect(binding.hasUnsavedEdits).toBe(false)
    expect(it.stored.get()).toMatchObject({ value: 'more stored and typed', by: { agent: 'writer' } })
    expect(it.stored.asDoc().getMap('meta').toJSON()).toEqual({ draft: true })
    // The initial content is one write, and the ten keys are another.
    expect((await it.stored.history()).filter(({ agent }) => agent === 'writer').length).toBeLessThanOrEqual(2)
  })

  test('saves its last edits when it is closed, and then stops following', async () => {
    await using it = await setUp()
    const doc = new Y.Doc()
    {
      await using binding = await it.text.bind(doc)
      textOf(binding).insert(0, 'last words')
    }
    expect(it.stored.get().value).toBe('last words')
    await using bystander = await it.text.bind(new Y.Doc())
    it.stored.replace('last', 'later')
    await expect.poll(() => textOf(bystander).toJSON()).toBe('later words')
    expect(textOf({ doc }).toJSON()).toBe('last words')
  })

  test("[M63] has its edits undone, while other writers' edits stay", async () => {
    await using it = await setUp()
    it.stored.insert(0, 'Pay within 7 days. Draft.')
    await using binding = await it.text.bind(new Y.Doc())
    textOf(binding).delete(11, 1)
    textOf(binding).insert(11, '30')
    await binding.flush()
    it.stored.replace('Draft', 'Final')
    await expect.poll(() => textOf(binding).toJSON()).toBe('Pay within 30 days. Final.')
    textOf(binding).insert(0, 'Please: ')
    await binding.flush()
    it.stored.undo({ agent: 'writer' })
    await expect.poll(() => textOf(binding).toJSON()).toBe('Pay within 7 days. Final.')
  })

  test('saves large initial content, although it is edited during the first sync', async () => {
    await using it = await setUp()
    const [saved, doc] = [new Y.Doc(), new Y.Doc()]
    saved.getText('text').insert(0, 'x'.repeat(600_000))
    Y.applyUpdate(doc, Y.encodeStateAsUpdate(saved))
    // Edit as soon as the binding listens.
    const on = doc.on.bind(doc)
    vi.spyOn(doc, 'on').mockImplementationOnce((name, listener) => {
      queueMicrotask(() => doc.getMap('meta').set('opened', true))
      return on(name, listener)
    })
    await (await it.text.bind(doc)).close()
    expect(it.stored.get().value).toHaveLength(600_000)
    expect(it.stored.asDoc().getMap('meta').toJSON()).toEqual({ opened: true })
  })

  test('reports that its entry was deleted, and does not bring it back', async () => {
    await using it = await setUp()
    it.stored.insert(0, 'old')
    const failure = Promise.withResolvers<Error>()
    const binding = await it.text.bind(new Y.Doc(), { onError: failure.resolve })
    it.stored.delete()
    expect(await failure.promise).toMatchObject({ code: 'not_found' })
    textOf(binding).insert(0, 'lost')
    await expect(binding.flush()).rejects.toMatchObject({ code: 'not_found' })
    await expect(binding.close()).rejects.toMatchObject({ code: 'not_found' })
    expect(it.stored.get().exists).toBe(false)
  })

  test('reports an edit that is made after its node or client was closed', async () => {
    await using it = await setUp()
    const failure = Promise.withResolvers<Error>()
    const binding = await it.text.bind(new Y.Doc(), { onError: failure.resolve })
    await it.owner.close()
    textOf(binding).insert(0, 'too late')
    expect(await failure.promise).toMatchObject({ code: 'closed' })
  })
})

test('a binding follows the writes of another node', async () => {
  await using fleet = await cluster(2)
  const [here, there] = [fleet.nodes[0].space('docs').text('k'), fleet.nodes[1].space('docs').text('k')]
  await here.insert(0, 'base').reached()
  await using first = await here.bind(new Y.Doc())
  await using second = await there.bind(new Y.Doc())
  await fleet.partition([0], [1])
  textOf(first).insert(0, 'left ')
  textOf(second).insert(4, ' right')
  await Promise.all([first.flush(), second.flush()])
  await fleet.heal()
  await expect
    .poll(() => [textOf(first).toJSON(), textOf(second).toJSON()])
    .toEqual(['left base right', 'left base right'])
})

test.each(['restarts', 'loses its disk'])('a binding loses no edit if the node %s', async (fault) => {
  await using folder = await temporaryDir()
  const before = await serveNode(await openNode({ dir: folder.path('first') }))
  await using client = await connect({ node: before.server.url })
  await using binding = await client.space('docs').text('k').bind(new Y.Doc())
  textOf(binding).insert(0, 'saved')
  await binding.flush()
  await before[Symbol.asyncDispose]()

  textOf(binding).insert(5, ', offline')
  await expect(binding.flush({ signal: AbortSignal.abort() })).rejects.toMatchObject({ code: 'aborted' })
  const node = await openNode({ dir: folder.path(fault === 'restarts' ? 'first' : 'second') })
  const missed = new Y.Doc()
  missed.getMap('meta').set('missed', true)
  node.space('docs').text('k').update(Y.encodeStateAsUpdate(missed))
  await using _after = await serveNode(node, { port: before.server.port })
  await binding.flush()
  await expect.poll(() => node.space('docs').text('k').get().value).toBe('saved, offline')
  await expect.poll(() => binding.doc.getMap('meta').get('missed')).toBe(true)
  await binding.close()
})

test('[M60] edits that a binding made while disconnected are checked for conflicts', async () => {
  await using folder = await temporaryDir()
  const before = await serveNode(await openNode({ dir: folder.path('data') }))
  before.node.space('docs').text('k').insert(0, 'Pay within 7 days.\nDraft.')
  const lost = Promise.withResolvers<void>()
  const onEvent = ({ kind }: { readonly kind: string }): void => {
    if (kind === 'disconnected') lost.resolve()
  }
  await using client = await connect({ node: before.server.url, onEvent })
  await using binding = await client.space('docs').as({ agent: 'writer' }).text('k').bind(new Y.Doc())
  await before[Symbol.asyncDispose]()
  await lost.promise

  // Only the state vector shows that this deletion was made without the other edit.
  textOf(binding).delete(4, 13)
  const node = await openNode({ dir: folder.path('data') })
  const stored = node.space('docs').as({ agent: 'bot' }).text('k')
  stored.insert(13, 'working ')
  stored.replace('Draft.', '')
  await using _after = await serveNode(node, { port: before.server.port })
  await binding.flush()
  await expect.poll(() => Array.fromAsync(node.conflicts.list({ space: 'docs' }))).toMatchObject([{ rule: 'text' }])
  // The binding received the other writer's deletion, but did not repeat it as its own.
  stored.undo({ agent: 'bot' })
  expect(stored.get().value).toBe('Pay .\nDraft.')
  await binding.close()
})

test('closing a binding fails if the node cannot confirm its edits', async () => {
  const it = await serveNode(await openNode({ memory: true }))
  const client = await connect({ node: it.server.url })
  const binding = await client.space('docs').text('k').bind(new Y.Doc())
  await it[Symbol.asyncDispose]()
  textOf(binding).insert(0, 'unsaved')
  await expect(binding.close({ timeoutMs: 1 })).rejects.toMatchObject({ code: 'outcome_unknown' })
  await client.close({ timeoutMs: 0 })
})

test('a binding has only the permissions of its token', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const grants = [
    { permissions: ['read'], space: 'docs', prefix: 'public' },
    { permissions: ['read'], space: 'absent', prefix: '' },
  ] as const
  vi.spyOn(tokens, 'find').mockReturnValue({ id: 'token:a', agent: 'reader', grants })
  await using it = await serveNode(await openNode({ memory: true }), { tokens })
  await using client = await connect({ node: it.server.url, token: 'any' })
  const stored = it.node.space('docs').text('public')
  stored.insert(0, 'hello')

  await expect(client.space('docs').text('secret').bind(new Y.Doc())).rejects.toMatchObject({ code: 'forbidden' })
  await expect(client.space('absent').text('k').bind(new Y.Doc())).rejects.toMatchObject({ code: 'not_found' })
  const onError = vi.fn<(error: Error) => void>()
  const binding = await client.space('docs').text('public').bind(new Y.Doc(), { onError })
  stored.insert(5, '!')
  await expect.poll(() => textOf(binding).toJSON()).toBe('hello!')
  textOf(binding).insert(0, 'no ')
  await expect(binding.close()).rejects.toMatchObject({ code: 'forbidden' })
  expect(onError).toHaveBeenCalledOnce()
  expect(stored.get().value).toBe('hello!')
})

test('every edit to the result of asDoc throws', async () => {
  await using node = await openNode({ memory: true })
  const text = node.space('docs').text('k')
  text.insert(0, 'stored')
  const doc = text.asDoc()
  expect(() => doc.getText('text').insert(0, 'lost')).toThrow('use bind')
  expect(() => doc.getMap('meta').set('lost', true)).toThrow('use bind')
  expect(doc.getText('text').toDelta()).toEqual([{ insert: 'stored' }])
  expect([doc.getArray('list').length, doc.getXmlFragment('default').length]).toEqual([0, 0])
  expect(() => doc.getArray('list').push(['lost'])).toThrow('use bind')
})
