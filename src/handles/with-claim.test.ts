import { expect, test, vi } from 'vitest'
import { SkeinError } from '../base/errors.ts'
import { hold } from './with-claim.ts'

test('hold waits for another holder only as long as waitMs, and its error shows that option', async () => {
  const held = new SkeinError('claim_held', 'held by bob')
  const granted = { holder: 'ada', fence: 2, until: 30_000, withoutTurn: false }
  const acquire = vi.fn<() => Promise<typeof granted>>().mockRejectedValue(held)
  const claim: Parameters<typeof hold>[0] = {
    key: 'deploy',
    nowMs: () => 0,
    acquire,
    renew: acquire,
    release: () => Promise.resolve(),
    check: () => Promise.resolve(),
    read: () => new Promise(() => undefined),
    async *changes() {},
  }
  await expect(hold(claim, () => 1)).rejects.toThrow('held by bob; to wait, call hold(work, { waitMs')
  await expect(hold(claim, () => 1, { waitMs: 1 })).rejects.toBe(held)
  acquire.mockRejectedValueOnce(held).mockResolvedValue(granted)
  expect(await hold(claim, (_signal, fence) => fence, { waitMs: Infinity })).toBe(2)
})
