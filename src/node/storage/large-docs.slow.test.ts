/** An Automerge document is loaded in steps for a request or a listing, and is still in memory when that uses it. */
import { setImmediate } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { connect } from '../../../packages/client/connect-from-node.ts'
import { serveNode, type ServedNode } from '../../../test/support/service/http/server.test-kit.ts'
import { automerge } from '../../crdt/types/doc/automerge-library.ts'
import { doc } from '../../crdt/types/doc/doc.ts'
import { openNode } from '../../open/open.ts'
import type { Caller } from '../../service/auth/authorize.ts'

const load = doc.load?.bind(doc) as NonNullable<typeof doc.load>
const items = 11_000
/** Each takes over half of what one step of a load may apply. */
const largeChanges = ['a', 'b', 'c'].map((field) => changeOf(field, Array<null>(items).fill(null)))
const entries = '/v1/spaces/s/entries'

function changeOf(field: string, value: unknown): Uint8Array {
  const document = automerge().from({ [field]: value })
  const change = automerge().getLastLocalChange(document) as Uint8Array
  automerge().free(document)
  return change
}

/** Serves these docs from a cache that holds none of them for long. */
async function serveDocs(keys: readonly string[], documentBytes?: number): Promise<ServedNode> {
  const node = await openNode({ memory: true, cacheBytes: 2 ** 20, ...(documentBytes && { documentBytes }) })
  for (const key of keys) for (const change of largeChanges) node.space('s').doc(key).change(change)
  await evict(node)
  return serveNode(node)
}

async function evict(node: ServedNode['node']): Promise<void> {
  await node.flush()
  node.replica.open('s').entries.leaveCache()
}

/** Makes each call of `doc.load` take one step, and counts the large changes that Automerge applies within and outside them. */
function countLoads(): { readonly steps: number[]; atOnce: number } {
  const counts = { steps: [] as number[], atOnce: 0 }
  const empty = automerge().init()
  const backend = Object.getPrototypeOf(automerge().getBackend(empty)) as { applyChanges: (all: Uint8Array[]) => void }
  const { applyChanges } = backend
  const isLarge = (bytes: Uint8Array): boolean => automerge().decodeChange(bytes).ops.length > items
  const spies = [
    vi.spyOn(backend, 'applyChanges').mockImplementation(function (this: unknown, changes) {
      counts.atOnce += changes.filter(isLarge).length
      applyChanges.call(this, changes)
    }),
    vi.spyOn(doc, 'load').mockImplementation((cells) => {
      const before = counts.atOnce
      const progress = load(cells, () => false)
      counts.steps.push(counts.atOnce - before)
      counts.atOnce = before
      return progress
    }),
  ]
  onTestFinished(() => spies.forEach((spy) => spy.mockRestore()))
  return counts
}

test('[R55] a request loads a doc only in steps, and only if it needs the content', { tags: 'nightly' }, async () => {
  await using served = await serveDocs(['k'])
  await using client = await connect({ node: served.server.url })
  const { node, request } = served
  const space = client.space('s')
  const counts = countLoads()
  const change = Buffer.from(changeOf('small', 1)).toString('base64')
  const ifNoneMatch = (version: string) => async () =>
    request('GET', `${entries}/k`, { headers: { 'if-none-match': `"${version}"` } })
  const firstVersion = node.space('s').version('k')
  const calls: readonly (readonly [call: () => PromiseLike<unknown>, needsContent: boolean])[] = [
    [ifNoneMatch(firstVersion), false],
    [async () => expect((await request('GET', `${entries}/k`)).body['value']).toHaveProperty('c.length', items), true],
    [() => request('POST', `${entries}/k/ops`, { body: { type: 'doc', op: 'change', change } }), true],
    [ifNoneMatch(firstVersion), true],
    [() => space.doc('k').set(['title'], 'plan'), true],
    [() => space.transact((tx) => tx.doc('k').unset(['title'])), true],
    [async () => expect((await space.doc('k').get()).value).toHaveProperty('small', 1), true],
    [async () => expect(await Array.fromAsync(space.entries())).toHaveProperty('0.value.small', 1), true],
    [async () => expect(await Array.fromAsync(node.space('s').entries())).toHaveProperty('0.value.small', 1), true],
    [() => Array.fromAsync(node.space('s').entryParts('')), true],
    [() => space.delete('k'), false],
  ]
  for (const [call, needsContent] of calls) {
    await evict(node)
    counts.steps.length = 0
    await call()
    expect(counts.atOnce, String(call)).toBe(0)
    expect(counts.steps.filter(Boolean), String(call)).toEqual(needsContent ? [1, 1, 1] : [])
  }
})

