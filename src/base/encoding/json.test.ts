import { expect, test } from 'vitest'
import { limits } from '../limits.ts'
import { parseUntrustedJson } from './json.ts'

const parsed = (text: string): unknown => parseUntrustedJson(Buffer.from(text))

test('only rounded numbers are replaced', () => {
  expect(parsed('[9007199254740993, "9007199254740993", 9007199254740992, -9007199254740993, 1e20]')).toEqual([
    Infinity,
    '9007199254740993',
    9007199254740992,
    Infinity,
    1e20,
  ])
  const name = String.raw`a\"9007199254740993`
  expect(parsed(`{"${name}":[0.1234567890123456,1234567890123456789e-3,{"b":9007199254740993}]}`)).toEqual({
    [JSON.parse(`"${name}"`) as string]: [0.1234567890123456, 1234567890123456.8, { b: Infinity }],
  })
  expect(parseUntrustedJson(Buffer.from('{"a":-9007199254740993}'), JSON.stringify)).toEqual({ a: '-9007199254740993' })
})

test('values that are nested too deeply are left out, and nothing else', () => {
  const filler = JSON.stringify({ text: `${'x'.repeat(50)}"]}\\é` })
  const deep = `[${filler},${'['.repeat(5000)}1${']'.repeat(5000)},2]`
  const [first, nested, last] = parsed(deep) as unknown[]
  expect([first, last]).toEqual([JSON.parse(filler), 2])
  expect(JSON.stringify(nested)).toBe(`${'['.repeat(126)}null${']'.repeat(126)}`)
  expect(() => parsed('['.repeat(100_000))).toThrow(SyntaxError)
})

test('a request with too many parts is rejected before it is parsed', () => {
  const list = (count: number): string => `[${'1,'.repeat(count - 2)}",,,"]`
  expect(parsed(list(limits.requestParts))).toHaveLength(limits.requestParts - 1)
  expect(() => parsed(list(limits.requestParts + 2))).toThrow(`at most ${limits.requestParts} fields and items`)
  expect(() => parsed('['.repeat(limits.requestParts + 1))).toThrow('fields and items')
})
