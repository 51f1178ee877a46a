/** The memory index, checked against a linear scan. */
import { expect, test } from 'vitest'
import { prng } from '../../src/base/prng.ts'
import { MemoryIndex, IndexQuota, type MemoryChange } from './memory-index.ts'
import { quantize } from './embedding-search.ts'
import { stemOf, tokenize } from './bm25.ts'

function indexOf(texts: Readonly<Record<string, string>>): MemoryIndex {
  const index = new MemoryIndex()
  for (const [key, text] of Object.entries(texts)) index.change({ key, text })
  return index
}

function keys(index: MemoryIndex, query: string, mayRead?: (key: string) => boolean): string[] {
  return index.search(query, { limit: 10, ...(mayRead && { mayRead }) }).map(({ key }) => key)
}

test.each([
  ['case and accents', 'Café', 'the CAFE in Lima'],
  ['endings', 'paintings', 'she painted a lake'],
  ['a part of a word', 'auth', 'authentication is broken'],
  ['a part of a word whose ending is dropped', 'noti', 'nothing worth noting'],
  ['an identifier', 'order-42', 'refund of order-42 was refused'],
  ['a part of an identifier', 'config', 'see src/config.ts'],
  ['Chinese', '喜欢', '鲍勃喜欢信件'],
  ['one Chinese character', '信', '鲍勃喜欢信件'],
  ['only words that are in every question', 'is it you', 'it is you'],
  ['a question', 'What does Bob like to drink?', 'bob drinks tea'],
])('finds %s', (_, query, text) => {
  expect(keys(indexOf({ wanted: text, other: 'zebra crossing 17' }), query)).toEqual(['wanted'])
})

test('a rare word counts more than a common one, and a whole word more than a part', () => {
  const texts = { a: 'tea lemon', b: 'tea tea tea', c: 'tea milk', d: 'teapot', e: 'steam', f: 'unrelated' }
  expect(keys(indexOf(texts), 'tea lemon')[0]).toBe('a')
  expect(keys(indexOf(texts), 'tea')).toEqual(['b', 'a', 'c', 'd', 'e'])
})

test('hostile queries and texts are harmless', () => {
  const index = indexOf({ '\n': '\n\n\u0000', huge: 'word '.repeat(50_000), a: '__proto__ constructor' })
  for (const query of [
    '',
    '\n',
    '\u0000',
    '(',
    '\\',
    '.*',
    'a-'.repeat(50_000),
    'x '.repeat(50_000),
    'x'.repeat(1_000_000),
    '\ud800',
  ])
    expect(() => keys(index, query)).not.toThrow()
  expect(keys(index, 'constructor')).toEqual(['a'])
})

test('an unreadable entry does not count toward the limit', () => {
  const index = new MemoryIndex()
  const vector = quantize([1, 0, 0, 1])
  for (let at = 0; at < 3_000; at++) {
    index.change({ key: `hidden/${at}`, text: 'likes tea' })
    index.setVector(`hidden/${at}`, vector)
  }
  index.change({ key: 'open/a', text: 'likes tea, but seldom and only in the late afternoon' })
  index.change({ key: 'open/b', text: 'prefers infusions' })
  index.setVector('open/b', quantize([0.1, 1, 0, 1]))
  const mayRead = (key: string): boolean => key.startsWith('open/')
  expect(index.search('tea', { limit: 1, mayRead })).toEqual([{ key: 'open/a', score: 1 }])
  expect(index.search('tea', { limit: 2, mayRead, vector }).map(({ key }) => key)).toEqual(['open/a', 'open/b'])
})

test('unreadable entries affect no score', () => {
  const open = { 'open/a': 'tea with lemon', 'open/b': 'tea', 'open/c': 'acct7 and teapots' }
  const hidden = Object.fromEntries(Array.from({ length: 2_000 }, (_, at) => [`hidden/${at}`, `lemon acct${at} tea`]))
  const mayRead = (key: string): boolean => key.startsWith('open/')
  for (const query of ['lemon tea', 'acct', 'a', 'where is the tea?'])
    expect(indexOf({ ...hidden, ...open }).search(query, { limit: 10, mayRead })).toEqual(
      indexOf(open).search(query, { limit: 10, mayRead }),
    )
})

