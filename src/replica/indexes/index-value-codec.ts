/**
 * The order-preserving encoding of values in index rows, after FoundationDB's tuple layer. Encodings compare bytewise as
 * their values do, and none is a prefix of another. Types sort as null, false, true, numbers, strings, bytes, arrays,
 * objects. An array compares element by element, so it serves as the value of a compound index.
 */
import { binaryString, compareUtf8, utf8Binary } from '../../base/encoding/bytes.ts'
import type { Value } from '../../base/encoding/value.ts'

const end = '\x00'
const floatBytes = new Uint8Array(8)
const float = new DataView(floatBytes.buffer)

/** Returns a binary string: one character per byte. */
export function encodeIndexValue(value: Value): string {
  if (value === null) return '\x01'
  if (typeof value === 'boolean') return value ? '\x03' : '\x02'
  if (typeof value === 'number') return `\x04${encodeNumber(value)}`
  if (typeof value === 'string') return encodeIndexString(utf8Binary(value))
  if (value instanceof Uint8Array) return `\x06${terminated(binaryString(value))}`
  if (Array.isArray(value)) return `\x07${(value as readonly Value[]).map(encodeIndexValue).join('')}${end}`
  const fields = Object.entries(value).sort(([a], [b]) => compareUtf8(a, b))
  return `\x08${fields.map(encodeIndexValue).join('')}${end}`
}

/** Encodes a string that is given as its UTF-8 bytes, in a binary string. */
export function encodeIndexString(bytes: string): string {
  return `\x05${terminated(bytes)}`
}

/** IEEE 754, big-endian, with the sign bit set for a positive number and all bits inverted for a negative one. */
function encodeNumber(value: number): string {
  float.setFloat64(0, value === 0 ? 0 : value)
  float.setInt32(0, float.getInt32(0) ^ (value < 0 ? -1 : 1 << 31))
  if (value < 0) float.setInt32(4, ~float.getInt32(4))
  return binaryString(floatBytes)
}

function terminated(bytes: string): string {
  return `${bytes.replaceAll(end, '\x00\xff')}${end}\x01`
}
