import { hexOfWord } from './bytes.ts'
import { hash128, lanes } from './murmur-hash.ts'
import { encodeValue } from './encode-value.ts'
import type { Value } from './value.ts'

/** Returns a 128-bit hash of a value as 32 hexadecimal digits. The result is the same on every node. */
export function digestOf(value: Value): string {
  const bytes = encodeValue(value)
  hash128(bytes, 0, bytes.length, 0x736b6569, 0x6e2d6361, 0x73650000, 1)
  const [a, b, c, d] = lanes as unknown as readonly [number, number, number, number]
  return hexOfWord(a) + hexOfWord(b) + hexOfWord(c) + hexOfWord(d)
}