test('writers of unbounded vocabulary share one quota, which always leaves capacity for another writer', () => {
  const quota = new IndexQuota(2_000_000)
  const indexes = [new MemoryIndex(quota), new MemoryIndex(quota)] as const
  const words = (at: number): string => Array.from({ length: 1_000 }, (_, next) => `x${at}y${next}`).join(' ')
  for (let at = 0; at < 200; at++) indexes[at % 2]!.change({ key: `evil/${at}`, text: words(at), by: `evil ${at % 5}` })
  const [index, other] = indexes
  expect(index.count + other.count).toBeLessThan(20)
  index.change({ key: 'ada/1', text: 'likes tea', by: 'ada' })
  expect(keys(index, 'likes tea')).toEqual(['ada/1'])
  expect(index.isWasteful).toBe(false)
  for (let at = 0; at < 200; at++) index.change({ key: `evil/${at}`, removed: true })
  index.change({ key: 'evil/0', text: 'no room until there is a new index', by: 'evil 0' })
  expect(index.isWasteful).toBe(true)
  index.end()
  other.end()
  expect(quota.hasCapacity('evil 0')).toBe(true)
})

test('facts about a subject that the query names rank first, unless its name is a stop word', () => {
  const index = new MemoryIndex()
  const facts = { 'ada-moser': 'pays late', ada: 'late late late', what: 'is late', lena: 'ada moser pays her late' }
  for (const [name, text] of Object.entries(facts)) index.change({ key: name, text: `${name} ${text}`, name })
  expect(keys(index, 'What does Ada Moser pay late?').slice(0, 2).toSorted()).toEqual(['ada', 'ada-moser'])
  expect(keys(index, 'What is late?')[0]).toBe('ada')
  expect(index.withoutNames('What does Ada Moser pay late?')).toBe('What does   pay late?')
  // A subject that the caller may not read is not revealed.
  expect(index.withoutNames('What does Lena pay?', (key) => key !== 'lena')).toBe('What does Lena pay?')
  expect(index.withoutNames('Lena')).toBe('Lena')
  let checks = 0
  index.withoutNames('lena '.repeat(100), () => ++checks < 0)
  expect(checks).toBe(1)
  expect(index.withoutNames(`ada ${'x '.repeat(1_000_000)}`).length).toBeLessThan(50_000)
})

test('the nearest embeddings are found, excluding those of changed or removed texts', () => {
  const index = indexOf({ a: 'one', b: 'two', c: 'three', d: 'four' })
  const search = (): string[] => index.search('five', { limit: 3, vector: quantize([1, 0.1]) }).map(({ key }) => key)
  index.setVector('a', quantize([1, 0]))
  index.setVector('b', quantize([1, 1]))
  index.setVector('c', quantize([0.1, 1]))
  index.setVector('d', quantize([1, 2, 3]))
  expect(search()).toEqual(['a', 'b', 'c'])
  index.change({ key: 'a', text: 'six' })
  index.change({ key: 'b', removed: true })
  expect(search()).toEqual(['c'])
})

/** The oracle: returns the keys of the texts that contain a query word, by stem or as a substring. */
function scan(texts: ReadonlyMap<string, string>, query: string): string[] {
  const queryWords = tokenize(query)
  const matches = (word: string): boolean =>
    queryWords.some((queryWord) => stemOf(word) === stemOf(queryWord) || word.includes(queryWord))
  return [...texts].filter(([, text]) => tokenize(text).some(matches)).map(([key]) => key)
}

test.each([1, 2, 3])(
  'after random changes it matches a linear scan, and equal indexes return identical results (seed %i)',
  (seed) => {
    const chance = prng(seed)
    const words = 'note notes noted noting tea team steam teapot paint painted painting bob order-42 order 42'.split(
      ' ',
    )
    const texts = new Map<string, string>()
    const index = new MemoryIndex()
    for (let step = 0; step < 6_000; step++) {
      const key = `fact-${chance.below(300)}`
      const text = Array.from({ length: 1 + chance.below(4) }, () => chance.pick(words)).join(' ')
      const change: MemoryChange = chance.below(3) === 0 ? { key, removed: true } : { key, text }
      index.change(change)
      if ('text' in change) texts.set(key, text)
      else texts.delete(key)
    }
    const same = indexOf(Object.fromEntries(texts))
    for (const query of words) {
      const found = index.search(query, { limit: 300 })
      expect(found.map(({ key }) => key).toSorted()).toEqual(scan(texts, query).toSorted())
      expect(same.search(query, { limit: 300 })).toEqual(found)
    }
  },
)

test('a one-letter query and a long file are both bounded', () => {
  const index = indexOf(Object.fromEntries(Array.from({ length: 3_000 }, (_, at) => [`k${at}`, `a${at}`])))
  expect(index.search('a', { limit: 3_000 })).toHaveLength(1_000)
  const lines = Array.from({ length: 6_000 }, (_, at) => `note ${at}`)
  index.changeFile('file', lines)
  expect(index.count).toBe(8_000)
  index.changeFile('file', lines.with(7, 'zebra').slice(0, 10))
  expect(keys(index, 'zebra')).toEqual(['file#8'])
  expect(index.count).toBe(3_010)
})
