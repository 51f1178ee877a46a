import { unpack } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import { compareBytes, utf8 } from './bytes.ts'
import { SkeinError, type ErrorCode } from '../errors.ts'
import { limits } from '../limits.ts'
import { encodeValue } from './encode-value.ts'
import { Reader, Writer, decodeValue, skipValue } from './msgpack.ts'
import { fc } from '../../../test/support/fast-check.ts'

function codeOf(run: () => unknown): ErrorCode | undefined {
  try {
    run()
    return undefined
  } catch (error) {
    if (error instanceof SkeinError) return error.code
    throw error
  }
}

const of = (...bytes: number[]): Uint8Array => Uint8Array.from(bytes)
const text = (given: string): number[] => [0xa0 + utf8(given).length, ...utf8(given)]

const wellFormed = fc.oneof(
  fc.string({ unit: 'grapheme' }),
  fc.string({ unit: fc.constantFrom('a', '1', 'é', '\uffff', '😀', '\u{10ffff}') }),
  fc.string({ unit: 'binary-ascii', maxLength: 300 }),
)
const name = wellFormed.filter((given) => given !== '__proto__')
const numbers = fc.oneof(
  fc.integer(),
  fc.maxSafeInteger(),
  fc.double({ noNaN: true, noDefaultInfinity: true }),
  fc.constantFrom(
    0,
    -0,
    127,
    128,
    255,
    256,
    65_535,
    65_536,
    2 ** 32 - 1,
    2 ** 32,
    -32,
    -33,
    -128,
    -129,
    -32_768,
    -32_769,
  ),
  fc.constantFrom(-(2 ** 31), -(2 ** 31) - 1, 2 ** 53, 0.5),
)
const { value: anyValue } = fc.letrec<{ value: unknown }>((tie) => ({
  value: fc.oneof(
    { depthSize: 'small', withCrossShrink: true },
    fc.constantFrom(null, true, false),
    numbers,
    wellFormed,
    fc.uint8Array({ maxLength: 300 }),
    fc.array(tie('value'), { maxLength: 20 }),
    fc.dictionary(name, tie('value'), { maxKeys: 20 }),
  ),
}))

