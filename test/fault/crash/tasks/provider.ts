/** A provider outside of the processes that are killed. Its book says what really happened. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Prng } from '../../../../src/base/prng.ts'
import { apart, findAfterMs, killed, kinds, struck, type Case } from './cases.ts'

interface Thing {
  readonly receipt: string
  readonly key: string
  readonly atMs: number
}

interface Order {
  readonly case: Case
  readonly things: Thing[]
  readonly refused: Set<string>
  calls: number
  /** Since the last kill. */
  callsInLife: number
  /** Until then it shows nothing. */
  emptyUntilMs: number | undefined
}

/** A request that is under way when its process dies may be carried out this much later. */
const mostDelayMs = 200

export class Provider implements AsyncDisposable {
  readonly #orders = new Map<string, Order>()
  readonly #chance: Prng
  readonly #server = createServer((request, response) => this.#answer(request, response))
  #made = 0

  constructor(chance: Prng) {
    this.#chance = chance
    for (const one of [...killed, ...apart, struck]) {
      const order = {
        things: [],
        refused: new Set<string>(),
        calls: 0,
        callsInLife: 0,
        emptyUntilMs: undefined,
      }
      this.#orders.set(one.id, { case: one, ...order })
    }
  }

  async open(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`
  }

  /** The receipts of all things that were made for a task. */
  made(id: string): readonly string[] {
    return this.#order(id).things.map(({ receipt }) => receipt)
  }

  /** The process that called was killed, by the call of `struck`. */
  killed(): void {
    this.#act(this.#order(struck.id), '')
    for (const order of this.#orders.values()) order.callsInLife = 0
  }

  #order(id: string): Order {
    const order = this.#orders.get(id)
    if (order === undefined) throw new Error(`there is no case ${id}`)
    return order
  }

  #answer(request: IncomingMessage, response: ServerResponse): void {
    const order = this.#order((request.url ?? '').slice(1))
    if (request.method === 'GET') return tell(response, 200, this.#shown(order)[0] ?? null)
    const key = String(request.headers['idempotency-key'])
    if (request.headers['x-hold'] === 'true') return this.#hold(order, key, response)
    this.#call(order, key, response)
  }

  /** The caller learns that its request has arrived, and nothing more. It dies before the answer. */
  #hold(order: Order, key: string, response: ServerResponse): void {
    response.writeHead(200).flushHeaders()
    if (order.case.fault === 'refuses') return void order.refused.add(key)
    if (order.case.fault === 'invents') return
    const delayMs = this.#chance.chance(0.5) ? 0 : this.#chance.below(mostDelayMs)
    if (delayMs === 0) this.#act(order, key)
    else setTimeout(() => this.#act(order, key), delayMs)
  }

  #call(order: Order, key: string, response: ServerResponse): void {
    const isFirst = order.calls++ === 0
    const isFirstInLife = order.callsInLife++ === 0
    const { fault, kind } = order.case
    const isRefused = kinds[kind].keyForMs === undefined ? isFirst : isFirst || order.refused.has(key)
    if (fault === 'refuses' && isRefused) {
      order.refused.add(key)
      return tell(response, 400, 'refused')
    }
    if (fault === 'invents' && isFirst) return tell(response, 200, { id: 'invented' })
    if (fault === 'hangs' && isFirstInLife) return void (this.#chance.chance(0.7) && this.#act(order, key))
    const { receipt } = this.#act(order, key)
    if (fault === 'fails' && isFirstInLife) return tell(response, 500, 'broken')
    tell(response, 200, fault === 'accepts' && isFirst ? {} : { id: receipt })
  }

  #act({ case: { kind, fault }, things }: Order, key: string): Thing {
    const { keyForMs = 0 } = kinds[kind]
    const nowMs = Date.now()
    const known = fault === 'forgets' ? undefined : things.find((one) => one.key === key && nowMs < one.atMs + keyForMs)
    if (known !== undefined) return known
    const thing = { receipt: `re_${++this.#made}`, key, atMs: nowMs }
    things.push(thing)
    return thing
  }

  #shown(order: Order): readonly { readonly id: string }[] {
    const { fault } = order.case
    const nowMs = Date.now()
    if (order.things.length > 0) order.emptyUntilMs ??= nowMs + findAfterMs / 2
    if (fault === 'denies' || (fault === 'empty' && nowMs < (order.emptyUntilMs ?? 0))) return []
    const lateMs = fault === 'late' || fault === 'accepts' ? findAfterMs / 2 : 0
    return order.things.filter(({ atMs }) => atMs + lateMs <= nowMs).map(({ receipt: id }) => ({ id }))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}

function tell(response: ServerResponse, status: number, body: unknown): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body))
}
