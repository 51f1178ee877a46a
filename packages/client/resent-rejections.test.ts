/** A resent call gets the answer that it got the first time, even if that was a rejection, and never runs again. */
import { expect, test } from 'vitest'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openComposed } from '../../src/open/features.ts'
import type { Store } from '../../src/store/store-interface.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { startProxy } from '../../test/support/client/proxy.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { openCrashableStore } from '../../test/support/store/faulty.test-kit.ts'
import { connect } from './connect-from-node.ts'

const incr = { do: 'op', space: 's', key: 'n', operation: { type: 'counter', op: 'incr', by: 1 }, once: 1 }
const openSession = { do: 'session', session: 'session-1' }

test('[RS1] a call that found nothing to do does not undo the later calls when all are resent', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const [space, here] = [client.space('s'), it.node.space('s')]
  await space.counter('n').incr()
  proxy.deaf = true
  const answers = Promise.all([
    space.record('job').delete().changed,
    space.record('job').set({ state: 'new' }).changed,
    errorCode(space.list('queue').remove(0, 1).durable),
    space.list('queue').insert(0, 'task').changed,
    errorCode(client.call('delete', { space: 's', key: 'called' })),
    space.register('called').set(1).changed,
    client.deleteSpace('later'),
    client.space('later').register('last').set(1).changed,
  ])
  await expect.poll(() => it.node.replica.find('later')).toBeDefined()
  proxy.cut()
  expect(await answers).toEqual([false, true, 'out_of_range', true, 'not_found', true, false, true])
  expect([here.has('job'), here.has('called'), it.node.space('later').has('last')]).toEqual([true, true, true])
  expect(here.list('queue').get().value).toEqual(['task'])
})

test('[RS1] a rejection survives a crash with the writes that followed it', async () => {
  const open = async (store: Store, epoch: string) =>
    serveNode(
      await openComposed({
        store,
        agent: 'local',
        durability: 'os',
        retention: { retentionMs: Infinity, retentionBytes: Infinity },
        cacheBytes: 2 ** 25,
        node: '00000000000000aa',
        randomId: () => epoch,
        now: Date.now,
      }),
    )
  const rows = [
    ['money', 'budget', 'spend', { amount: 1 }],
    ['money', 'budget', 'grant', { amount: 9 }],
  ]
  const writeAll = async (url: string) => {
    await using stream = await StreamClient.open(url)
    await stream.request(openSession)
    const { problem } = await stream.request({ do: 'delete', space: 's', key: 'money', once: 1 })
    return [problem, (await stream.request({ do: 'ops', space: 's', rows, once: 2 }))['ok']]
  }
  const disk = openCrashableStore()
  const before = await open(disk, '0000000000000001')
  const first = await writeAll(before.server.url)
  expect(first).toMatchObject([{ code: 'not_found' }, { others: { 0: { problem: { code: 'budget_exceeded' } } } }])
  const left = disk.crashProcess()
  await before.server.close()
  await using it = await open(left, '0000000000000002')
  expect(await writeAll(it.server.url)).toEqual(first)
  expect(it.node.space('s').budget('money').get().value).toMatchObject({ granted: 9, spent: 0 })
})

test('[RS1] a change of permissions between two attempts does not change the outcome of a write', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const codeWith = async (permission: 'read' | 'write', request: Record<string, unknown>): Promise<unknown> => {
    const { token } = tokens.create({ agent: 'ada', grants: [{ space: 's', permissions: [permission] }] })
    await using stream = await StreamClient.open(it.server.url, { headers: { authorization: `Bearer ${token}` } })
    await stream.request(openSession)
    return ((await stream.request(request))['problem'] as { code: string } | undefined)?.code
  }
  expect([await codeWith('write', incr), await codeWith('read', incr)]).toEqual([undefined, 'outcome_unknown'])
  const row = ['n', 'counter', 'incr', { by: 1 }]
  const group = { do: 'ops', space: 's', rows: [row, row], once: 2 }
  expect(await codeWith('read', group)).toBe('forbidden')
  await codeWith('write', group)
  expect(it.node.space('s').counter('n').get().value).toBe(1)
})

test('[RS1] a delayed first frame does not repeat a write after its client has closed', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using stalled = await StreamClient.open(it.server.url)
  const next = await StreamClient.open(it.server.url)
  await next.request(openSession)
  await next.request(incr)
  next.send({ id: 9, do: 'confirm', upTo: 1 })
  next.socket.close()
  await next.closed
  await it.request('GET', '/v1/status')
  stalled.send({ id: 1, ...openSession }, { id: 2, ...incr })
  await Promise.race([stalled.closed, stalled.take(({ id }) => id === 2)])
  expect(it.node.space('s').counter('n').get().value).toBe(1)
})

test('[RS1] a call that the node cannot recognize is not resent', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const here = it.node.space('s').register('k')
  await client.space('s').register('k').set('secret')
  proxy.deaf = true
  const purged = errorCode(client.call('purge', { space: 's', key: 'k' }))
  await expect.poll(() => here.get().exists).toBe(false)
  here.set('public')
  proxy.cut()
  expect(await purged).toBe('outcome_unknown')
  expect((await client.space('s').register('k').get()).value).toBe('public')
})
