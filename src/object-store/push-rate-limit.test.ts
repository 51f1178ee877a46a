import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import { changePace, claimPace, mayPush, joinPace, nextPushMs, type Pace } from './push-rate-limit.ts'

/** Members that always have something to push, with a remote that answers after this long. Returns the times of all pushes, also of rejected ones. */
function pushesOf(seed: number, names: readonly string[], pace: Pace): readonly number[] {
  const random = prng(seed)
  const latencyMs = (): number => 200 + random.below(700)
  const tried: number[] = []
  let pushes: readonly number[] = []
  const due = new Map(names.map((name) => [name, nextPushMs(names, name, random.below(60_000))]))
  for (;;) {
    const [name, turnMs] = [...due].toSorted((a, b) => a[1] - b[1])[0] as [string, number]
    if (turnMs > 3_600_000) return tried
    due.set(name, nextPushMs(names, name, turnMs + 10))
    const lookedMs = turnMs + latencyMs()
    if (!mayPush(pushes, pace, lookedMs)) continue
    tried.push(lookedMs)
    pushes = [...pushes, lookedMs].slice(-joinPace.maxPushes)
  }
}

test.each([1, 2, 3])('ten members together keep to the limit of pushes: seed %i', (seed) => {
  const names = Array.from({ length: 10 }, (_, at) => `member-${at}`)
  for (const [pace, limit] of [
    [joinPace, 6],
    [claimPace, 4],
    [changePace, 2],
  ] as const) {
    const tried = pushesOf(seed, names, pace)
    expect(tried.length).toBeGreaterThan(60)
    const max = Math.max(...tried.map((atMs) => tried.filter((other) => other >= atMs && other < atMs + 60_000).length))
    expect(max).toBeLessThanOrEqual(limit)
  }
})

test('each member has its own time slot', () => {
  const names = ['c', 'a', 'b']
  const turns = [...names, 'new', 'newer'].map((name) => nextPushMs(names, name, 8_001) - 8_001)
  expect(new Set(turns).size).toBe(4)
  expect(nextPushMs([], 'founder', 5)).toBe(5)
})
