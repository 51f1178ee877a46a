import { toHex } from '../encoding/bytes.ts'

/**
 * Returns 32 random hexadecimal digits. Avoids `crypto.randomUUID`, which is unavailable to pages served over plain
 * HTTP from another host.
 */
export const randomId = (): string => toHex(crypto.getRandomValues(new Uint8Array(16)))
