/** The clock that all processes of a machine share: microseconds of CLOCK_MONOTONIC. */
import { setTimeout as sleep } from 'node:timers/promises'

export function nowUs(): number {
  const [seconds, nanoseconds] = process.hrtime()
  return seconds * 1e6 + nanoseconds / 1000
}

/** The timer slack on an idle machine. The final stretch of this length is awaited by spinning the event loop. */
const timerSlackMs = 2

/**
 * Never resolves early, although a timer may, because it drops fractions of a millisecond. With `exactly` it is not
 * late by a timer's slack either. This keeps a core busy for the slack, so it is only for rates below some 200 a
 * second.
 */
export async function untilUs(dueUs: number, exactly: boolean): Promise<void> {
  const slackMs = exactly ? timerSlackMs : 0
  for (;;) {
    const waitMs = (dueUs - nowUs()) / 1000
    if (waitMs <= 0) return
    if (waitMs > slackMs) await sleep(waitMs - slackMs)
    else await new Promise((resolve) => setImmediate(resolve))
  }
}
