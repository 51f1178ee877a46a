/**
 * The connections between agents and their nodes. A fault strikes the connection that an agent has open, and spares
 * those that it dials afterwards, as when a NAT forgets a flow or a proxy stalls.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { portOf } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import type { TestMember } from './member.ts'

/**
 * - `lost responses`: the node executes the requests, and the connection is reset before their responses arrive.
 * - `late responses`: the responses arrive when the fault ends.
 * - `late requests`: nothing arrives until the fault ends, possibly long after the client has given the connection up.
 */
export const clientFaults = ['lost responses', 'late responses', 'late requests'] as const
export type ClientFault = (typeof clientFaults)[number]

/** Each connection is a link end of its own. Their numbers start above those of the nodes. */
const firstConnection = 1_000

export class ClientLinks {
  readonly #proxies = new Proxies()
  readonly #newest = new Map<number, { readonly connection: number; readonly node: number }>()
  #nextConnection = firstConnection

  /** Returns the address at which an agent dials a node. No proxy reaches into a namespace, so that link has no faults. */
  async addressOf(agent: number, member: TestMember): Promise<string> {
    if (member.url?.startsWith('unix:') === true) return member.url
    const port = await this.#proxies.listen(() => {
      const connection = this.#nextConnection++
      this.#newest.set(agent, { connection, node: member.index })
      return connection
    }, member.index)
    return `http://127.0.0.1:${port}`
  }

  /** Forwards new connections to the URL. Without one, it resets the node's connections, so none outlives its run. */
  route(node: number, url: string | undefined): void {
    if (url === undefined) return this.#proxies.disconnect(node)
    this.#proxies.forward(node, portOf(url))
    this.#proxies.reconnect(node)
  }

  async disturb(agent: number, fault: ClientFault, forMs: number): Promise<void> {
    const newest = this.#newest.get(agent)
    if (newest === undefined) return
    const { connection, node } = newest
    this.#proxies.set(node, connection, { partition: 'blackhole' })
    if (fault === 'late requests') this.#proxies.set(connection, node, { partition: 'blackhole' })
    await sleep(forMs)
    this.#proxies.set(node, connection, { partition: fault === 'lost responses' ? 'reset' : 'none' })
    this.#proxies.set(connection, node, { partition: 'none' })
  }

  close(): Promise<void> {
    return this.#proxies.close()
  }
}
