/** Skein's own records are under `.skein/`: applications cannot write them, and see them only if they ask. */
import { describe, expect, onTestFinished, test } from 'vitest'
import { connect } from '../../packages/client/connect-from-node.ts'
import { serveNode, temporaryDir, type ServedNode } from '../../test/support/service/http/server.test-kit.ts'
import { defineSpace } from '../open/define-space.ts'
import { openNode } from '../open/open.ts'
import { TokenStore } from './auth/tokens.ts'

const key = '.skein/task/mail/1'
const fields = { forged: true }
const set = { type: 'record', op: 'set', fields }
const entryPath = `/v1/spaces/s/entries/${encodeURIComponent(key)}`

async function start(tokens?: TokenStore): Promise<ServedNode> {
  const it = await serveNode(await openNode({ memory: true, agent: 'ada' }), tokens && { tokens })
  onTestFinished(() => it[Symbol.asyncDispose]())
  await it.node.space('s').tasks.add('mail/1', { input: 1 })
  return it
}

async function remote({ server }: ServedNode, token?: string) {
  const client = await connect({ node: server.url, ...(token !== undefined && { token }) })
  onTestFinished(() => client.close({ timeoutMs: 0 }))
  return client.space('s')
}

async function send({ request }: ServedNode, method: string, path: string, body?: object): Promise<void> {
  const response = await request(method, path, { body })
  if (response.status >= 400) throw new Error(JSON.stringify(response.body))
}

async function begin({ node }: ServedNode): Promise<string> {
  return (await node.space('s').tasks.begin('other/1', { input: 1 }))?.attempt ?? ''
}

const writes: Readonly<Record<string, (it: ServedNode) => unknown>> = {
  'a handle': ({ node }) => node.space('s').record(key).set(fields),
  'a deletion': ({ node }) => node.space('s').delete(key),
  'a transaction': ({ node }) => node.space('s').transact((tx) => tx.record(key).set(fields)),
  'a deletion in a transaction': ({ node }) => node.space('s').transact((tx) => tx.delete(key)),
  'a running task': async (it) =>
    it.node.space('s').tasks.write('other/1', await begin(it), (tx) => tx.record(key).set(fields)),
  'a finishing task': async (it) =>
    send(it, 'POST', '/v1/tasks/s/finish', {
      task: 'other/1',
      attempt: await begin(it),
      operations: [{ key, ...set }],
    }),
  'a raised conflict': ({ node }) => node.conflicts.raise({ space: 's', keys: [key], reason: 'to decide it' }),
  'a client': async (it) => (await remote(it)).record(key).set(fields).durable,
  'a transaction of a client': async (it) => (await remote(it)).transact((tx) => tx.record(key).set(fields)).durable,
  HTTP: (it) => send(it, 'POST', `${entryPath}/ops`, set),
  'a deletion over HTTP': (it) => send(it, 'DELETE', entryPath),
  MCP: async ({ server }) => {
    const params = { name: 'edit_document', arguments: { space: 's', key, replace: 'forged' } }
    const response = await fetch(`${server.url}/mcp?tools=docs`, {
      method: 'POST',
      headers: { accept: 'application/json, text/event-stream', 'content-type': 'application/json' },
      body: JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'tools/call', params }),
    })
    const text = await response.text()
    if (text.includes('"isError":true')) throw new Error(text)
  },
}

test.each(Object.entries(writes))('an application cannot write a reserved key through %s', async (_, write) => {
  const it = await start()
  const before = it.node.space('s').version(key)
  await expect((async () => write(it))()).rejects.toThrow(
    `the key ${key} is reserved: only Skein writes keys that begin with .skein/`,
  )
  expect(it.node.space('s').version(key)).toBe(before)
})

test('a decision cannot create a reserved entry', async () => {
  const { node } = await start()
  const rules = [{ rule: 'reference', prefix: 'order/', field: 'task', to: '.skein/task/' }] as const
  node.space('s').record('order/1').set({ task: 'mail/2' })
  node.space('s', defineSpace({ rules }))
  const open = () => Array.fromAsync(node.conflicts.list())
  await expect.poll(open).toHaveLength(1)
  const { id, revision } = (await open())[0]!
  const choice = { kind: 'write', operations: [{ key: '.skein/task/mail/2', ...set }] } as const
  expect(() => node.conflicts.resolve(id, { revision, choice })).toThrow('is reserved')
})

