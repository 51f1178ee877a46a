/** Writes that are concurrent with the deletion of their space, on real nodes. */
import { randomBytes } from 'node:crypto'
import { expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { partitionedFleet } from '../../../test/support/transport/partition.test-kit.ts'
import type { Conflict } from '../resolve/evidence.ts'
import { spaceRange, table } from '../../replica/rows/row-keys.ts'
import { TokenStore } from '../../service/auth/tokens.ts'
import { MemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store-interface.ts'
import type { Row, RowRange } from '../../base/row-interfaces.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openComposed } from '../../open/features.ts'

type Nodes = readonly [SkeinNode, SkeinNode, SkeinNode, SkeinNode]

const soon = { timeout: 30_000 }
const conflictsOf = (node: SkeinNode) => Array.fromAsync(node.conflicts.list({ state: 'all' }))

async function contentOf(node: SkeinNode, space: string): Promise<Record<string, unknown>> {
  const entries = await Array.fromAsync(node.space(space).entries())
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]))
}

async function rowsOf(
  store: Store,
  range: RowRange = { gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) },
): Promise<Row[]> {
  return (await Array.fromAsync(store.range(range))).flat()
}

async function stores({ store }: SkeinNode, text: string): Promise<boolean> {
  return (await rowsOf(store)).some(([, value]) => Buffer.from(value).includes(text))
}

/** Waits until every node has exactly one conflict, the same one, that names these entries. */
async function commonConflict(nodes: readonly SkeinNode[], keys: readonly string[]): Promise<Conflict> {
  const summaries = async () => {
    const conflicts = await Promise.all(nodes.map(conflictsOf))
    const revisions = new Set(conflicts.flat().map(({ id, revision }) => id + revision))
    return { revisions: revisions.size, keys: conflicts.map((ofNode) => ofNode.map((conflict) => conflict.keys)) }
  }
  await expect.poll(summaries, soon).toEqual({ revisions: 1, keys: nodes.map(() => [keys]) })
  return (await conflictsOf(nodes[0] as SkeinNode))[0] as Conflict
}

test.each(['live', 'reused'])(
  '[M45] writes that the deleter had not seen become one conflict, and keep-both restores them: %s',
  async (variant) => {
    const { nodes, partition, heal } = await partitionedFleet(4)
    const [a, , c, d] = nodes as Nodes
    if (variant === 'live') a.space('s').record('x').set({ secret: 'seen by the deleter' })
    await heal()
    partition([0, 1])
    if (variant === 'reused') a.space('s').record('x').set({ secret: 'seen by the deleter' })
    await a.deleteSpace('s')
    a.space('s').record('new').set({ v: 1 })
    await c.space('s').record('result-2').set({ answer: 42 }).reached({ peers: 1 })
    await d.space('s').record('x').set({ note: 'unseen' }).reached({ peers: 1 })
    await heal()
    const { id, revision, ...conflict } = await commonConflict(nodes, ['result-2', 'x'])
    expect(conflict).toMatchObject({ kind: 'deleted-space', state: 'open' })
    expect(conflict.sides.filter(({ canPick }) => canPick)).toEqual([])
    expect(conflict.sides.map(({ agent }) => agent)).toEqual(expect.arrayContaining(['agent-2', 'agent-3']))
    for (const node of nodes) {
      expect(await contentOf(node, 's')).toEqual({ new: { v: 1 } })
      await expect.poll(() => stores(node, 'seen by the deleter'), soon).toBe(false)
    }
    const current = (await conflictsOf(a))[0]?.revision ?? revision
    const pick = { kind: 'pick', side: conflict.sides[0]!.name } as const
    await expect(async () => a.conflicts.resolve(id, { revision: current, choice: pick })).rejects.toThrow(
      'must be keep-both',
    )
    await a.conflicts.resolve(id, { revision: current, choice: { kind: 'keep-both' } })
    await heal()
    for (const node of nodes) {
      expect(await contentOf(node, 's')).toEqual({ new: { v: 1 }, 'result-2': { answer: 42 }, x: { note: 'unseen' } })
      expect(await conflictsOf(node)).toMatchObject([{ state: 'closed' }])
    }
  },
  120_000,
)

