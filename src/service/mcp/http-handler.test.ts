/** Sessions of the 2025 protocol, which most clients never end. */
import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { workTools } from '../../tasks/operations/work-tools.ts'
import { McpHandler } from './http-handler.ts'
import { taskMcp } from '../../tasks/operations/task-mcp.ts'

test('the oldest session is evicted for a new one, and its client is still served', async () => {
  const closing = new AbortController()
  const handler = new McpHandler(closing.signal)
  const send = (method: 'GET' | 'POST', body: object | undefined, session?: string): Promise<Response> => {
    const headers = {
      accept: 'application/json, text/event-stream',
      'content-type': 'application/json',
      ...(session !== undefined && { 'mcp-session-id': session }),
    }
    return handler.handle({
      request: new Request('http://localhost/mcp', { method, headers }),
      body,
      caller: 'local',
      sets: [{ name: 'work', selectedSpace: undefined, tools: workTools }],
      extensions: [taskMcp],
      call: async () => ({}),
      readsOf: () => undefined,
      agentOf: () => 'codex',
      watch: async function* none() {},
    })
  }
  const params = { protocolVersion: '2025-11-25', capabilities: {}, clientInfo: { name: 'codex', version: '1' } }
  const begin = async (): Promise<string> => {
    const response = await send('POST', { jsonrpc: '2.0', id: 1, method: 'initialize', params })
    await response.text()
    return String(response.headers.get('mcp-session-id'))
  }
  const first = await begin()
  expect((await send('GET', undefined, first)).status).toBe(200)
  let last = first
  for (let at = 0; at < limits.mcpSessions; at++) last = await begin()
  expect((await send('GET', undefined, last)).status).toBe(200)
  expect((await send('GET', undefined, first)).status).toBe(405)
  expect((await send('POST', { jsonrpc: '2.0', id: 2, method: 'tools/list' }, first)).status).toBe(200)
  closing.abort()
})
