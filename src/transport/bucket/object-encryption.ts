/**
 * Encrypts the objects in a bucket with a key derived from the fleet key. The object's name is authenticated too, so an
 * object that is copied to another name fails to decrypt. Anyone who can read the bucket still sees the sizes and times
 * of objects.
 */
import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto'

const magic = Buffer.from('SKB1')
const nonceBytes = 12
const tagBytes = 16
const headerBytes = magic.length + nonceBytes

export class Seal {
  readonly #keys: readonly Uint8Array[]

  /**
   * The first key encrypts and all keys decrypt, which allows key rotation. Without a key, objects are not encrypted.
   */
  constructor(fleetKeys: readonly Uint8Array[]) {
    this.#keys = fleetKeys.map((key) => new Uint8Array(hkdfSync('sha256', key, 'skein', 'bucket 1', 32)))
  }

  seal(name: string, plain: Uint8Array<ArrayBuffer>): Uint8Array<ArrayBuffer> {
    const [key] = this.#keys
    if (key === undefined) return plain
    const nonce = randomBytes(nonceBytes)
    const cipher = createCipheriv('aes-256-gcm', key, nonce).setAAD(Buffer.from(name))
    return Buffer.concat([magic, nonce, cipher.update(plain), cipher.final(), cipher.getAuthTag()])
  }

  /**
   * Decrypts an object. If the object is corrupt, or was encrypted under a different name or key, returns the reason as
   * a string instead.
   */
  open(name: string, sealed: Buffer): Uint8Array | string {
    const isSealed = sealed.subarray(0, magic.length).equals(magic) && sealed.length >= headerBytes + tagBytes
    if (this.#keys.length === 0) return isSealed ? 'it is encrypted, and this node has no fleet key' : sealed
    if (!isSealed) return 'it is not encrypted'
    for (const key of this.#keys) {
      const nonce = sealed.subarray(magic.length, headerBytes)
      const decipher = createDecipheriv('aes-256-gcm', key, nonce).setAAD(Buffer.from(name))
      decipher.setAuthTag(sealed.subarray(-tagBytes))
      try {
        return Buffer.concat([decipher.update(sealed.subarray(headerBytes, -tagBytes)), decipher.final()])
      } catch {
        // Try the next key.
      }
    }
    return 'no key of this fleet decrypts it, or it is corrupt. If the fleet has a new key, this member needs it too'
  }
}
