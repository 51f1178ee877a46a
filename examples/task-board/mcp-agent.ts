// The MCP agent: a script makes the tool calls that a model would. It connects to the node in SKEIN_NODE.
import { join } from 'node:path'
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'

const me = 'cyd'
const skein = join(import.meta.dirname, '../../bin/skein.js')
const client = new Client({ name: me, version: '1' })
await client.connect(
  new StdioClientTransport({
    command: process.execPath,
    args: [skein, 'mcp', '--agent', me, '--tools', 'work,records,budget,docs,log'],
    env: { ...process.env, SKEIN_SPACE: 'board' },
  }),
)

/** Calls a tool. The `cause` of a failure is Skein's error code. */
async function call<Result>(name: string, input: Record<string, unknown>): Promise<Result> {
  const { content, isError } = await client.callTool({ name, arguments: input })
  const result = JSON.parse((content[0] as { text: string }).text) as Result & { error: string; message: string }
  if (isError) throw new Error(result.message, { cause: result.error })
  return result
}

const { items } = await call<{ items: string[] }>('read_log', { key: 'messages', limit: 1 })
console.log(`   ${me} (MCP) reads "${items[0]}"`)

const { task } = await call<{ task?: { id: string; attempt: string; input: string } }>('next_task', {
  names: ['do'],
  waitMs: 25_000,
})
if (task !== undefined) {
  const key = task.input
  const { title } = (await call<{ value: { title: string } }>('get_record', { key })).value
  // The server bases the write on what this agent has read.
  await call('set_record', { key, fields: { status: 'doing', owner: me } })
  console.log(`   ${me} takes ${key}`)
  await call('spend_budget', { budget: 'tokens', amount: 100 })
  await call('edit_document', { key: 'plan', find: `${title}: open`, replace: `${title}: done by ${me}` })
  await call('set_record', { key, fields: { status: 'done' } })
  await call('append_log', { key: 'messages', item: `${me}: ${key} is ready for review` })
  await call('finish_task', { task: task.id, attempt: task.attempt })
}
await client.close()
