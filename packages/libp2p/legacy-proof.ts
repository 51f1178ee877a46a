/**
 * Lets the default host connect to nodes of release 0.3, so that a fleet upgrades node by node. Remove this file when
 * 0.3 is no longer supported.
 *
 * With a fleet key, 0.3 runs the handshake on the raw connection, before Noise and without a channel binding, and
 * requires Noise to authenticate the same key. It closes a connection that starts in any other way without a response.
 *
 * - An incoming connection is told apart by its first byte.
 * - An outgoing one starts as libp2p's always do. If the peer closes it without a response, it is dialled again as 0.3
 *   would. An attacker gains nothing by forcing that, because both proofs need the fleet key.
 */
import type { ConnectionProtector, MessageStream, PeerId, Transport } from '@libp2p/interface'
import { exchangeProofs, readPrefix, type Credentials, type Proof } from './fleet-key-proof.ts'
import { beforeData } from './incoming-socket.ts'

/** The length prefix of `/multistream/1.0.0\n`. No first message of the handshake is that short. */
const multistreamFirstByte = 19

/** libp2p passes a dial's options on to the protector, which finds the attempt under this key. */
const attemptKey = Symbol('attempt')

interface Attempt {
  readonly isLegacy: boolean
  stage: 'dialling' | 'connected' | 'answered'
}

interface ProtectOptions {
  readonly signal?: AbortSignal
  readonly [attemptKey]?: Attempt
}

export class LegacyProofs implements ConnectionProtector {
  readonly #credentials: Credentials
  /** Keyed by `timeline`, because libp2p shares that object among all its wrappers of one connection. */
  readonly #proofs = new WeakMap<object, Proof>()

  constructor(credentials: Credentials) {
    this.#credentials = credentials
  }

  of({ timeline }: { readonly timeline: object }): Proof | undefined {
    return this.#proofs.get(timeline)
  }

  /** Whether Noise authenticated another key than the proof did. The peer has then forwarded a member's proof. */
  isForwarded({ publicKey }: PeerId, connection: MessageStream): boolean {
    const proof = this.of(connection)
    if (proof === undefined) return false
    return publicKey?.type !== 'Ed25519' || Buffer.compare(proof.publicKey, publicKey.raw) !== 0
  }

  async protect(stream: MessageStream, { signal, [attemptKey]: attempt }: ProtectOptions = {}): Promise<MessageStream> {
    if (this.#credentials.fleetKeys.length === 0) return stream
    if (attempt !== undefined) {
      attempt.stage = 'connected'
      beforeData(stream, () => (attempt.stage = 'answered'))
    }
    const isLegacy =
      stream.direction === 'outbound'
        ? attempt?.isLegacy === true
        : await readPrefix(stream, signal, ([first]) => ({ usedBytes: 0, result: first !== multistreamFirstByte }))
    if (isLegacy) {
      this.#proofs.set(stream.timeline, await exchangeProofs(stream, this.#credentials, new Uint8Array(0), signal))
    }
    return stream
  }
}

/** Adds the second attempt to every dial of a transport, including those that libp2p makes to reach a relay. */
export function withLegacyRedial<Components>(
  createTransport: (components: Components) => Transport,
): (components: Components) => Transport {
  return (components) => {
    const transport = createTransport(components)
    const dial = transport.dial.bind(transport)
    transport.dial = async (address, options) => {
      const dialWith = (attempt: Attempt) => dial(address, Object.assign({}, options, { [attemptKey]: attempt }))
      const first: Attempt = { isLegacy: false, stage: 'dialling' }
      try {
        return await dialWith(first)
      } catch (error) {
        if (first.stage !== 'connected' || options.signal.aborted) throw error
        return await dialWith({ isLegacy: true, stage: 'dialling' })
      }
    }
    return transport
  }
}
