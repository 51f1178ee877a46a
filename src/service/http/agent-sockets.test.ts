/** The sockets of agents, without a keeper: its file is written here. */
import { once } from 'node:events'
import { mkdirSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { openNode } from '../../node/open/open.ts'
import type { Grant } from '../access-rights.ts'
import { AgentSockets } from './agent-sockets.ts'
import { served, temporary } from '../../../test/support/service/http/server.test-kit.ts'

const own: Grant = { space: 'cloud', prefix: 'agent/ada/', rights: ['read', 'write'] }
const docs: Grant = { space: 'docs', prefix: '', rights: ['read'] }

async function start(grants: readonly Grant[]) {
  const folder = await temporary()
  // As Docker does for a container that is there before the node.
  mkdirSync(folder.path('sockets/ada'), { recursive: true, mode: 0o755 })
  const grant = (given: readonly Grant[]): void => {
    writeFileSync(folder.path('new'), JSON.stringify({ ada: given }))
    renameSync(folder.path('new'), folder.path('sockets.json'))
  }
  grant(grants)
  const it = await served(await openNode({ memory: true }), { socketPath: folder.path('node.sock') })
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
      const [answer] = (await once(call, 'response')) as [IncomingMessage]
      return { session: answer.headers['mcp-session-id'] as string, said: await text(answer) }
    },
    async [Symbol.asyncDispose]() {
      await it[Symbol.asyncDispose]()
      await folder[Symbol.asyncDispose]()
    },
  }
}

test('a session of MCP that began with more rights does not keep them', async () => {
  await using it = await start([own, docs])
  it.node.space('docs').record('plans').set({ a: 'later' })
  const client = { protocolVersion: '2025-11-25', capabilities: {}, clientInfo: { name: 'codex', version: '1' } }
  const { session } = await it.mcp('initialize', client)
  const read = { name: 'history', arguments: { space: 'docs', key: 'plans' } }
  expect((await it.mcp('tools/call', read, session)).said).toContain('later')
  it.grant([own])
  const after = async (): Promise<string> => {
    const { said } = await it.mcp('tools/call', read, session).catch(() => ({ said: '' }))
    return said
  }
  await expect.poll(after).toContain('forbidden')
})

test('other users of the host reach no socket, and those of a container reach its own', async () => {
  await using it = await start([own])
  const modes = ['sockets', 'sockets/ada'].map((name) => statSync(`${it.dir}/${name}`).mode & 0o777)
  expect(modes).toEqual([0o700, 0o755])
})

test('an agent that opens many connections closes none of others', async () => {
  await using it = await start([own])
  const other = connect(it.server.port, '127.0.0.1')
  await once(other, 'connect')
  const sockets: Socket[] = []
  for (let count = 0; count < limits.httpStrangers + 1; count++) {
    const socket = connect(it.socketPath).on('error', () => undefined)
    sockets.push(socket)
    await once(socket, 'connect')
  }
  other.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n')
  expect(await text(other)).toContain('"open"')
  for (const socket of sockets) socket.destroy()
})

test('a keeper hears that another one has taken the sockets of its node', async () => {
  await using it = await start([own])
  const [first, second] = [new AgentSockets(it.dir), new AgentSockets(it.dir)]
  await first.open(new Map([['ada', [own]]]))
  await first.open(new Map([['ada', [own, docs]]]))
  await second.open(new Map([['bob', [docs]]]))
  await expect(first.open(new Map([['ada', [own]]]))).rejects.toThrow('another keeper has taken the sockets')
})
