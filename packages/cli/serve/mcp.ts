/**
 * `skein mcp`: passes the messages of a client on to the node of this host, which answers them. So the process is small, although each agent has one.
 * If no node can be reached, each answer says so, and each call looks for one again. Everything that is not protocol goes to standard error.
 */
import type { Duplex } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError, errorTable, type ErrorCode } from '../../../src/base/errors.ts'
import { limits } from '../../../src/base/limits.ts'
import { jsonIn } from '../../../src/base/value.ts'
import { Client, answerMs } from '../client.ts'
import type { Call } from '../command.ts'
import { readLines } from '../read-lines.ts'
import { findNode } from '../reach-node.ts'

/** How long to look for a node that was lost. It may only restart. Clients give up on a call after 60 s. */
const restartMs = 45_000
const lookAgainMs = 100

interface Message {
  readonly id?: string | number
  readonly method?: string
  readonly params?: { readonly uri?: string; readonly requestId?: string | number }
}

/** Begins a session. A new server gets these messages of the client again, and its answers to them are dropped. */
const lasting = new Set(['initialize', 'notifications/initialized', 'resources/subscribe'])

export async function serve(call: Call): Promise<undefined> {
  const { stop } = call
  /** Two sessions of one client are two agents. */
  const suffix = Math.random().toString(16).slice(2, 6)
  const begun = new Map<string, string>()
  const asked = new Map<string | number, { readonly method: string; readonly line: string }>()
  let isEnded = false
  const open = serversFor(call, suffix)
  let { server, isNode } = await open()
  const answer = (message: object): void =>
    void process.stdout.write(`${JSON.stringify({ jsonrpc: '2.0', ...message })}\n`)
  const fail = (id: string | number, error: ErrorCode, message: string): void => {
    const { action, retry: isRetryable } = errorTable[error]
    const text = JSON.stringify({ error, message, action, isRetryable })
    answer({ id, result: { isError: true, content: [{ type: 'text', text }] } })
  }
  const answers = (async () => {
    for (;;) {
      try {
        for await (const line of readLines(server)) {
          const { id, method } = JSON.parse(line) as Message
          if (method !== undefined || id === undefined || asked.delete(id)) process.stdout.write(`${line}\n`)
        }
      } catch {
        // The connection was lost.
      }
      if (isEnded) return
      for (const [id, { method }] of asked) {
        if (method !== 'tools/call' || !isNode) continue
        asked.delete(id)
        fail(id, 'peer_unreachable', 'the node ended during this call, which may have been carried out')
      }
      ;({ server, isNode } = await open())
      if (isEnded) server.end()
      for (const line of new Set([...begun.values(), ...[...asked.values()].map(({ line }) => line)]))
        server.write(line)
    }
  })()
  stop.addEventListener('abort', () => process.stdin.destroy())
  try {
    for await (const text of readLines(process.stdin)) {
      const line = `${text}\n`
      // Text that is no message is passed on all the same: the server answers it.
      const { id, method, params } = Object(jsonIn(text)) as Message
      if (method === 'tools/call' && id !== undefined && Buffer.byteLength(line) > limits.streamMessageBytes) {
        fail(id, 'too_large', `a call has at most ${limits.streamMessageBytes} bytes`)
        continue
      }
      if (method !== undefined && lasting.has(method)) begun.set(`${method} ${params?.uri}`, line)
      if (method === 'resources/unsubscribe') begun.delete(`resources/subscribe ${params?.uri}`)
      if (method !== undefined && id !== undefined) asked.set(id, { method, line })
      if (method === 'notifications/cancelled') asked.delete(params?.requestId ?? '')
      // The answers go on with another server, which gets the call.
      if (method === 'tools/call' && !isNode) server.end()
      else server.write(line)
    }
  } catch (error) {
    if (!stop.aborted) throw error
  }
  isEnded = true
  server.end()
  await answers
  return undefined
}

interface Server {
  readonly server: Duplex
  /** Otherwise it only says why there is no node. */
  readonly isNode: boolean
}

/** Each call of the result returns a connection with the node, which is started if none was named. */
function serversFor(call: Call, suffix: string): () => Promise<Server> {
  const { environment } = call
  const token = environment['SKEIN_TOKEN'] || undefined
  const agent = call.text('agent') ?? (environment['SKEIN_AGENT'] || undefined)
  const [tools, space] = [call.text('tools'), environment['SKEIN_SPACE']]
  const query = new URLSearchParams({ suffix, ...(tools !== undefined && { tools }), ...(space && { space }) })
  const headers = { connection: 'upgrade', upgrade: 'mcp' }
  let patienceMs = 0
  return async () => {
    for (const untilMs = performance.now() + patienceMs; ; await sleep(lookAgainMs)) {
      try {
        const client = new Client({ node: await findNode(call), token, agent })
        const { socket } = await client.open('GET', `/mcp?${query.toString()}`, { headers, timeoutMs: answerMs })
        patienceMs = restartMs
        return { server: socket.on('error', () => undefined), isNode: true }
      } catch (error) {
        if (performance.now() < untilMs) continue
        patienceMs = 0
        return { server: await withoutNode(call, error as Error), isNode: false }
      }
    }
  }
}

/** Clients begin with questions that need no node, and show its absence best as the error of a call. */
async function withoutNode(call: Call, why: Error): Promise<Duplex> {
  const [{ duplexPair }, { serveLines }, { toolSetsIn }, { ReadVersions }] = await Promise.all([
    import('node:stream'),
    import('../../../src/service/mcp/lines.ts'),
    import('../../../src/service/mcp/server.ts'),
    import('../../../src/service/mcp/read-versions.ts'),
  ])
  const [near, far] = duplexPair()
  const refuse = (): never => {
    const { code = '' } = why as { readonly code?: string }
    throw new SkeinError(Object.hasOwn(errorTable, code) ? (code as ErrorCode) : 'peer_unreachable', why.message)
  }
  const sets = toolSetsIn(call.text('tools'))
  const options = { input: far, output: far, maxBufferSize: limits.streamMessageBytes * 2, sets, space: undefined }
  const reads = { versions: new ReadVersions(), caller: '' }
  void serveLines({ ...options, reads, agentOf: () => undefined, ask: async () => refuse(), watch: refuse }).then(() =>
    far.end(),
  )
  return near.on('error', () => undefined)
}
