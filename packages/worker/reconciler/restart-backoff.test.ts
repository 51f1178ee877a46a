import { expect, test } from 'vitest'
import type { Difference } from '../../../src/tasks/drift/drift-types.ts'
import { restartDelayMs } from './restart-backoff.ts'

function delayAfter(downMs: number, upMs: number): number {
  const last = { state: 'done', at: downMs, hasActed: true, difference: { since: 0 } as Difference } as const
  return restartDelayMs({ since: downMs + upMs }, [last])
}

test('[DR7] the delay doubles from 10 s to 5 minutes, and starts over after ten minutes of running', () => {
  expect([200, 10_000, 160_000, 86_400_000].map((downMs) => delayAfter(downMs, 5_000))).toEqual([
    10_000, 20_000, 300_000, 300_000,
  ])
  expect(delayAfter(300_000, 600_000)).toBe(10_000)
})
