/** `skein mcp`, as a client of MCP starts it. */
import { readFile, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Client, type ClientOptions } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { served, temporary } from '../../../test/support/service/http/server.test-kit.ts'
import { TokenStore } from '../../../src/service/tokens.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { openOrConnect } from '../../client/open-or-connect.ts'
import { daemon, skein, type Daemon } from '../../../test/support/cli/cli.test-kit.ts'

const door = join(import.meta.dirname, '..', '..', '..', 'bin', 'skein.js')

let folder: Awaited<ReturnType<typeof temporary>>
let node: Daemon

beforeAll(async () => {
  folder = await temporary()
  node = await daemon(['--dir', folder.path('data')])
})

afterAll(async () => {
  await node.stop()
  await folder[Symbol.asyncDispose]()
})

interface Agent extends AsyncDisposable {
  readonly client: Client
  call(name: string, args: object): Promise<unknown>
}

async function agent(
  name: string,
  words: readonly string[],
  options: ClientOptions = {},
  env: Readonly<Record<string, string>> = { SKEIN_NODE: node.ready.http },
): Promise<Agent> {
  const client = new Client({ name, version: '1' }, options)
  // Anything on standard output that is not protocol ends here.
  client.onerror = (error) => expect.unreachable(error.message)
  const transport = new StdioClientTransport({
    command: process.execPath,
    args: [door, 'mcp', ...words],
    env: { ...env },
    stderr: 'ignore',
  })
  await client.connect(transport)
  return {
    client,
    async call(tool, args) {
      const { content, isError } = await client.callTool({ name: tool, arguments: { ...args } })
      const [part] = content as { readonly text: string }[]
      const answer = JSON.parse(part?.text ?? '') as object
      return isError === true ? { isError, ...answer } : answer
    },
    [Symbol.asyncDispose]: () => client.close(),
  }
}

test('[M37] an edit of a passage that changed after the agent read it raises a conflict', async () => {
  await using it = await served(await openNode({ memory: true }))
  const docs = it.node.space('docs')
  await using ada = await agent('claude-code', ['--tools', 'docs'], {}, { SKEIN_NODE: it.server.url })
  docs.text('plan').insert(0, 'Deploy on Friday.')
  await ada.call('read_document', { key: 'plan' })
  docs.text('plan').replace('Friday', 'Monday')
  expect(await ada.call('edit_document', { key: 'plan', find: 'on Mon', replace: 'by Sun' })).toEqual({ edited: true })
  await expect.poll(() => docs.text('plan').get().conflicts).toHaveLength(1)
})

test.each([
  ['2025', {}],
  ['2026', { versionNegotiation: { mode: { pin: '2026-07-28' } } }],
] as const)('a client of %s adds a task, takes it and finishes it', async (year, options) => {
  await using one = await agent('claude-code', [], options)
  const { tools } = await one.client.listTools()
  expect(tools.map(({ name }) => name)).toContain('next_task')
  const task = `review/${year}`
  expect(await one.call('add_task', { task, input: { pr: 40 } })).toEqual({ task, added: true })
  expect(await one.call('add_task', { task, input: { pr: 40 } })).toEqual({ task, added: false })
  const { task: taken } = (await one.call('next_task', { names: ['review'] })) as { task: { attempt: string } }
  expect(taken).toMatchObject({ id: task, input: { pr: 40 }, leaseMs: 600_000 })
  const finish = { task, attempt: taken.attempt, result: 'merge' }
  expect(await one.call('finish_task', finish)).toEqual({ finished: true })
  expect(await one.call('list_tasks', { task })).toMatchObject({
    state: 'done',
    result: 'merge',
    attempts: [{ by: expect.stringMatching(/^claude-code-[0-9a-f]{4}$/) as string }],
  })
})

test('a budget is spent once under one key, and never overspent', async () => {
  await using one = await agent('codex', ['--agent', 'buyer'])
  const spend = { budget: 'eur', amount: 7, space: 'orders' }
  const grant = { type: 'budget', op: 'grant', amount: 10 }
  await fetch(`${node.ready.http}/v1/spaces/orders/entries/eur/ops`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(grant),
  })
  expect(await one.call('spend_budget', { ...spend, idempotencyKey: 'a' })).toEqual({ spent: 7 })
  expect(await one.call('spend_budget', { ...spend, idempotencyKey: 'a' })).toEqual({ spent: 7 })
  expect(await one.call('spend_budget', spend)).toMatchObject({ isError: true, error: 'budget_exceeded' })
  expect(await one.call('history', { key: 'eur', space: 'orders', limit: 1 })).toMatchObject({
    items: [{ agent: 'buyer' }],
  })
})

test('a call that is repeated because its answer was lost takes the same task; one that is too large is an error', async () => {
  await using one = await agent('codex', [])
  for (const task of ['lost/1', 'lost/2']) await one.call('add_task', { task, input: 1 })
  const next = { names: ['lost'], request: 'first' }
  const { task } = (await one.call('next_task', next)) as { task: { id: string; attempt: string } }
  expect(await one.call('next_task', next)).toMatchObject({ task: { id: task.id, attempt: task.attempt } })
  const result = 'x'.repeat(11_000_000)
  const finish = { task: task.id, attempt: task.attempt }
  expect(await one.call('finish_task', { ...finish, result })).toMatchObject({ isError: true, error: 'too_large' })
  expect(await one.call('finish_task', { ...finish, result: 1 })).toEqual({ finished: true })
  expect(await one.call('finish_task', { task: 'lost/2', attempt: 'invented' })).toMatchObject({ isError: true })
  await expect(one.client.callTool({ name: 'no_such_tool', arguments: {} })).rejects.toThrow('no_such_tool')
})

