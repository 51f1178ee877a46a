/**
 * `skein mcp --repository`: an MCP server with two tools for coding agents, which also handles their client's hooks.
 * The client waits for this process before the first prompt, so the server responds immediately, without first loading
 * the MCP library or the node client.
 */
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, tryParseJson, asString } from '../../src/base/value.ts'
import { ownVersion } from '../../src/node/version.ts'
import type { AgentSession } from './agent-session.ts'
import { instructions, toolTexts, words } from './words.ts'
import { readLines } from '../cli/read-lines.ts'
import type { Call } from '../cli/command.ts'

/** Shorter than the hook timeouts that `skein init` writes: 2 s, and 10 s for a prompt. */
const hookTimeoutMs = 1_500
const promptTimeoutMs = 9_000
/** After a hook times out, later hooks pass immediately until its response arrives or this time has elapsed. */
const pauseMs = 60_000
/** Time allowed for releasing the issue on exit. A stopped node needs several seconds to restart. */
const closeMs = 15_000

const text = { type: 'string' }
const endWorkSchema = {
  type: 'object',
  properties: { isDone: { type: 'boolean' }, note: text },
  required: ['isDone', 'note'],
}
const tools = [
  { name: 'take_work', description: toolTexts.take_work, inputSchema: { type: 'object', properties: { issue: text } } },
  { name: 'end_work', description: toolTexts.end_work, inputSchema: endWorkSchema },
]

export async function serveRepository(call: Call): Promise<undefined> {
  const { environment, stop } = call
  const dir = environment['CLAUDE_PROJECT_DIR'] || process.cwd()
  let kind = 'agent'
  let opened: Promise<AgentSession> | undefined
  let pausedUntilMs = 0
  /**
   * A message that missed its hook's deadline, such as the issue of a prompt. It is delivered at the agent's next step.
   */
  let unread: string | undefined

  const open = async (id: string): Promise<AgentSession> => {
    const [{ reach }, { AgentSession }, { fleetDirOf, fleetKeyIn, spaceAt }] = await Promise.all([
      import('../cli/reach-node.ts'),
      import('./agent-session.ts'),
      import('../cli/fleet-dir.ts'),
    ])
    const space = environment['SKEIN_SPACE'] || (await spaceAt(dir))
    if (space === undefined) throw new Error(`${dir} is in no git repository`)
    const client = await reach(call, { ...(environment['SKEIN_TOKEN'] && { token: environment['SKEIN_TOKEN'] }) })
    const host = hostname()
    const agent = call.text('agent') ?? (environment['SKEIN_AGENT'] || `${kind}-${id.slice(-4)}@${host}`)
    const isInFleet = fleetKeyIn(fleetDirOf(dir)) !== undefined
    return AgentSession.open({ client, space, agent, session: id, host, dir, isInFleet })
  }
  /** Opens the session on first use. The client passes its session id in the environment or with each call. */
  const session = async (meta: unknown): Promise<AgentSession> => {
    const id = environment['CLAUDE_CODE_SESSION_ID'] || asString(asFields(meta)['threadId']) || String(process.pid)
    // After an error the next call retries, because a node may have been started since.
    opened ??= open(id).catch((error: unknown) => {
      opened = undefined
      throw error
    })
    return opened
  }

  const handleHook = async (input: Readonly<Record<string, unknown>>, meta: unknown): Promise<string | undefined> => {
    if (Date.now() < pausedUntilMs) return undefined
    const waitMs = input['event'] === 'UserPromptSubmit' ? promptTimeoutMs : hookTimeoutMs
    const timeout = new AbortController()
    const pending = session(meta).then((agent) => agent.hook(input))
    const response = await Promise.race([
      pending,
      sleep(waitMs, undefined, { signal: timeout.signal, ref: false }),
    ]).finally(() => timeout.abort())
    if (response === undefined) {
      pausedUntilMs = Date.now() + pauseMs
      const onLateResponse = (response: object): void => {
        pausedUntilMs = 0
        const output = asFields(asFields(response)['hookSpecificOutput'])
        unread = asString(output['additionalContext'] ?? output['permissionDecisionReason']) ?? unread
      }
      void pending.then(onLateResponse).catch(() => undefined)
      return undefined
    }
    const { event: hookEventName } = input
    if (unread === undefined || hookEventName === 'Stop' || 'hookSpecificOutput' in response)
      return JSON.stringify(response)
    const additionalContext = unread
    unread = undefined
    return JSON.stringify({ hookSpecificOutput: { hookEventName, additionalContext } })
  }

  const run = async (name: unknown, input: Readonly<Record<string, unknown>>, meta: unknown): Promise<object> => {
    const textResult = (words: string): object => ({ content: [{ type: 'text', text: words }] })
    if (name === 'hook') {
      const response = await handleHook(input, meta).catch(() => undefined)
      // A failure in Skein never blocks an agent, so without a response the agent may push.
      if (response === undefined) void opened?.then((agent) => (agent.hasGoneOn = true)).catch(() => undefined)
      return textResult(response ?? '{}')
    }
    try {
      const agent = await session(meta)
      const note = asString(input['note'])
      if (name === 'end_work' && typeof input['isDone'] !== 'boolean') return textResult(words.unsure())
      if (name === 'end_work') return textResult(await agent.end(input['isDone'] === true, note))
      // Some models write the number without quotes.
      return textResult(await agent.take(asString(input['issue']) ?? JSON.stringify(input['issue'])))
    } catch (error) {
      return { ...textResult(words.away((error as Error).message)), isError: true }
    }
  }

  const handleRequest = async (
    method: string,
    params: Readonly<Record<string, unknown>>,
  ): Promise<object | undefined> => {
    if (method === 'initialize') {
      const client = asString(asFields(params['clientInfo'])['name']) ?? kind
      kind = /claude|codex|gemini|opencode/i.exec(client)?.[0].toLowerCase() ?? client
      return {
        protocolVersion: params['protocolVersion'],
        capabilities: { tools: {} },
        serverInfo: { name: 'skein', version: ownVersion() },
        instructions,
      }
    }
    if (method === 'ping') return {}
    // The `hook` tool is only for the client, so it is unlisted and costs the model no tokens.
    if (method === 'tools/list') return { tools }
    if (method !== 'tools/call') return undefined
    return run(params['name'], asFields(params['arguments']), params['_meta'])
  }

  stop.addEventListener('abort', () => process.stdin.destroy())
  const handleLine = async (line: string): Promise<void> => {
    const { id, method, params } = asFields(tryParseJson(line))
    if (id === undefined || typeof method !== 'string') return
    const result = await handleRequest(method, asFields(params))
    const error = { code: -32_601, message: `there is no method ${method}` }
    const message = { jsonrpc: '2.0', id, ...(result === undefined ? { error } : { result }) }
    process.stdout.write(`${JSON.stringify(message)}\n`)
  }
  try {
    for await (const line of readLines(process.stdin)) void handleLine(line)
  } catch (error) {
    if (!stop.aborted) throw error
  }
  // If the node is permanently gone, the issue is released when its lease expires.
  const exitTimer = setTimeout(() => process.exit(), closeMs)
  await (await opened?.catch(() => undefined))?.close()
  clearTimeout(exitTimer)
  return undefined
}
