/** A node that joins a fleet says that it is ready only when it has what the others had. */
import { expect, test, vi } from 'vitest'
import { served } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../node/open/open.ts'

test('[FL13] a node that joins is ready when it has all entries that its peers had', async () => {
  await using first = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  const join = first.status().addresses
  await using second = await openNode({ memory: true, join, synced: true })
  const count = 10_000
  for (const node of [first, second])
    for (let at = 0; at < count; at++) node.space('shop').record(`${node.id}/${at}`).set({ amount: at })
  // It takes 5 s on a busy machine.
  await second.synced({ timeoutMs: 60_000 })
  await using fresh = await served(await openNode({ memory: true, join }))
  const answers: number[] = []
  while (answers.at(-1) !== 200) answers.push((await fresh.ask('GET', '/readyz')).status)
  expect(fresh.node.space('shop').status().entries).toBe(2 * count)
  expect(answers).toContain(503)
  expect((await fresh.ask('GET', '/v1/status')).body['fleet']).not.toHaveProperty('joining')
}, 180_000)

test('a peer that is too busy to report what it has does not make a node ready', async () => {
  await using first = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  for (let at = 0; at < 1_000; at++) first.space('shop').record(`${at}`).set({ amount: at })
  const node = await openNode({ memory: true, join: first.status().addresses })
  // A busy host gives no answer within the time that `synced` waits.
  vi.spyOn(node, 'synced').mockRejectedValueOnce(new Error('not in step'))
  await using fresh = await served(node)
  while ((await fresh.ask('GET', '/readyz')).status !== 200);
  expect(node.space('shop').status().entries).toBe(1_000)
})

test('a node that reaches nobody is not ready at first', async () => {
  await using lost = await served(await openNode({ memory: true, join: 'ws://127.0.0.1:9', observer: {} }))
  expect(await lost.ask('GET', '/readyz')).toMatchObject({ status: 503, body: { passed: ['joining'] } })
  expect((await lost.ask('GET', '/v1/status')).body['fleet']).toMatchObject({ joining: true })
})
