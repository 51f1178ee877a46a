import os from 'node:os'
import { afterEach, expect, test, vi } from 'vitest'
import { ClockJumpDetector } from './clock-jump-detector.ts'

vi.mock('node:os', { spy: true })
afterEach(() => vi.restoreAllMocks())

const hourMs = 3_600_000

/** Returns the jumps reported while the wall clock, monotonic clock and uptime advance by these milliseconds. */
function reportedJumps(
  ...moves: readonly (readonly [wallMs: number, monotonicMs: number, uptimeMs: number])[]
): number[] {
  let [wall, monotonic, uptime] = [1_800_000_000_000, 5_000.25, 900_000]
  vi.spyOn(performance, 'now').mockImplementation(() => monotonic)
  vi.mocked(os.uptime).mockImplementation(() => uptime / 1000)
  const steps: number[] = []
  const detector = new ClockJumpDetector((byMs) => void steps.push(byMs))
  detector.check(wall)
  for (const [wallMs, monotonicMs, uptimeMs] of moves) {
    wall += wallMs
    monotonic += monotonicMs
    uptime += uptimeMs
    detector.check(wall)
  }
  return steps
}

test('a clock jump is reported once, with its size', () => {
  expect(reportedJumps([hourMs + 1_000, 1_000, 1_000], [1_000, 1_000, 1_000], [-hourMs, 0, 0])).toEqual([
    hourMs,
    -hourMs,
  ])
})

test('a host suspend is not mistaken for a clock jump, even if both happen at once', () => {
  expect(reportedJumps([hourMs, 0, hourMs])).toEqual([])
  expect(reportedJumps([3 * hourMs, 0, hourMs], [hourMs, 0, hourMs])).toEqual([2 * hourMs])
})

test('gradual clock drift is not reported as a jump', () => {
  expect(reportedJumps(...Array.from({ length: 100 }, () => [hourMs + 400, hourMs, hourMs] as const))).toEqual([])
})
