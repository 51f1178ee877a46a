/** A single proxy of the cluster kit, in front of any server. */
import { healthyLink } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'

const client = 0
const server = 1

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

  set(condition: 'open' | 'cut'): void {
    this.#proxies.set(client, server, condition === 'cut' ? { partition: 'reset' } : healthyLink)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#proxies.close()
  }
}
