/** A joining node reports readiness only once it has caught up with its peers. */
import { expect, test, vi } from 'vitest'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

test('[FL13] a joining node is ready when it has all entries that its peers had', async () => {
  await using first = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  const join = first.status().addresses
  await using second = await openNodeWithPlugins({ memory: true, join, synced: true })
  const count = 10_000
  for (const node of [first, second])
    for (let at = 0; at < count; at++) node.space('shop').record(`${node.id}/${at}`).set({ amount: at })
  // It takes 5 s on a busy machine.
  await second.synced({ timeoutMs: 60_000 })
  await using fresh = await serveNode(await openNodeWithPlugins({ memory: true, join }))
  const statuses: number[] = []
  while (statuses.at(-1) !== 200) statuses.push((await fresh.request('GET', '/readyz')).status)
  expect(fresh.node.space('shop').status().entries).toBe(2 * count)
  expect(statuses).toContain(503)
  expect((await fresh.request('GET', '/v1/status')).body['fleet']).not.toHaveProperty('joining')
}, 180_000)

test('a peer that is too busy to report what it has does not make a node ready', async () => {
  await using first = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  for (let at = 0; at < 1_000; at++) first.space('shop').record(`${at}`).set({ amount: at })
  const node = await openNodeWithPlugins({ memory: true, join: first.status().addresses })
  // A busy host does not respond before `synced` times out.
  vi.spyOn(node, 'synced').mockRejectedValueOnce(new Error('not in step'))
  await using fresh = await serveNode(node)
  while ((await fresh.request('GET', '/readyz')).status !== 200);
  expect(node.space('shop').status().entries).toBe(1_000)
})

test('a node that reaches no seed is initially not ready', async () => {
  await using lost = await serveNode(
    await openNodeWithPlugins({ memory: true, join: 'ws://127.0.0.1:9', observer: {} }),
  )
  expect(await lost.request('GET', '/readyz')).toMatchObject({ status: 503, body: { failed: ['joining'] } })
  expect((await lost.request('GET', '/v1/status')).body['fleet']).toMatchObject({ joining: true })
})
