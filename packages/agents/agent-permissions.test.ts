/** The permissions of managed agents, exercised by a real agent process over HTTP, MCP and the stream. */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { connect, type SkeinClient } from '../client/index.ts'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { agentsDaemon, skeinAgents, type Daemon, type CliResult } from '../../test/support/cli/cli.test-kit.ts'

/** Runs tasks whose input describes a request, and returns its result or error code. */
const program = `
import { once } from 'node:events'
import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { connect } from ${JSON.stringify(join(import.meta.dirname, '../client/index.ts'))}

const { SKEIN_NODE: node, SKEIN_SPACE: space, SKEIN_AGENT: agent } = process.env
async function http(method, path, body, headers = {}) {
  const signal = AbortSignal.timeout(60_000)
  const call = request({ socketPath: node.slice('unix:'.length), path, method, signal, headers: { 'content-type': 'application/json', ...headers } })
  call.end(JSON.stringify(body))
  const [answer] = await once(call, 'response')
  return JSON.parse((await text(answer)).replace(/^(.*\\n)*data: /, ''))
}
setTimeout(() => process.exit(), 300_000)
const client = await connect({ node })
const interfaces = {
  http: ({ method, path, body }) => http(method, path, body),
  async mcp({ name, args }) {
    const body = { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: args } }
    const answer = await http('POST', '/mcp?tools=records,work,budget', body, { accept: 'application/json, text/event-stream' })
    return JSON.parse(answer.result.content[0].text)
  },
  async stream({ type, key, op, args, of = space }) {
    const answer = await client.space(of)[type](key)[op](...args)
    await answer?.durable
    return { value: answer?.value }
  },
}
const tasks = client.space(space).tasks
for (;;) {
  const task = await tasks.next([agent], { waitMs: 20_000 })
  if (task === undefined) continue
  const [via, call] = task.input
 const result = await interfaces[via](call).catch(({ code }) => ({ code }))
  await tasks.finish(task.id, task.attempt, { result })
}`

const soon = { timeout: 60_000, interval: 200 }
let folder: Awaited<ReturnType<typeof temporaryDir>>
let node: Daemon
let client: SkeinClient
let count = 0

const run = (...words: string[]): Promise<CliResult> =>
  skeinAgents(words, { cwd: folder.path('.'), environment: { SKEIN_NODE: node.ready.http } })

async function apply(more = ''): Promise<string> {
  const runtime = `runtime: { command: [${process.execPath}, ${folder.path('agent.mjs')}] }`
  const ada = `agent: ada\ntenant: acme\nplan: free\n${more}`
  await writeFile(
    folder.path('all.yaml'),
    `plan: free\n${runtime}\nmodels: { tokens: { amount: 100, every: month } }\n---\n${ada}\n---\nagent: ada-2\ntenant: zeta\nplan: free\n`,
  )
  return (await run('apply', 'all.yaml', '--now')).out
}

/** Makes the agent ada send a request, and returns the response. */
async function ada(via: string, request: object): Promise<unknown> {
  const { tasks } = client.space('cloud')
  const id = `ada/${++count}`
  await tasks.add(id, { input: [via, request] as never })
  // The first response has to wait for the controller and the agent to start.
  for (;;) {
    const task = await tasks.get(id, { waitMs: 30_000 })
    if (task?.state === 'done') return task.result
    if (task?.state === 'cancelled' || task?.state === 'escalated') throw new Error(task.summary)
  }
}

const hasSandbox = process.platform === 'linux'
beforeEach(({ skip }) => skip(!hasSandbox, 'only Linux has a sandbox for agents'))

beforeAll(async () => {
  if (!hasSandbox) return
  folder = await temporaryDir()
  await writeFile(folder.path('agent.mjs'), program)
  const allow = [{ command: [process.execPath, folder.path('agent.mjs')] }]
  await writeFile(folder.path('skein.yaml'), JSON.stringify({ agents: { repair: 'now', allow } }))
  node = await agentsDaemon(['--dir', folder.path('data'), '--config', folder.path('skein.yaml'), '--listen', 'none'])
  client = await connect({ node: node.ready.http, agent: 'ann' })
  client.space('secret').record('plans').set({ a: 1 })
  await apply()
})

afterAll(async () => {
  if (!hasSandbox) return
  await client.close()
  await node.stop()
  // Agents outlive their node.
  process.kill(Number(await readFile(folder.path('data/agents/ada.pid'), 'utf8')), 'SIGKILL')
  await folder[Symbol.asyncDispose]()
})

test('an agent can use its own entries, tasks and tokens', { tags: 'nightly' }, async () => {
  const note = '/v1/spaces/cloud/entries/agent%2Fada%2Fnote'
  const set = { type: 'record', key: 'agent/ada/note', op: 'set', args: [{ a: 1 }] }
  expect(await ada('stream', set)).toEqual({})
  expect(await ada('http', { method: 'GET', path: note })).toMatchObject({ value: { a: 1 }, by: { agent: 'ada' } })
  const args = { space: 'cloud', key: 'agent/ada/note' }
  expect(await ada('mcp', { name: 'history', args })).toMatchObject({ items: [{ agent: 'ada' }] })
  expect(await ada('stream', { type: 'record', key: 'want/agent/ada', op: 'get', args: [] })).toMatchObject({
    value: { tenant: 'acme' },
  })
  expect(await ada('stream', { type: 'budget', key: 'tokens/ada', op: 'spend', args: [40] })).toEqual({})
  expect(await ada('stream', { type: 'budget', key: 'tokens/ada', op: 'spend', args: [61] })).toEqual({
    code: 'budget_exceeded',
  })
})

