/** Cryptographic primitives for the handshake and for sealing messages, from node:crypto (OpenSSL). Keys and signatures are raw bytes. */
import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createHmac,
  createPrivateKey,
  createPublicKey,
  createSecretKey,
  diffieHellman,
  hkdfSync,
  randomBytes,
  timingSafeEqual,
  verify,
} from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { assert } from '../base/assert.ts'
import { fromHex, utf8 } from '../base/encoding/bytes.ts'

export interface KeyPair {
  readonly privateKey: Uint8Array
  readonly publicKey: Uint8Array
}

/** The fixed DER prefixes that precede the 32 raw bytes of each kind of key (RFC 8410). */
const derPrefix = {
  x25519Private: fromHex('302e020100300506032b656e04220420'),
  x25519: fromHex('302a300506032b656e032100'),
  ed25519: fromHex('302a300506032b6570032100'),
} as const

function privateKeyOf(raw: Uint8Array): KeyObject {
  assert(raw.length === 32, 'a private key has 32 bytes')
  return createPrivateKey({ key: Buffer.concat([derPrefix.x25519Private, raw]), format: 'der', type: 'pkcs8' })
}

function publicKeyOf(kind: 'x25519' | 'ed25519', raw: Uint8Array): KeyObject {
  return createPublicKey({ key: Buffer.concat([derPrefix[kind], raw]), format: 'der', type: 'spki' })
}

const algorithm = 'aes-256-gcm'
const sealTagBytes = 16

export const primitives = {
  sha256: (bytes: Uint8Array): Uint8Array => createHash('sha256').update(bytes).digest(),
  hmac: (key: Uint8Array, bytes: Uint8Array): Uint8Array => createHmac('sha256', key).update(bytes).digest(),
  /** HKDF with SHA-256, to 32 bytes. */
  derive: (secret: Uint8Array, salt: Uint8Array, info: Uint8Array): Uint8Array =>
    new Uint8Array(hkdfSync('sha256', secret, salt, info, 32)),
  /**
   * X25519 key agreement. Returns undefined for a low-order public key, which yields the same secret with every private
   * key.
   */
  agree(privateKey: Uint8Array, publicKey: Uint8Array): Uint8Array | undefined {
    try {
      const shared = diffieHellman({
        privateKey: privateKeyOf(privateKey),
        publicKey: publicKeyOf('x25519', publicKey),
      })
      return shared.some((byte) => byte !== 0) ? shared : undefined
    } catch {
      // OpenSSL rejects low-order public keys.
      return undefined
    }
  },
  /** Verifies an Ed25519 signature. */
  verify(publicKey: Uint8Array, bytes: Uint8Array, signature: Uint8Array): boolean {
    try {
      return verify(null, bytes, publicKeyOf('ed25519', publicKey), signature)
    } catch {
      return false
    }
  },
  /**
   * Encrypts with AES-256-GCM and appends the 16-byte tag. The nonce is always 0, so each key must be used only once.
   */
  box(key: Uint8Array, bytes: Uint8Array, associated: Uint8Array): Uint8Array {
    const cipher = createCipheriv(algorithm, key, new Uint8Array(12), { authTagLength: sealTagBytes })
    cipher.setAAD(associated)
    return Buffer.concat([cipher.update(bytes), cipher.final(), cipher.getAuthTag()])
  },
  unbox(key: Uint8Array, box: Uint8Array, associated: Uint8Array): Uint8Array | undefined {
    if (box.length < sealTagBytes) return undefined
    const decipher = createDecipheriv(algorithm, key, new Uint8Array(12), { authTagLength: sealTagBytes })
    decipher.setAAD(associated)
    decipher.setAuthTag(box.subarray(box.length - sealTagBytes))
    try {
      return Buffer.concat([decipher.update(box.subarray(0, box.length - sealTagBytes)), decipher.final()])
    } catch {
      return undefined
    }
  },
  /** Compares in constant time. */
  equal: (a: Uint8Array, b: Uint8Array): boolean => a.length === b.length && timingSafeEqual(a, b),
}

