/** Named versions through the embedded handle and the client, on one node and in a fleet. */
import { randomBytes } from 'node:crypto'
import { connect } from '@skein/client'
import { cluster } from '@skein/testing/cluster'
import { expect, test } from 'vitest'
import * as Y from 'yjs'
import { seeds } from '../../test/support/random-runs.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { connectEditor, until } from '../../test/support/service/yjs-clients.test-kit.ts'
import { limits } from '../base/limits.ts'
import { prng } from '../base/prng.ts'
import { openNode } from '../open/open.ts'
import { beginPurge } from '../replica/erasure/purge.ts'
import type { Space } from '../replica/space.ts'
import { TokenStore } from '../service/auth/tokens.ts'

const markdown = { format: 'markdown' } as const

function load(update: Uint8Array): Y.Doc {
  const doc = new Y.Doc()
  Y.applyUpdate(doc, update)
  return doc
}

test('[M80] a restore reaches an open editor, leaves the rest to its authors, and can be undone', async () => {
  await using dir = await temporaryDir()
  const node = await openNode({ memory: true })
  const tokens = new TokenStore(dir.path('tokens.json'))
  await using it = await serveNode(node, { tokens })
  const { token } = tokens.create({
    agent: 'bot',
    grants: [{ space: 'docs', prefix: 'notes', permissions: ['read', 'write'] }],
  })
  await using client = await connect({ node: it.server.url, token })
  const [own, notes] = [node.space('docs').as({ agent: 'ada' }).text('notes'), client.space('docs').text('notes')]
  own.replace('', '# Terms\n\nPay within **7** days.', { ...markdown, schema: ['tiptap'] })
  await notes.saveVersion('first')
  own.replace('**7** days.', '30 days.\n\n- More', markdown)
  using editor = connectEditor('hocuspocus', it.server.url, { token })
  const shown = (): string => editor.doc.getXmlFragment('default').toJSON()
  await until(() => expect(shown()).toContain('More'))

  expect(await notes.versions()).toMatchObject([{ name: 'first', agent: 'bot' }])
  expect(await notes.read({ versionName: 'first' })).toBe('Terms\nPay within 7 days.')
  await expect(notes.saveVersion('first').result).rejects.toMatchObject({ code: 'invalid_operation' })
  await notes.restoreVersion('first')
  const saved = load(await notes.read({ format: 'yjs', versionName: 'first' }))
  await until(() => expect(shown()).toBe(saved.getXmlFragment('default').toJSON()))
  expect(own.authors().filter(({ agent }) => agent === 'bot')).toMatchObject([{ text: '7' }])
  expect(own.restoreVersion('first').changed).toBe(false)
  own.undo({ agent: 'bot' })
  expect(await notes.read(markdown)).toBe('# Terms\n\nPay within 30 days.\n\n- More')

  await notes.deleteVersion('first')
  await expect(notes.read({ versionName: 'first' })).rejects.toMatchObject({ code: 'not_found' })
  await expect(client.space('docs').text('other').versions()).rejects.toMatchObject({ code: 'forbidden' })
  await expect(client.space('docs').text('other').read()).rejects.toMatchObject({ code: 'forbidden' })
})

test(
  '[M80] a version that exceeds a delta replicates, and its restore at another node can be undone',
  { tags: 'nightly' },
  async () => {
    await using fleet = await cluster(2)
    const here = fleet.nodes[0].space('docs').text('board')
    const there = fleet.nodes[1].space('docs').as({ agent: 'bot' }).text('board')
    const image = randomBytes(1_500_000).toString('base64')
    const doc = new Y.Doc()
    doc.getMap('images').set('cat', image)
    here.update(Y.encodeStateAsUpdate(doc))
    expect(here.saveVersion('with cat').changed).toBe(true)
    doc.getMap('images').delete('cat')
    here.update(Y.encodeStateAsUpdate(doc))
    await fleet.converged()
    await there.restoreVersion('with cat')
    await fleet.converged()
    expect(here.asDoc().getMap('images').get('cat') === image).toBe(true)
    expect(here.undo({ agent: 'bot' }).result).toEqual({ edits: 1 })
    expect(here.asDoc().getMap('images').size).toBe(0)
  },
)

test('[M80] two partitioned nodes that save under one name keep both versions, until the text is deleted', async () => {
  await using fleet = await cluster(2)
  const texts = fleet.nodes.map((node) => node.space('docs').text('notes'))
  await fleet.converged()
  await fleet.partition([0], [1])
  for (const [at, text] of texts.entries()) {
    text.insert(0, `side ${at}`)
    text.saveVersion('draft')
  }
  await fleet.heal()
  await fleet.converged()
  expect(texts[0]?.versions()).toEqual(texts[1]?.versions())
  for (const text of texts)
    expect(
      text
        .versions()
        .map(({ name }) => text.read({ versionName: name }))
        .sort(),
    ).toEqual(['side 0', 'side 1'])
  texts[0]?.delete()
  await fleet.converged()
  expect(texts.map((text) => text.versions())).toEqual([[], []])
})

