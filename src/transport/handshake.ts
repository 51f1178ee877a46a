/**
 * The link handshake. Each end proves that it knows a join token and that it owns its identity, and binds both proofs to
 * this connection. docs/internals/protocol.md specifies the bytes. The design is SIGMA-I (Krawczyk 2003): ephemeral
 * Diffie-Hellman keys, signatures over the transcript, and encrypted identities.
 *
 *   dialler                                               listener
 *   version, ephemeral key, a tag for each join token  ->
 *                            <-  matching tag, ephemeral key, box(identity, signature)
 *   box(identity, signature)                          ->
 *
 * - A peer without a join token gets no response, because the first message must already prove knowledge of one.
 *   Replaying that message yields only a box that its original sender alone can open.
 * - Traffic keys are derived from the join token and the ephemeral keys, so another member cannot read or forge the
 *   messages between two peers. Learning the join token later does not decrypt recorded traffic (forward secrecy).
 * - Signatures cover both ephemeral keys, the roles and the channel binding (exported by TLS, if present). Traffic keys
 *   cover the whole transcript. No part can therefore be removed, inserted or relayed to another connection.
 *
 * There may be several join tokens. The dialler sends a tag for each of its keys, and the listener chooses the first of
 * its own keys that matches, so two nodes that share any key can connect. After a rotation, the node
 * also checks who may still use an earlier key (node/security/key-rotation.ts).
 *
 * This is a pure state machine. Ephemeral keys are passed in.
 */
import { concatBytes, toHex, utf8 } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { primitives, type KeyPair } from './crypto.ts'
import { nodeIdOf, type Identity } from './transport-interface.ts'

interface HandshakeConfig {
  readonly role: 'dialler' | 'listener'
  /** 32 bytes each. The listener prefers earlier ones. */
  readonly joinTokens: readonly Uint8Array[]
  readonly identity: Identity
  /**
   * Creates an ephemeral X25519 key pair for this connection. Called once; a listener calls it only after the peer has
   * proven that it knows a join token.
   */
  fresh(): KeyPair
  /** The channel binding: a value known only to the two ends of this connection. Empty without TLS. */
  readonly binding: Uint8Array
}

export type HandshakeOutput =
  | { readonly kind: 'send'; readonly bytes: Uint8Array }
  | {
      readonly kind: 'accepted'
      readonly node: string
      readonly publicKey: Uint8Array
      /** The index of the shared key in `joinTokens`. */
      readonly joinToken: number
      readonly sendKey: Uint8Array
      readonly receiveKey: Uint8Array
    }
  /** The reason is for the local log. Close the connection without telling the peer. */
  | { readonly kind: 'rejected'; readonly message: string }

const version = 1
const keyBytes = 32
const tagBytes = 16
const signatureBytes = 64
const boxBytes = keyBytes + signatureBytes + 16

const label = 'skein-link-1'

function join(...parts: readonly (Uint8Array | string | number)[]): Uint8Array {
  const all = parts.map((part) =>
    typeof part === 'string' ? utf8(part) : typeof part === 'number' ? Uint8Array.of(part) : part,
  )
  return concatBytes(all)
}

type State =
  | { readonly kind: 'fresh' }
  /**
   * Each state is named after the handshake message that it awaits. The listener awaits the first and third messages,
   * and the dialler awaits the second.
   */
  | { readonly kind: 'first' }
  | { readonly kind: 'second'; readonly transcript: Uint8Array; readonly fresh: KeyPair }
  | { readonly kind: 'third'; readonly transcript: Uint8Array; readonly secret: Secret }
  | { readonly kind: 'over' }

/** The shared secrets, once both ends have the ephemeral keys and a common join token. */
interface Secret {
  readonly joinToken: number
  readonly member: Uint8Array
  readonly shared: Uint8Array
}

class HandshakeRejection extends Error {}

export class Handshake {
  readonly #config: HandshakeConfig
  readonly #memberKeys: readonly Uint8Array[]
  /** A hash that identifies this connection. */
  readonly #channel: Uint8Array
  #state: State = { kind: 'fresh' }

  constructor(config: HandshakeConfig) {
    const { joinTokens, binding } = config
    this.#config = config
    // Derive a separate key from each join token, so that the handshake proves knowledge of a join token without using
    // that key directly.
    this.#memberKeys = joinTokens.map((key) => primitives.derive(key, utf8(label), utf8('member')))
    this.#channel = primitives.sha256(join(label, binding.length, binding))
  }

