import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { defineSpace } from '../../index.ts'
import { TokenStore } from '../auth/tokens.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

function filesWith(dir: string, text: string): string[] {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name !== 'LOCK')
    .map(({ parentPath, name }) => join(parentPath, name))
    .filter((path) => readFileSync(path).includes(text))
}

test('[PU7] a value of a deleted space is purged from the files of every node', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, { dir: folder.dir })
  const [a, b] = fleet.nodes
  await using served = await serveNode(a)
  const secret = randomBytes(33).toString('base64url')
  a.space('scratch').record('k').set({ secret })
  await a.synced()
  // The peer has not removed the rows of the space when the purge arrives.
  const removal = vi.spyOn(b.reclaimer, 'run').mockResolvedValue()
  await a.deleteSpace('scratch')
  await expect.poll(() => b.replica.find('scratch')).toBeUndefined()
  removal.mockRestore()
  expect(filesWith(folder.dir, secret.slice(8, 28))).not.toEqual([])

  // The purge finishes here before the peer has said that it holds the space again.
  await fleet.delay(400, { from: [1] })
  const { body } = await served.request('POST', '/v1/spaces/scratch/entries/k/purge', { body: {} })
  expect(body).toEqual({ done: [a.id, b.id].sort(), waiting: [] })
  expect(filesWith(folder.dir, secret.slice(8, 28))).toEqual([])
  expect((await served.request('POST', '/v1/spaces/never/entries/k/purge', { body: {} })).status).toBe(404)
})

test('[PU15] a host that is down stays in `waiting` until it has returned and purged', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, { dir: folder.dir })
  const [a, b] = fleet.nodes
  const space = a.space('s')
  await space.record('k').set({ secret: 'x' }).reached({ peers: 1 })
  await expect.poll(() => a.peers.roster).toEqual([b.id])
  await fleet.stop(1)
  // It does not wait for that host.
  expect(await space.purge('k', { timeoutMs: Infinity })).toEqual({
    done: [a.id],
    waiting: [b.id],
    unreachable: [b.id],
  })
  await fleet.restart(1)
  await expect.poll(() => space.purged('k'), { timeout: 20_000 }).toEqual({ done: [a.id, b.id].sort(), waiting: [] })
})

const newSecret = (): string => randomBytes(33).toString('base64url')

test('[PU8] a purge of a prefix erases live and deleted entries from every node, and nothing else', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, { dir: folder.dir })
  const [a, b] = fleet.nodes
  const space = a.space('s')
  const [secret, kept] = [newSecret(), newSecret()]
  const writeDeletedText = async (key: string): Promise<void> => {
    space.text(key).insert(0, `key ${secret}`)
    await space.text(key).replace(secret, 'removed')
    await space.delete(key)
    await a.synced()
  }
  // Only the peer's log has this text and its edit journal.
  await writeDeletedText('user/1/old')
  await vi.waitUntil(async () => {
    await a.prune({ retentionMs: 0 })
    return (await space.history('user/1/old')).length === 0
  }, 20_000)
  space.transact((tx) => {
    tx.record('user/1/card').set({ secret })
    tx.record('user/10/card').set({ kept })
  })
  await writeDeletedText('user/1/notes')

  const selection = { prefixes: ['user/1/'] }
  const matches = { matched: 2, keys: ['user/1/card', 'user/1/notes'] }
  const { root } = space.status()
  expect(await space.purge(selection, { dryRun: true })).toEqual({ ...matches, done: [], waiting: [] })
  expect(space.status().root).toBe(root)
  expect(filesWith(folder.dir, secret.slice(8, 28))).not.toEqual([])

  expect(await space.purge(selection)).toEqual({ ...matches, done: [a.id, b.id].sort(), waiting: [] })
  expect(filesWith(folder.dir, secret.slice(8, 28))).toEqual([])
  expect(await Array.fromAsync(b.space('s').entries(), ({ key }) => key)).toEqual(['user/10/card'])
  expect(JSON.stringify(await b.space('s').history('user/10/card'))).toContain(kept)
  expect(await space.purge(selection, { dryRun: true })).toMatchObject({ matched: 0 })
})

test(
  '[PU8] a purge covers more keys than one delta or one record can name, and spares budgets',
  { tags: 'nightly' },
  async () => {
    await using node = await openNodeWithPlugins({ memory: true })
    const space = node.space('s')
    const keysOf = (prefix: string, length: number): string[] =>
      Array.from({ length }, (_, at) => `${prefix}${at}`.padEnd(512, '.'))
    const keys = keysOf('named/', 520)
    for (const key of [...keys, ...keysOf('under/', 2100)]) space.register(key).set('secret')
    await space.budget('under/budget').grant(5)
    expect(await space.purge({ keys, prefixes: ['under/'] })).toMatchObject({ matched: 2620, done: [node.id] })
    expect(await Array.fromAsync(space.entries(), ({ key }) => key)).toEqual(['under/budget'])
    expect(space.budget('under/budget').get().value.available).toBe(5)
    expect(await space.purge({ prefixes: ['named/', 'under/'] }, { dryRun: true })).toMatchObject({ matched: 0 })
  },
)

