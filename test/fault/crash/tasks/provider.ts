/** A fake provider that outlives the killed processes. Its ledger records what really happened. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Prng } from '../../../../src/base/prng.ts'
import { apart, visibilityDelayMs, killed, kinds, struck, type Case } from './cases.ts'

interface Resource {
  readonly receipt: string
  readonly key: string
  readonly atMs: number
}

interface Order {
  readonly case: Case
  readonly resources: Resource[]
  readonly rejected: Set<string>
  calls: number
  /** Since the last kill. */
  callsInLife: number
  /** The provider shows no resources until this time. */
  emptyUntilMs: number | undefined
}

/** A request that is in flight when its process dies may take effect up to this much later. */
const maxDelayMs = 200

export class Provider implements AsyncDisposable {
  readonly #orders = new Map<string, Order>()
  readonly #random: Prng
  /**
   * It keeps idle connections. Otherwise, after this process has stalled for 6 s, their timeouts fire before it reads the
   * requests that arrived meanwhile, and all of those fail with ECONNRESET. Five such failures open the circuit breaker
   * of a task name. A planned fault then fails the trial, and two pauses outlast the time that the checker allows.
   */
  readonly #server = createServer({ keepAliveTimeout: 0 }, (request, response) => this.#handle(request, response))
  #made = 0

  constructor(random: Prng) {
    this.#random = random
    for (const testCase of [...killed, ...apart, struck]) {
      const order = {
        resources: [],
        rejected: new Set<string>(),
        calls: 0,
        callsInLife: 0,
        emptyUntilMs: undefined,
      }
      this.#orders.set(testCase.id, { case: testCase, ...order })
    }
  }

  async open(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`
  }

  /** Returns the receipts of all resources that were created for a task. */
  made(id: string): readonly string[] {
    return this.#order(id).resources.map(({ receipt }) => receipt)
  }

  /** Records that the calling process was killed by the call of `struck`. */
  killed(): void {
    this.#act(this.#order(struck.id), '')
    for (const order of this.#orders.values()) order.callsInLife = 0
  }

  #order(id: string): Order {
    const order = this.#orders.get(id)
    if (order === undefined) throw new Error(`there is no case ${id}`)
    return order
  }

  #handle(request: IncomingMessage, response: ServerResponse): void {
    const order = this.#order((request.url ?? '').slice(1))
    if (request.method === 'GET') return respond(response, 200, this.#shown(order)[0] ?? null)
    const key = String(request.headers['idempotency-key'])
    if (request.headers['x-hold'] === 'true') return this.#hold(order, key, response)
    this.#call(order, key, response)
  }

  /** Tells the caller only that its request has arrived. The caller dies before the response. */
  #hold(order: Order, key: string, response: ServerResponse): void {
    response.writeHead(200).flushHeaders()
    if (order.case.fault === 'rejects') return void order.rejected.add(key)
    if (order.case.fault === 'invents') return
    const delayMs = this.#random.chance(0.5) ? 0 : this.#random.below(maxDelayMs)
    if (delayMs === 0) this.#act(order, key)
    else setTimeout(() => this.#act(order, key), delayMs)
  }

  #call(order: Order, key: string, response: ServerResponse): void {
    const isFirst = order.calls++ === 0
    const isFirstInLife = order.callsInLife++ === 0
    const { fault, kind } = order.case
    const isRejected = kinds[kind].idempotencyWindowMs === undefined ? isFirst : isFirst || order.rejected.has(key)
    if (fault === 'rejects' && isRejected) {
      order.rejected.add(key)
      return respond(response, 400, 'rejected')
    }
    if (fault === 'invents' && isFirst) return respond(response, 200, { id: 'invented' })
    if (fault === 'hangs' && isFirstInLife) {
      if (this.#random.chance(0.7)) this.#act(order, key)
      return
    }
    const { receipt } = this.#act(order, key)
    if (fault === 'fails' && isFirstInLife) return respond(response, 500, 'broken')
    respond(response, 200, fault === 'accepts' && isFirst ? {} : { id: receipt })
  }

  #act({ case: { kind, fault }, resources }: Order, key: string): Resource {
    const { idempotencyWindowMs = 0 } = kinds[kind]
    const nowMs = Date.now()
    const existing =
      fault === 'forgets'
        ? undefined
        : resources.find((resource) => resource.key === key && nowMs < resource.atMs + idempotencyWindowMs)
    if (existing !== undefined) return existing
    const resource = { receipt: `re_${++this.#made}`, key, atMs: nowMs }
    resources.push(resource)
    return resource
  }

  #shown(order: Order): readonly { readonly id: string }[] {
    const { fault } = order.case
    const nowMs = Date.now()
    if (order.resources.length > 0) order.emptyUntilMs ??= nowMs + visibilityDelayMs / 2
    if (fault === 'denies' || (fault === 'empty' && nowMs < (order.emptyUntilMs ?? 0))) return []
    const lateMs = fault === 'late' || fault === 'accepts' ? visibilityDelayMs / 2 : 0
    return order.resources.filter(({ atMs }) => atMs + lateMs <= nowMs).map(({ receipt: id }) => ({ id }))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}

function respond(response: ServerResponse, status: number, body: unknown): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body))
}