/** Replaces -0 by 0, as encoding does. */
function withoutMinusZero(value: unknown): unknown {
  if (value === 0) return 0
  if (value instanceof Uint8Array || typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(withoutMinusZero)
  return Object.fromEntries(Object.entries(value).map(([field, item]) => [field, withoutMinusZero(item)]))
}

describe('the canonical form', () => {
  test('decoding restores the encoded value', async () => {
    await fc.assert(
      fc.property(anyValue, (value) => {
        expect(decodeValue(encodeValue(value))).toStrictEqual(withoutMinusZero(value))
      }),
      { numRuns: 500 },
    )
  })

  test('bytes that decode are the only encoding of their value', async () => {
    await fc.assert(
      fc.property(anyValue, fc.nat(), fc.nat(255), (value, at, byte) => {
        const bytes = encodeValue(value).slice()
        bytes[at % bytes.length] = byte
        let decoded: unknown
        const code = codeOf(() => (decoded = decodeValue(bytes)))
        if (code === undefined && !hasProto(decoded)) expect(encodeValue(decoded)).toEqual(bytes)
        else if (code !== undefined) expect(code).toBe('malformed')
      }),
      { numRuns: 2000 },
    )
  })

  test('msgpackr reads it', async () => {
    await fc.assert(
      fc.property(anyValue, (value) => {
        const bytes = encodeValue(value)
        expect(encodeValue(unpack(bytes.slice()))).toEqual(bytes)
      }),
      { numRuns: 500 },
    )
  })

  test('names that msgpackr or JavaScript treat specially are ordinary fields, in the order of their bytes', () => {
    const value = { toJSON: 1, constructor: 2, 9: 3, 10: 4 }
    expect([...encodeValue(value)]).toEqual(
      [0x84, text('10'), 4, text('9'), 3, text('constructor'), 2, text('toJSON'), 1].flat(),
    )
  })

  test('bytes are encoded as bytes, whatever their class', () => {
    class Tagged extends Uint8Array {
      toJSON(): string {
        return 'tagged'
      }
    }
    for (const bytes of [Buffer.from([7]), new Tagged([7])]) expect([...encodeValue(bytes)]).toEqual([0xc4, 1, 7])
  })

  test('the result is a plain Uint8Array, which pins no large buffer after a large value', () => {
    encodeValue('x'.repeat(250_000))
    const results = Array.from({ length: 600 }, () => encodeValue('y'.repeat(1000)))
    expect(results.at(-1)?.constructor).toBe(Uint8Array)
    expect(results.at(-1)?.buffer.byteLength).toBe(64 * 1024)
  })

  test('a long string keeps its byte order mark', () => {
    const marked = `\uFEFF${'x'.repeat(100)}`
    expect(decodeValue(encodeValue(marked))).toBe(marked)
  })

  test.each([
    [0, [0x00]],
    [127, [0x7f]],
    [128, [0xcc, 0x80]],
    [255, [0xcc, 0xff]],
    [256, [0xcd, 0x01, 0x00]],
    [65_536, [0xce, 0x00, 0x01, 0x00, 0x00]],
    [4_294_967_295, [0xce, 0xff, 0xff, 0xff, 0xff]],
    [4_294_967_296, [0xcb, 0x41, 0xf0, 0, 0, 0, 0, 0, 0]],
    [-1, [0xff]],
    [-32, [0xe0]],
    [-33, [0xd0, 0xdf]],
    [-129, [0xd1, 0xff, 0x7f]],
    [-32_769, [0xd2, 0xff, 0xff, 0x7f, 0xff]],
    [-2_147_483_649, [0xcb, 0xc1, 0xe0, 0, 0, 0, 0x20, 0, 0]],
    [0.5, [0xcb, 0x3f, 0xe0, 0, 0, 0, 0, 0, 0]],
    [null, [0xc0]],
    [false, [0xc2]],
    [true, [0xc3]],
    ['', [0xa0]],
    ['é', [0xa2, 0xc3, 0xa9]],
    [of(1, 2), [0xc4, 2, 1, 2]],
    [[], [0x90]],
    [{}, [0x80]],
  ])('%j takes its shortest form', (value, bytes) => {
    expect([...encodeValue(value)]).toEqual(bytes)
    expect(decodeValue(Uint8Array.from(bytes))).toStrictEqual(value)
  })

  test.each([
    ['non-minimal number', of(0xcc, 0x7f)],
    ['16 bits for 8', of(0xcd, 0, 0xff)],
    ['32 bits for 16', of(0xce, 0, 0, 0xff, 0xff)],
    ['a negative number that is longer than needed', of(0xd0, 0xff)],
    ['a positive number as a signed one', of(0xd0, 0x05)],
    ['a 64-bit integer', of(0xcf, 0, 0, 0, 1, 0, 0, 0, 0)],
    ['a 32-bit float', of(0xca, 0x3f, 0, 0, 0)],
    ['integer encoded as a float', of(0xcb, 0x3f, 0xf0, 0, 0, 0, 0, 0, 0)],
    ['-0', of(0xcb, 0x80, 0, 0, 0, 0, 0, 0, 0)],
    ['NaN', of(0xcb, 0x7f, 0xf8, 0, 0, 0, 0, 0, 0)],
    ['infinity', of(0xcb, 0x7f, 0xf0, 0, 0, 0, 0, 0, 0)],
    ['a long header for a short string', of(0xd9, 1, 0x61)],
    ['a long header for a short array', of(0xdc, 0, 1, 0xc0)],
    ['a long header for a short map', of(0xde, 0, 1, ...text('a'), 0xc0)],
    ['a long header for few bytes', of(0xc5, 0, 1, 7)],
    ['fields out of order', of(0x82, ...text('b'), 1, ...text('a'), 1)],
    ['a field twice', of(0x82, ...text('a'), 1, ...text('a'), 1)],
    ['a field name that is a number', of(0x81, 1, 1)],
    ['fields in the order of UTF-16', of(0x82, ...text('😀'), 1, ...text('\uffff'), 1)],
    ['an extension', of(0xd4, 1, 1)],
    ['a timestamp', of(0xd6, 0xff, 0, 0, 0, 0)],
    ['the unused byte', of(0xc1)],
    ['invalid UTF-8', of(0xa1, 0xff)],
    ['a lone surrogate in UTF-8', of(0xa3, 0xed, 0xa0, 0x80)],
    ['an overlong form of a slash', of(0xa2, 0xc0, 0xaf)],
    ['nothing', of()],
    ['bytes after the end', of(1, 1)],
    ['a truncated number', of(0xcd, 1)],
    ['a truncated string', of(0xa5, 0x61)],
  ])('%s is malformed', (_what, bytes) => {
    expect(codeOf(() => decodeValue(bytes))).toBe('malformed')
  })
})

function hasProto(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return false
  if (Object.hasOwn(value, '__proto__')) return true
  return Object.values(value).some(hasProto)
}

describe('[C4.14] equal JavaScript values have one form', () => {
  test('-0 is 0', () => {
    expect(encodeValue(-0)).toEqual(encodeValue(0))
    expect(encodeValue([{ a: -0 }])).toEqual(encodeValue([{ a: 0 }]))
  })

  test.each([[Number.NaN], [Infinity], [-Infinity], [{ a: [Number.NaN] }]])(
    '%j is rejected instead of becoming null',
    (value) => {
      expect(codeOf(() => encodeValue(value))).toBe('invalid_argument')
    },
  )

  test('undefined fields are left out, while undefined items, holes and a bare undefined are rejected', () => {
    expect(encodeValue({ a: undefined, b: 1 })).toEqual(encodeValue({ b: 1 }))
    // oxlint-disable-next-line no-sparse-arrays
    for (const value of [undefined, [undefined], [1, , 2]])
      expect(codeOf(() => encodeValue(value))).toBe('invalid_argument')
  })

  test('the order in which fields were set makes no difference, even for names that look like integers', () => {
    expect(encodeValue({ b: 1, 10: 2, 9: 3, a: 4 })).toEqual(encodeValue({ 9: 3, a: 4, 10: 2, b: 1 }))
    expect(Object.keys(decodeValue(encodeValue({ 9: 1, 10: 2 })) as object)).toEqual(['9', '10'])
    // Ordered by bytes, '10' comes before '9'.
    expect([...encodeValue({ 9: 1, 10: 2 })]).toEqual([0x82, ...text('10'), 2, ...text('9'), 1])
  })

  test('field names beyond the BMP are ordered by their UTF-8 bytes', () => {
    expect([...encodeValue({ '😀': 1, '\uffff': 2 })]).toEqual([0x82, ...text('\uffff'), 2, ...text('😀'), 1])
  })

  test('lone surrogates, which all encode to the same UTF-8, are rejected in values and in names', () => {
    for (const value of ['\ud800', 'a\udc00', ['\udfff'], { a: '\ud83d' }, { '\ud83d': 1 }]) {
      expect(codeOf(() => encodeValue(value))).toBe('invalid_argument')
    }
  })

  test('a byte order mark is kept', () => {
    expect(decodeValue(encodeValue('\ufeffa'))).toBe('\ufeffa')
  })

  test.each([[new Date(0)], [new Map()], [/a/], [() => 1], [Symbol('a')], [1n], [new Error('a')]])(
    'a value that is not JSON data is rejected: %s',
    (value) => {
      expect(codeOf(() => encodeValue({ field: value }))).toBe('invalid_argument')
    },
  )

  test('objects without a prototype are encoded like objects, and Buffers like byte strings', () => {
    expect(encodeValue(Object.assign(Object.create(null), { a: 1 }))).toEqual(encodeValue({ a: 1 }))
    expect(encodeValue(Buffer.from([1, 2]))).toEqual(encodeValue(of(1, 2)))
  })
})

describe('untrusted bytes', () => {
  test('random bytes either decode or throw malformed', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 64 }), (bytes) => {
        const code = codeOf(() => decodeValue(bytes))
        expect(code === undefined || code === 'malformed').toBe(true)
      }),
      { numRuns: 5000 },
    )
  })

  test('a truncated value is malformed at every length', () => {
    const bytes = encodeValue({ a: [1, 2.5, 'text', of(1, 2, 3), null], b: { c: -70_000 } })
    for (let length = 0; length < bytes.length; length++) {
      expect(codeOf(() => decodeValue(bytes.subarray(0, length)))).toBe('malformed')
    }
  })

  test('extreme nesting is rejected before it overflows the stack', () => {
    for (const head of [0x91, 0x81]) {
      const bomb = new Uint8Array(1_000_000).fill(head)
      expect(codeOf(() => decodeValue(bomb))).toBe('malformed')
    }
  })

  test('writer and reader have the same depth limit', () => {
    const nested = (depth: number): unknown => (depth === 0 ? 1 : [nested(depth - 1)])
    const deepest = encodeValue(nested(limits.valueDepth))
    expect(encodeValue(decodeValue(deepest))).toEqual(deepest)
    expect(codeOf(() => encodeValue(nested(limits.valueDepth + 1)))).toBe('too_large')
    expect(codeOf(() => decodeValue(of(0x91, ...deepest)))).toBe('malformed')
    const cycle: unknown[] = []
    cycle.push(cycle)
    expect(codeOf(() => encodeValue(cycle))).toBe('too_large')
  })

  test.each([
    ['array', of(0xdd, 0xff, 0xff, 0xff, 0xff)],
    ['map', of(0xdf, 0xff, 0xff, 0xff, 0xff)],
    ['string', of(0xdb, 0xff, 0xff, 0xff, 0xff)],
    ['byte string', of(0xc6, 0xff, 0xff, 0xff, 0xff)],
    ['map that its bytes pay for by half', of(0x83, 0xa0, 0xc0, 0xa1)],
  ])('a huge %s is rejected before anything is allocated', (_kind, bytes) => {
    expect(codeOf(() => decodeValue(bytes))).toBe('malformed')
  })

  test('__proto__ is rejected in values, and becomes an own property when a peer sends it', () => {
    const poisoned = JSON.parse('{"__proto__": {"polluted": true}}') as unknown
    expect(codeOf(() => encodeValue(poisoned))).toBe('invalid_argument')
    const decoded = decodeValue(of(0x81, ...text('__proto__'), 0x81, ...text('polluted'), 0xc3)) as object
    expect(Object.getPrototypeOf(decoded)).toBe(Object.prototype)
    expect(Object.hasOwn(decoded, '__proto__')).toBe(true)
    expect(({} as Record<string, unknown>)['polluted']).toBeUndefined()
  })
})

