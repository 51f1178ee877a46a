import { once } from 'node:events'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../../open/open.ts'

/** An address at which no node listens. */
const nowhere = 'ws://127.0.0.1:9'

test(
  'a node that reaches none of its seeds reports that in its status and as a warning',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    await using other = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
    const [address = ''] = other.status().addresses
    const dir = folder.path('data')
    {
      await using first = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
      await using earlier = await openNode({ dir, join: first.status().addresses })
      await expect.poll(() => earlier.peers.list().some(({ linked }) => linked)).toBe(true)
    }
    const warned = once(process, 'warning') as Promise<[Error]>
    // This node has connected to a peer that has since left, so it does not warn.
    const gone = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
    await using left = await openNode({ memory: true, join: gone.status().addresses })
    await expect.poll(() => left.peers.list().some(({ linked }) => linked)).toBe(true)
    await gone.close()
    // This node has connected to a peer only in an earlier run.
    await using lost = await openNode({ dir, join: [nowhere] })
    await using foreign = await openNode({
      memory: true,
      join: [address],
      fleet: 'another',
      observer: {},
      joinTimeoutMs: 0,
    })
    const [warning] = await warned
    expect(warning).toMatchObject({ name: 'SkeinWarning', code: 'replication_timeout' })
    expect(warning.message).toContain(`cannot dial ${nowhere}: connect ECONNREFUSED`)
    expect(lost.status().unreachableSeeds).toMatchObject([
      { address: nowhere, reason: expect.stringContaining('ECONNREFUSED') as string },
    ])
    await expect
      .poll(() => foreign.status().unreachableSeeds)
      .toMatchObject([{ address, reason: expect.stringContaining('belong to different fleets') as string }])
  },
)

test('openNode waits until the node has the data of its peers, and closes it if that fails', async () => {
  await using folder = await temporaryDir()
  await using other = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  const { addresses } = other.status()
  for (let i = 0; i < 500; i++) other.space('tasks').counter(`c-${i}`).incr()
  await using here = await openNode({ memory: true, join: addresses })
  expect(here.space('tasks').counter('c-499').get().value).toBe(1)
  expect(here.status().unreachableSeeds).toEqual([])

  const dir = folder.path('data')
  await expect(openNode({ dir, join: nowhere, joinTimeoutMs: 300 })).rejects.toMatchObject({
    code: 'replication_timeout',
    message: expect.stringContaining('could not join the fleet, after 300 ms without progress: cannot dial') as string,
  })
  // The directory lock was released.
  await using again = await openNode({ dir, join: addresses, joinTimeoutMs: 10_000 })
  expect(again.space('tasks').counter('c-0').get().value).toBe(1)

  await expect(openNode({ dir, join: addresses, joinTimeoutMs: -1 })).rejects.toThrow('joinTimeoutMs')
})
