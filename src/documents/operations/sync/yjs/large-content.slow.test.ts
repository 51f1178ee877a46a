// @module-tag nightly
/** Images and imports that exceed a delta. */
import { HocuspocusProvider, HocuspocusProviderWebsocket } from '@hocuspocus/provider'
import { cluster } from '@skein/testing/cluster'
import { expect, test } from 'vitest'
import * as Y from 'yjs'
import { serveNode } from '../../../../../test/support/service/http/server.test-kit.ts'
import { serveTwo } from '../../../../../test/support/service/two-servers.test-kit.ts'
import { connectEditor, protocols, until } from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { limits } from '../../../../base/limits.ts'
import { text } from '../../../../crdt/types/text/text.ts'
import { openNode } from '../../../../open/open.ts'

const imageSize = (doc: Y.Doc): number | undefined => doc.getMap<string>('images').get('logo')?.length

function imageUpdate(name: string, sizeBytes: number): Uint8Array {
  const doc = new Y.Doc()
  doc.getMap('images').set(name, new Uint8Array(sizeBytes))
  return Y.encodeStateAsUpdate(doc)
}

test.each(protocols)('%s: an image and the keys after it are saved, replicated and reloaded', async (protocol) => {
  await using it = await serveTwo()
  using ada = connectEditor(protocol, it.urls[0])
  using bob = connectEditor(protocol, it.urls[1])
  await until(() => expect([ada.isSynced, bob.isSynced]).toEqual([true, true]))
  ada.type('before ')
  ada.doc.getMap('images').set('logo', 'A'.repeat(3_000_000))
  for (const key of 'after') ada.type(key)
  await until(() => expect([ada.isSaved, bob.text.toString()]).toEqual([true, 'before after']))
  expect([imageSize(bob.doc), ada.endings, bob.endings]).toEqual([3_000_000, [], []])
  await it.fleet.stop(1)
  await it.fleet.restart(1)
  expect(imageSize(it.fleet.nodes[1].space('docs').text('notes').asDoc())).toBe(3_000_000)
})

test('a whiteboard of 80,000 points is imported by a provider, by update and by bind', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  const docs = it.node.space('docs')
  const board = new Y.Doc()
  for (let y = 0; y < 400; y++)
    board.getMap('shapes').set(
      `${y}`,
      Array.from({ length: 200 }, (_, x) => [x, y]),
    )
  await docs.text('updated').update(Y.encodeStateAsUpdate(board))
  await (await docs.text('bound').bind(board)).close()
  using ada = connectEditor('hocuspocus', it.server.url)
  Y.applyUpdate(ada.doc, Y.encodeStateAsUpdate(board))
  await until(() => expect(ada.isSaved).toBe(true))
  for (const key of ['updated', 'bound', 'notes']) expect(docs.text(key).asDoc().getMap('shapes').size).toBe(400)
})

test('an editor opens a document that is larger than the buffer of its socket', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  for (const name of 'abcd') await it.node.space('docs').text('notes').update(imageUpdate(name, 7_000_000))
  using ada = connectEditor('hocuspocus', it.server.url)
  await until(() => expect(ada.isSaved).toBe(true))
  expect([ada.doc.getMap('images').size, ada.endings]).toEqual([4, []])
})

test('a large update honours basedOn, and one that is rejected leaves nothing', async () => {
  await using node = await openNode({ memory: true })
  const docs = node.space('docs')
  docs.text('notes').insert(0, 'a')
  const stale = docs.text('notes').get().version
  docs.text('notes').insert(0, 'b')
  const { version } = docs.text('notes').get()
  const update = imageUpdate('logo', 2_000_000)
  expect(() => docs.as({ basedOn: stale }).text('notes').update(update)).toThrow('notes')
  expect(() => docs.transact((tx) => tx.text('notes').update(update))).toThrow('too large for a transaction')
  expect(docs.text('notes').get().version).toBe(version)
  await docs.as({ basedOn: version }).text('notes').update(update)
  expect([imageSize(docs.text('notes').asDoc()), docs.text('notes').update(update).changed]).toEqual([2_000_000, false])
})

test.each([
  ['a message', limits.syncMessageBytes, /^too_large: a message must have at most/],
  ['the document', 3_000_000, /^too_large: .* the limit is 2 MiB/],
])('an update that is too large for %s closes only its document, with the reason', async (_, sizeBytes, reason) => {
  await using it = await serveNode(await openNode({ memory: true, documentBytes: 2 ** 21 }))
  using stack = new DisposableStack()
  const url = `${it.server.url.replace('http', 'ws')}/v1/hocuspocus/docs`
  const websocketProvider = stack.adopt(new HocuspocusProviderWebsocket({ url }), (socket) => socket.destroy())
  const closes = new Map<string, string>()
  const open = (name: string): HocuspocusProvider => {
    const provider = new HocuspocusProvider({
      websocketProvider,
      name,
      onClose: ({ event }) => closes.set(name, event.reason),
    })
    provider.attach()
    return stack.adopt(provider, () => provider.destroy())
  }
  const [page, other] = [open('page'), open('other')]
  await until(() => expect([page.isSynced, other.isSynced]).toEqual([true, true]))
  page.document.getMap('images').set('logo', new Uint8Array(sizeBytes))
  other.document.getText('text').insert(0, 'a')
  await until(() => expect(other.hasUnsyncedChanges).toBe(false))
  expect([...closes]).toEqual([['page', expect.stringMatching(reason)]])
  expect([page.hasUnsyncedChanges, it.node.space('docs').has('page')]).toEqual([true, false])
})

test.each([
  ['alone', 1_000_000, 0, 2_500_000],
  ['in one cell', 200_000, 0, 1_000_000],
  ['together with text that stays', 500_000, 5000, Infinity],
])(
  'a document stays readable after an image was replaced many times, %s',
  async (_, imageBytes, textBytes, maxBytes) => {
    await using fleet = await cluster(2, { node: { documentBytes: 2 ** 22 } })
    const [editor, notes] = [new Y.Doc(), fleet.nodes[0].space('docs').text('notes')]
    editor.on('update', (update: Uint8Array) => void notes.update(update))
    for (let round = 0; round < 14; round++) {
      editor.transact(() => {
        editor.getMap('images').set('logo', new Uint8Array(imageBytes + round))
        editor.getText('text').insert(0, `${round}`.padEnd(textBytes))
      })
      await fleet.nodes[0].flush()
    }
    await fleet.converged()
    for (const node of fleet.nodes) {
      const loaded = node.space('docs').text('notes').asDoc()
      expect([imageSize(loaded), loaded.getText('text').toJSON()]).toEqual([
        imageBytes + 13,
        editor.getText('text').toJSON(),
      ])
      const cells = [...node.space('docs').access.cells('notes', text).all()].flatMap(([, siblings]) => siblings)
      expect(cells.reduce((sum, { value }) => sum + value.length, 0)).toBeLessThan(maxBytes)
    }
  },
)
