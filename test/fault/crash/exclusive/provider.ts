/** A provider of refunds that recognises no key. Its book says which refunds exist, and which program made them. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../../../src/base/prng.ts'

/** Half of the refunds can be found at the provider. For the others, nothing tells what a lost attempt did. */
export const names = ['findable', 'blind'] as const

export interface Refund {
  readonly receipt: string
  readonly agent: string
  /** When the program began its attempt, and when its call came. */
  readonly begunMs: number
  readonly atMs: number
}

const mostMs = 30

export class Refunds implements AsyncDisposable {
  readonly book: Map<string, Refund[]> = new Map()
  readonly #chance: Prng
  readonly #server = createServer((request, response) => void this.#answer(request, response))
  #made = 0

  constructor(chance: Prng) {
    this.#chance = chance
  }

  async open(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`
  }

  async #answer({ method, url = '', headers }: IncomingMessage, response: ServerResponse): Promise<void> {
    const id = url.slice(1)
    const made = this.book.get(id) ?? []
    const tell = (status: number, body: unknown): void => {
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body))
    }
    if (method === 'GET') return tell(200, { id: made[0]?.receipt ?? null })
    const receipt = `re_${++this.#made}`
    const begunMs = Number(headers['x-begun'])
    this.book.set(id, [...made, { receipt, agent: String(headers['x-agent']), begunMs, atMs: Date.now() }])
    await sleep(this.#chance.below(mostMs))
    // It has acted, and nobody is told.
    if (this.#chance.chance(0.01)) tell(500, 'broken')
    else tell(200, { id: receipt })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}
