import { expect, test } from 'vitest'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { encodeDelta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { deletionOf } from '../rules/delta-edits.ts'
import { declareRules } from '../rule-set.ts'
import { DeltaWindow } from './delta-window.ts'
import type { SpaceView } from '../rules/space-view.ts'

const origins = ['a', 'b'].map((letter) => letter.repeat(16) as OriginId)
const [mine, theirs] = origins as [OriginId, OriginId]
const { rules } = declareRules([
  { rule: 'field' },
  { rule: 'delete' },
  { rule: 'types' },
  { rule: 'stale', field: 'basedOn' },
  { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] },
])

/** Fake logs in which every delta writes to a different entry. */
class Logs {
  reads = 0
  readonly #heads = new Map<OriginId, number>()
  readonly window = new DeltaWindow(this as unknown as SpaceView, rules)

  write(origin: OriginId, count: number): void {
    this.#heads.set(origin, this.head(origin) + count)
  }

  head(origin: OriginId): number {
    return this.#heads.get(origin) ?? 0
  }

  floor(): number {
    return 1
  }

  body({ origin, seq }: Dot): Uint8Array {
    this.reads++
    const value = encodeValue('done')
    const write = { key: keyOf({ origin, seq }), type: record.id, path: pathOf(['status']), value }
    return encodeDelta({
      origin,
      seq,
      time: seq,
      prevHashHigh: 0,
      prevHashLow: 0,
      context: [],
      agent: 'agent',
      reason: undefined,
      clears: [],
      writes: [{ ...write, expires: 0, supersedes: [] }],
    })
  }

  has(dot: Dot): boolean {
    const touch = { ...deletionOf(keyOf(dot), register.id, ''), note: 'based on' }
    return rules.every(({ kind }, at) => {
      const bucket = kind.name === 'field' ? `${keyOf(dot)}\u0000status` : keyOf(dot)
      return this.window.unseen(at, { ...touch, bucket }, () => false).length === 1
    })
  }
}

function keyOf({ origin, seq }: Dot): string {
  return `${origin[0] as string}-${seq}`
}

test('the window holds 50,000 writes and does not reread them for each new one', () => {
  const logs = new Logs()
  logs.write(mine, 50_000)
  for (let round = 0; round < 50; round++) {
    logs.write(mine, 1)
    logs.window.cover([[mine, 1]])
  }
  expect(logs.reads).toBeLessThan(3 * logs.head(mine))
  expect(logs.has({ origin: mine, seq: 1 })).toBe(true)
  expect(logs.has({ origin: mine, seq: 50_050 })).toBe(true)
})

test('a delta is compared with every origin that its writer had not seen', () => {
  const logs = new Logs()
  for (const origin of origins) logs.write(origin, 30_000)
  logs.window.cover([
    [mine, 1],
    [theirs, 1],
  ])
  for (const origin of origins) for (const seq of [1, 30_000]) expect(logs.has({ origin, seq })).toBe(true)
  expect(logs.window.missed).toBe(0)
})

test('the window drops deltas that all writers have seen', () => {
  const logs = new Logs()
  for (let seen = 0; seen < 20_000; seen += 100) {
    logs.write(mine, 100)
    logs.window.cover([[mine, seen + 1]])
    expect(logs.has({ origin: mine, seq: seen + 1 })).toBe(true)
  }
  expect(logs.has({ origin: mine, seq: 1 })).toBe(false)
  expect(logs.reads).toBeLessThan(3 * logs.head(mine))
})
