/**
 * A network between the nodes of one process that can be partitioned. Each pair of nodes is connected through a small
 * TCP proxy. Isolating a node closes its connections and rejects new ones.
 */
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { redirected } from '@skein/core/transport'
import type { Transport } from '@skein/core'

export class PartitionableNetwork implements AsyncDisposable {
  readonly #transports = new Map<string, Transport>()
  readonly #proxies = new Map<string, Promise<TcpProxy>>()
  /** Nodes that are partitioned from all others. */
  readonly #isolated = new Set<string>()

  /** Wraps a node's transport, so that all its outgoing connections go through proxies. */
  wrap(from: string, transport: Transport): Transport {
    this.#transports.set(from, transport)
    return redirected(transport, (address) => this.#proxyAddress(from, address))
  }

  async isolate(name: string): Promise<void> {
    this.#isolated.add(name)
    for (const [ends, proxy] of this.#proxies) if (ends.split(' ').includes(name)) (await proxy).end()
  }

  heal(): void {
    this.#isolated.clear()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const proxy of this.#proxies.values()) await (await proxy).close()
  }

  async #proxyAddress(from: string, address: string): Promise<string> {
    const [to] = [...this.#transports].find(([, { addresses }]) => addresses.includes(address)) ?? []
    if (to === undefined) return address
    const ends = `${from} ${to}`
    let proxy = this.#proxies.get(ends)
    if (proxy === undefined) {
      proxy = TcpProxy.open(address, () => this.#isolated.has(from) || this.#isolated.has(to))
      this.#proxies.set(ends, proxy)
    }
    return (await proxy).address
  }
}

class TcpProxy {
  readonly address: string
  readonly #server: Server
  readonly #sockets: Set<Socket>

  private constructor(server: Server, sockets: Set<Socket>) {
    this.#server = server
    this.#sockets = sockets
    this.address = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  static async open(address: string, isPartitioned: () => boolean): Promise<TcpProxy> {
    const { hostname, port } = new URL(address)
    const sockets = new Set<Socket>()
    const server = createServer((near) => {
      if (isPartitioned()) return near.destroy()
      const far = connect(Number(port), hostname)
      for (const [socket, other] of [
        [near, far],
        [far, near],
      ] as const) {
        sockets.add(socket)
        socket.pipe(other)
        socket.on('error', () => other.destroy())
        socket.on('close', () => {
          sockets.delete(socket)
          other.destroy()
        })
      }
      return undefined
    })
    await new Promise<void>((resolve, reject) => {
      server.on('error', reject)
      server.listen(0, '127.0.0.1', resolve)
    })
    return new TcpProxy(server, sockets)
  }

  end(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  close(): Promise<void> {
    this.end()
    return new Promise((resolve) => this.#server.close(() => resolve()))
  }
}
