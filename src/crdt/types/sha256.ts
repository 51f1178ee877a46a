/** Computes SHA-256, which identifies Automerge changes and chains the lines of the audit log. */
import { createHash } from 'node:crypto'

export function sha256(bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(bytes).digest()
}
