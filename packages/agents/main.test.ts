// @module-tag nightly
/** Managed agents belong to `skein-agents`: `skein` neither offers nor loads them. */
import { readFile, writeFile } from 'node:fs/promises'
import { expect, test } from 'vitest'
import { agentsDaemon, daemon, skein, skeinAgents, type Daemon } from '../../test/support/cli/cli.test-kit.ts'
import { requestText } from '../../test/support/cli/fleet.test-kit.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { UnreachableError } from '../cli/command.ts'
import type { Client } from '../cli/http-client.ts'
import { matchCommand, parse } from '../cli/parse-arguments.ts'
import { wordsOf } from '../../test/repo/docs-session.ts'
import { agentsCommands } from './cli/all-commands.ts'

/** What a node says about itself: its routes, its health report and its metrics. */
async function surfaceOf(node: Daemon): Promise<string> {
  const paths = ['/v1/openapi.json', '/v1/health', '/metrics']
  return (await Promise.all(paths.map((path) => requestText(node, path)))).join('\n')
}

const traces = ['"/v1/agents"', '"/v1/customers/{space}"', 'kind="controller"', 'kind="customer"', 'kind="rollout"']

test('`skein` knows neither the commands nor the section of managed agents', async () => {
  await using folder = await temporaryDir()
  expect((await skein(['help', 'all'])).out).not.toMatch(/manifest|controller|customer|subscription/)
  expect(await skein(['agents', 'why', 'ada'])).toMatchObject({
    code: 2,
    err: expect.stringMatching(/^unknown command agents/) as string,
  })
  await writeFile(folder.path('skein.yaml'), 'agents: {}')
  expect(await skein(['up', '--dir', 'data'], { cwd: folder.dir })).toMatchObject({
    code: 2,
    err: expect.stringContaining('unknown setting agents') as string,
  })
})

test('`skein up` loads and serves nothing of managed agents, and `skein-agents` says so instead of listing none', async () => {
  await using folder = await temporaryDir()
  const trace = `
    import { appendFileSync } from 'node:fs'
    import { registerHooks } from 'node:module'
    registerHooks({ load: (url, context, next) => (appendFileSync('loaded', url + '\\n'), next(url, context)) })`
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(trace).replaceAll("'", '%27')}`
  await using node = await daemon(['--dir', 'data'], { cwd: folder.dir, environment: { NODE_OPTIONS } })
  const surface = await surfaceOf(node)
  expect(traces.filter((text) => surface.includes(text))).toEqual([])
  const loaded = await readFile(folder.path('loaded'), 'utf8')
  expect(loaded).toContain('/packages/health/health-report.ts')
  expect(loaded).not.toContain('/packages/agents/')
  for (const command of ['list', 'customers']) {
    expect(await skeinAgents([command, '--node', node.ready.http])).toMatchObject({
      code: 1,
      err: expect.stringMatching(/does not serve managed agents.*skein-agents\S* up/s) as string,
    })
  }
})

test('`skein-agents up` serves managed agents, also to `skein` and over MCP', async () => {
  await using folder = await temporaryDir()
  await using node = await agentsDaemon(['--dir', 'data'], { cwd: folder.dir })
  const surface = await surfaceOf(node)
  expect(traces.filter((text) => surface.includes(text))).toEqual(traces)
  const there = { cwd: folder.dir, environment: { SKEIN_NODE: node.ready.http } }
  await writeFile(
    folder.path('ada.yaml'),
    'plan: free\nruntime: { command: [agent] }\n---\nagent: ada\ntenant: acme\nplan: free\n',
  )
  expect(await skeinAgents(['apply', 'ada.yaml'], there)).toMatchObject({ code: 0 })
  expect((await skein(['health'], there)).out).toMatch(/^No controller is running for space cloud/)
  const mcp = await fetch(`${node.ready.http}/mcp?tools=agents`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', accept: 'application/json, text/event-stream' },
    body: JSON.stringify({
      jsonrpc: '2.0',
      id: 1,
      method: 'tools/call',
      params: { name: 'list_agents', arguments: {} },
    }),
  })
  expect(await mcp.text()).toContain('acme')
})

test('every example of a command invokes it', () => {
  for (const command of agentsCommands) {
    for (const [program, ...words] of command.examples.map(wordsOf)) {
      const match = matchCommand(words, agentsCommands)
      expect([program, match?.command.name]).toEqual(['skein-agents', command.name])
      expect(() => parse(command, match?.rest ?? [])).not.toThrow()
    }
  }
})

test('if the node is lost, `move --from` does not report that the host has no agents', async () => {
  const gone = new UnreachableError('unreachable', 'the node is away', '')
  const call = async (name: string): Promise<unknown> => {
    if (name === 'get') throw gone
    return { present: [], agents: [{ agent: 'ada', phase: 'ready' }] }
  }
  const client = (): Client => ({ call }) as unknown as Client
  await expect(runCommand(['move', '--from', 'host-a'], { client }, agentsCommands)).rejects.toBe(gone)
})
