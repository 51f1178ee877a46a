import { uptime } from 'node:os'
import { monotonicClock } from '../../base/waiting/steady-clock.ts'

/**
 * Returns monotonic milliseconds, from a clock that ignores wall-clock steps and keeps running while the host is
 * suspended.
 */
export const steadyMs: () => number = monotonicClock(() => 1_000 * uptime())
