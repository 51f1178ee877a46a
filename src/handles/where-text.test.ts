import { expect, test } from 'vitest'
import { parseWhereText } from './where-text.ts'

test('conditions combine into one filter, and their values are read as JSON if possible', () => {
  const conditions = [
    'url = http://a?b=c',
    'n>=2',
    'n<5',
    'tag!="5"',
    'id:12345678901234567890',
    '{"a.b":{"in":[1]},"c":null}',
  ]
  expect(parseWhereText(conditions)).toEqual({
    url: { eq: 'http://a?b=c' },
    n: { gte: 2, lt: 5 },
    tag: { ne: '5' },
    id: { eq: '12345678901234567890' },
    'a.b': { in: [1] },
    c: { eq: null },
  })
})

test.each([['status'], ['=1'], ['a==1'], ['{"a":'], ['a=1', 'a=2']])('%s is rejected', (...conditions) => {
  expect(() => parseWhereText(conditions)).toThrow(/condition/)
})
