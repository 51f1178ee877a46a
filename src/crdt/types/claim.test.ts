import { describe, expect, test } from 'vitest'
import { rootPath } from '../cell-model-and-merge.ts'
import { claim, type ClaimState } from './claim.ts'
import { Writer, meet } from '../../../test/support/crdt/types/writers.test-model.ts'

const writers = (): [Writer<ClaimState>, Writer<ClaimState>] => [new Writer(claim, 1), new Writer(claim, 2)]
const free = (fence: number): ClaimState => ({ holder: null, fence, until: 0 })

test('forget removes a claim with its fence, unless an agent holds it', () => {
  const [a, b] = writers()
  a.do('acquire', { ttlMs: 500 })
  meet(a, b)
  expect(b.rejection('forget', {})).toBe('claim_held')
  a.do('release', { fence: 1 })
  a.do('forget', {})
  meet(a, b)
  for (const writer of [a, b]) expect(writer.value).toEqual(free(0))
  expect(a.do('forget', {})).toBeUndefined()
  // A claim that was acquired concurrently is kept.
  a.do('acquire', { ttlMs: 5 })
  meet(a, b)
  a.nowMs = b.nowMs = 2000
  b.do('acquire', { ttlMs: 500 })
  a.do('forget', {})
  meet(a, b)
  expect(a.value).toEqual({ holder: 'agent 2', fence: 2, until: 2500 })
})

test('check is rejected unless the agent holds the claim under that fence, and it has not expired', () => {
  const [a, b] = writers()
  expect(a.rejection('check', { fence: 1 })).toBe('stale_fence')
  a.do('acquire', { ttlMs: 500 })
  meet(a, b)
  expect(a.do('check', { fence: 1 })).toBeUndefined()
  expect(a.rejection('check', { fence: 2 })).toBe('stale_fence')
  expect(b.rejection('check', { fence: 1 })).toBe('stale_fence')
  a.nowMs = 1501
  expect(() => a.do('check', { fence: 1 })).toThrow('fence 1 has expired')
  a.do('renew', { fence: 1, ttlMs: 500 })
  expect(a.do('check', { fence: 1 })).toBeUndefined()
  a.do('release', { fence: 1 })
  expect(a.rejection('check', { fence: 1 })).toBe('stale_fence')
})

describe('acquire', () => {
  test('the first claim has fence 1', () => {
    const [a] = writers()
    expect(a.value).toEqual(free(0))
    expect(a.answer('acquire', { ttlMs: 500 })).toEqual({ holder: 'agent 1', fence: 1, until: 1500 })
    expect(a.value).toEqual({ holder: 'agent 1', fence: 1, until: 1500 })
  })

  test('is rejected while another holds the claim, and names the holder', () => {
    const [a, b] = writers()
    a.do('acquire', { ttlMs: 500 })
    meet(a, b)
    expect(() => b.do('acquire', { ttlMs: 500 })).toThrow(
      expect.objectContaining({ code: 'claim_held', details: { holder: 'agent 1', fence: 1, until: 1500 } }),
    )
    // The claim is held until the end of its last millisecond.
    b.nowMs = 1500
    expect(b.rejection('acquire', { ttlMs: 500 })).toBe('claim_held')
    b.nowMs = 1501
    expect(b.answer('acquire', { ttlMs: 500 })).toEqual({ holder: 'agent 2', fence: 2, until: 2001 })
    meet(a, b)
    expect(a.value.holder).toBe('agent 2')
  })

  test('succeeds once the claim was seen unchanged for its duration, even if `until` is far ahead', () => {
    const [a, b] = writers()
    a.nowMs = 3_600_000
    a.do('acquire', { ttlMs: 500 })
    meet(a, b)
    b.unchangedMs = 400
    expect(() => b.do('acquire', { ttlMs: 500 })).toThrow(
      expect.objectContaining({ code: 'claim_held', details: { holder: 'agent 1', fence: 1, until: b.nowMs + 100 } }),
    )
    b.unchangedMs = 501
    expect(b.answer('acquire', { ttlMs: 500 })).toEqual({ holder: 'agent 2', fence: 2, until: 1500 })
  })

  test('relies on the wall clock only if the writer stored no duration, as in version 0.1', () => {
    const [a] = writers()
    a.forge([[rootPath, { fence: 7, owner: 'old', until: 2000 }]])
    a.unchangedMs = 86_400_000
    expect(a.rejection('acquire', { ttlMs: 500 })).toBe('claim_held')
    a.nowMs = 2001
    expect(a.answer('acquire', { ttlMs: 500 })).toMatchObject({ fence: 8 })
  })

  test.each([
    [500, 'less than a second'],
    [1_000, 'another 1 s'],
    [90_000, 'another 90 s'],
    [210_000, 'another 4 min'],
    [2 * 3_600_000, 'another 2 h'],
    [30 * 86_400_000, 'another 30 d'],
  ])('the rejection states how long the claim is held: %i ms', (ttlMs, words) => {
    const [a, b] = writers()
    a.do('acquire', { ttlMs })
    meet(a, b)
    expect(() => b.do('acquire', { ttlMs })).toThrow(new RegExp(`held by agent 1 for ${words}$`))
  })

  test('is rejected under the name of the holder too, and takes a new fence if the claim has expired', () => {
    const [a] = writers()
    a.do('acquire', { ttlMs: 500 })
    a.nowMs = 1100
    expect(a.rejection('acquire', { ttlMs: 500 })).toBe('claim_held')
    a.nowMs = 1601
    expect(a.answer('acquire', { ttlMs: 500 })).toEqual({ holder: 'agent 1', fence: 2, until: 2101 })
  })

  test('accepts an explicit owner', () => {
    const [a] = writers()
    a.do('acquire', { ttlMs: 500, owner: 'job 7' })
    expect(a.value.holder).toBe('job 7')
    expect(a.rejection('acquire', { ttlMs: 500 })).toBe('claim_held')
    expect(a.rejection('renew', { fence: 1, ttlMs: 500 })).toBe('stale_fence')
    expect(a.rejection('renew', { fence: 1, ttlMs: 500, owner: 'job 7' })).toBeUndefined()
    expect(a.rejection('release', { fence: 1 })).toBe('stale_fence')
    expect(a.rejection('release', { fence: 1, owner: 'job 7' })).toBeUndefined()
  })
})

