import { expect, test } from 'vitest'
import * as Y from 'yjs'
import type { SkeinNode } from '../../node/node.ts'
import { openNode } from '../../open/open.ts'

const keys = Array.from({ length: 10 }, (_, at) => `doc-${at}`)
/** Each document takes about 50 KB, so a few fit in the entry cache. */
const cacheBytes = 150_000

/** Types one key into each document in turn, three times over, and returns the number of rebuilds. */
async function typeInTurn(node: SkeinNode): Promise<number> {
  const { cache } = node.replica.shared
  const before = cache.documentRebuilds
  for (let round = 0; round < 3; round++) {
    for (const key of keys) {
      node.space('docs').text(key).insert(0, 'x')
      // An entry can be evicted only once a checkpoint has stored it.
      await node.flush()
    }
  }
  return cache.documentRebuilds - before
}

async function fill(node: SkeinNode): Promise<void> {
  for (const key of keys) await node.space('docs').text(key).insert(0, 'a'.repeat(10_000)).durable
}

test('pinned documents are not rebuilt, until their last pin is released', async () => {
  await using node = await openNode({ memory: true, cacheBytes })
  const pinAll = () => keys.map((key) => node.space('docs').text(key).pin())
  const first = pinAll()
  await fill(node)
  const second = pinAll()
  expect(await typeInTurn(node)).toBe(0)

  for (const pin of [...first, ...first]) pin.release()
  expect(await typeInTurn(node)).toBe(0)

  for (const pin of second) pin.release()
  expect(node.replica.shared.cache.pinnedBytes).toBe(0)
  expect(await typeInTurn(node)).toBeGreaterThan(keys.length)
})

test('pinned documents beyond their budget are evicted, and lose nothing', async () => {
  await using node = await openNode({ memory: true, documentCacheBytes: cacheBytes })
  for (const key of keys) node.space('docs').text(key).pin()
  await fill(node)
  expect(await typeInTurn(node)).toBeGreaterThan(keys.length)
  expect(node.replica.shared.cache.pinnedBytes).toBeLessThan(2 * cacheBytes)
  for (const key of keys) expect(node.space('docs').text(key).get().value).toBe(`xxx${'a'.repeat(10_000)}`)
})

test('an update that lacks its predecessor is rejected, and can be sent again after it', async () => {
  await using node = await openNode({ memory: true })
  const text = node.space('docs').text('note')
  const editor = new Y.Doc()
  editor.clientID = 7
  const updates: Uint8Array[] = []
  editor.on('update', (update: Uint8Array) => updates.push(update))
  editor.getText('text').insert(0, 'one ')
  editor.getText('text').insert(4, 'two')
  const [first, second] = updates as [Uint8Array, Uint8Array]

  expect(() => text.update(second)).toThrow(expect.objectContaining({ code: 'update_incomplete' }))
  expect(node.space('docs').has('note')).toBe(false)
  await text.update(first).durable
  await text.update(second).durable
  expect(text.get().value).toBe('one two')
})
