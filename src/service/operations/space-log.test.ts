import { expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir, type Requester } from '../../../test/support/service/http/server.test-kit.ts'
import { historyTexts } from '../../handles/describe-entry-history.ts'
import type { SkeinNode } from '../../index.ts'
import { TokenStore } from '../auth/tokens.ts'

/** Returns the time of the incident. The writes before it have been pruned. */
async function incident(node: SkeinNode): Promise<number> {
  const space = node.space('s')
  for (const key of ['a/1', 'a/2', 'b/1'])
    await space
      .as({ agent: 'ada' })
      .record(key)
      .set({ mail: `${key}@old` })
  await node.prune({ retentionMs: 0, retentionBytes: 0 })
  const since = node.replica.open('s').history.completeSinceMs
  await expect.poll(() => node.now()).toBeGreaterThan(since)
  const rogue = space.as({ agent: 'rogue' })
  await rogue.transact((tx) => {
    for (const key of ['a/1', 'b/1']) tx.record(key).set({ mail: 'evil' })
  })
  await rogue.delete('a/2')
  await rogue.counter('a/n').incr(5)
  await space.as({ agent: 'ada' }).counter('a/n').incr(1)
  return since
}

interface LogPage {
  readonly items: readonly { readonly key: string }[]
  readonly cursor?: string
}

async function get<Body = unknown>(request: Requester, path: string, token?: string): Promise<Body> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` }
  return (await request('GET', `/v1/spaces/s/${path}`, { headers })).body as Body
}

test('[R63] the log counts and lists what each agent did, and says if it does not reach back', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const since = await incident(it.node)
  expect(await get(it.request, `log/counts?since=${since}`)).toMatchObject({
    isComplete: true,
    agents: [
      { agent: 'rogue', created: 1, changed: 2, deleted: 1 },
      { agent: 'ada', created: 0, changed: 1, deleted: 0 },
    ],
  })
  expect(await get(it.request, `log?since=${since - 1}&by=rogue&prefix=a/`)).toMatchObject({
    isComplete: false,
    completeSince: since,
    items: [
      { key: 'a/1', kind: 'changed', changes: [{ value: 'evil' }], replaced: [{ value: 'a/1@old', agent: 'ada' }] },
      { key: 'a/2', kind: 'deleted', replaced: [{ value: 'a/2@old' }] },
      { key: 'a/n', kind: 'created' },
    ],
  })

  const log = (...words: string[]): ReturnType<typeof skein> => skein(['log', 's', ...words, '--node', it.server.url])
  const [counts, listed, short] = await Promise.all([
    log('--since', String(since)),
    log('--since', String(since), '--by', 'rogue'),
    log('--since', '10m'),
  ])
  expect([counts.code, listed.code, short.code]).toEqual([0, 0, 1])
  expect(counts.out).toMatch(/^rogue\t1\t2\t1\t/)
  expect(listed.out).toContain('\ta/1\tmail = a/1@old\tmail = evil\t')
  expect(listed.out).toContain('\ta/2\tmail = a/2@old\tdeleted\t')
  expect(short.out + short.err).toContain('Incomplete')
})

test('[R63] the pages of the log have each change once, and end although the writes go on', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await incident(it.node)
  const keys: string[] = []
  let cursor = ''
  for (let pages = 0; pages < 10; pages++) {
    const page = await get<LogPage>(it.request, `log?limit=1${cursor}`)
    keys.push(...page.items.map(({ key }) => key))
    if (page.cursor === undefined) break
    cursor = `&cursor=${page.cursor}`
    await it.node.space('s').counter('later').incr(1)
  }
  expect(keys).toEqual(['a/1', 'b/1', 'a/2', 'a/n', 'a/n'])
})

test('[R63] a token sees only the entries that it may read, also of one transaction', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  await incident(it.node)
  const { token } = tokens.create({ agent: 'bob', grants: [{ space: 's', prefix: 'b/', permissions: ['read'] }] })
  const writer = tokens.create({ agent: 'eve', grants: [{ space: 's', prefix: '', permissions: ['write'] }] })
  expect(await get(it.request, 'log', token)).toMatchObject({ items: [{ key: 'b/1' }] })
  expect(await get(it.request, 'log/counts', token)).toMatchObject({ agents: [{ agent: 'rogue', changed: 1 }] })
  for (const path of ['log', 'log/counts', 'entries/b%2F1/history'])
    expect(await get(it.request, path, writer.token)).toMatchObject({ code: 'forbidden' })
  await using client = await connect({ node: it.server.url, token })
  expect(await client.space('s').history('b/1')).toMatchObject([{ replaced: [{ path: ['mail'], value: 'b/1@old' }] }])
})

test('[R60] history shows no value after its expiry, whether written or replaced', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  await space.as({ ttlMs: 60_000 }).register('k').set('secret')
  await space.register('k').set('new')
  expect(await space.history('k')).toMatchObject([
    { changes: [{ value: 'secret' }] },
    { replaced: [{ value: 'secret' }] },
  ])
  vi.spyOn(node, 'now').mockReturnValue(node.now() + 60_000)
  const history = await space.history('k')
  expect(history).toMatchObject([{ changes: [{ expired: true }] }, { changes: [{ value: 'new' }] }])
  expect(JSON.stringify(history)).not.toContain('secret')
})

test('[R60] history shows no element of a set after its expiry, whoever removed it', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  await space.as({ ttlMs: 20 }).set('swept').add('secret')
  await expect.poll(async () => (await space.history('swept')).length, { timeout: 10_000 }).toBe(2)
  await space.as({ ttlMs: 60_000 }).set('removed').add('secret')
  await space.set('removed').remove('secret')
  expect(historyTexts(await space.history('removed'))).toEqual(['added secret', 'removed secret'])
  vi.spyOn(node, 'now').mockReturnValue(node.now() + 60_000)
  for (const key of ['swept', 'removed']) expect(JSON.stringify(await space.history(key))).not.toContain('secret')
})

test('[R63] an expiry is no deletion by the writer, and that reason hides no deletion', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('s')
  await space.as({ agent: 'ada', ttlMs: 20 }).register('k').set(1)
  await expect.poll(async () => (await space.history('k')).length, { timeout: 10_000 }).toBe(2)
  await space.as({ agent: 'ada' }).set('tags').add('a')
  await space.as({ agent: 'rogue', reason: 'expired' }).set('tags').remove('a')
  expect(await get(it.request, 'log/counts')).toMatchObject({
    agents: [
      { agent: 'ada', created: 2, changed: 0, deleted: 0 },
      { agent: 'rogue', deleted: 1 },
    ],
  })
})

test('history shows the step of a counter that was deleted and begun again', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  await space.counter('n').incr(7)
  await space.delete('n')
  await space.counter('n').incr(5)
  expect(historyTexts(await space.history('n'))).toEqual(['+7', 'deleted', '+5'])
})
