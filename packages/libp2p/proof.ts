/**
 * Runs the handshake of handshake.ts on a new libp2p connection, before noise. A peer without a fleet key therefore
 * never reaches libp2p's own protocols. libp2p offers private networks with one shared key, but that key cannot be
 * rotated without downtime, and proves no identity.
 *
 * Each message has a one-byte length prefix. Noise then authenticates the peer again and encrypts the rest. libp2p.ts
 * rejects a peer whose two identities differ, so a proof cannot be relayed to another connection.
 */
import type { ConnectionProtector, MessageStream } from '@libp2p/interface'
import { Handshake, type HandshakeOutput } from '../../src/transport/handshake.ts'
import { freshKeyPair } from '../../src/transport/primitives.ts'
import type { Identity } from '../../src/transport/transport.ts'

interface ProofConfig {
  /** Without keys, no proof is required or given. */
  readonly fleetKeys: readonly Uint8Array[]
  readonly identity: Identity
  /** Called when a connection has opened, before any data is exchanged. */
  readonly began: (stream: MessageStream, signal: AbortSignal | undefined) => void
  readonly refused: (stream: MessageStream, signal: AbortSignal | undefined, what: string) => void
}

export class FleetProof implements ConnectionProtector {
  readonly #config: ProofConfig
  readonly #proven = new WeakMap<object, Uint8Array>()

  constructor(config: ProofConfig) {
    this.#config = config
  }

  /** The public key that the peer proved on this connection. */
  provenOn(stream: object): Uint8Array | undefined {
    return this.#proven.get(stream)
  }

  async protect(stream: MessageStream, { signal }: { signal?: AbortSignal } = {}): Promise<MessageStream> {
    const { fleetKeys, identity, began, refused } = this.#config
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
      const onClose = (): void => fail(new Error('it closed the connection before its proof'))
      const executeOutputs = (outputs: readonly HandshakeOutput[]): boolean => {
        for (const output of outputs) {
          switch (output.kind) {
            case 'send':
              stream.send(Uint8Array.of(output.bytes.length, ...output.bytes))
              break
            case 'refused':
              refused(stream, signal, output.what)
              fail(new Error(output.what))
              return false
            case 'accepted':
              this.#proven.set(stream, output.publicKey)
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
            // Bytes after the proof belong to noise.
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