test('with a token, the agent has the name and the rights of the token', async () => {
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'reader', grants: [{ space: 'fleet', rights: ['read', 'write'] }] })
  await using guarded = await served(await openNode({ memory: true }), { tokens })
  const environment = { SKEIN_NODE: guarded.server.url }
  await using stranger = await agent('codex', [], {}, environment)
  expect(await stranger.call('list_tasks', {})).toMatchObject({ isError: true, error: 'unauthenticated' })
  await using one = await agent('codex', [], {}, { ...environment, SKEIN_TOKEN: token })
  await one.call('add_task', { task: 'review/1', input: 1 })
  expect(await one.call('history', { key: 'task/review/1' })).toMatchObject({ items: [{ agent: 'reader' }] })
  expect(await one.call('next_task', { names: ['review'] })).toMatchObject({ isError: true, error: 'forbidden' })
})

test('without a node, all agents of a user share one, and the second takes over when the first ends', async () => {
  const shared = ['--dir', folder.path('shared')]
  await using later = await agent('codex', shared, {}, {})
  {
    await using first = await agent('claude-code', shared, {}, {})
    await first.call('add_task', { task: 'review/1', input: null })
    expect(await later.call('list_tasks', {})).toMatchObject({ tasks: [{ id: 'review/1' }] })
  }
  expect(await later.call('list_tasks', {})).toMatchObject({ tasks: [{ id: 'review/1' }] })
})

test('commands find the node that the agents of a user share, in the usual directory', async () => {
  await using home = await temporary()
  // This port is taken, so it uses another one.
  const port = Number(new URL(node.ready.http).port)
  const shared = await openOrConnect({ dir: home.path('.skein'), port })
  await shared.space('fleet').tasks.add('ask/1', { input: null, ask: { question: 'Ship it?' } })
  const options = { cwd: folder.path('.'), environment: { HOME: home.path('.'), USERPROFILE: home.path('.') } }
  expect((await skein(['tasks', 'fleet'], options)).out).toBe('ask/1\tasking\tShip it?\t\n')
  const { out } = await skein(['ui'], options)
  expect((await fetch(out.trim())).headers.get('content-type')).toContain('text/html')
  expect((await skein(['tasks', 'fleet', '--node', home.path('.skein')], options)).out).toContain('ask/1')
  await shared.close()
})

test('an agent whose client ends gives its tasks back', async () => {
  await using later = await agent('codex', [])
  {
    await using first = await agent('claude-code', [])
    await first.call('add_task', { task: 'left/1', input: null })
    await first.call('next_task', { names: ['left'] })
  }
  expect(await later.call('next_task', { names: ['left'], waitMs: 20_000 })).toMatchObject({ task: { id: 'left/1' } })
})

test.each([
  ['2025', {}],
  ['2026', { versionNegotiation: { mode: { pin: '2026-07-28' } } }],
] as const)('a client of %s hears that a resource has changed', async (year, options) => {
  await using one = await agent('codex', [], options)
  const heard: unknown[] = []
  one.client.setNotificationHandler('notifications/resources/updated', ({ params }) => void heard.push(params.uri))
  const uri = `skein://entries/fleet/task%2Fwatched%2F${year}`
  await one.call('add_task', { task: `watched/${year}`, input: 1 })
  if (year === '2025') await one.client.subscribeResource({ uri })
  else await one.client.listen({ resourceSubscriptions: [uri] })
  await expect
    .poll(async () => {
      const { task } = (await one.call('next_task', { names: ['watched'] })) as {
        task?: { id: string; attempt: string }
      }
      if (task !== undefined) await one.call('finish_task', { task: task.id, attempt: task.attempt, laterMs: 0 })
      return heard[0]
    })
    .toBe(uri)
})

test('beside a running node, the process loads no package and no part of a node', async () => {
  await using coverage = await temporary()
  {
    await using one = await agent(
      'codex',
      [],
      {},
      { SKEIN_NODE: node.ready.http, NODE_V8_COVERAGE: coverage.path('.') },
    )
    await one.call('list_tasks', {})
  }
  const [file = ''] = await readdir(coverage.path('.'))
  const { result } = JSON.parse(await readFile(coverage.path(file), 'utf8')) as { result: { url: string }[] }
  const loaded = result.map(({ url }) => url).filter((url) => url.startsWith('file:'))
  expect(loaded).toContain(pathToFileURL(join(import.meta.dirname, 'mcp.ts')).href)
  expect(loaded.filter((url) => /node_modules|src\/(client|http|mcp|store|tasks)\//.test(url))).toEqual([])
  expect(loaded.length).toBeLessThan(25)
})

test('a client keeps its session and its subscriptions when the node restarts, and hears of a call that was cut off', async () => {
  const opened = async () => {
    const node = await openNode({ memory: true })
    await node.space('fleet').register('plan').set(1).durable
    return node
  }
  const first = await served(await opened())
  await using one = await agent('codex', [], {}, { SKEIN_NODE: first.server.url })
  const heard: unknown[] = []
  one.client.setNotificationHandler('notifications/resources/updated', ({ params }) => void heard.push(params.uri))
  await one.client.subscribeResource({ uri: 'skein://entries/fleet/task%2Fask%2F1' })
  const cut = one.call('next_task', { names: ['ask'], waitMs: 20_000 })
  await one.call('list_tasks', {})
  await first[Symbol.asyncDispose]()
  expect(await cut).toMatchObject({ isError: true })
  await using _ = await served(await opened(), { port: first.server.port })
  expect(await one.call('add_task', { task: 'ask/1', input: 1 })).toEqual({ task: 'ask/1', added: true })
  await expect.poll(() => heard).toHaveLength(1)
})
