/** A memory that was exported and imported is the same. */
import { expect, test } from 'vitest'
import { parseGraphLine, toGraphLines } from './graph-file.ts'
import { keyOfText } from './layout.ts'
import { typeKey } from './names.ts'
import type { Fields } from '../../src/base/value.ts'

test.each<[string, string, Fields]>([
  ['a fact', keyOfText('likes tea'), { text: 'likes tea' }],
  ['a relation', keyOfText('works at', 'acme'), { text: 'works at', to: 'acme' }],
  ['a text under a name', 'city', { text: 'Oslo' }],
  ['a relation under a name', 'employer', { text: 'works at', to: 'acme' }],
  ['a type', typeKey, { type: 'person' }],
  ['an empty type', typeKey, { type: '' }],
  ['a type with more', typeKey, { type: 'person', age: 7 }],
  ['a value', 'profile', { language: 'en' }],
])('%s comes back under its key', (_, key, value) => {
  const lines = toGraphLines('ada', [{ key, value }])
  const back = lines.flatMap((line) => parseGraphLine(JSON.parse(JSON.stringify(line))) ?? [])
  const found = back.map((one) =>
    'key' in one
      ? { key: one.key, value: one.value }
      : { key: keyOfText(one.text, one.to), value: { text: one.text, ...(one.to !== undefined && { to: one.to }) } },
  )
  expect(found).toContainEqual({ key, value })
})

test('a memory that expires comes back with its time, and a fact as a fact', () => {
  const fact = { key: keyOfText('works at', 'acme'), value: { text: 'works at', to: 'acme' }, expires: 7 }
  const back = toGraphLines('ada', [fact, { key: 'profile', value: { language: 'en' }, expires: 8 }]).flatMap(
    parseGraphLine,
  )
  expect(back).toEqual([
    { about: 'ada', text: 'works at', to: 'acme', expires: 7 },
    { about: 'ada', key: 'profile', value: { language: 'en' }, expires: 8 },
  ])
  expect(parseGraphLine({ type: 'item', about: 'ada', key: 'k', value: {}, expires: 'soon' })).toBeUndefined()
})

test('an empty observation is left out, and a line without a subject is refused before anything is written', () => {
  const entity = { type: 'entity', name: 'ada', entityType: '', observations: ['', ' ', 'likes tea'] }
  expect(parseGraphLine(entity)).toMatchObject([{ key: typeKey }, { text: 'likes tea' }])
  const relation = { type: 'relation', from: 'ada', to: 'acme', relationType: 'works at' }
  for (const line of [
    { ...entity, name: '' },
    { ...relation, from: '' },
    { ...relation, relationType: ' ' },
  ]) {
    expect(parseGraphLine(line)).toBeUndefined()
  }
  expect(parseGraphLine({ type: 'item', about: 'a', key: 'k', value: [1] })).toBeUndefined()
})
