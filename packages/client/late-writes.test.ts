/** A write that reaches its node late is applied only if its client still wants it, and then in order. */
import { expect, test, vi } from 'vitest'
import type { SkeinNode } from '../../src/node/node.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { connect } from './connect-from-node.ts'

/** Advances the node's clock by a minute, as the node sees it after a freeze. */
function skipAhead(node: SkeinNode): void {
  vi.spyOn(node, 'now').mockImplementation(() => Date.now() + 60_000)
}

test('[RS2] a late write changes nothing, and later requests do not overtake it', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using stream = await StreamClient.open(it.server.url)
  await stream.request({ do: 'session', session: 'session-1' })
  const set = (value: string, once: number, deadline: number) =>
    stream.request({
      do: 'op',
      space: 's',
      key: 'k',
      operation: { type: 'register', op: 'set', value },
      once,
      deadline,
    })
  const [past, future] = [Date.now() - 1, Date.now() + 600_000]
  const late = { problem: { code: 'deadline_exceeded' } }
  expect(await set('first', 1, past)).toMatchObject(late)
  expect(await set('second', 2, future)).toMatchObject(late)
  expect(await stream.request({ do: 'get', space: 's', key: 'k' })).toMatchObject(late)
  expect(await it.node.spaceNames()).toEqual([])
  await set('first', 1, future)
  await set('second', 2, future)
  expect(it.node.space('s').register('k').get().value).toBe('second')
})

test('[RS2] the writes behind a late one do not use up the rate limit that their resend needs', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const headers = { authorization: `Bearer ${tokens.create({ agent: 'a' }).token}` }
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens, requestsPerSecond: 10 })
  await using stream = await StreamClient.open(it.server.url, { headers })
  await stream.request({ do: 'session', session: 'session-1' })
  const row = ['n', 'counter', 'incr', { by: 1 }]
  const incr = (count: number, once: number) =>
    stream.request({ do: 'ops', space: 's', rows: Array.from({ length: count }, () => row), once, deadline: 0 })
  expect(await incr(1, 1)).toHaveProperty('problem.code', 'deadline_exceeded')
  expect(await incr(200, 2)).toHaveProperty('problem.code', 'deadline_exceeded')
  expect(await it.request('GET', '/v1/spaces', { headers })).toHaveProperty('status', 200)
})

test('[RS2] a client that is still there resends late writes, also those of a group that began in time', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const log = client.space('s').log('steps')
  const commit = it.node.requestCommit.bind(it.node)
  vi.spyOn(it.node, 'requestCommit').mockImplementation((durability) => {
    skipAhead(it.node)
    commit(durability)
  })
  const writes = [log.append(1), log.append(2), client.space('s').transact((tx) => void tx.log('steps').append(3))]
  const [read] = await Promise.all([log.get(), ...writes])
  expect(read.value).toEqual([1, 2, 3])
})

test('[RS2] a call that concerns all spaces does not overtake a late write', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  await client.me()
  skipAhead(it.node)
  void client.space('s').register('k').set(1)
  await client.synced()
  expect(it.node.space('s').register('k').get().value).toBe(1)
})

test('[RS2] a write over HTTP can have a deadline, which does not use up its key', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const incr = (deadline: number) =>
    it.request('POST', '/v1/spaces/s/entries/n/ops', {
      body: { type: 'counter', op: 'incr', by: 1 },
      headers: { 'idempotency-key': 'one', 'skein-deadline': String(deadline) },
    })
  expect(await incr(Date.now() - 1)).toMatchObject({ status: 408, body: { code: 'deadline_exceeded' } })
  expect(await incr(Date.now() + 600_000)).toMatchObject({ status: 200 })
  expect(it.node.space('s').counter('n').get().value).toBe(1)
})
