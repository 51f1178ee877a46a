import { expect, test } from 'vitest'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { encodeDelta, type Delta } from '../crdt/delta.ts'
import { originId, type Dot, type OriginId, type Vector } from '../crdt/version-vector.ts'
import { Ranks } from '../replica/log/origin-order.ts'
import { encodeCompactDelta, isCompactDelta, expandCompactDelta } from './compact-delta.ts'
import { fc } from '../../test/support/fast-check.ts'

const origins = Array.from({ length: 40 }, (_, at) => originId(`${(at * 7919).toString(16).padStart(31, '0')}a`))
const [writer = originId(''), ...others] = origins

function deltaOf(context: readonly Dot[], supersedes: readonly Dot[], seq: number = 7): Delta {
  const value = encodeValue({ status: 'doing', owner: 'agent-7' })
  const writes = [{ key: 't-42', type: 2, path: '\x01a', value, expires: 0, supersedes }]
  return {
    origin: writer,
    seq,
    time: 3e15,
    prevHashHigh: -5,
    prevHashLow: 9,
    context,
    agent: 'a',
    reason: 'why',
    clears: [],
    writes,
  }
}

function ranksOf(known: Iterable<OriginId>): Ranks {
  return new Ranks(new Map([...known].map((origin) => [origin, 1])))
}

function compactly(delta: Delta): Uint8Array {
  return encodeCompactDelta(delta, encodeDelta(delta), ranksOf(origins)) as Uint8Array
}

const dots = fc
  .uniqueArray(fc.record({ origin: fc.constantFrom(...others), seq: fc.integer({ min: 1, max: 2 ** 40 }) }), {
    selector: ({ origin }) => origin,
  })
  .map((some) => [...some])

test('[P8] the compact encoding restores the exact delta, even if the receiver does not know the writer yet', async () => {
  const far = fc.integer({ min: -32_000, max: 32_000 })
  await fc.assert(
    fc.property(dots, dots, far, fc.boolean(), (context, supersedes, behind, isNew) => {
      const delta = deltaOf(context, supersedes)
      const body = encodeDelta(delta)
      const compact = compactly(delta)
      const vector: Vector = new Map(context.map(({ origin, seq }) => [origin, Math.max(0, seq + behind)]))
      expect(isCompactDelta(compact)).toBe(true)
      expect(isCompactDelta(body)).toBe(false)
      expect(expandCompactDelta(compact, writer, ranksOf(isNew ? others : origins), vector)).toEqual(body)
    }),
  )
})

test('[P8] a receiver that knows other origins or is far behind cannot read the compact encoding', () => {
  const context = others.slice(5, 20).map((origin) => ({ origin, seq: 100_000 }))
  const compact = compactly(deltaOf(context, []))
  const vector: Vector = new Map(context.map(({ origin, seq }) => [origin, seq]))
  expect(expandCompactDelta(compact, writer, ranksOf(origins), vector)).toBeDefined()
  expect(expandCompactDelta(compact, writer, ranksOf(others.slice(1)), vector)).toBeUndefined()
  expect(expandCompactDelta(compact, writer, ranksOf(origins.slice(0, 8)), vector)).toBeUndefined()
  expect(expandCompactDelta(compact, writer, ranksOf(origins), new Map())).toBeUndefined()
})

test('[P2] a corrupt compact encoding is never read as another delta', async () => {
  const context = others.slice(0, 9).map((origin) => ({ origin, seq: 3 }))
  const delta = deltaOf(context, [])
  const body = encodeDelta(delta)
  const compact = compactly(delta)
  const edits = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 3 })
  const read = (bytes: Uint8Array): unknown => {
    try {
      return expandCompactDelta(bytes, writer, ranksOf(origins), new Map())
    } catch (error) {
      expect(error).toMatchObject({ code: 'malformed' })
      return undefined
    }
  }
  await fc.assert(
    fc.property(edits, fc.nat(compact.length), (changes, length) => {
      const changed = compact.slice()
      for (const [at, byte] of changes) changed[1 + (at % (changed.length - 1))] = byte
      const got = read(changed)
      if (got !== undefined) expect(got).toEqual(body)
      if (length < compact.length) expect(read(compact.subarray(0, Math.max(1, length)))).toBeUndefined()
    }),
    { numRuns: 3000 },
  )
})

test('[P8] among 32 alternating writers, a dot takes about 3 bytes instead of 20', () => {
  const context = others.slice(0, 31).map((origin) => ({ origin, seq: 90 }))
  const plain = encodeDelta(deltaOf([], [])).length
  const delta = deltaOf(context, [])
  expect([encodeDelta(delta).length - plain, compactly(delta).length - plain]).toMatchInlineSnapshot(`
    [
      624,
      101,
    ]
  `)
})