describe('renew and release', () => {
  test('require the fence of the current claim', () => {
    const [a, b] = writers()
    expect(a.rejection('renew', { fence: 1, ttlMs: 5 })).toBe('stale_fence')
    expect(a.rejection('release', { fence: 1 })).toBe('stale_fence')
    a.do('acquire', { ttlMs: 500 })
    meet(a, b)
    for (const [writer, fence] of [
      [a, 2],
      [b, 1],
    ] as const) {
      expect(writer.rejection('renew', { fence, ttlMs: 5 })).toBe('stale_fence')
      expect(writer.rejection('release', { fence })).toBe('stale_fence')
    }
    expect(a.answer('renew', { fence: 1, ttlMs: 5 })).toEqual({ holder: 'agent 1', fence: 1, until: 1005 })
  })

  test('an expired claim can be renewed as long as no other agent has acquired it', () => {
    const [a] = writers()
    a.do('acquire', { ttlMs: 1 })
    a.nowMs = 90_000
    expect(a.answer('renew', { fence: 1, ttlMs: 1 })).toEqual({ holder: 'agent 1', fence: 1, until: 90_001 })
  })

  test('a release keeps the fence, and a second release writes nothing', () => {
    const [a, b] = writers()
    a.do('acquire', { ttlMs: 500 })
    a.do('release', { fence: 1 })
    expect(a.value).toEqual(free(1))
    expect(a.do('release', { fence: 1 })).toBeUndefined()
    expect(a.rejection('renew', { fence: 1, ttlMs: 5 })).toBe('stale_fence')
    meet(a, b)
    expect(b.answer('acquire', { ttlMs: 1 })).toEqual({ holder: 'agent 2', fence: 2, until: 1001 })
  })

  test('deleting the entry forces a release and keeps the fence', () => {
    const [a, b] = writers()
    a.do('acquire', { ttlMs: 500 })
    meet(a, b)
    expect(b.delete()).toBeDefined()
    expect(b.delete()).toBeUndefined()
    meet(a, b)
    expect(a.value).toEqual(free(1))
    expect(a.rejection('renew', { fence: 1, ttlMs: 5 })).toBe('stale_fence')
    expect(a.answer('acquire', { ttlMs: 1 })).toEqual({ holder: 'agent 1', fence: 2, until: 1001 })
  })
})

