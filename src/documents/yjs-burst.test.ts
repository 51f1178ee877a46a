import { expect, test } from 'vitest'
import * as Y from 'yjs'
import { seeds } from '../../test/support/random-runs.ts'
import { prng } from '../base/prng.ts'
import { parseUpdate } from '../crdt/types/text/materialized-text.ts'
import { Burst } from './yjs-burst.ts'

test.each(seeds(5, 300))('a merged burst has the effect of its keys (seed %i)', (seed) => {
  const chance = prng(seed)
  const [editor, stored] = [new Y.Doc(), new Y.Doc()]
  const text = editor.getText('text')
  let burst = new Burst()
  editor.on('update', (update: Uint8Array) => burst.add(parseUpdate(update)))
  let caret = 0
  const keys = [
    () => text.insert(caret++, chance.pick(['a', 'b', 'é'])),
    () => text.insert(caret++, 'c'),
    () => caret > 0 && text.delete(--caret, 1),
    () => (caret = chance.below(text.length + 1)),
    () => text.insertEmbed(caret++, { image: caret }),
    () => editor.getMap('shapes').set(chance.pick(['one', 'two']), new Y.Map([['x', caret]])),
  ]
  for (let round = 0; round < 30; round++) {
    for (let left = chance.below(12); left > 0; left--) chance.pick(keys)()
    Y.applyUpdate(stored, parseUpdate(burst.merge()).bytes)
    burst = new Burst()
    expect(stored.getText('text').toDelta()).toEqual(text.toDelta())
    expect(stored.getMap('shapes').toJSON()).toEqual(editor.getMap('shapes').toJSON())
  }
  expect(Y.equalSnapshots(Y.snapshot(stored), Y.snapshot(editor))).toBe(true)
})

test('a word becomes one struct', () => {
  const [editor, burst] = [new Y.Doc(), new Burst()]
  editor.on('update', (update: Uint8Array) => burst.add(parseUpdate(update)))
  for (const character of 'word') editor.getText('text').insert(editor.getText('text').length, character)
  expect(burst.merge()).toEqual(Y.encodeStateAsUpdate(editor))
})
