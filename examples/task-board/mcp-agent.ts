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
    args: [skein, 'mcp', '--agent', me, '--tools', 'records,budget,docs,log'],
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

async function takeCard() {
  const next = { prefix: 'card/', where: { status: 'todo' }, orderBy: ['priority'], limit: 1 }
  while (true) {
    const [card] = (await call<{ rows: { key: string; value: { title: string } }[] }>('query_records', next)).rows
    if (card === undefined) return undefined
    try {
      // The server bases the write on what this agent has read. Its result has `withoutTurn` only if that is true.
      const fields = { status: 'doing', owner: me }
      const { withoutTurn = false } = await call<{ withoutTurn?: true }>('set_record', { key: card.key, fields })
      return { ...card, withoutTurn }
    } catch (error) {
      if ((error as Error).cause !== 'version_mismatch') throw error
    }
  }
}

/** The wait ends for every agent when a card is added, and one of them gets it. */
async function waitForCard() {
  let { token } = await call<{ token: string }>('wait_for_changes', { prefix: 'card/', waitMs: 0 })
  while (true) {
    const card = await takeCard()
    if (card !== undefined) return card
    token = (await call<{ token: string }>('wait_for_changes', { prefix: 'card/', since: token })).token
  }
}

const { items } = await call<{ items: string[] }>('read_log', { key: 'messages', limit: 1 })
console.log(`   ${me} (MCP) reads "${items[0]}"`)

const card = await waitForCard()
console.log(`   ${me} takes ${card.key}${card.withoutTurn ? ', without its turn' : ''}`)
await call('spend_budget', { budget: 'tokens', amount: 100 })
const { title } = card.value
await call('edit_document', { key: 'plan', find: `${title}: open`, replace: `${title}: done by ${me}` })
await call('set_record', { key: card.key, fields: { status: 'done' } })
await call('append_log', { key: 'messages', item: `${me}: ${card.key} is ready for review` })
await client.close()
