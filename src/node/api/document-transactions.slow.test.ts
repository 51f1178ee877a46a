import { expect, test } from 'vitest'
import { openNode } from '../open/open.ts'

test('a transaction with many edits of one document contains at most one snapshot of it', async () => {
  await using node = await openNode({ memory: true, agent: 'writer' })
  const space = node.space('s')
  space.text('text').insert(0, 'ab'.repeat(3000))
  space.doc('doc').set(['notes'], 'ab'.repeat(3000))
  const sizes = (): readonly number[] =>
    node.replica.spaces.flatMap(({ logs }) => Array.from(logs.values(), (log) => log.entry(log.seq)?.body.length ?? 0))
  space.transact((tx) => {
    const text = tx.text('text')
    for (let at = 0; at < 400; at++) text.delete(2 * at, 1)
  })
  expect(Math.max(...sizes())).toBeLessThan(50_000)
  space.transact((tx) => {
    const doc = tx.doc('doc')
    for (let at = 0; at < 400; at++) doc.set(['count'], at)
  })
  expect(Math.max(...sizes())).toBeLessThan(100_000)
  expect(space.text('text').get()?.value).toHaveLength(5600)
})