test('[M45] restoring replaces no later write, and keeps values of any size and type', async () => {
  const { nodes, partition, heal } = await partitionedFleet(2)
  const [a, b] = nodes as Nodes
  a.space('s').register('first').set(0)
  await heal()
  partition([0])
  await a.deleteSpace('s')
  a.space('s').register('taken').set('later')
  a.space('s').counter('typed').incr(5)
  const large = Array.from({ length: 6 }, (_, index) => [`large-${index}`, `${index}`.repeat(250_000)] as const)
  for (const [key, value] of large) b.space('s').register(key).set(value)
  b.space('s').register('taken').set('earlier')
  b.space('s').register('typed').set('text')
  b.space('s').list('list').insert(0, 'a', 'b')
  b.space('s').counter('sum').incr(3)
  await heal()
  const { id, revision } = await commonConflict(nodes, [...large.map(([key]) => key), 'list', 'sum', 'taken', 'typed'])
  b.space('s').counter('sum').incr(4)
  await b.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  await heal()
  expect(await contentOf(a, 's')).toEqual({
    ...Object.fromEntries(large),
    list: ['a', 'b'],
    sum: 7,
    taken: 'later',
    'taken~rescued-1': 'earlier',
    typed: 5,
    'typed~rescued-1': 'text',
  })
}, 120_000)

test('[M45] rescued writes survive a second deletion that had not seen them, and dismiss discards them', async () => {
  const { nodes, partition, heal } = await partitionedFleet(3)
  const [a, b, c] = nodes as Nodes
  a.space('s').register('first').set(0)
  await heal()
  partition([2])
  c.space('s').register('late').set('x'.repeat(5_000))
  await a.deleteSpace('s')
  await a.space('s').register('second').set(0).reached({ peers: 1 })
  partition([0])
  await commonConflict([b, c], ['late'])
  await a.deleteSpace('s')
  await expect.poll(async () => (partition([]), (await conflictsOf(a)).length), soon).toBe(1)
  await expect.poll(() => nodes.some(({ replica }) => replica.deletions.unrescued.size > 0), soon).toBe(false)
  await heal()
  const { id, revision } = await commonConflict(nodes, ['late'])
  await a.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, reason: 'obsolete' })
  await heal()
  for (const node of nodes) {
    expect(await contentOf(node, 's')).toEqual({})
    expect(node.replica.find('s')?.entry(`.skein/system/rescued/${id}`).siblings()).toHaveLength(1)
  }
}, 120_000)

test('[M45] a deletion without concurrent writes raises nothing and leaves nothing, also on a node that lagged', async () => {
  const { nodes, partition, heal } = await partitionedFleet(3)
  const [a, b] = nodes as Nodes
  await b.space('s').register('early').set('to be deleted').reached()
  await heal()
  partition([2])
  await a.space('s').register('early').set('to be deleted too').reached({ peers: 1 })
  await a.deleteSpace('s')
  await heal()
  for (const node of nodes) {
    await expect.poll(() => stores(node, 'to be deleted'), soon).toBe(false)
    expect([await node.spaceNames(), await conflictsOf(node)]).toEqual([[], []])
  }
}, 120_000)

/** The second node runs `write` while the first deletes the space, which then gets the text `taken`. */
async function rescuedAfter(write: (space: ReturnType<SkeinNode['space']>) => void, keys: readonly string[]) {
  const { nodes, partition, heal } = await partitionedFleet(2)
  const [a, b] = nodes as Nodes
  for (const key of ['free', 'taken', 'untouched']) a.space('s').text(key).insert(0, 'base')
  await heal()
  partition([0])
  await a.deleteSpace('s')
  a.space('s').text('taken').insert(0, 'later')
  write(b.space('s'))
  await heal()
  await commonConflict(nodes, keys)
  await expect.poll(() => b.replica.deletions.unrescued.size, soon).toBe(0)
  await heal()
  return { a, b, heal, ...(await commonConflict(nodes, keys)) }
}

test('[M45] an edit of a text is restored with that text, and never into another one', async () => {
  const long = 'x'.repeat(700_000)
  const { a, b, heal, id, revision } = await rescuedAfter(
    (space) => {
      space.text('free').insert(4, long)
      space.text('taken').insert(4, long)
    },
    ['free', 'taken'],
  )
  await a.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  a.space('s').text('free').insert(0, '>')
  await heal()
  expect(await contentOf(b, 's')).toEqual({ free: `>base${long}`, taken: 'later', 'taken~rescued-1': `base${long}` })
}, 120_000)

