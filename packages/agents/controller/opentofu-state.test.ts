import type { ClientSpace } from '@skein/client'
import { expect, test } from 'vitest'
import { openNode } from '../../../src/open/open.ts'
import { OpenTofuStateStore } from './opentofu-state.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'

test('an apply waits for the claim of a controller that was killed', async () => {
  await using node = await openNode({ memory: true, agent: 'controller' })
  const space = node.space('cloud')
  await space.claim('applies/machine/ada').acquire(1_000)
  const states = new OpenTofuStateStore(space as unknown as ClientSpace, {} as WatchedEntries, 'p'.repeat(32))
  const applied = states.storeFor('machine').hold('ada', async () => 'applied', new AbortController().signal)
  expect(await applied).toBe('applied')
})
