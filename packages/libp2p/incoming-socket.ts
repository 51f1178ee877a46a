/** Adapts incoming libp2p connections and streams to incoming-limits.ts. */
import type { MessageStream } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { IncomingSocket } from '@skein/core/transport'

export class IncomingLibp2pSocket implements IncomingSocket {
  static #count = 0
  readonly remoteAddress: string
  /** Streams and relayed connections have no port of their own, so a counter tells them apart. */
  readonly remotePort: number = ++IncomingLibp2pSocket.#count
  readonly #stream: MessageStream

  constructor(stream: MessageStream, remote: Multiaddr) {
    this.remoteAddress = remoteHost(remote)
    this.#stream = stream
  }

  get destroyed(): boolean {
    return this.#stream.status !== 'open'
  }

  once(_event: 'close', listener: () => void): void {
    this.#stream.addEventListener('close', () => listener(), { once: true })
  }

  destroy(): void {
    this.#stream.abort(new Error('rejected'))
  }
}

/** Returns the host by which a peer is limited and logged. For a relayed peer, that is the relay's. */
export function remoteHost(remote: Multiaddr): string {
  const parts = remote.getComponents()
  const host = parts.find(({ name }) => /^(?:ip|dns)/.test(name))?.value ?? 'unknown'
  return parts.some(({ name }) => name === 'p2p-circuit') ? `${host} (relayed)` : host
}

/** The internal method through which every libp2p stream receives its data. */
interface StreamInternals {
  onData(data: { readonly byteLength: number }): void
}

/**
 * Calls `observe` with the size of each chunk that arrives on a raw connection, before libp2p handles it. A `message`
 * listener cannot do this: it would consume the data that arrives while libp2p has no listener of its own.
 */
export function beforeData(stream: MessageStream, observe: (byteLength: number) => void): void {
  const internals = stream as MessageStream & StreamInternals
  const onData = internals.onData.bind(stream)
  internals.onData = (data) => {
    observe(data.byteLength)
    onData(data)
  }
}
