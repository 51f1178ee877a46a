// @module-tag nightly
/** Keys reach other editors before they are stored, and none that an editor has seen is left out of the store. */
import { expect, test, vi } from 'vitest'
import * as Y from 'yjs'
import { serveTwo } from '../../../../../test/support/service/two-servers.test-kit.ts'
import { connectBare, connectEditor, message, until } from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { SkeinError } from '../../../../base/errors.ts'
import { limits } from '../../../../base/limits.ts'
import { maxTypeDepth } from '../../../../crdt/types/text/yjs-apply-updates.ts'
import { defineSpace } from '../../../../index.ts'
import { Room } from '../../../driver/room.ts'

/** Ada edits at the first node and Bob at the second. A burst lasts until the test calls `endBursts`. */
async function start() {
  await using stack = new AsyncDisposableStack()
  const { fleet, urls } = stack.use(await serveTwo())
  const texts = [fleet.nodes[0].space('docs').text('notes'), fleet.nodes[1].space('docs').text('notes')] as const
  texts[0].insert(0, '>')
  await fleet.converged()
  const ada = stack.use(connectEditor('hocuspocus', urls[0]))
  const bob = stack.use(connectEditor('hocuspocus', urls[1]))
  await until(() => expect([ada.isSaved, bob.isSaved]).toEqual([true, true]))
  stack.use(vi.spyOn(limits, 'burstMs', 'get').mockReturnValue(3_600_000 as never))
  const endBursts = (): void => fleet.nodes[0].rooms.closing()
  const stored = (): string[] => texts.map((text) => text.get().value)
  return Object.assign(stack.move(), { fleet, urls, ada, bob, texts, stored, endBursts })
}

test('keys reach an editor at another node unsaved, and are stored as one delta', async () => {
  await using it = await start()
  const write = vi.spyOn(it.fleet.nodes[0].replica, 'transact')
  for (const key of 'word') it.ada.type(key)
  await until(() => expect(it.bob.text.toString()).toBe('>word'))
  expect([write.mock.calls.length, it.ada.isSaved]).toEqual([0, false])
  it.endBursts()
  expect(write).toHaveBeenCalledOnce()
  await until(() => expect([it.stored(), it.ada.isSaved]).toEqual([['>word', '>word'], true]))
})

test('the acknowledgement of a burst does not cover the keys that were typed while it was being synced', async () => {
  await using it = await start()
  const disk = Promise.withResolvers<void>()
  using _release = { [Symbol.dispose]: disk.resolve }
  const { store } = it.fleet.nodes[0]
  const write = store.write.bind(store)
  vi.spyOn(store, 'append').mockReturnValue(false)
  vi.spyOn(store, 'write').mockImplementation((...args) => disk.promise.then(() => write(...args)))
  using cy = connectEditor('hocuspocus', it.urls[0])
  await until(() => expect(cy.isSynced).toBe(true))
  it.ada.type('a')
  await until(() => expect(cy.text.toString()).toBe('>a'))
  it.endBursts()
  it.ada.type('b')
  await until(() => expect(cy.text.toString()).toBe('>ab'))
  disk.resolve()
  await it.fleet.nodes[0].flush()
  // This cursor reaches Ada after any acknowledgement that the node has sent to her.
  cy.awareness.setLocalState({ name: 'cy' })
  await until(() => expect(it.ada.others()).toEqual(['cy']))
  expect(it.ada.isSaved).toBe(false)
})

test('a node stores the keys that it has shown if their own node does not', async () => {
  await using it = await start()
  it.ada.type('orphan')
  await until(() => expect(it.bob.text.toString()).toBe('>orphan'))
  await it.fleet.partition([0], [1])
  await until(() => expect(it.texts[1].get().value).toBe('>orphan'))
  expect(it.texts[1].get().by?.agent).toBe(it.fleet.nodes[0].core.settings.agent)
  it.endBursts()
  await it.fleet.heal()
  await it.fleet.converged()
  expect(it.stored()).toEqual(['>orphan', '>orphan'])
  for (const node of it.fleet.nodes) expect(await Array.fromAsync(node.conflicts.list())).toEqual([])
})