  /** Starts the handshake. Call it once, before `handle`. The dialler then sends its first message. */
  start(): HandshakeOutput[] {
    if (this.#config.role === 'listener') {
      this.#state = { kind: 'first' }
      return []
    }
    const fresh = this.#config.fresh()
    const head = join(version, this.#memberKeys.length, fresh.publicKey)
    const bytes = join(head, ...this.#memberKeys.map((member) => this.#tag(member, head)))
    this.#state = { kind: 'second', fresh, transcript: primitives.sha256(join(this.#channel, bytes)) }
    return [{ kind: 'send', bytes }]
  }

  handle(bytes: Uint8Array): HandshakeOutput[] {
    const state = this.#state
    // Mark the handshake as over before processing the message, so that any error ends it permanently. If the message
    // is valid and another is expected, the handler sets the next state.
    this.#state = { kind: 'over' }
    try {
      switch (state.kind) {
        case 'first':
          return this.#first(bytes)
        case 'second':
          return this.#second(bytes, state.transcript, state.fresh)
        case 'third':
          return this.#third(bytes, state.transcript, state.secret)
        case 'fresh':
        case 'over':
          throw new HandshakeRejection('unexpected handshake message')
      }
    } catch (error) {
      if (!(error instanceof HandshakeRejection)) throw error
      return [{ kind: 'rejected', message: error.message }]
    }
  }

  #first(bytes: Uint8Array): HandshakeOutput[] {
    const count = bytes[1] ?? 0
    const tagsAt = 2 + keyBytes
    if (bytes[0] !== version) throw new HandshakeRejection('unknown handshake version, or not a handshake')
    if (count < 1 || count > limits.joinTokens || bytes.length !== tagsAt + count * tagBytes) {
      throw new HandshakeRejection('invalid first handshake message')
    }
    const head = bytes.subarray(0, tagsAt)
    const theirs = bytes.subarray(2, tagsAt)
    let keyIndex = -1
    let tagIndex = -1
    // Compare every local join token with every tag, even after a match, so that timing reveals nothing. The loop runs
    // backwards so that the earliest matching local key is the one chosen.
    for (let mine = this.#memberKeys.length - 1; mine >= 0; mine--) {
      const tag = this.#tag(this.#memberKeys[mine] as Uint8Array, head)
      for (let at = 0; at < count; at++) {
        const from = tagsAt + at * tagBytes
        if (!primitives.equal(tag, bytes.subarray(from, from + tagBytes))) continue
        keyIndex = mine
        tagIndex = at
      }
    }
    if (keyIndex === -1) throw new HandshakeRejection("the peer has none of this node's join tokens")
    const fresh = this.#config.fresh()
    const secret = this.#secret(fresh, theirs, keyIndex)
    const transcript = primitives.sha256(join(this.#channel, bytes))
    const open = join(tagIndex, fresh.publicKey)
    const beforeBox = primitives.sha256(join(transcript, open))
    const box = this.#createProof('listener', secret, beforeBox)
    this.#state = { kind: 'third', transcript: primitives.sha256(join(beforeBox, box)), secret }
    return [{ kind: 'send', bytes: join(open, box) }]
  }

  #second(bytes: Uint8Array, transcript: Uint8Array, fresh: KeyPair): HandshakeOutput[] {
    const openBytes = 1 + keyBytes
    const joinToken = bytes[0] ?? 255
    if (bytes.length !== openBytes + boxBytes || joinToken >= this.#memberKeys.length) {
      throw new HandshakeRejection('invalid second handshake message')
    }
    const secret = this.#secret(fresh, bytes.subarray(1, openBytes), joinToken)
    const beforeBox = primitives.sha256(join(transcript, bytes.subarray(0, openBytes)))
    const box = bytes.subarray(openBytes)
    const publicKey = this.#checkProof('listener', secret, beforeBox, box)
    const afterBox = primitives.sha256(join(beforeBox, box))
    const mine = this.#createProof('dialler', secret, afterBox)
    const finished = primitives.sha256(join(afterBox, mine))
    return [{ kind: 'send', bytes: mine }, this.#accepted(publicKey, secret, finished)]
  }

  #third(bytes: Uint8Array, transcript: Uint8Array, secret: Secret): HandshakeOutput[] {
    if (bytes.length !== boxBytes) throw new HandshakeRejection('invalid third handshake message')
    const publicKey = this.#checkProof('dialler', secret, transcript, bytes)
    return [this.#accepted(publicKey, secret, primitives.sha256(join(transcript, bytes)))]
  }

  #accepted(publicKey: Uint8Array, secret: Secret, finished: Uint8Array): HandshakeOutput {
    const fromDialler = this.#key(secret, 'from dialler', finished)
    const fromListener = this.#key(secret, 'from listener', finished)
    const isDialler = this.#config.role === 'dialler'
    return {
      kind: 'accepted',
      node: nodeIdOf(publicKey),
      publicKey,
      joinToken: secret.joinToken,
      sendKey: isDialler ? fromDialler : fromListener,
      receiveKey: isDialler ? fromListener : fromDialler,
    }
  }

  #tag(member: Uint8Array, head: Uint8Array): Uint8Array {
    return primitives.hmac(member, join('dial', this.#channel, head)).subarray(0, tagBytes)
  }

  #secret(fresh: KeyPair, theirs: Uint8Array, joinToken: number): Secret {
    const shared = primitives.agree(fresh.privateKey, theirs)
    if (shared === undefined) throw new HandshakeRejection('weak ephemeral key')
    return { joinToken, member: this.#memberKeys[joinToken] as Uint8Array, shared }
  }

  #key({ shared, member }: Secret, purpose: string, transcript: Uint8Array): Uint8Array {
    return primitives.derive(shared, member, join(purpose, transcript))
  }

  /** This end's identity and signature, encrypted for the peer. */
  #createProof(role: 'dialler' | 'listener', secret: Secret, transcript: Uint8Array): Uint8Array {
    const { identity } = this.#config
    const signature = identity.sign(join(label, role, transcript, identity.publicKey))
    return primitives.box(
      this.#key(secret, `${role} proof`, transcript),
      join(identity.publicKey, signature),
      transcript,
    )
  }

  #checkProof(role: 'dialler' | 'listener', secret: Secret, transcript: Uint8Array, box: Uint8Array): Uint8Array {
    const plain = primitives.unbox(this.#key(secret, `${role} proof`, transcript), box, transcript)
    if (plain?.length !== keyBytes + signatureBytes)
      throw new HandshakeRejection("the peer's proof cannot be decrypted")
    const publicKey = Uint8Array.from(plain.subarray(0, keyBytes))
    if (!primitives.verify(publicKey, join(label, role, transcript, publicKey), plain.subarray(keyBytes))) {
      throw new HandshakeRejection(`the peer does not own the key ${toHex(publicKey)}`)
    }
    return publicKey
  }
}
