/**
 * A TCP proxy between one node and the arbiter. It can be disconnected or slow, or lose the responses of a server that
 * has already acted.
 */
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'

export const conditions = ['open', 'cut', 'slow', 'loses answers'] as const
export type Condition = (typeof conditions)[number]

const slowMs = 300

export class FaultyProxy implements AsyncDisposable {
  /** The port of the server. */
  target: number
  #condition: Condition = 'open'
  readonly #sockets = new Set<Socket>()
  readonly #server

  constructor(target: number) {
    this.target = target
    this.#server = createServer((near) => {
      if (this.#condition === 'cut') return void near.destroy()
      const far = connect(this.target, '127.0.0.1')
      this.#pass(near, far, () => true)
      this.#pass(far, near, () => this.#condition !== 'loses answers')
    })
  }

  #pass(from: Socket, to: Socket, arrives: () => boolean): void {
    this.#sockets.add(from)
    from.on('data', (bytes) => {
      if (!arrives()) return void to.destroy()
      if (this.#condition === 'slow') setTimeout(() => to.write(bytes), slowMs)
      else to.write(bytes)
    })
    from.on('error', () => to.destroy())
    from.on('close', () => {
      this.#sockets.delete(from)
      to.destroy()
    })
  }

  async open(): Promise<number> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    return (this.#server.address() as AddressInfo).port
  }

  set(condition: Condition): void {
    this.#condition = condition
    if (condition === 'cut') for (const socket of this.#sockets) socket.destroy()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.set('cut')
    await new Promise((resolve) => this.#server.close(resolve))
  }
}
