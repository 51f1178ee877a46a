/** A node with an HTTP server on a free loopback port, and a function that sends requests to it. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { SkeinNode } from '../../../../src/node/node.ts'
import { createHttp, type HttpOptions, type HttpServer } from '../../../../src/service/http/create-http-api.ts'
import { socketPath } from '../../../../src/node/storage/data-dir-files.ts'

export interface TestResponse {
  readonly status: number
  readonly headers: Headers
  readonly body: Readonly<Record<string, unknown>>
}

export interface TestRequest {
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
}

export type Requester = (method: string, path: string, init?: TestRequest) => Promise<TestResponse>

export interface ServedNode extends AsyncDisposable {
  readonly node: SkeinNode
  readonly server: HttpServer
  readonly request: Requester
}

/** The server requires a token only if it is given tokens to accept. Closes the node together with the server. */
export async function serveNode(
  node: SkeinNode,
  options: Partial<Omit<HttpOptions, 'node'>> = {},
): Promise<ServedNode> {
  const server = await createHttp({
    node,
    port: 0,
    auth: (options.tokens ?? options.signedTokens) === undefined ? 'none' : 'token',
    ...options,
  })
  return {
    node,
    server,
    request: requesterOf(server.url),
    async [Symbol.asyncDispose]() {
      await server.close()
      await node.close()
    },
  }
}

export function requesterOf(url: string): Requester {
  return async (method, path, { body, headers = {} } = {}) => {
    const response = await fetch(url + path, {
      method,
      headers: { ...(body !== undefined && { 'content-type': 'application/json' }), ...headers },
      ...(body !== undefined && {
        body: typeof body === 'string' || body instanceof Uint8Array ? body : JSON.stringify(body),
      }),
    })
    const text = await response.text()
    const isJson = text !== '' && response.headers.get('content-type')?.includes('json') === true
    return {
      status: response.status,
      headers: response.headers,
      body: (isJson ? JSON.parse(text) : { text }) as Readonly<Record<string, unknown>>,
    }
  }
}

export async function temporaryDir(): Promise<
  AsyncDisposable & { readonly dir: string; readonly socket: string; path(name: string): string }
> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-http-'))
  return {
    dir,
    // On Windows, a server can listen only on a named pipe.
    socket: socketPath(dir) ?? join(dir, 'node.sock'),
    path: (name) => join(dir, name),
    // A process that has just been stopped may still create a file.
    [Symbol.asyncDispose]: () => rm(dir, { recursive: true, force: true, maxRetries: 10 }),
  }
}