test('a key that continues an unsaved key from another node is saved without that node', async () => {
  await using it = await start()
  it.bob.type('b')
  await until(() => expect(it.ada.text.toString()).toBe('>b'))
  await it.fleet.partition([0], [1])
  it.ada.type('a')
  await until(() => expect(it.texts[0].get().value).toBe('>b'))
  it.ada.unplug()
  await until(() => expect(it.texts[0].get().value).toBe('>ba'))
})

test('an editor that connects during a burst gets its keys, and a node that closes stores them', async () => {
  await using it = await start()
  it.ada.type('a')
  await until(() => expect(it.bob.text.toString()).toBe('>a'))
  await it.fleet.partition([0], [1])
  using cy = connectEditor('yjs', it.urls[0])
  await until(() => expect(cy.firstSyncedText).toBe('>a'))
  it.ada.type('b')
  await until(() => expect(cy.text.toString()).toBe('>ab'))
  await it.fleet.stop(0)
  await it.fleet.restart(0)
  expect(it.fleet.nodes[0].space('docs').text('notes').get().value).toBe('>ab')
})

test('if a burst cannot be written, the editors that have seen it sync again, which saves it', async () => {
  await using it = await start()
  using cy = connectEditor('yjs', it.urls[0])
  await until(() => expect(cy.isSynced).toBe(true))
  await it.fleet.partition([0], [1])
  it.ada.type('a')
  await until(() => expect(cy.text.toString()).toBe('>a'))
  vi.spyOn(it.fleet.nodes[0].replica, 'transact').mockImplementationOnce(() => {
    throw new SkeinError('busy', 'too many uncommitted writes')
  })
  it.ada.unplug()
  await until(() => expect([cy.endings, it.texts[0].get().value]).toEqual([['1013 aborted'], '>a']))
})

test('a small update that the node would reject reaches no other editor', async () => {
  await using it = await start()
  it.ada.type('a')
  await until(() => expect(it.bob.text.toString()).toBe('>a'))
  const doc = new Y.Doc()
  let map = doc.getMap('shapes')
  for (let depth = 0; depth <= maxTypeDepth; depth++) map = map.set('inner', new Y.Map())
  using eve = await connectBare(it.urls[0], '/v1/yjs/docs/notes')
  eve.socket.send(message(0, 2, Y.encodeStateAsUpdate(doc)))
  expect(await eve.closed).toBe('4400 invalid_argument')
  it.texts[0].insert(2, '!')
  await until(() => expect([it.ada.text.toString(), it.bob.text.toString()]).toEqual(['>a!', '>a!']))
  for (const editor of [it.ada, it.bob]) expect([editor.doc.getMap('shapes').size, editor.endings]).toEqual([0, []])
})

test('under a rule that can reject a write, each key is stored before others see it', async () => {
  await using it = await start()
  it.fleet.nodes[0].space('docs', defineSpace({ rules: [{ rule: 'text', hold: true }] }))
  await it.fleet.nodes[0].flush()
  it.ada.type('a')
  await until(() => expect(it.ada.isSaved).toBe(true))
})

test('keys that would exceed the limits of one write together are stored apart', async () => {
  await using it = await start()
  for (let key = 0; key < 5; key++) it.ada.doc.getArray('list').push([Array<unknown>(7000).fill(new Uint8Array(0))])
  await until(() => expect(it.bob.doc.getArray('list').length).toBe(5))
  it.endBursts()
  await until(() => expect(it.ada.isSaved).toBe(true))
  expect([it.ada.endings, it.bob.endings]).toEqual([[], []])
})

test('a node that has missed an insertion does not take the deletion that followed it', async () => {
  await using it = await start()
  const receive = vi.spyOn(Room.prototype, 'receive').mockReturnValueOnce()
  it.ada.type('>')
  it.ada.text.delete(0, 1)
  await until(() => expect(receive).toHaveBeenCalledTimes(2))
  receive.mockRestore()
  it.fleet.nodes[1].rooms.closing()
  expect(it.texts[1].get().value).toBe('>')
})

test("an agent's replace applies to the keys that people see", async () => {
  await using it = await start()
  const { version } = it.texts[1].get()
  it.ada.type('7 days')
  await until(() => expect(it.bob.text.toString()).toBe('>7 days'))
  const stale = it.fleet.nodes[1].space('docs').as({ basedOn: version }).text('notes')
  await expect(async () => stale.replace('>', '')).rejects.toThrow(SkeinError)
  it.texts[0].replace('7', '30')
  await until(() => expect(it.bob.text.toString()).toBe('>30 days'))
})
