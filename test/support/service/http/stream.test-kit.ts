/** A minimal stream client, written from docs/reference/stream.md. */
import { WebSocket, type ClientOptions } from 'ws'

export type Message = Readonly<Record<string, unknown>>

export class StreamClient implements AsyncDisposable {
  readonly socket: WebSocket
  readonly frames: Message[][] = []
  readonly closed: Promise<{ readonly code: number; readonly reason: string }>
  readonly #messages: Message[] = []
  #arrived = Promise.withResolvers<void>()
  #id = 0

  private constructor(socket: WebSocket) {
    this.socket = socket
    socket.on('message', (data: Buffer) => {
      const frame = JSON.parse(data.toString()) as Message[]
      this.frames.push(frame)
      this.#messages.push(...frame)
      this.#arrived.resolve()
      this.#arrived = Promise.withResolvers()
    })
    this.closed = new Promise((resolve) => {
      socket.on('close', (code, reason) => resolve({ code, reason: reason.toString() }))
    })
  }

  static async open(url: string, options: ClientOptions = {}): Promise<StreamClient> {
    const socket = new WebSocket(`${url.replace(/^http/, 'ws')}/v1/stream`, 'skein.1', options)
    const client = new StreamClient(socket)
    await new Promise((resolve, reject) => {
      socket.once('open', resolve)
      socket.once('error', reject)
    })
    return client
  }

  /** Removes and returns the first matching message. Waits until there is one. */
  async take(matches: (message: Message) => boolean): Promise<Message> {
    for (;;) {
      const at = this.#messages.findIndex(matches)
      if (at >= 0) return this.#messages.splice(at, 1)[0] as Message
      await this.#arrived.promise
    }
  }

  send(...messages: readonly Message[]): void {
    this.socket.send(JSON.stringify(messages))
  }

  async request(message: Message): Promise<Message> {
    const id = ++this.#id
    this.send({ id, ...message })
    return this.take((reply) => reply['id'] === id)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.socket.terminate()
    await this.closed
  }
}
