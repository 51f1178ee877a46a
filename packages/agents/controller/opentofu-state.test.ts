import type { ClientSpace } from '@skein/client'
import { SkeinError } from '@skein/core/base'
import { expect, test, vi } from 'vitest'
import { OpenTofuStateStore } from './opentofu-state.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'

test('an apply waits for the claim of a controller that was killed', async () => {
  const hold = vi.fn((work: () => Promise<void>) => work())
  hold.mockRejectedValueOnce(new SkeinError('claim_held', 'held by the previous controller'))
  const space = { claim: () => ({ hold }) } as unknown as ClientSpace
  const store = new OpenTofuStateStore(space, {} as WatchedEntries, 'p'.repeat(32)).storeFor('machine')
  const apply = vi.fn(async () => undefined)
  await store.hold('ada', apply, new AbortController().signal)
  expect(apply).toHaveBeenCalledOnce()
})
