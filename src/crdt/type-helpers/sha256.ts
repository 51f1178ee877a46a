/** Computes SHA-256. It is used for the hashes of Automerge changes, and for the hash chain of the audit log. */
import { createHash } from 'node:crypto'

export function sha256(bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(bytes).digest()
}
