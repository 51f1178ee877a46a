import { setTimeout as sleep } from 'node:timers/promises'

/** Waits until the wall clock has advanced, so that the next event has a later timestamp than all earlier ones. */
export async function nextMillisecond(): Promise<void> {
  const startMs = Date.now()
  while (Date.now() <= startMs) await sleep(1)
}