export function keyPairOf(privateKey: Uint8Array): KeyPair {
  const der = createPublicKey(privateKeyOf(privateKey)).export({ format: 'der', type: 'spki' })
  return { privateKey, publicKey: new Uint8Array(der.subarray(-32)) }
}

export function freshKeyPair(): KeyPair {
  return keyPairOf(new Uint8Array(randomBytes(32)))
}

/** The number of bytes that encryption with `Seals` adds to a message. */
export const sealBytes: number = sealTagBytes

/**
 * Encrypts the messages of a connection that does not use TLS. The cipher is AES-256-GCM, with one key per direction
 * and the number of the message as its nonce. No message can therefore be forged, changed, dropped, replayed or
 * reordered without detection.
 */
export interface Seals {
  seal(bytes: Uint8Array): Uint8Array
  /**
   * Returns a key update, which must be sent as the next message, and switches to the next sending key. As in TLS 1.3,
   * that key is derived from the current one, which cannot be recovered from it.
   */
  updateKey(): Uint8Array
  /**
   * Decrypts a message, or follows a key update. Returns undefined if the message fails authentication, or is not the
   * next one in the peer's sequence.
   */
  open(sealed: Uint8Array): Uint8Array | 'key-update' | undefined
}

/** The key and the message counter of one direction of a connection. */
interface Direction {
  readonly key: KeyObject
  readonly nonce: Buffer
  count: number
}

/** A key update is an empty message with this associated data. Other messages have none. */
const keyUpdateLabel = utf8('key update')

function directionOf(key: Uint8Array): Direction {
  return { key: createSecretKey(key), nonce: Buffer.alloc(12), count: 0 }
}

function updated({ key }: Direction): Direction {
  return directionOf(primitives.derive(key.export(), utf8('skein-link-1'), keyUpdateLabel))
}

export function sealsOf(sendKey: Uint8Array, receiveKey: Uint8Array): Seals {
  let sending = directionOf(sendKey)
  let receiving = directionOf(receiveKey)
  return {
    seal: (bytes) => encrypt(sending, bytes),
    updateKey() {
      const sealed = encrypt(sending, new Uint8Array(0), keyUpdateLabel)
      sending = updated(sending)
      return sealed
    },
    open(sealed) {
      if (sealed.length < sealTagBytes) return undefined
      const nonce = nextNonce(receiving)
      const plain = decrypt(receiving.key, nonce, sealed)
      if (plain !== undefined || sealed.length > sealTagBytes) return plain
      if (decrypt(receiving.key, nonce, sealed, keyUpdateLabel) === undefined) return undefined
      receiving = updated(receiving)
      return 'key-update'
    },
  }
}

function encrypt(direction: Direction, bytes: Uint8Array, associated?: Uint8Array): Uint8Array {
  const cipher = createCipheriv(algorithm, direction.key, nextNonce(direction), { authTagLength: sealTagBytes })
  if (associated !== undefined) cipher.setAAD(associated)
  const sealed = new Uint8Array(bytes.length + sealTagBytes)
  sealed.set(cipher.update(bytes))
  cipher.final()
  sealed.set(cipher.getAuthTag(), bytes.length)
  return sealed
}

function decrypt(key: KeyObject, nonce: Buffer, sealed: Uint8Array, associated?: Uint8Array): Uint8Array | undefined {
  const length = sealed.length - sealTagBytes
  const decipher = createDecipheriv(algorithm, key, nonce, { authTagLength: sealTagBytes })
  if (associated !== undefined) decipher.setAAD(associated)
  decipher.setAuthTag(sealed.subarray(length))
  const plain = decipher.update(sealed.subarray(0, length))
  try {
    decipher.final()
  } catch {
    return undefined
  }
  return plain
}

/** Returns the next nonce. The counter lasts for 285 years at a million messages per second. */
function nextNonce(direction: Direction): Buffer {
  const { nonce, count } = direction
  assert(Number.isSafeInteger(count), 'a connection has sent 2^53 messages')
  nonce.writeUInt32BE(Math.floor(count / 2 ** 32), 4)
  nonce.writeUInt32BE(count >>> 0, 8)
  direction.count = count + 1
  return nonce
}
