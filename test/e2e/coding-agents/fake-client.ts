/**
 * A fake coding client in place of `claude -p`. It starts the repository's MCP server, calls the configured hooks, and
 * executes the tool calls of the scripted model. Its argument is the job, as JSON.
 */
import { exec, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { asFields, asString } from '../../../src/base/encoding/value.ts'
import { decide, type Job } from './policy.ts'

interface Group {
  readonly matcher?: string
  readonly hooks: readonly { readonly tool: string; readonly input: Readonly<Record<string, string>> }[]
}

const job = JSON.parse(process.argv[2] ?? '') as Job
const session = randomUUID()
const json = (path: string): Record<string, never> => JSON.parse(readFileSync(path, 'utf8')) as Record<string, never>

/** Undefined if the repository has no server. */
function connect(): ((method: string, params: object) => Promise<{ content: [{ text: string }] }>) | undefined {
  if (!job.hasSkein) return undefined
  const { skein } = json('.mcp.json')['mcpServers'] as unknown as { skein: { command: string; args: string[] } }
  const env = { ...process.env, CLAUDE_CODE_SESSION_ID: session }
  const server = spawn(skein.command, skein.args, { stdio: ['pipe', 'pipe', 'inherit'], env })
  const waiting = new Map<number, (result: never) => void>()
  createInterface({ input: server.stdout }).on('line', (line) => {
    const { id, result } = JSON.parse(line) as { id: number; result: never }
    waiting.get(id)?.(result)
  })
  let count = 0
  return (method, params) =>
    new Promise((resolve) => {
      waiting.set(++count, resolve)
      server.stdin.write(`${JSON.stringify({ jsonrpc: '2.0', id: count, method, params })}\n`)
    })
}

const request = connect()
await request?.('initialize', { protocolVersion: '2025-06-18', capabilities: {}, clientInfo: { name: 'claude-code' } })

/** Runs the hooks for an event, and returns the reason if one denies the call. */
async function hook(event: string, payload: Readonly<Record<string, unknown>>): Promise<string | undefined> {
  if (request === undefined) return undefined
  const all = json('.claude/settings.json')['hooks'] as unknown as Record<string, readonly Group[]>
  for (const { matcher, hooks } of all[event] ?? []) {
    if (matcher !== undefined && !new RegExp(`^(?:${matcher})$`).test(String(payload['tool_name']))) continue
    for (const { tool, input } of hooks) {
      const facts = { hook_event_name: event, ...payload }
      const lookup = (path: string): string =>
        asString(path.split('.').reduce<unknown>((at, name) => asFields(at)[name], facts)) ?? ''
      const filled = Object.entries(input).map(([name, text]) => [name, lookup(text.slice(2, -1))] as const)
      const { content } = await request('tools/call', { name: tool, arguments: Object.fromEntries(filled) })
      const { hookSpecificOutput: output } = JSON.parse(content[0].text) as {
        hookSpecificOutput?: { permissionDecision?: string; permissionDecisionReason?: string }
      }
      if (output?.permissionDecision === 'deny') return output.permissionDecisionReason
    }
  }
  return undefined
}

const results: string[] = []
let slowestMs = 0
for (;;) {
  const next = decide(job, results)
  if (typeof next === 'string') {
    await hook('Stop', { last_assistant_message: next })
    process.stdout.write(`${next}\nslowest response: ${slowestMs} ms`)
    break
  }
  if (next.tool === 'shell') {
    const denial = await hook('PreToolUse', { tool_name: 'Bash', tool_input: next.input })
    const command = String(next.input['command'])
    results.push(denial ?? (await new Promise<string>((resolve) => exec(command, (_, out) => resolve(out)))))
  } else {
    const startMs = performance.now()
    const response = await request?.('tools/call', { name: next.tool, arguments: next.input })
    slowestMs = Math.max(slowestMs, Math.round(performance.now() - startMs))
    results.push(response?.content[0].text ?? '')
  }
}
process.exit()
