/**
 * Simulated network cables between the nodes of one process, for the demos. Each pair of nodes is connected through a
 * small TCP proxy. Cutting a cable closes its connections and rejects new ones, as in a partition.
 */
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { redirected } from '../../src/transport/names.ts'
import type { Transport } from '../../src/transport/transport.ts'

export class Cables implements AsyncDisposable {
  readonly #transports = new Map<string, Transport>()
  readonly #cables = new Map<string, Promise<Cable>>()
  /** Nodes that are partitioned from all others. */
  readonly #cutOff = new Set<string>()

  /** Wraps a node's transport, so that everything it dials goes through a cable. */
  lay(from: string, transport: Transport): Transport {
    this.#transports.set(from, transport)
    return redirected(transport, (address) => this.#through(from, address))
  }

  async cut(name: string): Promise<void> {
    this.#cutOff.add(name)
    for (const [ends, cable] of this.#cables) if (ends.split(' ').includes(name)) (await cable).end()
  }

  mend(): void {
    this.#cutOff.clear()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const cable of this.#cables.values()) await (await cable).close()
  }

  async #through(from: string, address: string): Promise<string> {
    const [to] = [...this.#transports].find(([, { addresses }]) => addresses.includes(address)) ?? []
    if (to === undefined) return address
    const ends = `${from} ${to}`
    let cable = this.#cables.get(ends)
    if (cable === undefined) {
      cable = Cable.open(address, () => this.#cutOff.has(from) || this.#cutOff.has(to))
      this.#cables.set(ends, cable)
    }
    return (await cable).address
  }
}

class Cable {
  readonly address: string
  readonly #server: Server
  readonly #sockets: Set<Socket>

  private constructor(server: Server, sockets: Set<Socket>) {
    this.#server = server
    this.#sockets = sockets
    this.address = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  static async open(address: string, isCut: () => boolean): Promise<Cable> {
    const { hostname, port } = new URL(address)
    const sockets = new Set<Socket>()
    const server = createServer((near) => {
      if (isCut()) return near.destroy()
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
    return new Cable(server, sockets)
  }

  end(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  close(): Promise<void> {
    this.end()
    return new Promise((resolve) => this.#server.close(() => resolve()))
  }
}
