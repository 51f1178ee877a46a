/**
 * Runs the handshake of handshake.ts on a libp2p stream. Each end proves that it has a join token and owns its Skein
 * identity, which need not be the key of its peer id. Each message has a one-byte length prefix.
 *
 * libp2p encrypts the traffic, so the traffic keys of the handshake are not used. The proof must therefore be bound to
 * the connection that libp2p has authenticated: see `peerBinding`.
 */
import { createHash } from 'node:crypto'
import type { MessageStream, PeerId, StreamMessageEvent } from '@libp2p/interface'
import { freshKeyPair, Handshake, type HandshakeOutput, type Identity } from '@skein/core/transport'

export interface Credentials {
  /** The accepted join tokens. A rotation replaces the content of the array. */
  readonly joinTokens: readonly Uint8Array[]
  readonly identity: Identity
}

/** What a peer has proven. */
export interface Proof {
  /** The peer's Skein identity. */
  readonly publicKey: Uint8Array
  /** Undefined if the fleet has no key. */
  readonly joinToken: Uint8Array | undefined
}

/** The peer's part of the handshake is invalid. */
export class InvalidProofError extends Error {}

/** The peer has closed the stream without a reason, which is how it rejects a proof. */
export class PeerClosedError extends Error {
  constructor() {
    super('the peer closed the connection during setup (does it use a different join token?)')
  }
}

/**
 * Returns the channel binding for a stream between two peers. A man in the middle has a peer id of its own, so the two
 * members compute different bindings, and a proof that it forwards fails.
 */
export function peerBinding(dialler: PeerId, listener: PeerId): Uint8Array {
  return createHash('sha256').update(`skein-libp2p ${dialler.toString()} ${listener.toString()}`).digest()
}

/** Runs the handshake. The end that opened the stream is the dialler. Bytes that follow it stay in the stream. */
export async function exchangeProofs(
  stream: MessageStream,
  { joinTokens: currentKeys, identity }: Credentials,
  binding: Uint8Array,
  signal?: AbortSignal,
): Promise<Proof> {
  // Copy the keys, because a rotation may replace them during the handshake.
  const joinTokens = [...currentKeys]
  const role = stream.direction === 'outbound' ? 'dialler' : 'listener'
  const handshake = new Handshake({ role, joinTokens, identity, fresh: freshKeyPair, binding })
  const execute = (outputs: readonly HandshakeOutput[]): Proof | undefined => {
    for (const output of outputs) {
      switch (output.kind) {
        case 'send':
          stream.send(Uint8Array.of(output.bytes.length, ...output.bytes))
          break
        case 'rejected':
          throw new InvalidProofError(output.message)
        case 'accepted':
          return { publicKey: output.publicKey, joinToken: joinTokens[output.joinToken] }
      }
    }
    return undefined
  }
  if (stream.status !== 'open') throw new PeerClosedError()
  execute(handshake.start())
  return readPrefix(stream, signal, (bytes) => {
    let usedBytes = 0
    for (;;) {
      const end = usedBytes + 1 + (bytes[usedBytes] ?? 0)
      if (end > bytes.length) return { usedBytes }
      const result = execute(handshake.handle(Uint8Array.from(bytes.subarray(usedBytes + 1, end))))
      usedBytes = end
      if (result !== undefined) return { usedBytes, result }
    }
  })
}

/**
 * Passes the unused bytes of a stream to `parse` whenever more arrive, until it returns a result or throws. The bytes
 * that it has not used by then are left for the stream's next reader.
 */
function readPrefix<T>(
  stream: MessageStream,
  signal: AbortSignal | undefined,
  parse: (bytes: Uint8Array) => { readonly usedBytes: number; readonly result?: T },
): Promise<T> {
  return new Promise((resolve, reject) => {
    let unused: Uint8Array = new Uint8Array(0)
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
    const onClose = (): void => fail(new PeerClosedError())
    const onMessage = ({ data }: StreamMessageEvent): void => {
      try {
        const bytes = Buffer.concat([unused, data.subarray()])
        const { usedBytes, result } = parse(bytes)
        unused = bytes.subarray(usedBytes)
        if (result === undefined) return
        removeListeners()
        stream.unshift(unused)
        resolve(result)
      } catch (error) {
        fail(error as Error)
      }
    }
    if (signal?.aborted === true) return onAbort()
    if (stream.status !== 'open') return onClose()
    signal?.addEventListener('abort', onAbort)
    stream.addEventListener('close', onClose)
    stream.addEventListener('message', onMessage)
  })
}
