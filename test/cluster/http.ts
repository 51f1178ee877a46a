/** One request to a node, and its outcome: a response, certainly not received, or unknown. */
import { request, type Agent } from 'node:http'

export type RequestOutcome =
  | { readonly kind: 'response'; readonly status: number; readonly body: Readonly<Record<string, unknown>> }
  /** Nothing listened at the address, so it was not done and never will be. */
  | { readonly kind: 'refused' }
  /** It may have been done, or be done later. */
  | { readonly kind: 'lost'; readonly reason: string }

/** An undisturbed node responds within this time, even on a busy host. During faults, requests time out sooner. */
export const healthyTimeoutMs = 30_000

export interface HttpEndpoint {
  readonly socketPath?: string
  readonly port?: number
  readonly agent: Agent
}

export function httpRequest(
  endpoint: HttpEndpoint,
  method: string,
  path: string,
  {
    body,
    headers = {},
    timeoutMs = 5_000,
  }: {
    readonly body?: unknown
    readonly headers?: Readonly<Record<string, string>>
    readonly timeoutMs?: number
  } = {},
): Promise<RequestOutcome> {
  return new Promise((resolve) => {
    const text = body === undefined ? undefined : JSON.stringify(body)
    const outgoing = request(
      {
        ...(endpoint.socketPath === undefined
          ? { host: '127.0.0.1', port: endpoint.port }
          : { socketPath: endpoint.socketPath }),
        agent: endpoint.agent,
        method,
        path,
        signal: AbortSignal.timeout(timeoutMs),
        headers: {
          host: 'localhost',
          ...headers,
          ...(text !== undefined && {
            'content-type': 'application/json',
            'content-length': String(Buffer.byteLength(text)),
          }),
        },
      },
      (response) => {
        const chunks: Buffer[] = []
        const lost = (error: Error): void => resolve({ kind: 'lost', reason: error.message })
        response.on('data', (chunk: Buffer) => chunks.push(chunk))
        response.on('error', lost)
        response.on('end', () => {
          try {
            const parsed: unknown = JSON.parse(Buffer.concat(chunks).toString() || '{}')
            const fields = typeof parsed === 'object' && parsed !== null ? parsed : {}
            resolve({
              kind: 'response',
              status: response.statusCode ?? 0,
              body: fields as Readonly<Record<string, unknown>>,
            })
          } catch (error) {
            lost(error as Error)
          }
        })
      },
    )
    outgoing.on('error', (error: NodeJS.ErrnoException) => {
      const isRefused = error.code === 'ECONNREFUSED' || error.code === 'ENOENT'
      resolve(isRefused ? { kind: 'refused' } : { kind: 'lost', reason: error.message })
    })
    outgoing.end(text)
  })
}