test(
  '[R55] the docs of concurrent requests are loaded one by one, and stay in memory until they are used',
  { tags: 'nightly' },
  async () => {
    const keys = ['a', 'b', 'c', 'd', 'e', 'f']
    await using served = await serveDocs(keys)
    for (let at = 0; at < 6; at++) await served.node.space('s').register(`filler-${at}`).set('x'.repeat(200_000))
    const counts = countLoads()
    const { node } = served
    const { cache } = node.replica.shared
    const done = new AbortController()
    let maxPinnedBytes = 0
    // Another caller overfills the cache in each of its turns.
    const bystander = (async () => {
      while (!done.signal.aborted) {
        await node.scheduler.enter('bystander')
        maxPinnedBytes = Math.max(maxPinnedBytes, cache.pinnedBytes)
        for (let at = 0; at < 6; at++) node.space('s').has(`filler-${at}`)
      }
    })()
    const responses = await Promise.all(keys.map((key) => served.request('GET', `${entries}/${key}`)))
    done.abort()
    await bystander
    for (const { body } of responses) expect(body['value']).toHaveProperty('c.length', items)
    expect(counts.atOnce).toBe(0)
    expect(counts.steps.filter(Boolean)).toHaveLength(keys.length * largeChanges.length)
    // Each doc takes 7 MB. One is being loaded, and one waits for its request.
    expect(maxPinnedBytes).toBeLessThan(16 * 2 ** 20)
    await expect.poll(() => cache.pinnedBytes).toBe(0)
  },
)

test('a listing loads a cached doc in place, so that the next one finds it loaded', async () => {
  await using served = await serveDocs(['k'])
  const space = served.node.space('s')
  expect(space.has('k')).toBe(true)
  const counts = countLoads()
  for (let listings = 0; listings < 2; listings++)
    expect(await Array.fromAsync(space.entries())).toHaveProperty('0.value.c.length', items)
  expect(counts.steps.filter(Boolean)).toHaveLength(largeChanges.length)
  expect(counts.atOnce).toBe(0)
})

test('a request that is only examined, or whose caller may not use the doc, loads nothing', async () => {
  await using served = await serveDocs(['k'])
  const { service } = served.server
  const counts = countLoads()
  const callerWith = (prefix: string): Caller => ({
    id: 'eve',
    agent: 'eve',
    grants: [{ permissions: ['write'], space: 's', prefix }],
  })
  const operations = [{ key: 'k', type: 'doc', op: 'unset', path: ['a'] }]
  expect(service.readyToApply(callerWith('other/'), 's', operations)).toBeUndefined()
  expect(service.readyToApply(callerWith('k'), 's', operations)).toBeDefined()
  await setImmediate()
  expect(counts.steps).toEqual([])
})

test('a request loads no more docs ahead than one transaction may use', async () => {
  const keys = ['a', 'b', 'c', 'd']
  await using served = await serveDocs(keys, 10 * 2 ** 20)
  const counts = countLoads()
  const operations = keys.map((key) => ({ key, type: 'doc', op: 'set', path: ['title'], value: 'plan' }))
  const { status } = await served.request('POST', '/v1/spaces/s/transact', { body: { operations } })
  expect(status).toBe(413)
  expect(counts.steps.filter(Boolean)).toHaveLength(2 * largeChanges.length)
})

test(
  'the listings of many callers keep few copies in memory, and none waits for another',
  { tags: 'nightly' },
  async () => {
    await using served = await serveDocs(['k'])
    const { node } = served
    const counts = countLoads()
    const list = (caller: number): Promise<unknown[]> =>
      Array.fromAsync(
        node.space('s').scan('', '', (entry) => doc.read(entry.cells(doc.id)).value, `caller-${caller}`, {
          readsDoc: () => true,
        }),
      )
    const listings = await Promise.all(Array.from({ length: 6 }, (_, caller) => list(caller)))
    for (const listing of listings) expect(listing).toHaveProperty('0.c.length', items)
    expect(counts.steps.filter(Boolean)).toHaveLength(4 * largeChanges.length)
  },
)
