import { hexOfWord } from './bytes.ts'
import { hash128, lanes } from './murmur-hash.ts'
import { withEncodedValue } from './msgpack.ts'
import type { Value } from './value.ts'

/** Returns a 128-bit hash of a value as 32 hexadecimal digits. The result is the same on every node. */
export function digestOf(value: Value): string {
  return withEncodedValue(value, digestOfBytes)
}

function digestOfBytes(bytes: Uint8Array, start: number, end: number): string {
  hash128(bytes, start, end, 0x736b6569, 0x6e2d6361, 0x73650000, 1)
  const [a, b, c, d] = lanes as unknown as readonly [number, number, number, number]
  return hexOfWord(a) + hexOfWord(b) + hexOfWord(c) + hexOfWord(d)
}
