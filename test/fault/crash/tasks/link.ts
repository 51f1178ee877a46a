/** The network between two nodes: the second one reaches the first through here. It can be cut. */
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'

export class Link implements AsyncDisposable {
  /** Where the first node listens. */
  target: number | undefined
  #isCut = false
  readonly #sockets = new Set<Socket>()
  readonly #server = createServer((near) => {
    if (this.#isCut || this.target === undefined) return void near.destroy()
    const far = connect(this.target, '127.0.0.1')
    for (const [one, other] of [
      [near, far],
      [far, near],
    ] as const) {
      this.#sockets.add(one)
      one.pipe(other)
      one.on('error', () => other.destroy())
      one.on('close', () => {
        this.#sockets.delete(one)
        other.destroy()
      })
    }
  })

  async open(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    return `ws://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  cut(isCut: boolean): void {
    this.#isCut = isCut
    if (isCut) for (const socket of this.#sockets) socket.destroy()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.cut(true)
    await new Promise((resolve) => this.#server.close(resolve))
  }
}
