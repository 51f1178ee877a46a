/** Ed25519 key pairs. A node's identity is one, and so is a join token. */
import { createPrivateKey, createPublicKey, sign } from 'node:crypto'
import { fromHex } from '../../base/encoding/bytes.ts'
import type { Identity } from '../../transport/transport-interface.ts'

/** The DER header before the 32 bytes of a private key (RFC 8410). */
const privateHeader = fromHex('302e020100300506032b657004220420')

/** Derives a key pair from the 32 bytes of its private key. */
export function keyPairOf(secret: Uint8Array): Identity {
  const key = createPrivateKey({ key: Buffer.concat([privateHeader, secret]), format: 'der', type: 'pkcs8' })
  return {
    publicKey: new Uint8Array(createPublicKey(key).export({ format: 'der', type: 'spki' }).subarray(-32)),
    sign: (bytes) => new Uint8Array(sign(null, bytes, key)),
    privateKeyPem: () => key.export({ format: 'pem', type: 'pkcs8' }).toString(),
  }
}
