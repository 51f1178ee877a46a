/**
 * `skein mcp --repository`: an MCP server that gives coding agents two tools, and also handles the hooks of their
 * client (such as Claude Code). The client waits for this process before it accepts the first prompt. The server
 * therefore responds immediately, without first loading the MCP library or the library that connects to the node.
 */
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, asString, tryParseJson } from '@skein/core/common'
import { ownVersion } from '@skein/core/data-dir'
import type { AgentSession } from '@skein/coding-agents/session'
import { instructions, prompts, toolTexts } from '@skein/coding-agents'
import { readLines } from '../../read-lines.ts'
import type { Call } from '../../command.ts'

/**
 * Deadlines for responding to a hook. They are shorter than the clients' timeouts that `skein init` configures: 2 s for
 * most hooks, and 10 s for a prompt.
 */
const hookTimeoutMs = 1_500
const promptTimeoutMs = 9_000
/**
 * After a hook has timed out, the server stops handling hooks for this long, and lets each of the agent's tool calls
 * proceed immediately. The pause ends early if the timed-out hook gets its response after all.
 */
const pauseMs = 60_000
/**
 * Time allowed on exit for releasing the issue that the agent has taken. If the node has stopped, it needs several
 * seconds to restart first.
 */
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
   * A message for the agent that arrived after its hook had timed out, such as the news that the issue named in a
   * prompt was assigned. The message is delivered with the response to a later hook.
   */
  let unread: string | undefined

  const open = async (id: string): Promise<AgentSession> => {
    const [{ connectToLocalNode }, { AgentSession }, { fleetDirOf, readFleetKey, spaceAt }] = await Promise.all([
      import('@skein/client/discovery'),
      import('@skein/coding-agents/session'),
      import('@skein/client/discovery'),
    ])
    const space = environment['SKEIN_SPACE'] || (await spaceAt(dir))
    if (space === undefined) throw new Error(`${dir} is not inside a git repository`)
    const client = await connectToLocalNode(
      { environment, text: call.text, mayStart: true },
      {
        ...(environment['SKEIN_TOKEN'] && { token: environment['SKEIN_TOKEN'] }),
      },
    )
    const host = hostname()
    const agent = call.text('agent') ?? (environment['SKEIN_AGENT'] || `${kind}-${id.slice(-4)}@${host}`)
    const isInFleet = readFleetKey(fleetDirOf(dir)) !== undefined
    return AgentSession.open({ client, space, agent, session: id, host, dir, isInFleet })
  }
  /**
   * Opens the agent's session on first use. The MCP client passes its session id either in the environment or in the
   * metadata of each call.
   */
  const session = async (meta: unknown): Promise<AgentSession> => {
    const id = environment['CLAUDE_CODE_SESSION_ID'] || asString(asFields(meta)['threadId']) || String(process.pid)
    // If opening the session fails, do not cache the failure. The next call tries again, because a node may have been
    // started by then.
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
    const textResult = (message: string): object => ({ content: [{ type: 'text', text: message }] })
    if (name === 'hook') {
      const response = await handleHook(input, meta).catch(() => undefined)
      // If the session gave no response in time, let the agent's tool call proceed unchecked, because a failure in
      // Skein must never block an agent. The unchecked call may be a `git push`, so record in the session that the
      // agent may have pushed.
      if (response === undefined) void opened?.then((agent) => (agent.mayHavePushed = true)).catch(() => undefined)
      return textResult(response ?? '{}')
    }
    try {
      const agent = await session(meta)
      const note = asString(input['note'])
      if (name === 'end_work' && typeof input['isDone'] !== 'boolean') return textResult(prompts.missingIsDone())
      if (name === 'end_work') return textResult(await agent.end(input['isDone'] === true, note))
      // Some models pass the issue number as a JSON number instead of a string.
      return textResult(await agent.take(asString(input['issue']) ?? JSON.stringify(input['issue'])))
    } catch (error) {
      return { ...textResult(prompts.unavailable((error as Error).message)), isError: true }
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
    // List the tools without the `hook` tool. Only the MCP client calls that tool, never the model, so listing it would
    // waste the model's tokens.
    if (method === 'tools/list') return { tools }
    if (method !== 'tools/call') return undefined
    return run(params['name'], asFields(params['arguments']), params['_meta'])
  }

  stop.addEventListener('abort', () => process.stdin.destroy())
  const handleLine = async (line: string): Promise<void> => {
    const { id, method, params } = asFields(tryParseJson(line))
    if (id === undefined || typeof method !== 'string') return
    const result = await handleRequest(method, asFields(params))
    const error = { code: -32_601, message: `method not found: ${method}` }
    const message = { jsonrpc: '2.0', id, ...(result === undefined ? { error } : { result }) }
    process.stdout.write(`${JSON.stringify(message)}\n`)
  }
  try {
    for await (const line of readLines(process.stdin)) void handleLine(line)
  } catch (error) {
    if (!stop.aborted) throw error
  }
  // Exit even if closing the session hangs because the node is gone. The agent's issue is then released when its lease
  // expires.
  const exitTimer = setTimeout(() => process.exit(), closeMs)
  await (await opened?.catch(() => undefined))?.close()
  clearTimeout(exitTimer)
  return undefined
}
