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

test('`and` joins conditions, except in double quotes', () => {
  expect(parseWhereText([String.raw`a=1 and n>1 AND b="x\" and y=1" and {"c":"p and q"}`, 'brand=big band'])).toEqual({
    a: { eq: 1 },
    n: { gt: 1 },
    b: { eq: 'x" and y=1' },
    c: { eq: 'p and q' },
    brand: { eq: 'big band' },
  })
})

test.each(['a=1 or n>1', 'a=1 n>1', 'a=1,n>1', 'a=1&&n>1', 'a<>1', 'a=>1', "a='x'", 'a=1 and', 'a=salt and pepper'])(
  '%s is rejected instead of matching nothing',
  (text) => expect(() => parseWhereText([text])).toThrow('invalid condition'),
)

test.each([
  '(a=1 and n>1)',
  'not a=1',
  'a=1;n>1',
  'a=1&n>1',
  'a=1|n!=1',
  'a:1 b:2',
  'a:1,b:2',
  'a="x" "y"',
  'a="x" or "y"',
  'status=failed or done',
  'status=failed||done',
])('%s is rejected, with the way to write a literal', (text) => {
  expect(() => parseWhereText([text])).toThrow(/invalid condition.*double quotes/)
})

test.each([
  'https://a.example/?b=c&d=e;f=g',
  '/search?q=1&page=2',
  'Fish & Chips',
  'R&D',
  'see https://a.example',
  'Fwd: Re: order',
  '2027-01-09 10:00',
  '(555) 123',
  'not found',
  'Portland, OR',
  'YWI=',
])('the value %s needs no quotes', (value) => {
  expect(parseWhereText([`last note=${value}`])).toEqual({ 'last note': { eq: value } })
})

test.each([['status'], ['=1'], ['a==1'], ['{"a":'], ['a=1', 'a=2']])('%s is rejected', (...conditions) => {
  expect(() => parseWhereText(conditions)).toThrow(/condition/)
})
