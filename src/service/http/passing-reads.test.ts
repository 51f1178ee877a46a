import { expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../index.ts'

test('[OW7] a read passes a write that waits for its turn, unless a waiting request may change its result', async () => {
  await using node = await openNode({ memory: true })
  await using served = await serveNode(node)
  await using client = await connect({ node: served.server.url, agent: 'ann' })
  const space = client.space('s')
  await space.record('free/1').set({ n: 0 })
  const turn = Promise.withResolvers<void>()
  const wait = vi.fn<() => Promise<void> | undefined>().mockReturnValueOnce(turn.promise)
  vi.spyOn(node, 'turnFor').mockReturnValue({ wait, prepare() {}, end() {}, withoutTurn: false, hasPeers: true })
  const valueOf = async (key: string): Promise<unknown> => (await space.record(key).get()).value?.['n']

  const writes: PromiseLike<unknown>[] = [space.record('card/1').create({ n: 1 }), space.record('card/2').set({ n: 2 })]
  const waiting = [valueOf('card/1'), valueOf('card/2'), space.count({ prefix: 'card/' })]
  for (let reads = 0; reads < 300; reads++) expect(await valueOf('free/1')).toBe(0)
  expect(await space.count({ prefix: 'free/' })).toBe(1)
  // A watch must not miss a change that follows the read.
  await using _watch = space.watch({ prefix: 'free/' })
  waiting.push(valueOf('free/1'))
  expect((await client.space('other').record('card/1').get()).exists).toBe(false)
  expect(node.space('s').has('card/2')).toBe(false)
  node.space('s').record('free/1').set({ n: 3 })

  turn.resolve()
  await Promise.all(writes)
  expect(await Promise.all(waiting)).toEqual([1, 2, 2, 3])
})