describe('a double claim', () => {
  const doubled = (): [Writer<ClaimState>, Writer<ClaimState>] => {
    const [a, b] = writers()
    a.do('acquire', { ttlMs: 500 })
    b.do('acquire', { ttlMs: 700 })
    meet(a, b)
    return [a, b]
  }

  test('is shown as concurrent, with the same holder on all replicas', () => {
    const [a] = doubled()
    expect(a.value).toEqual({ holder: 'agent 2', fence: 1, until: 1700 })
    expect(a.reading.concurrent).toEqual([
      expect.objectContaining({ agent: 'agent 1', value: { holder: 'agent 1', fence: 1, until: 1500 } }),
    ])
  })

  test('makes the next renewal of the losing side fail', () => {
    const [a, b] = doubled()
    expect(a.rejection('renew', { fence: 1, ttlMs: 5 })).toBe('stale_fence')
    expect(b.rejection('renew', { fence: 1, ttlMs: 5 })).toBeUndefined()
    expect(b.lost).toEqual([])
  })

  test('under one name leaves the fence valid only at the node of the winner, also after a renewal', () => {
    const [a, b] = writers()
    const args = { fence: 1, owner: 'crawler' }
    for (const writer of [a, b]) writer.do('acquire', { ttlMs: 500, owner: 'crawler' })
    for (const ttlMs of [600, 700]) {
      meet(a, b)
      expect(a.rejection('renew', { ...args, ttlMs })).toBe('stale_fence')
      for (const operation of ['check', 'release']) expect(a.rejection(operation, args)).toBe('stale_fence')
      b.do('check', args)
      b.do('renew', { ...args, ttlMs })
    }
    b.do('release', args)
    expect(b.value).toEqual(free(1))
  })

  test('is not what one holder leaves by renewing at two nodes', () => {
    const [a, b] = writers()
    const args = { fence: 1, owner: 'agent 1' }
    a.do('acquire', { ttlMs: 500 })
    meet(a, b)
    for (const writer of [a, b]) writer.do('renew', { ...args, ttlMs: 600 })
    meet(a, b)
    for (const writer of [a, b]) expect(writer.rejection('check', args)).toBeUndefined()
  })

  test('is won by the higher fence, even over a higher origin', () => {
    const [a, b] = writers()
    b.do('acquire', { ttlMs: 1 })
    meet(a, b)
    b.do('renew', { fence: 1, ttlMs: 5000 })
    a.nowMs = 2000
    a.do('acquire', { ttlMs: 5 })
    meet(a, b)
    expect(b.value).toMatchObject({ holder: 'agent 1', fence: 2 })
    expect(b.lost).toEqual([{ holder: 'agent 2', fence: 1, until: 6000 }])
    a.do('release', { fence: 2 })
    expect(a.value).toEqual(free(2))
  })
})

test('durations are whole milliseconds from 1, and names are not empty', () => {
  const [a] = writers()
  for (const ttlMs of [undefined, 0, -1, 1.5, Number.NaN, Infinity, 2 ** 53 - 1]) {
    expect(a.rejection('acquire', { ttlMs })).toBe('invalid_argument')
  }
  expect(a.rejection('acquire', { ttlMs: 1, owner: '' })).toBe('invalid_argument')
  expect(a.rejection('renew', { ttlMs: 1 })).toBe('invalid_argument')
  expect(a.rejection('release', { fence: 0 })).toBe('invalid_argument')
})

test('invalid cells hold no claim and are overwritten, and a fence at the end of the safe integers is rejected', () => {
  for (const value of [
    1,
    null,
    [],
    {},
    { fence: 0.5, owner: 'x', until: 1 },
    { fence: 9, owner: 1, until: 1 },
    { fence: 9, owner: 'x', until: -1 },
  ]) {
    const [a] = writers()
    a.forge([[rootPath, value]])
    expect(a.value).toEqual(free(0))
    expect(a.answer('acquire', { ttlMs: 1 })).toEqual({ holder: 'agent 1', fence: 1, until: 1001 })
    expect(a.cells.get(rootPath)).toHaveLength(1)
  }
  const [a, b] = writers()
  a.forge([[rootPath, { fence: Number.MAX_SAFE_INTEGER, owner: null, until: 0 }]])
  expect(a.rejection('acquire', { ttlMs: 1 })).toBe('out_of_range')
  b.forge([[rootPath, 'nonsense']])
  b.delete()
  expect(b.cells.empty).toBe(true)
})
