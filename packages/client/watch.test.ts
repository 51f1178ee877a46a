import { expect, test } from 'vitest'
import { limits } from '../../src/base/limits.ts'
import type { EntryChanged } from '../../src/node/watch/watch.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'
import { connect } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

test('a watch with values delivers each change once and in order, and a remote watch omits local changes', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  await space.register('k').set('before').durable
  await using all = space.watch({ values: true })
  await using others = space.watch({ remote: true })
  await Promise.all([all.ready, others.ready])
  for (const value of [1, 'two', { three: [3] }]) await space.register('k').set(value).durable
  await space.register('k').delete().durable
  const seen: unknown[] = []
  for await (const event of all) {
    if (event.kind === 'change') seen.push(event.deleted ? 'deleted' : event.value)
    if (seen.length === 4) break
  }
  expect(seen).toEqual([1, 'two', { three: [3] }, 'deleted'])
  let isNotified = false
  void others.next().then(({ done }) => (isNotified = done !== true))
  await client.flush()
  expect(isNotified).toBe(false)
})

test('a watch continues at the next node when its node leaves the fleet', async () => {
  await using fleet = await cluster(2)
  await using leaving = await serveNode(fleet.nodes[0])
  await using staying = await serveNode(fleet.nodes[1])
  await using client = await connect({ node: [leaving.server.url, staying.server.url] })
  await client.space('s').register('k').set('before')
  await using watch = client.space('s').watch({ values: true })
  await watch.ready
  // As in a daemon, the node closes some time before its server.
  await client.call('leave', {})
  await leaving.server.close()
  await staying.node.space('s').register('k').set('after')
  let last: unknown
  for await (const event of watch) {
    last = event.kind === 'change' ? event.value : (await client.space('s').register('k').get()).value
    if (last === 'after') break
  }
  expect(last).toBe('after')
})

test('writes to different entries in one tick are one delta, and a watch from the token of any of them misses none', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  await space.register('first').set(0).durable
  await using watch = space.watch()
  await watch.ready
  const receipts = ['a', 'b', 'c'].map((key) => space.register(key).set(key))
  await Promise.all(receipts.map(({ durable }) => durable))
  const [a, b, c] = [await watch.next(), await watch.next(), await watch.next()].map(
    ({ value }) => value as EntryChanged,
  )
  expect([b?.dot, c?.dot]).toEqual([a?.dot, a?.dot])
  const versions = await Promise.all(receipts.map(({ version }) => version))
  for (const [at, key] of ['a', 'b', 'c'].entries()) {
    expect(versions[at]).toBe(it.node.space('s').version(key))
  }
  await space.register('d').set('d').durable
  for (const [event, next] of [
    [a, 'a'],
    [b, 'a'],
    [c, 'd'],
  ] as const) {
    await using later = space.watch({ since: event?.token ?? '' })
    expect((await later.next()).value).toMatchObject({ kind: 'change', key: next })
  }
})

test('a change event includes the text of a document, although the node omits it', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  await space.text('t').insert(0, 'a').durable
  await using watch = space.watch({ values: true })
  await watch.ready
  await space.text('t').insert(1, 'b').durable
  expect((await watch.next()).value).toMatchObject({ kind: 'change', key: 't', value: 'ab' })
})

test(
  'a change event includes a large value, even if the client is at its request limit',
  { tags: 'nightly' },
  async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    await using client = await connect({ node: it.server.url })
    const space = client.space('s')
    const large = 'x'.repeat(limits.watchValueBytes + 1)
    await space.register('k').set('small').durable
    await using other = space.watch()
    await using watch = space.watch({ values: true })
    await Promise.all([watch.ready, other.ready])
    await space.register('k').set(large).durable
    await other.next()
    const fill = (): never => {
      for (;;) space.counter('n').incr()
    }
    expect(fill).toThrow('requests are pending')
    expect((await watch.next()).value).toMatchObject({ key: 'k', value: large })
  },
)

test('reading a value that the watch did not ask for throws, and shows the option', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  await using watch = client.space('s').watch()
  await watch.ready
  await client.space('s').register('k').set(1)
  const event = (await watch.next()).value as EntryChanged
  expect(() => event.value).toThrow('values: true')
  expect(JSON.stringify(event)).not.toContain('"value"')
})