test('[M45] a purge drops no other rescued value, and after the decision it leaves no copy', async () => {
  const { a, b, heal, id, revision } = await rescuedAfter(
    (space) => {
      space.register('other').set(1)
      space.register('secret').set('a leaked key')
    },
    ['other', 'secret'],
  )
  await expect(a.space('s').purge('secret')).rejects.toMatchObject({ code: 'entry_held', details: { conflict: id } })
  await a.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  await heal()
  await a.space('s').purge('secret')
  for (const node of [a, b]) await expect.poll(() => stores(node, 'a leaked key'), soon).toBe(false)
  expect(await contentOf(b, 's')).toEqual({ other: 1, taken: 'later' })
}, 120_000)

test('[M45] a decision requires permission on the whole space, because the conflict may not list all entries', async () => {
  await using folder = await temporaryDir()
  const { a, id, revision } = await rescuedAfter((space) => void space.register('mine').set(1), ['mine'])
  const tokens = new TokenStore(folder.path('tokens.json'))
  const [narrow, whole] = ['mine', ''].map(
    (prefix) =>
      tokens.create({ agent: 'eve', grants: [{ space: 's', prefix, permissions: ['read', 'resolve'] }] }).token,
  )
  await using it = await serveNode(a, { tokens })
  const decide = (token?: string) =>
    it.request('POST', `/v1/conflicts/${id}/resolve`, {
      headers: { authorization: `Bearer ${token}` },
      body: { revision, choice: { kind: 'keep-both' } },
    })
  expect(await decide(narrow)).toMatchObject({ status: 403 })
  expect(await decide(whole)).toMatchObject({ status: 200 })
}, 120_000)

/** From now on, appends to the returned list the rows that a crash after each batch would leave. */
function recordImages(store: Store): Row[][] {
  const images: Row[][] = []
  const write = store.write.bind(store)
  store.write = async (batch) => {
    await write(batch)
    images.push(await rowsOf(store))
  }
  return images
}

function openOn(store: Store, agent: string): Promise<SkeinNode> {
  return openComposed({
    store,
    agent,
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
  })
}

test(
  '[M46] a node that crashes after any batch of a rescue loses no write',
  { tags: 'nightly', timeout: 120_000 },
  async () => {
    const { nodes, partition, heal } = await partitionedFleet(2)
    const [a, b] = nodes as Nodes
    a.space('s').register('first').set(0)
    await heal()
    partition([0])
    await a.deleteSpace('s')
    const written = Object.fromEntries(['p', 'q', 'r', 's', 't'].map((key) => [key, key.repeat(200_000)]))
    for (const [key, value] of Object.entries(written)) await b.space('s').register(key).set(value).durable
    const oldRows = spaceRange(table.entry, b.replica.open('s').number)
    const recorded = recordImages(b.store)
    partition([])
    await expect.poll(() => rowsOf(b.store, oldRows), soon).toEqual([])
    const images = recorded.splice(0)
    let interrupted = 0
    for (const rows of images) {
      const copy = new MemoryStore()
      const batch = copy.batch()
      for (const [key, value] of rows) batch.put(key, value)
      await copy.write(batch)
      await using restarted = await openOn(copy, 'operator')
      if (restarted.replica.tombstones.has('s')) {
        interrupted += restarted.replica.deletions.unrescued.size
        await expect.poll(() => rowsOf(copy, oldRows), soon).toEqual([])
        const { id, revision } = await commonConflict([restarted], Object.keys(written))
        await restarted.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
      }
      expect(await contentOf(restarted, 's')).toMatchObject(written)
    }
    expect(interrupted).toBeGreaterThan(1)
  },
)

test('[M45] spending that the deleter had not seen is reported, and does not become part of a new budget', async () => {
  const { nodes, partition, heal } = await partitionedFleet(4)
  const [a, , c] = nodes as Nodes
  c.space('s').budget('money').grant(100)
  await heal()
  partition([0, 1])
  await a.deleteSpace('s')
  await c.space('s').budget('money').spend(30).reached({ peers: 1 })
  await heal()
  const { id, revision } = await commonConflict(nodes, ['money'])
  await a.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' }, agent: 'pat' })
  expect(await contentOf(a, 's')).toEqual({})
})
