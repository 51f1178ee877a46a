/**
 * Makes the peer of a new libp2p connection prove that it has a fleet key, by running the handshake of handshake.ts.
 * This happens before libp2p's Noise handshake, so a peer without a fleet key never reaches libp2p's own protocols.
 * (libp2p's private networks also use a shared key, but that key cannot be rotated without downtime, and proves no
 * identity.)
 *
 * Each message has a one-byte length prefix. Afterwards, Noise authenticates the peer again and encrypts all further
 * traffic. libp2p.ts requires the peer to present the same public key in both handshakes, so a proof cannot be relayed
 * to another connection.
 */
import type { ConnectionProtector, MessageStream } from '@libp2p/interface'
import { freshKeyPair, Handshake, type HandshakeOutput, type Identity } from '@skein/core/transport'

interface ProofConfig {
  /** The accepted fleet keys. If the list is empty, the fleet key handshake is skipped. */
  readonly fleetKeys: readonly Uint8Array[]
  readonly identity: Identity
  /** Called when a connection has opened, before any data is exchanged. */
  readonly began: (stream: MessageStream, signal: AbortSignal | undefined) => void
  readonly onRejected: (stream: MessageStream, signal: AbortSignal | undefined, message: string) => void
}

/** What a peer proved in the fleet key handshake. */
interface Proven {
  readonly publicKey: Uint8Array
  readonly fleetKey: Uint8Array | undefined
}

export class FleetProof implements ConnectionProtector {
  readonly #config: ProofConfig
  readonly #proven = new WeakMap<object, Proven>()

  constructor(config: ProofConfig) {
    this.#config = config
  }

  /** Returns what the peer proved on this connection, or undefined if there was no handshake. */
  provenOn(stream: object): Proven | undefined {
    return this.#proven.get(stream)
  }

  async protect(stream: MessageStream, { signal }: { signal?: AbortSignal } = {}): Promise<MessageStream> {
    const { identity, began, onRejected } = this.#config
    // Copy the keys, because a rotation may replace them during the handshake.
    const fleetKeys = [...this.#config.fleetKeys]
    began(stream, signal)
    if (fleetKeys.length === 0) return stream
    const role = stream.direction === 'outbound' ? 'dialler' : 'listener'
    const binding = new Uint8Array(0)
    const machine = new Handshake({ role, fleetKeys, identity, fresh: freshKeyPair, binding })
    return new Promise((resolve, reject) => {
      const removeListeners = (): void => {
        stream.removeEventListener('message', onMessage)
        stream.removeEventListener('close', onClose)
        signal?.removeEventListener('abort', onAbort)
      }
      const fail = (error: Error): void => {
        removeListeners()
        reject(error)
      }
      const onAbort = (): void => fail(signal?.reason as Error)
      const onClose = (): void => fail(new Error('the peer closed the connection before authenticating'))
      const executeOutputs = (outputs: readonly HandshakeOutput[]): boolean => {
        for (const output of outputs) {
          switch (output.kind) {
            case 'send':
              stream.send(Uint8Array.of(output.bytes.length, ...output.bytes))
              break
            case 'rejected':
              onRejected(stream, signal, output.message)
              fail(new Error(output.message))
              return false
            case 'accepted':
              this.#proven.set(stream, { publicKey: output.publicKey, fleetKey: fleetKeys[output.fleetKey] })
              removeListeners()
              return false
          }
        }
        return true
      }
      let received = Buffer.alloc(0)
      const onMessage = ({ data }: { data: Uint8Array | { subarray(): Uint8Array } }): void => {
        received = Buffer.concat([received, data.subarray()])
        while (received.length > 0 && received.length > (received[0] as number)) {
          const end = 1 + (received[0] as number)
          const message = Uint8Array.from(received.subarray(1, end))
          received = received.subarray(end)
          if (executeOutputs(machine.handle(message))) continue
          if (this.#proven.has(stream)) {
            // Bytes that follow the fleet key handshake start the Noise handshake, so push them back onto the stream.
            if (received.length > 0) stream.push(received)
            resolve(stream)
          }
          return
        }
      }
      if (signal?.aborted === true) return onAbort()
      if (stream.status !== 'open') return onClose()
      signal?.addEventListener('abort', onAbort)
      stream.addEventListener('close', onClose)
      stream.addEventListener('message', onMessage)
      executeOutputs(machine.start())
    })
  }
}
