/**
 * Serves `skein mcp` over HTTP, the only transport that the MCP conformance suite supports. Each session has its own
 * process.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'

interface Message {
  readonly id?: string | number
  readonly method?: string
  readonly params?: { readonly _meta?: Readonly<Record<string, unknown>> }
}

const session = 'mcp-session-id'
const program = join(import.meta.dirname, '../../../bin/skein.js')

class Session {
  readonly process: ChildProcess
  /** Open responses by request id. The response to a GET has no id. */
  readonly #open = new Map<string | number | undefined, ServerResponse>()

  constructor(node: string) {
    const env = { ...process.env, SKEIN_NODE: node }
    this.process = spawn(process.execPath, [program, 'mcp'], { env, stdio: ['pipe', 'pipe', 'inherit'] })
    createInterface(this.process.stdout as NodeJS.ReadableStream).on('line', (line) => {
      const { id, method } = JSON.parse(line) as Message
      const answer = method === undefined ? this.#open.get(id) : [...this.#open.values()].at(-1)
      answer?.write(`event: message\ndata: ${line}\n\n`)
      if (method === undefined && this.#open.delete(id)) answer?.end()
    })
  }

  send(line: string, { id, method }: Message, answer: ServerResponse): void {
    this.process.stdin?.write(`${line}\n`)
    if (id === undefined || method === undefined) return void answer.writeHead(202).end()
    this.listen(id, answer)
  }

  listen(id: string | number | undefined, answer: ServerResponse): void {
    answer.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders()
    this.#open.set(id, answer)
    answer.on('close', () => this.#open.delete(id))
  }
}

/** Returns the URL, and a function that stops the server. */
export async function overStdio(node: string): Promise<{ readonly url: string; readonly close: () => void }> {
  const sessions = new Map<string, Session>()
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const line = (await text(request)).replaceAll('\n', ' ')
    const message = (line === '' ? {} : JSON.parse(line)) as Message
    const isNew = message.method === 'initialize'
    // The 2026 revision has no sessions, and a process speaks the version of its first message.
    const version = message.params?._meta?.['io.modelcontextprotocol/protocolVersion']
    const name = isNew ? crypto.randomUUID() : String(request.headers[session] ?? version)
    const one = sessions.get(name) ?? new Session(node)
    sessions.set(name, one)
    if (isNew) response.setHeader(session, name)
    if (request.method === 'POST') one.send(line, message, response)
    else if (request.method === 'GET') one.listen(undefined, response)
    else response.end()
  }
  const server = createServer((request, response) => void answer(request, response))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const close = (): void => {
    for (const { process } of sessions.values()) process.kill()
    server.closeAllConnections()
    server.close()
  }
  return { url: `http://127.0.0.1:${(server.address() as { readonly port: number }).port}/mcp`, close }
}
