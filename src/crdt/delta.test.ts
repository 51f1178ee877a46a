import { unpack } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import { toHex } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { pathOf } from './cell-model-and-merge.ts'
import { advanceChain, decodeDelta, encodeDelta, extendsChain, chainHashWords, startChain } from './delta.ts'
import type { CellWrite, Delta } from './delta.ts'
import { originToBytes, originId } from './version-vector.ts'
import { fc } from '../../test/support/fast-check.ts'
import { sized } from '../../test/support/random-runs.ts'

const [a, b] = [originId('a'.repeat(32)), originId('b'.repeat(32))]

const delta: Delta = {
  origin: a,
  seq: 9,
  time: 3_686_400_000_000_001,
  prevHashHigh: 0x1020304,
  prevHashLow: -0x5060708,
  context: [{ origin: b, seq: 3 }],
  agent: 'agent-7',
  reason: 'because',
  clears: [{ key: 'gone', type: 0, keep: [{ origin: b, seq: 2 }] }],
  writes: [
    {
      key: 'k',
      type: 2,
      path: pathOf(['x']),
      value: encodeValue('v'),
      expires: 0,
      supersedes: [{ origin: a, seq: 8 }],
    },
    { key: 'k', type: 2, path: pathOf(['y']), value: undefined, expires: 0, supersedes: [{ origin: b, seq: 1 }] },
    { key: 'l', type: 1, path: '\xc0', value: encodeValue(1), expires: 99, supersedes: [] },
  ],
}

/** The same parts that `encodeDelta` writes, put together by hand so that they can be wrong. */
function parts(change: (writer: Writer) => void): Uint8Array {
  const writer = new Writer()
  writer.begin()
  writer.array(8)
  writer.number(5)
  writer.bin(new Uint8Array(8))
  writer.array(0)
  writer.array(0)
  writer.string('agent')
  writer.nil()
  writer.array(0)
  change(writer)
  return writer.finish()
}

function malformed(bytes: Uint8Array): string {
  try {
    decodeDelta(a, 9, bytes)
    return 'taken'
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    return error.code
  }
}

describe('a delta', () => {
  test('is decoded unchanged, and msgpackr can read its bytes', () => {
    const bytes = encodeDelta(delta)
    expect(decodeDelta(a, 9, bytes)).toEqual(delta)
    expect(toHex(encodeDelta(decodeDelta(a, 9, bytes)))).toBe(toHex(bytes))
    const read = unpack(bytes) as unknown[]
    expect(read).toHaveLength(8)
    expect(read[4]).toBe('agent-7')
  })

  test('has one encoding: changed bytes are malformed or are the encoding of another delta', async () => {
    const samples = [delta, { ...delta, context: [], clears: [], reason: undefined }].map((each) =>
      encodeDelta(each).slice(),
    )
    let taken = 0
    await fc.assert(
      fc.property(fc.constantFrom(...samples), fc.nat(), fc.nat(255), fc.nat(3), (sample, place, byte, extra) => {
        const bytes = sample.slice()
        bytes[place % bytes.length] = byte
        // Two changes together reach more cases than one.
        if (extra > 0) bytes[(place * 7 + extra) % bytes.length] = extra
        try {
          const decoded = decodeDelta(a, 9, bytes)
          expect(toHex(encodeDelta(decoded))).toBe(toHex(bytes))
          taken++
        } catch (error) {
          expect(error).toBeInstanceOf(SkeinError)
        }
      }),
      { numRuns: sized(1500, 5000) },
    )
    expect(taken).toBeGreaterThan(sized(10, 50))
  })

  test('is malformed if it writes one cell twice', () => {
    const twice = parts((writer) => {
      writer.array(10)
      for (const value of [1, 2]) {
        if (value === 1) writer.string('k')
        else writer.nil()
        writer.number(4 * 1 + 1)
        writer.nil()
        writer.number(value)
        writer.nil()
      }
    })
    expect(malformed(twice)).toBe('malformed')
  })

  test('is malformed if it exceeds the size limit, because it could not be passed on', () => {
    const ofLength = (length: number): Uint8Array => {
      const [write] = delta.writes
      return encodeDelta({ ...delta, writes: [{ ...(write as CellWrite), value: encodeValue('x'.repeat(length)) }] })
    }
    const around = ofLength(900_000).length - 900_000
    expect(malformed(ofLength(limits.deltaBytes - around))).toBe('taken')
    expect(malformed(ofLength(limits.deltaBytes - around + 1))).toBe('malformed')
  })

  test('is malformed if it clears an entry or a type of it twice', () => {
    const clearing = (...types: readonly number[]): string =>
      malformed(encodeDelta({ ...delta, clears: types.map((type) => ({ key: 'gone', type, keep: [] })) }))
    expect(clearing(0, 1, 2)).toBe('taken')
    expect(clearing(0, 0)).toBe('malformed')
    expect(clearing(1, 2, 1)).toBe('malformed')
  })

  test('is malformed if a write does nothing, supersedes itself or has no type', () => {
    const write = (head: number, tail: (writer: Writer) => void, items: number): Uint8Array =>
      parts((writer) => {
        writer.array(items)
        writer.string('k')
        writer.number(head)
        writer.nil()
        tail(writer)
      })
    expect(malformed(write(5, (writer) => (writer.number(1), writer.nil()), 5))).toBe('taken')
    expect(malformed(write(4, (writer) => writer.nil(), 4))).toBe('malformed')
    expect(malformed(write(4, (writer) => writer.number(0), 4))).toBe('malformed')
    expect(malformed(write(4, (writer) => writer.number(9), 4))).toBe('malformed')
    expect(malformed(write(4, (writer) => writer.array(0), 4))).toBe('malformed')
    expect(malformed(write(1, (writer) => (writer.number(1), writer.nil()), 5))).toBe('malformed')
  })

  test('with random or corrupt bytes is decoded or malformed, and raises no other error', async () => {
    const good = encodeDelta(delta)
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 80 }), (bytes) => ['taken', 'malformed'].includes(malformed(bytes))),
      { numRuns: 3000 },
    )
    await fc.assert(
      fc.property(fc.nat(good.length - 1), fc.integer({ min: 1, max: 255 }), fc.nat(good.length), (at, flip, cut) => {
        const bytes = good.slice(0, cut === 0 ? good.length : cut)
        if (at < bytes.length) bytes[at] = (bytes[at] as number) ^ flip
        return ['taken', 'malformed'].includes(malformed(bytes))
      }),
      { numRuns: 5000 },
    )
  })
})

describe('the chain', () => {
  test('links each delta to all before it, and to its space, generation and origin', () => {
    const chains = [startChain('s', 1, a), startChain('t', 1, a), startChain('s', 2, a), startChain('s', 1, b)]
    expect(new Set(chains.map(String)).size).toBe(4)
    const [chain] = chains as [Uint32Array]
    const link = chainHashWords(chain)
    expect(extendsChain({ ...delta, ...link }, chain)).toBe(true)
    advanceChain(chain, encodeDelta({ ...delta, ...link }))
    expect(extendsChain({ ...delta, ...link }, chain)).toBe(false)
  })
})

test('the bytes of each origin in a large space are computed once', () => {
  const origins = Array.from({ length: 10_000 }, (_, at) => originId(at.toString(16).padStart(32, 'e')))
  const encoded = origins.map((origin) => originToBytes(origin))
  expect(origins.filter((origin, at) => originToBytes(origin) !== encoded[at])).toEqual([])
})
