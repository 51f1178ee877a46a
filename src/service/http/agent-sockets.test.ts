/** Per-agent sockets. The tests write the controller's file of grants themselves. */
import { once } from 'node:events'
import { mkdirSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { beforeEach, expect, test } from 'vitest'
import type { Grant } from '../auth/authorize.ts'
import { TokenStore } from '../auth/tokens.ts'
import { AgentSockets } from './agent-sockets.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { maxHttpPendingConnections } from './connection-tracker.ts'

const own: Grant = { space: 'cloud', prefix: 'agent/ada/', permissions: ['read', 'write'] }
const docs: Grant = { space: 'docs', prefix: '', permissions: ['read'] }

beforeEach(({ skip }) => skip(process.platform === 'win32', 'Windows has no sockets for agents'))

async function start(grants: readonly Grant[], options: { readonly tokens?: TokenStore } = {}) {
  const folder = await temporaryDir()
  // Docker creates this directory if a container starts before the node.
  mkdirSync(folder.path('sockets/ada'), { recursive: true, mode: 0o755 })
  const grant = (current: readonly Grant[]): void => {
    writeFileSync(folder.path('new'), JSON.stringify({ ada: current }))
    renameSync(folder.path('new'), folder.path('sockets.json'))
  }
  grant(grants)
  const it = await serveNode(await openNodeWithPlugins({ memory: true }), {
    ...options,
    socketPath: folder.path('node.sock'),
  })
  const socketPath = folder.path('sockets/ada/node.sock')
  return {
    ...it,
    grant,
    socketPath,
    dir: folder.dir,
    async mcp(method: string, params: object, session?: string) {
      const accept = 'application/json, text/event-stream'
      const headers = { accept, 'content-type': 'application/json', ...(session && { 'mcp-session-id': session }) }
      const call = request({ socketPath, path: '/mcp', method: 'POST', headers })
      call.end(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
      const [response] = (await once(call, 'response')) as [IncomingMessage]
      return { session: response.headers['mcp-session-id'] as string, said: await text(response) }
    },
    async [Symbol.asyncDispose]() {
      await it[Symbol.asyncDispose]()
      await folder[Symbol.asyncDispose]()
    },
  }
}

test('an MCP session does not keep permissions that were revoked after it began', async () => {
  await using it = await start([own, docs])
  it.node.space('docs').record('plans').set({ a: 'later' })
  const client = { protocolVersion: '2025-11-25', capabilities: {}, clientInfo: { name: 'codex', version: '1' } }
  const { session } = await it.mcp('initialize', client)
  const read = { name: 'get_record', arguments: { space: 'docs', key: 'plans' } }
  expect((await it.mcp('tools/call', read, session)).said).toContain('later')
  it.grant([own])
  const after = async (): Promise<string> => {
    const { said } = await it.mcp('tools/call', read, session).catch(() => ({ said: '' }))
    return said
  }
  await expect.poll(after).toContain('forbidden')
})

test('other users of the host can reach no socket, and any user in a container can reach its own', async () => {
  await using it = await start([own])
  const modes = ['sockets', 'sockets/ada'].map((name) => statSync(`${it.dir}/${name}`).mode & 0o777)
  expect(modes).toEqual([0o700, 0o755])
})

test("a token cannot widen the permissions of an agent's socket", async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await start([own], { tokens })
  const headers = { authorization: `Bearer ${tokens.createSession('operator')}` }
  const call = request({ socketPath: it.socketPath, path: '/v1/me', headers }).end()
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  expect(JSON.parse(await text(response))).toMatchObject({ agent: 'ada', grants: [own] })
})

test('an agent that opens many connections does not evict those of others', async () => {
  await using it = await start([own])
  const other = connect(it.server.port, '127.0.0.1')
  await once(other, 'connect')
  const sockets: Socket[] = []
  for (let count = 0; count < maxHttpPendingConnections + 1; count++) {
    const socket = connect(it.socketPath).on('error', () => undefined)
    sockets.push(socket)
    await once(socket, 'connect')
  }
  other.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n')
  expect(await text(other)).toContain('"open"')
  for (const socket of sockets) socket.destroy()
})

test('a controller detects that another has taken over the sockets of its node', async () => {
  await using it = await start([own])
  const [first, second] = [new AgentSockets(it.dir), new AgentSockets(it.dir)]
  await first.open(new Map([['ada', [own]]]))
  await first.open(new Map([['ada', [own, docs]]]))
  await second.open(new Map([['bob', [docs]]]))
  await expect(first.open(new Map([['ada', [own]]]))).rejects.toThrow('another controller has taken over the sockets')
})
