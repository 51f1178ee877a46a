/** A joining node reports readiness only once it has caught up with its peers. */
import { expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

test('[FL13] a joining node is ready when it has all entries that its peers had', { tags: 'nightly' }, async () => {
  await using first = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  const join = first.status().addresses
  await using second = await openNodeWithPlugins({ memory: true, join })
  const count = 10_000
  for (const node of [first, second])
    for (let at = 0; at < count; at++) node.space('shop').record(`${node.id}/${at}`).set({ amount: at })
  // It takes 5 s on a busy machine.
  await second.synced({ timeoutMs: 60_000 })
  await using fresh = await serveNode(await openNodeWithPlugins({ memory: true, join, joinTimeoutMs: 0 }))
  const statuses: number[] = []
  while (statuses.at(-1) !== 200) statuses.push((await fresh.request('GET', '/readyz')).status)
  expect(fresh.node.space('shop').status().entries).toBe(2 * count)
  expect((await fresh.request('GET', '/v1/status')).body['membership']).toEqual({ state: 'member' })
})

test('a restarted node is ready when it has the entries that it missed', async () => {
  await using folder = await temporaryDir()
  await using first = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  const options = { dir: folder.path('data'), join: first.status().addresses }
  await (await openNodeWithPlugins(options)).close()
  for (let at = 0; at < 1_000; at++) first.space('shop').record(`${at}`).set({ amount: at })
  await using restarted = await serveNode(await openNodeWithPlugins(options))
  await expect.poll(async () => (await restarted.request('GET', '/readyz')).status, { interval: 1 }).toBe(200)
  expect(restarted.node.space('shop').status().entries).toBe(1_000)
})

test('a node that reaches no seed is not ready, and reports the reason', async () => {
  await using lost = await serveNode(
    await openNodeWithPlugins({ memory: true, join: 'ws://127.0.0.1:9', observer: {}, joinTimeoutMs: 0 }),
  )
  const membership = { state: 'waiting', reason: expect.stringContaining('ECONNREFUSED') as string }
  expect(await lost.request('GET', '/readyz')).toMatchObject({ status: 503, body: { failed: ['joining'], membership } })
  expect((await lost.request('GET', '/v1/status')).body['membership']).toEqual(membership)
})

test('[S12] a node that has not joined does not answer that there is nothing', async () => {
  await using lost = await serveNode(
    await openNodeWithPlugins({ memory: true, join: 'ws://127.0.0.1:9', observer: {}, joinTimeoutMs: 0 }),
  )
  const requests = [
    ['GET', '/v1/backup'],
    ['GET', '/v1/conflicts'],
    ['GET', '/v1/conflicts/groups'],
    ['GET', '/v1/conflicts/stats'],
    ['GET', '/v1/find?text=x'],
    ['GET', '/v1/spaces'],
    ['GET', '/v1/spaces/shop'],
    ['GET', '/v1/spaces/shop/indexes'],
    ['GET', '/v1/tasks'],
    ['POST', '/v1/tasks/shop/next', { names: ['ship'] }],
  ] as const
  for (const [method, path, body] of requests) {
    const response = await lost.request(method, path, body && { body })
    expect.soft(response, path).toMatchObject({ status: 503, body: { code: 'catching_up' } })
  }
})