test('allowReserved grants no permission, and does not reach system entries', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const it = await start(tokens)
  const grants = ['.skein/seen/vm/', '.skein/task/', '.skein/system/'].map(
    (prefix) => ({ space: 's', prefix, permissions: ['write'] }) as const,
  )
  const admin = { space: 's', prefix: '.skein/seen/vm/a', permissions: ['admin'] } as const
  const { token } = tokens.create({ agent: 'bob', grants: [...grants, admin] })
  const space = (await remote(it, token)).as({ allowReserved: true })
  await space.record('.skein/seen/vm/a').set(fields).durable
  for (const other of ['.skein/seen/vm/b', '.skein/seen/disk/a', key])
    await expect(space.record(other).set(fields).durable).rejects.toMatchObject({ code: 'forbidden' })
  expect(() => space.record('.skein/system/rules')).toThrow('is reserved')
})

test.each([
  [{ rule: 'field', prefix: '.skein/task/' }, 'must not begin with .skein/'],
  [{ rule: 'question', prefix: 'task/refund/' }, 'must begin with .skein/task/'],
] as const)('the rule %j is rejected, because it could never apply', (rule, message) => {
  expect(() => defineSpace({ rules: [rule] })).toThrow(message)
})

describe("Skein's records appear only under a prefix that names them", () => {
  /** These sort before, just before, just after and after the reserved keys. */
  const keys = ['-first', '.skein', '.skein0', 'task/1']
  const keysOf = (rows: readonly { readonly key: string }[]): readonly string[] => rows.map((row) => row.key)

  test.each(['stored', 'not stored yet', 'indexed'])(
    'in listings and queries of entries that are %s',
    async (state) => {
      const it = await start()
      const space = it.node.space('s', defineSpace({ rules: [{ rule: 'field' }] }))
      if (state === 'indexed') await space.createIndex({ fields: ['input'] })
      const added = space.tasks.add('mail/2', { input: 2 })
      for (const own of keys) space.record(own).set({ input: 1 })
      if (state !== 'not stored yet') await added
      const tasks = [key, '.skein/task/mail/2']
      const expected = [
        ['', keys],
        ['.', ['.skein', '.skein0']],
        ['task/', ['task/1']],
        ['.skein/', tasks],
      ] as const
      const checks = expected.map(async ([prefix, all]) => {
        const [listed, ascending, descending, count] = await Promise.all([
          Array.fromAsync(space.entries(prefix)),
          space.query({ prefix }),
          space.query({ prefix, order: 'desc' }),
          space.count({ prefix }),
        ])
        expect([keysOf(listed), keysOf(ascending.rows), keysOf(descending.rows).toReversed()]).toEqual([all, all, all])
        expect(count).toBe(all.length)
        expect(keysOf((await space.query({ prefix, orderBy: ['input'] })).rows).toSorted()).toEqual(all)
      })
      await Promise.all(checks)
      const { body } = await it.request('GET', '/v1/spaces/s/prefixes')
      expect(body).toEqual({ prefixes: [{ prefix: 'task/', entries: 1 }], entries: 3 })
    },
  )

  test('in watches and live queries', async () => {
    const space = (await start()).node.space('s')
    await using all = space.watch()
    await using live = space.watch({ initial: false })
    await using own = space.watch({ prefix: '.skein/task/' })
    expect((await live.next()).value).toMatchObject({ kind: 'ready' })
    await space.tasks.add('mail/2', { input: 2 })
    await space.record('task/1').set(fields).durable
    expect((await all.next()).value).toMatchObject({ key: 'task/1' })
    expect((await live.next()).value).toMatchObject({ key: 'task/1' })
    expect((await own.next()).value).toMatchObject({ key: '.skein/task/mail/2' })
  })
})
