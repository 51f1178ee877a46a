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
import { fromHex } from '../base/encoding/bytes.ts'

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
   * Decrypts a message. Returns undefined if it fails authentication, or is not the next message in the peer's
   * sequence.
   */
  open(sealed: Uint8Array): Uint8Array | undefined
}

export function sealsOf(sendKey: Uint8Array, receiveKey: Uint8Array): Seals {
  const sending = { key: createSecretKey(sendKey), nonce: Buffer.alloc(12), count: 0 }
  const receiving = { key: createSecretKey(receiveKey), nonce: Buffer.alloc(12), count: 0 }
  return {
    seal(bytes) {
      const cipher = createCipheriv(algorithm, sending.key, nextNonce(sending), { authTagLength: sealTagBytes })
      const sealed = new Uint8Array(bytes.length + sealTagBytes)
      sealed.set(cipher.update(bytes))
      cipher.final()
      sealed.set(cipher.getAuthTag(), bytes.length)
      return sealed
    },
    open(sealed) {
      const length = sealed.length - sealTagBytes
      if (length < 0) return undefined
      const decipher = createDecipheriv(algorithm, receiving.key, nextNonce(receiving), { authTagLength: sealTagBytes })
      decipher.setAuthTag(sealed.subarray(length))
      const plain = decipher.update(sealed.subarray(0, length))
      try {
        decipher.final()
      } catch {
        return undefined
      }
      return plain
    },
  }
}

/** Returns the next nonce. The counter lasts for 285 years at a million messages per second. */
function nextNonce(direction: { readonly nonce: Buffer; count: number }): Buffer {
  const { nonce, count } = direction
  assert(Number.isSafeInteger(count), 'a connection has sent 2^53 messages')
  nonce.writeUInt32BE(Math.floor(count / 2 ** 32), 4)
  nonce.writeUInt32BE(count >>> 0, 8)
  direction.count = count + 1
  return nonce
}
