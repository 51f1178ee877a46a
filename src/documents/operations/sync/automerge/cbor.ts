/**
 * The subset of CBOR (RFC 8949) that automerge-repo's messages use: definite lengths, string keys and no tags. A general
 * decoder would let a client choose which objects it builds, and how many.
 */
import { BoundedReader, catchRejection, rejectBytes } from '../../../../base/encoding/bounded-reader.ts'
import { concatBytes, utf8 } from '../../../../base/encoding/bytes.ts'
import { SkeinError } from '../../../../base/errors.ts'

export type CborMap = ReadonlyMap<string, unknown>

export interface Encodable {
  readonly [name: string]: string | number | boolean | Uint8Array | Encodable
}

const major = { uint: 0, negative: 1, bytes: 2, text: 3, array: 4, map: 5, simple: 7 } as const
const simple = { false: 20, true: 21, null: 22, undefined: 23, float64: 27 } as const
/** An additional value below this is the number itself. This one and the next three announce 1, 2, 4 and 8 bytes. */
const firstLongForm = 24
/** The messages that the node uses have fewer than 20 items, on two levels. */
const maxItems = 4096
const maxDepth = 4

/** Decodes a map. Nested maps become `Map`s, and byte strings are views of the input. */
export function decodeFields(bytes: Uint8Array): CborMap {
  const decoded = catchRejection(() => {
    const reader = new CborReader(bytes)
    const item = reader.item(0)
    return item instanceof Map && reader.done ? (item as CborMap) : rejectBytes('not one map')
  })
  if ('rejection' in decoded)
    throw new SkeinError('invalid_argument', `not a message of automerge-repo: ${decoded.rejection}`)
  return decoded
}

class CborReader extends BoundedReader {
  #items = 0

  item(depth: number): unknown {
    if (++this.#items > maxItems || depth > maxDepth) rejectBytes('too many items')
    const first = this.byte()
    const [type, additional] = [first >> 5, first & 31]
    if (type === major.simple) return this.#simple(additional)
    const argument = this.#argument(additional)
    switch (type) {
      case major.uint:
        return argument
      case major.negative:
        return -1 - argument
      case major.bytes:
        return this.view(argument)
      case major.text:
        return this.string(argument)
      case major.array:
        return this.#repeat(argument, () => this.item(depth + 1))
      case major.map:
        return new Map(this.#repeat(argument, () => [this.item(depth + 1), this.item(depth + 1)] as const))
      default:
        return rejectBytes('tags are not supported')
    }
  }

  #repeat<T>(count: number, read: () => T): T[] {
    return count > maxItems ? rejectBytes('too many items') : Array.from({ length: count }, read)
  }

  #argument(additional: number): number {
    if (additional < firstLongForm) return additional
    if (additional > firstLongForm + 3) rejectBytes('indefinite lengths are not supported')
    return this.view(2 ** (additional - firstLongForm)).reduce((value, byte) => value * 256 + byte, 0)
  }

  #simple(additional: number): unknown {
    if (additional === simple.float64) return Buffer.from(this.view(8)).readDoubleBE()
    if (additional === simple.false || additional === simple.true) return additional === simple.true
    return additional === simple.null || additional === simple.undefined ? undefined : rejectBytes('unknown value')
  }
}

/** Encodes a map. Its numbers must be integers from 0 to 2^32 - 1. */
export function encodeFields(fields: Encodable): Uint8Array {
  return concatBytes(partsOf(fields))
}

function partsOf(item: Encodable[string]): Uint8Array[] {
  if (typeof item === 'boolean') return [header(major.simple, item ? simple.true : simple.false)]
  if (typeof item === 'number') return [header(major.uint, item)]
  if (item instanceof Uint8Array) return [header(major.bytes, item.length), item]
  if (typeof item === 'string') {
    const text = utf8(item)
    return [header(major.text, text.length), text]
  }
  const entries = Object.entries(item)
  return [header(major.map, entries.length), ...entries.flat().flatMap(partsOf)]
}

function header(type: number, argument: number): Uint8Array {
  if (argument < firstLongForm) return Uint8Array.of((type << 5) | argument)
  const bytes = Buffer.alloc(5, (type << 5) | (firstLongForm + 2))
  bytes.writeUInt32BE(argument, 1)
  return bytes
}
