/** A refund provider without idempotency keys. Its ledger records which refunds exist, and which worker made them. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../../../src/base/prng.ts'

/** Half of the refunds can be looked up at the provider. For the others, the outcome of a lost attempt is unknown. */
export const names = ['findable', 'blind'] as const

export interface Refund {
  readonly receipt: string
  readonly agent: string
  /** When the worker started its call, and when the call arrived. */
  readonly begunMs: number
  readonly atMs: number
}

const maxDelayMs = 30

export class Refunds implements AsyncDisposable {
  readonly ledger: Map<string, Refund[]> = new Map()
  readonly #random: Prng
  readonly #server = createServer((request, response) => void this.#handle(request, response))
  #made = 0

  constructor(random: Prng) {
    this.#random = random
  }

  async open(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`
  }

  async #handle({ method, url = '', headers }: IncomingMessage, response: ServerResponse): Promise<void> {
    const id = url.slice(1)
    const existing = this.ledger.get(id) ?? []
    const respond = (status: number, body: unknown): void => {
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body))
    }
    if (method === 'GET') return respond(200, { id: existing[0]?.receipt ?? null })
    const receipt = `re_${++this.#made}`
    const begunMs = Number(headers['x-begun'])
    this.ledger.set(id, [...existing, { receipt, agent: String(headers['x-agent']), begunMs, atMs: Date.now() }])
    await sleep(this.#random.below(maxDelayMs))
    // The refund was made, but the caller gets an error.
    if (this.#random.chance(0.01)) respond(500, 'broken')
    else respond(200, { id: receipt })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}