test('[M80] versions survive a restart, and a purge erases them', async () => {
  await using dir = await temporaryDir()
  const secret = 'sk-Zq8xW3vKj7Lp2Rn5'
  {
    await using first = await openNode({ dir: dir.dir })
    const notes = first.space('docs').text('notes')
    notes.insert(0, secret)
    await notes.saveVersion('leaked')
  }
  await using node = await openNode({ dir: dir.dir })
  expect(node.space('docs').text('notes').read({ versionName: 'leaked' })).toBe(secret)
  const isInStore = async (): Promise<boolean> => {
    const pages = await Array.fromAsync(node.store.range({ gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) }))
    return pages.flat().some(([, value]) => Buffer.from(value).includes(secret))
  }
  expect(await isInStore()).toBe(true)
  beginPurge(node.replica, node.replica.find('docs') as Space, 'notes', [], {
    nowMs: node.now(),
    agent: 'operator',
    reason: undefined,
  })
  node.requestCommit('os')
  await until(async () => expect(await isInStore()).toBe(false))
})

test('a save fails for a missing text, and beyond the limit, without displacing a version', async () => {
  await using node = await openNode({ memory: true })
  const notes = node.space('docs').text('notes')
  expect(() => notes.saveVersion('a')).toThrow('no text')
  notes.insert(0, 'a')
  for (let count = 0; count < limits.textVersions; count++) notes.saveVersion(`${count}`)
  expect(() => notes.saveVersion('more')).toThrow('delete a version')
  expect(notes.versions()).toHaveLength(limits.textVersions)
})

test('[M80] a restore leaves the unchanged lines of a long text alone', async () => {
  await using node = await openNode({ memory: true })
  const notes = node.space('docs').text('notes')
  const original = Array.from({ length: 3000 }, (_, at) => `Line ${at}.\n`).join('')
  notes.insert(0, original)
  notes.saveVersion('a')
  notes.replace('Line 1.\n', '')
  notes.replace('2998', 'other')
  node.space('docs').as({ agent: 'bot' }).text('notes').restoreVersion('a')
  expect(notes.read()).toBe(original)
  expect(notes.authors().flatMap(({ agent, text }) => (agent === 'bot' ? text : []))).toEqual(['Line 1.', '2998'])
})

test('[M80] a restore yields exactly the saved content, for any Yjs types', async () => {
  await using node = await openNode({ memory: true })
  const contentOf = (doc: Y.Doc): unknown => [
    (doc.getText('text').toDelta() as { insert: unknown; attributes?: object }[]).flatMap(({ insert, attributes }) =>
      (typeof insert === 'string' ? insert.split('') : [insert]).map((unit) => [unit, attributes]),
    ),
    doc.getMap('map').toJSON(),
    doc.getArray('array').toJSON(),
  ]
  for (const seed of seeds(10, 100)) {
    const random = prng(seed)
    const handle = node.space('docs').text(`${seed}`)
    const doc = new Y.Doc()
    const [text, map, array] = [doc.getText('text'), doc.getMap('map'), doc.getArray('array')]
    const word = (): string => random.pick(['a', 'be ', ' ', '\n', 'sea.'])
    const value = (): unknown =>
      random.pick<() => unknown>([
        word,
        () => ({ n: random.pick([1, '1', NaN, null]) }),
        () => Uint8Array.of(random.below(3)),
        () => new Y.Text(word()),
        () => new Y.Map([[word(), value()]]),
        () => Y.Array.from([word(), word()]),
      ])()
    const edits = [
      () => text.insert(random.below(text.length + 1), word()),
      () => text.insertEmbed(random.below(text.length + 1), { image: word() }),
      () =>
        text.length > 2 && text.format(random.below(text.length - 2), 3, { color: random.pick(['red', 'blue', null]) }),
      () => text.length > 2 && text.delete(random.below(text.length - 1), 2),
      () => map.set(word(), value()),
      () => map.delete(word()),
      () => array.insert(random.below(array.length + 1), [value(), value()]),
      () => array.length > 0 && array.delete(random.below(array.length)),
    ]
    const saved: unknown[] = []
    for (let round = 0; round < 6; round++) {
      for (let count = 0; count < 25; count++) random.pick<() => unknown>(edits)()
      handle.update(Y.encodeStateAsUpdate(doc))
      handle.saveVersion(`${round}`)
      saved.push(contentOf(doc))
      const chosen = random.below(saved.length)
      handle.restoreVersion(`${chosen}`)
      Y.applyUpdate(doc, handle.asUpdate())
      expect(contentOf(doc), `seed ${seed}`).toEqual(saved[chosen])
    }
  }
})