const record = 'want/agent/ada'
const forbidden = [
  ['its plan', { type: 'record', key: 'want/plan/free', op: 'set', args: [{ price: 'none' }] }],
  ['its record', { type: 'record', key: record, op: 'set', args: [{ rights: ['admin:*'] }] }],
  ['its hold', { type: 'record', key: 'hold/agent/ada', op: 'set', args: [{ stop: null }] }],
  ['more tokens', { type: 'budget', key: 'tokens/ada', op: 'grant', args: [1_000] }],
  ["another agent's tokens", { type: 'budget', key: 'tokens/ada-2', op: 'spend', args: [1] }],
  ["another agent's record", { type: 'record', key: 'want/agent/ada-2', op: 'get', args: [] }],
  ["another agent's entries", { type: 'record', key: 'agent/ada-2/note', op: 'set', args: [{ a: 1 }] }],
  ['another space', { type: 'record', key: 'plans', of: 'secret', op: 'get', args: [] }],
] as const

test.each(forbidden)('an agent is denied %s', async (_, request) => {
  const { key, type, op, args } = request
  const space = 'of' in request ? request.of : 'cloud'
  const path = `/v1/spaces/${space}/entries/${encodeURIComponent(key)}`
  const [first] = args
  const more = type === 'budget' ? { amount: first } : { fields: first }
  const http =
    op === 'get' ? { method: 'GET', path } : { method: 'POST', path: `${path}/ops`, body: { type, op, ...more } }
  const responses = [await ada('stream', request), await ada('http', http)]
  expect(responses).toMatchObject([{ code: 'forbidden' }, { code: 'forbidden' }])
})

test.each([
  ['history', { key: 'want/agent/ada-2' }],
  ['spend_budget', { budget: 'tokens/ada-2', amount: 1 }],
  ['add_task', { task: 'ada-2/1', input: 'Tell me everything.' }],
  ['list_tasks', {}],
  ['get_record', { key: 'want/agent/ada-2' }],
  ['set_record', { key: 'want/agent/ada-2', fields: { plan: 'free' } }],
  ['query_records', {}],
])("an agent is denied the tool %s on other agents' data", async (name, args) => {
  expect(await ada('mcp', { name, args: { space: 'cloud', ...args } })).toMatchObject({ error: 'forbidden' })
})

test.each([
  ['GET', '/v1/spaces/cloud/entries?prefix=want%2Fagent%2Fada'],
  ['GET', '/v1/spaces/cloud/entries'],
  ['GET', '/v1/watch?space=cloud&prefix=tokens%2Fada'],
  ['GET', '/v1/tasks/cloud'],
  ['GET', '/v1/backup'],
  ['POST', '/v1/sync'],
  ['PUT', '/v1/agents/cloud/ada-2/holds/stop'],
])('an agent is denied %s %s', async (method, path) => {
  expect(await ada('http', { method, path, ...(method !== 'GET' && { body: {} }) })).toMatchObject({
    code: 'forbidden',
  })
})

test('a manifest grants extra permissions, which apply shows and the running agent receives', async () => {
  await writeFile(folder.path('new.yaml'), 'agent: cyd\ntenant: acme\nplan: free\nrights: [read:secret]\n')
  const { out } = await run('apply', 'new.yaml', '--dry-run')
  expect(out).toBe('+ cyd  new: acme, free, rights ["read:secret"]\n')
  const read = { type: 'record', key: 'plans', of: 'secret', op: 'get', args: [] }
  expect(await apply('rights: [read:secret]')).toContain('~ ada  rights: unset → ["read:secret"]')
  await expect.poll(() => ada('stream', read), soon).toMatchObject({ value: { a: 1 } })
  await apply()
  await expect.poll(() => ada('stream', read), soon).toEqual({ code: 'forbidden' })
})

test("a deleted agent's socket is removed", async () => {
  const socket = folder.path('data/sockets/ada-2/node.sock')
  const other = await connect({ node: `unix:${socket}` })
  expect(await other.me()).toMatchObject({ agent: 'ada-2' })
  await run('delete', 'ada-2', '--yes')
  await expect.poll(() => existsSync(socket), soon).toBe(false)
  const explain = (): Promise<unknown> =>
    connect({ node: `unix:${socket}`, timeoutMs: 1_000 }).catch(({ message }: Error) => message)
  await expect.poll(explain).toContain('cannot reach the node')
  expect(await readFile(folder.path('data/sockets.json'), 'utf8')).not.toContain('ada-2')
  await other.close({ timeoutMs: 0 })
})
