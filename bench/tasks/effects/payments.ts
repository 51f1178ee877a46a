/** A fake payment provider and its client. The provider's ledger records how many times each order was refunded. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Account, Order } from './engine.ts'

interface Refund {
  readonly id: string
}

/** The provider's delay until a refund is booked, and then until it responds. */
export interface Delays {
  readonly bookMs: number
  readonly responseMs: number
}

export class Provider {
  readonly #delays: Delays
  readonly #byOrder = new Map<string, Refund[]>()
  readonly #byKey = new Map<string, Refund>()
  #booked = 0
  /** Called when a request for a refund arrives. */
  onRequest: () => void = () => undefined

  constructor(delays: Delays) {
    this.#delays = delays
  }

  async listen(port: number): Promise<void> {
    const server = createServer((request, response) => void this.#handle(request, response))
    server.keepAliveTimeout = 60_000
    await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve))
  }

  /** How many refunds were made for this order. */
  refundsOf(order: string): number {
    return this.#byOrder.get(order)?.length ?? 0
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const [, order = ''] = (request.url ?? '').split('?order=')
    if (request.method === 'GET') return void response.end(JSON.stringify(this.#byOrder.get(order) ?? []))
    const [account, key] = [request.headers['account'] as Account, request.headers['idempotency-key'] as string]
    this.onRequest()
    const { bookMs, responseMs } = this.#delays
    if (bookMs > 0) await sleep(bookMs)
    const refund = (account === 'keys' ? this.#byKey.get(key) : undefined) ?? this.#book(order, key)
    if (responseMs > 0) await sleep(responseMs)
    response.end(JSON.stringify(refund))
  }

  #book(order: string, key: string): Refund {
    const refund = { id: `re_${++this.#booked}` }
    this.#byKey.set(key, refund)
    this.#byOrder.set(order, [...(this.#byOrder.get(order) ?? []), refund])
    return refund
  }
}

export class Payments {
  readonly #url: string

  constructor(port: number) {
    this.#url = `http://127.0.0.1:${port}/refunds`
  }

  /** Returns the receipt. */
  async refund({ id, account }: Order, idempotencyKey: string): Promise<string> {
    const headers = { account, 'idempotency-key': idempotencyKey }
    const response = await fetch(`${this.#url}?order=${id}`, { method: 'POST', headers })
    if (!response.ok) throw new Error(`refund: ${response.status}`)
    return ((await response.json()) as Refund).id
  }

  /** Returns the receipt of an earlier refund. */
  async find({ id }: Order): Promise<string | undefined> {
    const response = await fetch(`${this.#url}?order=${id}`)
    return ((await response.json()) as Refund[])[0]?.id
  }

  /** What a careful user would write by hand for an engine without support for effects. */
  async refundOnce(order: Order, idempotencyKey: string): Promise<string> {
    const found = order.account === 'asked' ? await this.find(order) : undefined
    return found ?? (await this.refund(order, idempotencyKey))
  }
}