test('[PU9] a purge needs admin on all that it can match, and fails if it matches nothing', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const { token } = tokens.create({
    agent: 'ada',
    grants: [
      { space: 's', prefix: 'ada/', permissions: ['admin'] },
      { space: 's', prefix: 'ada/public', permissions: ['read'] },
      { space: 's', prefix: 'eve/', permissions: ['read', 'write'] },
    ],
  })
  const embedded = it.node.space('s')
  for (const key of ['ada/private', 'ada/public', 'adam', 'eve/1']) await embedded.register(key).set(1)
  const { root } = embedded.status()
  await using client = await connect({ node: it.server.url, token })
  const space = client.space('s')
  for (const selection of [
    { prefixes: ['ada'] },
    { prefixes: ['ada/', 'eve/'] },
    { prefixes: ['ada/'], keys: ['adam'] },
  ]) {
    for (const dryRun of [true, false])
      await expect(space.purge(selection, { dryRun })).rejects.toMatchObject({ code: 'forbidden' })
    await expect(client.call('purgedAll', { space: 's', ...selection })).rejects.toMatchObject({ code: 'forbidden' })
  }
  for (const prefixes of [[], [''], ['.'], ['.skein/'], ['.skein/system/purge/'], 'ada/' as never])
    await expect(embedded.purge({ prefixes })).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(space.purge({ prefixes: ['ada/typo'] })).rejects.toMatchObject({ code: 'not_found' })
  await expect(client.call('purge', { space: 's', key: 'ada/' })).rejects.toMatchObject({ code: 'not_found' })
  expect(embedded.status().root).toBe(root)
  expect(await space.purge({ prefixes: ['ada/'] })).toMatchObject({ matched: 2, keys: ['ada/public'] })
})

test('[PU9] a node that lacks an entry advises to purge where it is, and to force only for pruned history', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  await expect(node.space('s').purge('elsewhere')).rejects.toThrow(
    /purge on a node that has them, or after .* synced.* force only if they were deleted before the history begins$/,
  )
})

test.each(['deltas', 'a snapshot'])('[PU8] what arrives by %s after the scan leaves state and history', async (by) => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  for (let at = 1000; at < 1600; at++) space.register(`c/${at}`).set('secret')
  await node.flush()
  // The purge flushes after its first batch of deletions.
  vi.spyOn(node, 'flush').mockImplementationOnce(async () => {
    expect(space.register('c/1599').get().value).toBeUndefined()
    // A snapshot reports no deltas.
    if (by === 'a snapshot')
      vi.spyOn(node.purges, 'applied').mockImplementationOnce(({ space }) => node.purges.merged(space))
    await space.transact((tx) => {
      for (const key of ['c/1599', 'c/new', 'other']) tx.register(key).set('secret')
    })
    await space.budget('c/budget').grant(5)
  })
  await space.purge({ prefixes: ['c/'] })
  expect(await Array.fromAsync(space.entries(), ({ key }) => key)).toEqual(['c/budget', 'other'])
  for (const key of ['c/1599', 'c/new']) expect(JSON.stringify(await space.history(key))).not.toContain('secret')
})

test('[PU16] a purge names only the reopened conflicts that its caller could read', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const grants = [{ space: 's', prefix: 'ada/', permissions: ['admin', 'read'] }] as const
  await using client = await connect({ node: it.server.url, token: tokens.create({ agent: 'ada', grants }).token })
  const groups = { own: ['ada/1', 'ada/2', 'ada/3'], shared: ['ada/4', 'eve/1', 'eve/2'] }
  for (const [name, keys] of Object.entries(groups))
    for (const key of keys) it.node.space('s').record(key).set({ name })
  it.node.space('s', defineSpace({ rules: [{ rule: 'unique', field: 'name' }] }))
  const open = () => Array.fromAsync(it.node.conflicts.list())
  await expect.poll(open).toHaveLength(2)
  const decided = await open()
  for (const { id, revision } of decided)
    await it.node.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  const own = decided.find(({ keys }) => keys.includes('ada/1'))?.id
  for (const dryRun of [true, false]) {
    const { reopenedConflicts } = await client.space('s').purge({ keys: ['ada/1', 'ada/4'] }, { dryRun })
    expect(reopenedConflicts).toEqual([own])
  }
  expect(await open()).toHaveLength(2)
})
