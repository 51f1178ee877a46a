import { describe, expect, test } from 'vitest'
import {
  binaryString,
  compareBytes,
  compareUtf8,
  equalBytes,
  fromBinaryString,
  fromHex,
  idText,
  toHex,
  utf8,
  utf8Length,
} from './bytes.ts'
import { fc } from '../../../test/support/fast-check.ts'

const anyText = fc.oneof(
  fc.string({ unit: 'binary' }),
  fc.string({ unit: fc.constantFrom('a', 'b', 'é', '\uffff', '\ue000', '😀', '\u{10ffff}') }),
)

test('[C4.14] strings are ordered by their UTF-8 bytes, also beyond the BMP, where JavaScript differs', async () => {
  expect(['\uffff', '😀'].toSorted()).toEqual(['😀', '\uffff'])
  expect(compareUtf8('😀', '\uffff')).toBeGreaterThan(0)
  await fc.assert(
    fc.property(anyText, anyText, (a, b) => {
      expect(Math.sign(compareUtf8(a, b))).toBe(Math.sign(compareBytes(utf8(a), utf8(b))))
    }),
  )
})

test('the computed length in UTF-8 matches the encoder, also for lone surrogates', async () => {
  for (const text of ['\ud83d', '\ude00', 'a\ud83d', '\ud83da', '\ude00\ud83d'])
    expect(utf8Length(text)).toBe(utf8(text).length)
  await fc.assert(
    fc.property(anyText, (text) => {
      expect(utf8Length(text)).toBe(utf8(text).length)
    }),
  )
})

describe('bytes', () => {
  const someBytes = fc.uint8Array({ maxLength: 40 })

  test('survive conversion to a binary string and keep their order', async () => {
    await fc.assert(
      fc.property(someBytes, someBytes, (a, b) => {
        expect(fromBinaryString(binaryString(a))).toEqual(a)
        const [x, y] = [binaryString(a), binaryString(b)]
        expect(x < y ? -1 : x > y ? 1 : 0).toBe(Math.sign(compareBytes(a, b)))
      }),
    )
  })

  test('convert to a binary string at any length', () => {
    const long = Uint8Array.from({ length: 10_000 }, (_, at) => at & 0xff)
    expect(fromBinaryString(binaryString(long))).toEqual(long)
    expect(fromBinaryString(binaryString(long, 4000, 9000))).toEqual(long.slice(4000, 9000))
  })

  test('survive conversion to hexadecimal', async () => {
    await fc.assert(
      fc.property(someBytes, (bytes) => {
        expect(fromHex(toHex(bytes))).toEqual(bytes)
      }),
    )
    expect(toHex(Uint8Array.of(0, 1, 0xab, 0xff))).toBe('0001abff')
  })

  test('idText returns the right digits, even after another id has taken the cache slot', async () => {
    // With few different bytes, similar ids share a cache slot.
    const end = fc.constantFrom(0, 1)
    const id = fc.tuple(fc.uint8Array({ minLength: 1, maxLength: 4, max: 1 }), end, end)
    await fc.assert(
      fc.property(fc.array(id, { minLength: 1, maxLength: 20 }), (ids) => {
        for (const [rest, a, b] of [...ids, ...ids]) {
          const bytes = Uint8Array.of(7, ...rest, a, b)
          expect(idText(bytes, 1, bytes.length)).toBe(toHex(bytes, 1, bytes.length))
        }
      }),
    )
  })

  test('are equal only if all bytes are the same', async () => {
    await fc.assert(
      fc.property(someBytes, someBytes, (a, b) => {
        expect(equalBytes(a, b)).toBe(compareBytes(a, b) === 0)
      }),
    )
    await fc.assert(
      fc.property(someBytes, (a) => {
        expect(equalBytes(a, a.slice())).toBe(true)
      }),
    )
  })
})
