/** One request to a node, and its outcome: a response, certainly not received, or unknown. */
import { request, type Agent } from 'node:http'

export type RequestOutcome =
  | { readonly kind: 'answer'; readonly status: number; readonly body: Readonly<Record<string, unknown>> }
  /** Nothing listened at the address, so it was not done and never will be. */
  | { readonly kind: 'refused' }
  /** It may have been done, or be done later. */
  | { readonly kind: 'lost'; readonly why: string }

/** An undisturbed node responds within this time, even on a busy host. During faults, requests time out sooner. */
export const patienceMs = 30_000

export interface HttpEndpoint {
  readonly socketPath?: string
  readonly port?: number
  readonly agent: Agent
}

export function ask(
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
    const asked = request(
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
        const pieces: Buffer[] = []
        const lost = (error: Error): void => resolve({ kind: 'lost', why: error.message })
        response.on('data', (piece: Buffer) => pieces.push(piece))
        response.on('error', lost)
        response.on('end', () => {
          try {
            const parsed: unknown = JSON.parse(Buffer.concat(pieces).toString() || '{}')
            const answer = typeof parsed === 'object' && parsed !== null ? parsed : {}
            resolve({
              kind: 'answer',
              status: response.statusCode ?? 0,
              body: answer as Readonly<Record<string, unknown>>,
            })
          } catch (error) {
            lost(error as Error)
          }
        })
      },
    )
    asked.on('error', (error: NodeJS.ErrnoException) => {
      const isRefused = error.code === 'ECONNREFUSED' || error.code === 'ENOENT'
      resolve(isRefused ? { kind: 'refused' } : { kind: 'lost', why: error.message })
    })
    asked.end(text)
  })
}
