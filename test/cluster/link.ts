/** A single proxy of the cluster kit, in front of any server. */
import { healthyLink, type LinkRule } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'

/** With `loses answers`, the server receives requests, and the connections are reset before any response arrives. */
export const conditions = ['open', 'cut', 'slow', 'loses answers'] as const
export type Condition = (typeof conditions)[number]

const client = 0
const server = 1
const slow = { delayMs: 300 }
const rules: Readonly<Record<Condition, readonly [requests: Partial<LinkRule>, responses: Partial<LinkRule>]>> = {
  open: [{}, {}],
  cut: [{ partition: 'reset' }, { partition: 'reset' }],
  slow: [slow, slow],
  'loses answers': [{}, { partition: 'blackhole' }],
}

export class Link implements AsyncDisposable {
  readonly #proxies = new Proxies()

  /** Returns the port that clients dial. */
  open(): Promise<number> {
    return this.#proxies.listen(client, server)
  }

  /** Sets the port of the server. Without one, new connections are reset. */
  forward(port: number | undefined): void {
    this.#proxies.forward(server, port)
  }

  set(condition: Condition): void {
    const proxies = this.#proxies
    // A connection that outlasted the blackhole would deliver the lost responses.
    if (proxies.rule(server, client).partition === 'blackhole') proxies.set(server, client, { partition: 'reset' })
    const [requests, responses] = rules[condition]
    proxies.set(client, server, { ...healthyLink, ...requests })
    proxies.set(server, client, { ...healthyLink, ...responses })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#proxies.close()
  }
}
