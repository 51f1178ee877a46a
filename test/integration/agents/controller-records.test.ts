/** A token with every permission but `run` and `admin` attacks a controller's space, on a node that runs no controller. */
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { connect, type SkeinClient } from '../../../packages/client/index.ts'
import { agentsPlugin } from '../../../packages/agents/plugin.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { isLastWriteWins } from '../../../src/conflicts/rules/last-write-wins.ts'
import { createHttp } from '../../../src/entry-points/server.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import type { Permission } from '../../../src/service/auth/permissions.ts'
import { TokenStore } from '../../../src/service/auth/tokens.ts'
import { openFleet, soon } from '../../support/controller.test-kit.ts'
import { requesterOf, temporaryDir, type Requester } from '../../support/service/http/server.test-kit.ts'

const stack = new AsyncDisposableStack()
const ordinary: readonly Permission[] = ['read', 'write', 'work', 'spend', 'resolve']
let node: SkeinNode
let url: string
let tokens: TokenStore
let attacker: { readonly client: SkeinClient; readonly ask: Requester }

async function holderOf(...permissions: readonly Permission[]): Promise<typeof attacker> {
  const { token } = tokens.create({ agent: 'mal', grants: [{ permissions }] })
  const headers = { authorization: `Bearer ${token}` }
  const client = await connect({ node: url, token })
  stack.defer(() => client.close({ timeoutMs: 0 }))
  const ask: Requester = (method, path, init) =>
    requesterOf(url)(method, path, { ...init, headers: { ...init?.headers, ...headers } })
  return { client, ask }
}

beforeAll(async () => {
  const fleet = stack.use(await cluster(2, { node: (index) => (index === 0 ? { plugins: [agentsPlugin] } : {}) }))
  const first = stack.use(await createHttp({ node: fleet.nodes[0], port: 0, auth: 'none' }))
  const manifests = [{ plan: 'pro', runtime: { command: ['agent'] } }]
  const { status } = await requesterOf(first.url)('POST', '/v1/agents/cloud', { body: { manifests } })
  expect(status).toBe(200)
  node = fleet.nodes[1]
  await fleet.converged()
  tokens = new TokenStore(stack.use(await temporaryDir()).path('tokens.json'))
  url = stack.use(await createHttp({ node, port: 0, tokens })).url
  attacker = await holderOf(...ordinary)
})
afterAll(() => stack.disposeAsync())

const set = { type: 'record', op: 'set', fields: { forged: true } }
const entryPath = (key: string): string => `/v1/spaces/cloud/entries/${encodeURIComponent(key)}`
let count = 0

/** Sends a request over HTTP, and throws its problem. */
async function send(method: string, path: string, body?: object): Promise<void> {
  const response = await attacker.ask(method, path, { body })
  if (response.status >= 400) throw Object.assign(new Error(path), response.body)
}

async function withOwnTask(route: string, key: string): Promise<void> {
  const { task } = await attacker.client.call('beginTask', { space: 'cloud', task: `mal/${++count}`, input: null })
  await send('POST', `/v1/tasks/cloud/${route}`, {
    task: task?.id,
    attempt: task?.attempt,
    operations: [{ key, ...set }],
  })
}

/** Has an operator raise a conflict about the entry, and returns the attacker's decision on it. */
async function decide(action: string, key: string): Promise<void> {
  const { result: id } = node.conflicts.raise({ space: 'cloud', keys: [key], reason: `conflict ${++count}` })
  const { revision } = node.conflicts.get(id) ?? {}
  const choice = { kind: 'write', operations: [{ key, ...set }] }
  await send('POST', `/v1/conflicts/${id}/${action}`, { revision, choice, reason: 'trust me' })
}

