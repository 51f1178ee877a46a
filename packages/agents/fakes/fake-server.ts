/** Fake providers: stateful HTTP servers on loopback that speak the provider's protocol and fail on demand. */
import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'

export type Fault =
  /** Executes the request, then closes the connection without responding. */
  | 'lost-response'
  /** Reports success, but reads show the change only after `lateMs`. */
  | 'stale-reads'
  /** Reports success, but does nothing. */
  | 'lost-write'
  /** Responds as if no resources existed. */
  | 'empty'
  /** The response is cut off halfway. */
  | 'truncated'
  /** 429: too many requests. */
  | 'rate-limited'
  /** 500. Nothing was done. */
  | 'server-error'
  /** 401, as if the key had been revoked. */
  | 'unauthorized'
  /** Never responds. Nothing was done. */
  | 'hanging'

export interface FaultOptions {
  /** How many requests fail: 1 by default. */
  readonly times?: number
  /** How many requests succeed before the fault begins: 0 by default. */
  readonly after?: number
  /**
   * Which requests fail. By default: writes for `lost-response`, `stale-reads` and `lost-write`, reads for `empty`
   * and `truncated`, and all requests otherwise.
   */
  readonly on?: 'reads' | 'writes' | 'all'
  /** For the `stale-reads` fault: how long reads keep returning the old state. 200 ms by default. */
  readonly lateMs?: number
}

export interface FakeRequest {
  readonly method: string
  readonly path: string
  /** The parameters from the query string and from a form body. */
  readonly params: Readonly<Record<string, string>>
  readonly body: string
  readonly headers: Readonly<Record<string, string | undefined>>
}

export interface FakeResponse {
  readonly status?: number
  readonly headers?: Readonly<Record<string, string>>
  /** If absent, the response is empty. */
  readonly body?: unknown
}

/** The behaviour of a fake provider. `handle` responds to a request and may mutate the state. */
export interface FakeApi<State> {
  readonly initialState: () => State
  readonly handle: (state: State, request: FakeRequest) => FakeResponse
  /** Returns an error body in this provider's format. */
  readonly errorBody: (status: number, message: string) => unknown
  /**
   * Called when a `server-error` fault is injected. It lets the fake store the 500 response, because some providers
   * replay that response on a retry.
   */
  readonly onServerError?: (state: State, request: FakeRequest, response: FakeResponse) => void
  /** Reports whether a request is a read. By default, only GET is. */
  readonly isRead?: (request: FakeRequest) => boolean
}

const defaultAffectedRequests: Readonly<Record<Fault, Required<FaultOptions>['on']>> = {
  'lost-response': 'writes',
  'stale-reads': 'writes',
  'lost-write': 'writes',
  empty: 'reads',
  truncated: 'reads',
  'rate-limited': 'all',
  'server-error': 'all',
  unauthorized: 'all',
  hanging: 'all',
}
const defaultLateMs = 200

const errors: Readonly<Partial<Record<Fault, readonly [status: number, message: string]>>> = {
  'rate-limited': [429, 'Too many requests'],
  'server-error': [500, 'Something went wrong'],
  unauthorized: [401, 'The key was revoked'],
}

export class Fake<State> implements AsyncDisposable {
  /** The fake provider's state. Tests may read and change it. */
  readonly state: State
  /** All requests so far, such as `GET /v1/models`. */
  readonly requests: string[] = []
  /** The requests that met a fault, each with that fault. */
  readonly faultedRequests: (readonly [request: string, fault: Fault])[] = []
  readonly #api: FakeApi<State>
  readonly #server: Server
  readonly #faults: { fault: Fault; on: string; after: number; left: number; lateMs: number }[] = []
  /** Set by the `stale-reads` fault: the state from before the write, which reads keep seeing until `endMs`. */
  #stale: { readonly state: State; readonly endMs: number } | undefined

  constructor(api: FakeApi<State>) {
    this.#api = api
    this.state = api.initialState()
    this.#server = createServer((request, response) => void this.#handle(request, response))
  }

  /** Listens on a loopback port, a free one by default, or on a Unix socket. */
  async listen(portOrPath: string | number = 0): Promise<this> {
    if (typeof portOrPath === 'number') this.#server.listen(portOrPath, '127.0.0.1')
    else this.#server.listen(portOrPath)
    await once(this.#server, 'listening')
    return this
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /** Injects a fault into the next requests. Multiple faults apply in the order in which they were added. */
  fail(
    fault: Fault,
    { times = 1, after = 0, on = defaultAffectedRequests[fault], lateMs = defaultLateMs }: FaultOptions = {},
  ): void {
    this.#faults.push({ fault, on, after, left: times, lateMs })
  }

  /** Clears all injected faults. */
  clearFaults(): void {
    this.#faults.length = 0
  }

  async #handle(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const { pathname: path, searchParams } = new URL(incoming.url ?? '', 'http://localhost')
    const { method = 'GET' } = incoming
    const headers = Object.fromEntries(Object.entries(incoming.headers).map(([name, value]) => [name, String(value)]))
    const body = await text(incoming)
    const isForm = headers['content-type'] !== 'application/json'
    const params = Object.fromEntries([...searchParams, ...new URLSearchParams(isForm ? body : '')])
    const request: FakeRequest = { method, path, params, body, headers }
    this.requests.push(`${method} ${path}`)
    const isRead = this.#api.isRead?.(request) ?? method === 'GET'
    const { fault, lateMs } = this.#nextFault(isRead)
    if (fault !== undefined) this.faultedRequests.push([`${method} ${path}`, fault])
    if (fault === 'hanging') return
    const [status, message] = (fault && errors[fault]) ?? []
    if (status !== undefined) {
      const failure = { status, body: this.#api.errorBody(status, message ?? '') }
      if (fault === 'server-error') this.#api.onServerError?.(this.state, request, failure)
      return this.#send(response, failure)
    }
    const before = structuredClone(this.state)
    if (fault === 'stale-reads') this.#stale = { state: before, endMs: Date.now() + lateMs }
    const result = this.#api.handle(this.#stateFor(fault, isRead), request)
    if (fault === 'lost-response') response.destroy()
    else this.#send(response, result, fault === 'truncated')
  }

  #nextFault(isRead: boolean): { readonly fault?: Fault; readonly lateMs: number } {
    const next = this.#faults.find(({ on, left }) => left > 0 && (on === 'all' || (on === 'reads') === isRead))
    if (next === undefined || next.after-- > 0) return { lateMs: 0 }
    next.left -= 1
    return next
  }

  #stateFor(fault: Fault | undefined, isRead: boolean): State {
    if (fault === 'empty') return this.#api.initialState()
    if (fault === 'lost-write') return structuredClone(this.state)
    const isStale = isRead && this.#stale !== undefined && Date.now() < this.#stale.endMs
    return isStale ? (this.#stale?.state as State) : this.state
  }

  #send(response: ServerResponse, { status = 200, headers, body }: FakeResponse, isPartial = false): void {
    const bytes = Buffer.from(typeof body === 'string' ? body : body === undefined ? '' : JSON.stringify(body))
    response.writeHead(status, { 'content-type': 'application/json', 'content-length': bytes.length, ...headers })
    if (isPartial) response.write(bytes.subarray(0, bytes.length / 2), () => response.destroy())
    else response.end(bytes)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    this.#server.close()
    await once(this.#server, 'close')
  }
}