describe('the writer', () => {
  test('never overwrites a piece that it returned', async () => {
    await fc.assert(
      fc.property(fc.array(anyValue, { maxLength: 30 }), (values) => {
        const writer = new Writer(64)
        const pieces = values.map((value) => {
          writer.begin()
          writer.raw(encodeValue(value))
          return writer.finish()
        })
        for (const [at, piece] of pieces.entries()) expect(piece).toEqual(encodeValue(values[at]))
      }),
    )
  })

  test('an unfinished piece leaves no trace', () => {
    const writer = new Writer(64)
    writer.begin()
    writer.array(2)
    expect(codeOf(() => writer.number(Number.NaN))).toBe('invalid_argument')
    writer.begin()
    writer.raw(encodeValue('next'))
    expect([...writer.finish()]).toEqual(text('next'))
  })

  test('strings use the right header at every length', () => {
    for (const length of [31, 32, 33, 85, 255, 256, 21_845, 65_535, 65_536]) {
      for (const unit of ['a', 'é', '\uffff']) {
        const input = unit.repeat(length)
        expect(decodeValue(encodeValue(input))).toBe(input)
      }
    }
  })
})

describe('the reader', () => {
  test('reads consecutive values', () => {
    const writer = new Writer()
    writer.begin()
    for (const value of [1, 'a', [true], null]) writer.raw(encodeValue(value))
    const reader = new Reader(writer.finish())
    expect(reader.uint()).toBe(1)
    expect(reader.string()).toBe('a')
    expect([...reader.raw()]).toEqual([0x91, 0xc3])
    expect(reader.nil()).toBe(true)
    expect(reader.done).toBe(true)
    reader.finish()
    expect(codeOf(() => reader.byte())).toBe('malformed')
  })

  test('accepts only integers within the range', () => {
    for (const [value, max] of [
      [-1, 10],
      [11, 10],
      [0.5, 10],
      [2 ** 53, undefined],
    ] as const) {
      expect(codeOf(() => new Reader(encodeValue(value)).uint(max))).toBe('malformed')
    }
    expect(new Reader(encodeValue(2 ** 53 - 1)).uint()).toBe(2 ** 53 - 1)
  })

  test('does not read beyond its part of the bytes', () => {
    const bytes = of(0xc0, ...text('ab'), 0xc0)
    expect(codeOf(() => new Reader(bytes, 1, 3).string())).toBe('malformed')
    expect(new Reader(bytes, 1, 4).string()).toBe('ab')
  })
})

