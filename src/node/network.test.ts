import { expect, test } from 'vitest'
import { Driver } from './network.ts'
import type { SkeinNode } from './node.ts'

test('the machine hears of a clock that is set back, although its next timer was postponed', async () => {
  let nowMs = 1e9
  let timers = 0
  const machine = {
    wakeAt: nowMs + 20,
    handle: () => {
      timers++
      return []
    },
  }
  const node = { machine, now: () => nowMs, observer: {}, persist: () => undefined }
  const network = new Driver(node as unknown as SkeinNode, [])
  network.start()
  await Promise.resolve()
  machine.wakeAt += 20
  nowMs -= 3_600_000
  await expect.poll(() => timers).toBeGreaterThan(1)
  await network.stop()
})
