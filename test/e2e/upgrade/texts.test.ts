/** Texts that this version shares with the real code of release 0.3, which knows neither author tables nor fragments. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import * as Y from 'yjs'
import { prng } from '../../../src/base/prng.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import * as currentText from '../../../src/crdt/types/text.ts'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { Replica } from '../../support/crdt/types/documents.test-model.ts'
import { previousReleaseCommit, versionAt } from './versions.ts'

const home = mkdtempSync(join(tmpdir(), 'skein-texts-upgrade-'))
afterAll(() => rmSync(home, { recursive: true, force: true }))

const checkout = join(home, 'previous')
const load = async <Module>(path: string): Promise<Module> =>
  (await import(pathToFileURL(join(checkout, path)).href)) as Module
const previous = versionAt(previousReleaseCommit, checkout) && {
  ...(await load<{ openNode: typeof openNode }>('src/index.ts')),
  ...(await load<{ Replica: typeof Replica }>('test/support/crdt/types/documents.test-model.ts')),
  ...(await load<typeof currentText>('src/crdt/types/text.ts')),
}
const missing = `commit ${previousReleaseCommit} is not in this checkout`
const patience = { timeout: 60_000 }

function updateOf(doc: Y.Doc, edit: () => void): Uint8Array {
  const before = Y.encodeStateVector(doc)
  edit()
  return Y.encodeStateAsUpdate(doc, before)
}

test('no edit is lost when both versions compact across partitions', ({ skip }) => {
  if (previous === undefined) return skip(missing)
  const chance = prng(1)
  const log: Delta[] = []
  const nodes = [previous, { Replica, ...currentText }, { Replica, ...currentText }].map((release, at) => ({
    replica: new release.Replica(release.text, at + 1, log),
    stateAsUpdate: release.stateAsUpdate,
  }))
  const editors = [7, 8, 9].map((clientID) => Object.assign(new Y.Doc(), { clientID }))
  const compactors = new Set<string>()
  for (let step = 0; step < 700; step++) {
    // An editor that moves to another node also delivers the other editors' keys.
    const { replica, stateAsUpdate } = chance.pick(nodes)
    const editor = chance.pick(editors)
    const text = editor.getText('text')
    text.insert(chance.below(text.length + 1), chance.pick(['a', 'bc']))
    if (chance.below(5) === 0) text.delete(chance.below(text.length), 1)
    editor.getMap('cursors').set('last', step)
    replica.agent = `editor-${editor.clientID}`
    const vector = Y.encodeStateVectorFromUpdate(stateAsUpdate(replica.cells))
    const delta = replica.do('update', { update: Y.encodeStateAsUpdate(editor, vector) })
    if (delta?.clears.length === 1) compactors.add(delta.origin)
    if (chance.below(3) === 0) Y.applyUpdate(editor, stateAsUpdate(replica.cells))
    if (chance.below(40) === 0) replica.hear(log)
  }
  expect(compactors).toContain(nodes[0]?.replica.origin)
  expect(compactors.size).toBeGreaterThan(1)

  const expected = new Y.Doc()
  for (const editor of editors) Y.applyUpdate(expected, Y.encodeStateAsUpdate(editor))
  const upgraded = new Replica(currentText.text, 4)
  for (const replica of [...nodes.map((node) => node.replica), upgraded]) {
    replica.hear(log)
    expect(replica.value).toBe(expected.getText('text').toJSON())
  }
})

test('the authors that a compaction by 0.3 drops are dropped from open documents too', ({ skip }) => {
  if (previous === undefined) return skip(missing)
  const log: Delta[] = []
  const [old, open] = [new previous.Replica(previous.text, 1, log), new Replica(currentText.text, 2, log)]
  open.do('insert', { at: 0, text: 'hello' })
  const [client] = [...currentText.authorsOf(open.cells).clients()] as [number]
  old.hear(log)
  while (old.do('insert', { at: 0, text: '.' })?.clears.length === 0);
  const loaded = new Replica(currentText.text, 3)
  for (const replica of [open, loaded]) {
    replica.hear(log)
    expect(currentText.authorsOf(replica.cells).ownerOf(client)).toBeUndefined()
  }
})

test(
  'values that need fragments wait until the last node of 0.3 is upgraded',
  { timeout: 180_000 },
  async ({ skip }) => {
    if (previous === undefined) return skip(missing)
    const start = async (open: typeof openNode, name: string, seed?: SkeinNode): Promise<SkeinNode> => {
      const node = await open({
        dir: join(home, name),
        listen: 'ws://127.0.0.1:0',
        join: seed?.status().addresses ?? [],
      })
      onTestFinished(() => node.close())
      return node
    }
    const current = await start(openNode, 'current')
    const old = await start(previous.openNode, 'old', current)
    const board = (node: SkeinNode) => node.space('docs').text('board')
    const contentOn = (node: SkeinNode): unknown[] => {
      const doc = board(node).asDoc()
      return [doc.getText('text').toJSON(), doc.getArray('strokes').length, doc.getMap('files').size]
    }
    await board(old).insert(0, 'from 0.3').durable
    await expect.poll(() => contentOn(current), patience).toEqual(['from 0.3', 0, 0])

    // Each stroke is small, but a snapshot would hold them all as one struct of more than 256 KB.
    const editor = new Y.Doc()
    for (let stroke = 0; stroke < 70; stroke++) {
      board(current).update(updateOf(editor, () => editor.getArray('strokes').push(['x'.repeat(4500)])))
    }
    board(current).insert(8, '!')
    await expect.poll(() => contentOn(old), patience).toEqual(['from 0.3!', 70, 0])
    const image = updateOf(editor, () => editor.getMap('files').set('image', 'x'.repeat(300_000)))
    expect(() => board(current).update(image)).toThrow(expect.objectContaining({ code: 'peer_outdated' }))

    await old.close()
    const upgraded = await start(openNode, 'old', current)
    board(upgraded).insert(9, '?')
    await expect.poll(() => contentOn(current), patience).toEqual(['from 0.3!?', 70, 0])
    board(current).update(image)
    await expect.poll(() => contentOn(upgraded), patience).toEqual(['from 0.3!?', 70, 1])
  },
)
