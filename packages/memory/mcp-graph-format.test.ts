/** Memories round-trip through export and import. */
import { expect, test } from 'vitest'
import { parseGraphLine, toGraphLines } from './mcp-graph-format.ts'
import { keyOfText } from './storage-layout.ts'
import { typeKey } from './memory-type-and-subjects.ts'
import type { Fields } from '../../src/base/encoding/value.ts'

test.each<[string, string, Fields]>([
  ['a fact', keyOfText('likes tea'), { text: 'likes tea' }],
  ['a relation', keyOfText('works at', 'acme'), { text: 'works at', to: 'acme' }],
  ['a text under a name', 'city', { text: 'Oslo' }],
  ['a relation under a name', 'employer', { text: 'works at', to: 'acme' }],
  ['a type', typeKey, { type: 'person' }],
  ['an empty type', typeKey, { type: '' }],
  ['a type with more', typeKey, { type: 'person', age: 7 }],
  ['a value', 'profile', { language: 'en' }],
])('%s round-trips under its key', (_, key, value) => {
  const lines = toGraphLines('ada', [{ key, value }])
  const imported = lines.flatMap((line) => parseGraphLine(JSON.parse(JSON.stringify(line))) ?? [])
  const memories = imported.map((addition) =>
    'key' in addition
      ? { key: addition.key, value: addition.value }
      : {
          key: keyOfText(addition.text, addition.to),
          value: { text: addition.text, ...(addition.to !== undefined && { to: addition.to }) },
        },
  )
  expect(memories).toContainEqual({ key, value })
})

test('an expiring memory round-trips with its expiry, and a fact stays a fact', () => {
  const fact = { key: keyOfText('works at', 'acme'), value: { text: 'works at', to: 'acme' }, expires: 7 }
  const imported = toGraphLines('ada', [fact, { key: 'profile', value: { language: 'en' }, expires: 8 }]).flatMap(
    parseGraphLine,
  )
  expect(imported).toEqual([
    { about: 'ada', text: 'works at', to: 'acme', expires: 7 },
    { about: 'ada', key: 'profile', value: { language: 'en' }, expires: 8 },
  ])
  expect(parseGraphLine({ type: 'item', about: 'ada', key: 'k', value: {}, expires: 'soon' })).toBeUndefined()
})

test('a blank observation is skipped, and a line without a subject is rejected', () => {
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