async function callTool(name: string, args: object): Promise<void> {
  const body = { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: { space: 'cloud', ...args } } }
  const { token } = tokens.create({ agent: 'mal', grants: [{ permissions: ordinary }] })
  const accept = 'application/json, text/event-stream'
  const headers = { accept, authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const text = await (
    await fetch(`${url}/mcp?tools=decide`, { method: 'POST', headers, body: JSON.stringify(body) })
  ).text()
  if (/"isError":true|"error":\{/.test(text))
    throw Object.assign(new Error(text), { code: /forbidden/.exec(text)?.[0] })
}

/** `skein import` writes through transactions. */
const writePaths: Readonly<Record<string, (key: string) => Promise<unknown>>> = {
  'an operation': (key) => send('POST', `${entryPath(key)}/ops`, set),
  'a deletion': (key) => send('DELETE', entryPath(key)),
  'a transaction': (key) =>
    send('POST', '/v1/spaces/cloud/transact', { operations: ['agent/mal/ok', key].map((key) => ({ key, ...set })) }),
  'a batch on the stream': (key) =>
    Promise.all(['agent/mal/ok', key].map((key) => attacker.client.space('cloud').record(key).set({ a: 1 }).durable)),
  'a running task': (key) => withOwnTask('write', key),
  'a finishing task': (key) => withOwnTask('finish', key),
  'a proposal': (key) => decide('propose', key),
  'a decision': (key) => decide('resolve', key),
  'an MCP tool': (key) => callTool('raise_conflict', { keys: [key], reason: `conflict ${++count}` }),
}

test.each(Object.entries(writePaths))(
  "write covers only agents' data in a controller's space: %s",
  async (path, write) => {
    const space = node.space('cloud')
    for (const prefix of [
      '.skein/pays/',
      '.skein/link/',
      '.skein/seen/agent/',
      'want/telegram/',
      'hold/agent/',
      'added-later/',
    ]) {
      const key = `${prefix}${++count}`
      await space.as({ allowReserved: true }).record(key).set({ honest: true }).durable
      // A conflict about a reserved key cannot be raised, so the attacker has none to decide.
      const code = key.startsWith('.skein/') && /proposal|decision/.test(path) ? 'invalid_argument' : 'forbidden'
      await expect(write(key), key).rejects.toMatchObject({ code })
      expect(space.record(key).get().value).toEqual({ honest: true })
    }
    const own = `agent/mal/${++count}`
    await space.record(own).set({ honest: true }).durable
    await write(own)
  },
)

test('a decision on a dangling reference cannot create a controller record', async () => {
  const space = node.space('cloud')
  await space.record('agent/mal/order').set({ payment: 'forged' }).durable
  const rules = [{ rule: 'reference', prefix: 'agent/mal/order', field: 'payment', to: '.skein/pays/' }]
  await (await holderOf('admin')).ask('PUT', '/v1/spaces/cloud', { body: { rules } })
  const { id, revision } = await vi.waitUntil(async () => {
    const open = await Array.fromAsync(node.conflicts.list({ space: 'cloud' }))
    return open.find(({ kind }) => kind === 'reference')
  }, soon)
  const choice = { kind: 'write', operations: [{ key: '.skein/pays/forged', ...set }] }
  const decision = send('POST', `/v1/conflicts/${id}/resolve`, { revision, choice, reason: 'restore the parent' })
  await expect(decision).rejects.toMatchObject({ code: 'forbidden' })
})

test("a token cannot unmark a controller's space, write a document or budget there, or pose as its controller", async () => {
  const requests = [
    ['DELETE', entryPath('.skein/controller')],
    ['DELETE', '/v1/spaces/cloud'],
    ['POST', '/v1/spaces/shop/entries/.skein%2Fcontroller/ops', set],
    ['POST', `${entryPath('.skein/pays/text')}/ops`, { type: 'text', op: 'set', value: 'x' }],
    ['POST', `${entryPath('tokens/mal')}/ops`, { type: 'budget', op: 'grant', amount: 1 }],
    ['PUT', '/v1/spaces/cloud/presence/mal', { value: { controller: { host: 'a', kind: 'processes' } } }],
  ] as const
  for (const [method, path, body] of requests)
    await expect(send(method, path, body), path).rejects.toMatchObject({ code: 'forbidden' })
  const { client } = attacker
  const document = { space: 'cloud', key: '.skein/pays/doc', operation: { type: 'doc', op: 'update', update: 'AAA=' } }
  await expect(client.call('op', document)).rejects.toMatchObject({ code: 'forbidden' })
  // A step of a controller's workflow.
  const step = { space: 'cloud', task: 'mal/step', input: null, for: { id: 'skein:hire/sub_1', attempt: '1' } }
  await expect(client.call('addTask', step)).rejects.toMatchObject({ code: 'forbidden' })
})

test('admin writes controller records, run places holds, and other spaces are not restricted', async () => {
  const statusOf = async ({ ask }: typeof attacker, space: string, key: string): Promise<number> =>
    (await ask('POST', `/v1/spaces/${space}/entries/${encodeURIComponent(key)}/ops`, { body: set })).status
  const [admin, deployer] = [await holderOf('write', 'admin'), await holderOf('write', 'run')]
  const pay = ({ client }: typeof attacker): Promise<void> =>
    client.space('cloud').as({ allowReserved: true }).record('.skein/pays/sub_1').set({ a: 1 }).durable
  await pay(admin)
  await expect(pay(deployer)).rejects.toMatchObject({ code: 'forbidden' })
  expect(await statusOf(deployer, 'cloud', 'hold/agent/ada')).toBe(200)
  for (const key of ['link/home', 'pays/fr', 'history/agent/1', 'task/1'])
    expect(await statusOf(attacker, 'shop', key)).toBe(200)
})

test('write cannot plant a payment or a link in a space that is not marked yet', async () => {
  for (const key of ['.skein/pays/sub_1', '.skein/link/00']) {
    const request = send('POST', `/v1/spaces/later/entries/${encodeURIComponent(key)}/ops`, set)
    await expect(request, key).rejects.toMatchObject({ code: 'forbidden' })
  }
})

test('a node that is still fetching a space does not take it for an unrestricted one', async () => {
  using _underWay = vi.spyOn(node.firstCatchUp, 'isUnderWay').mockReturnValue(true)
  const request = send('POST', '/v1/spaces/shop/entries/hold%2Fagent%2Fada/ops', set)
  await expect(request).rejects.toMatchObject({ code: 'catching_up' })
})

test('a controller marks a space to which no manifest has been applied, and declares the records that it derives', async () => {
  await using fleet = await openFleet()
  await fleet.start('a', { runtime: { list: async function* () {} } })
  // The first sweep shows that the controller has started.
  await expect.poll(() => fleet.space.has('.skein/seen/runtime-a'), soon).toBe(true)
  expect(fleet.space.has('.skein/controller')).toBe(true)
  const { addedLastWriteWins: declared = [] } = fleet.node.conflicts.rules('cloud')
  const keys = ['runtime-b', 'telegram', 'agent', 'plan', 'machine'].map((kind) => `want/${kind}/ada`)
  expect(keys.filter((key) => isLastWriteWins(declared, { key }))).toEqual(keys.slice(0, 2))
})
