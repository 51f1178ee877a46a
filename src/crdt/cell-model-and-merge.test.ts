import { expect, test } from 'vitest'
import { hasDot } from './cell-model-and-merge.ts'
import { originId, type Dot } from './version-vector.ts'

test('a long list of dots is indexed once for many searches, and may grow', () => {
  const [a, b] = [originId('a'.repeat(32)), originId('b'.repeat(32))]
  let reads = 0
  const at = (seq: number): Dot => ({
    origin: a,
    get seq() {
      reads++
      return seq
    },
  })
  const dots = Array.from({ length: 1000 }, (_, i) => at(i + 1))
  for (let seq = 1; seq <= 1000; seq++) {
    expect(hasDot(dots, { origin: a, seq })).toBe(true)
    expect(hasDot(dots, { origin: b, seq })).toBe(false)
  }
  expect(reads).toBe(1000)
  expect(hasDot(dots, { origin: a, seq: 1001 })).toBe(false)
  dots.push(at(1001))
  expect(hasDot(dots, { origin: a, seq: 1001 })).toBe(true)
})
