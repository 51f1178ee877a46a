/** `packages/client/space-contract.test.ts` tests `update` on real nodes. */
import { expect, test, vi } from 'vitest'
import { updatable } from './record-update.ts'
import { TransactionGuard } from './transaction-guard.ts'

test('the function never receives the empty value of a live event that was too large to send', async () => {
  const update = vi.fn(async () => ({ version: 'v2', withoutTurn: false }))
  const access = { read: () => ({ value: { count: 7 }, version: 'v1' }), update, checkWaiting() {} }
  const event = updatable(
    { ...access, guard: new TransactionGuard(), retryScope: { owner: access, name: '' } },
    { key: 'k', value: {}, version: 'v1', isLarge: true },
  )
  await event.update((value: unknown) => ({ count: ((value as { count?: number }).count ?? 0) + 1 }))
  expect(update).toHaveBeenCalledExactlyOnceWith('k', { fields: { count: 8 } }, 'v1', undefined)
})