test('integers below 128 and short strings keep their order when encoded', () => {
  expect(compareBytes(encodeValue(1), encodeValue(2))).toBeLessThan(0)
  expect(compareBytes(encodeValue('a'), encodeValue('b'))).toBeLessThan(0)
})

test('skipValue ends where reading the value ends', async () => {
  await fc.assert(
    fc.property(anyValue, (value) => {
      const bytes = Uint8Array.of(1, ...encodeValue(value), 2)
      expect(skipValue(bytes, 1)).toBe(bytes.length - 1)
    }),
  )
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 32 }), (bytes) => {
      const code = codeOf(() => skipValue(bytes, 0))
      expect(code === undefined || code === 'malformed').toBe(true)
    }),
    { numRuns: 2000 },
  )
})

test('skip accepts the same values as reading, and ends at the same position', async () => {
  const endOf = (read: (reader: Reader) => unknown, bytes: Uint8Array): unknown => {
    const reader = new Reader(bytes)
    return codeOf(() => read(reader)) ?? reader.at
  }
  const check = (bytes: Uint8Array): void =>
    expect(endOf((reader) => reader.skip(), bytes)).toBe(endOf((reader) => reader.value(), bytes))
  await fc.assert(
    fc.property(anyValue, fc.nat(), fc.nat(255), (value, place, byte) => {
      const bytes = encodeValue(value).slice()
      check(bytes)
      bytes[place % bytes.length] = byte
      check(bytes)
    }),
    { numRuns: 5000 },
  )
  const deep = (depth: number, inmost: number[]): Uint8Array => of(...Array<number>(depth).fill(0x91), ...inmost)
  for (const depth of [limits.valueDepth - 1, limits.valueDepth]) {
    for (const inmost of [[0x90], [0x80], [0xc4, 0], [0xa0], [1]]) check(deep(depth, inmost))
  }
  // Fields that are out of order, and a duplicate field.
  for (const names of ['ba', 'aa', 'ab']) check(of(0x82, 0xa1, names.charCodeAt(0), 1, 0xa1, names.charCodeAt(1), 1))
})
