/**
 * The order-preserving encoding of values in index rows, after FoundationDB's tuple layer. Encodings compare bytewise as
 * their values do, and none is a prefix of another. Types sort as null, false, true, numbers, strings, bytes, arrays,
 * objects. An array compares element by element, so it serves as the value of a compound index.
 */
import { binaryString, compareUtf8, utf8 } from '../base/encoding/bytes.ts'
import type { Value } from '../base/encoding/value.ts'

const end = '\x00'
const float = new DataView(new ArrayBuffer(8))

/** Returns a binary string: one character per byte. */
export function encodeIndexValue(value: Value): string {
  if (value === null) return '\x01'
  if (typeof value === 'boolean') return value ? '\x03' : '\x02'
  if (typeof value === 'number') return `\x04${encodeNumber(value)}`
  if (typeof value === 'string') return `\x05${terminated(utf8(value))}`
  if (value instanceof Uint8Array) return `\x06${terminated(value)}`
  if (Array.isArray(value)) return `\x07${(value as readonly Value[]).map(encodeIndexValue).join('')}${end}`
  const fields = Object.entries(value).sort(([a], [b]) => compareUtf8(a, b))
  return `\x08${fields.map(encodeIndexValue).join('')}${end}`
}

/** IEEE 754, big-endian, with the sign bit set for a positive number and all bits inverted for a negative one. */
function encodeNumber(value: number): string {
  float.setFloat64(0, value === 0 ? 0 : value)
  const bytes = new Uint8Array(float.buffer)
  return binaryString(bytes.map((byte, at) => (value < 0 ? ~byte : at === 0 ? byte | 0x80 : byte)))
}

function terminated(bytes: Uint8Array): string {
  return `${binaryString(bytes).replaceAll(end, '\x00\xff')}${end}\x01`
}
