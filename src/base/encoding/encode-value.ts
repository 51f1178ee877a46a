/**
 * Encodes values with msgpackr. Equal values must have equal bytes on every node, so each value is first validated and
 * put into the canonical form that msgpack.ts defines. This is where application data enters that form.
 */
import type * as Msgpackr from 'msgpackr'
import { Packr as UntypedPackr } from 'msgpackr/pack'
import { SkeinError } from '../errors.ts'
import { limits } from '../limits.ts'
import { compareUtf8 } from './bytes.ts'
import { Writer } from './msgpack.ts'

/**
 * A value that msgpackr encodes canonically. Objects are Maps, because an object lists names such as `10` first,
 * whatever the order of insertion, and msgpackr gives the fields `constructor` and `toJSON` a meaning.
 */
type Canonical = null | boolean | number | string | Uint8Array | Canonical[] | Map<string, Canonical>

// This entry point does not load the native add-on, but its own declarations do not resolve.
const Packr = UntypedPackr as unknown as typeof Msgpackr.Packr
const packr = new Packr({ useRecords: false })
const output = new Writer()

/**
 * Returns the canonical encoding of a value, or throws a SkeinError that explains why it has none. As in JSON, undefined
 * properties are omitted, but an undefined array item is rejected. `depth` is the value's depth within an enclosing one.
 *
 * The result is a view of a shared 64 KiB chunk, so the caller should copy it to keep it for long.
 */
export function encodeValue(value: unknown, depth: number = 0): Uint8Array {
  const packed = packr.pack(toCanonical(value, depth))
  // Do not return msgpackr's Buffer: its `slice` does not copy, and after one large value its chunks have megabytes.
  output.raw(packed)
  return output.finish()
}

/** Returns a validated copy. It reads each property once, because a getter may return another value the second time. */
function toCanonical(value: unknown, depth: number): Canonical {
  switch (typeof value) {
    case 'string':
      if (!value.isWellFormed()) throw new SkeinError('invalid_argument', 'string contains a lone surrogate')
      return value
    case 'number':
      if (Number.isFinite(value)) return value
      throw new SkeinError(
        'invalid_argument',
        `${value} cannot be stored; send it, or a number of more than 15 digits, as a string`,
      )
    case 'boolean':
      return value
    case 'object':
      break
    default:
      throw new SkeinError('invalid_argument', unsupportedValueMessage(value))
  }
  if (value === null) return null
  if (depth >= limits.valueDepth) {
    throw new SkeinError('too_large', `values must be nested at most ${limits.valueDepth} levels deep`, {
      limit: limits.valueDepth,
    })
  }
  // msgpackr would call the `toJSON` of a subclass, so it gets a plain view.
  if (value instanceof Uint8Array) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  if (!Array.isArray(value)) return toSortedMap(value, depth)
  const { length } = value
  const items: Canonical[] = []
  for (let i = 0; i < length; i++) items.push(toCanonical(value[i], depth + 1))
  return items
}

function toSortedMap(value: object, depth: number): Map<string, Canonical> {
  const prototype = Object.getPrototypeOf(value) as object | null
  if (prototype !== null && prototype !== Object.prototype && Object.getPrototypeOf(prototype) !== null) {
    throw new SkeinError('invalid_argument', `a ${prototype.constructor.name} is not JSON data`)
  }
  const names = Object.keys(value)
  // Reject an object with too many fields before sorting their names, which would be slow. Each field takes at least
  // three bytes, so the value could not fit anyway.
  if (3 * names.length > limits.valueBytes) {
    throw new SkeinError(
      'too_large',
      `a value with ${names.length} fields exceeds the limit of ${limits.valueBytes} bytes`,
    )
  }
  const fields = new Map<string, Canonical>()
  for (const name of isSorted(names) ? names : names.sort(compareUtf8)) {
    const field = (value as Readonly<Record<string, unknown>>)[name]
    if (field === undefined) continue
    if (name === '__proto__') throw new SkeinError('invalid_argument', 'a field must not be named __proto__')
    if (!name.isWellFormed()) throw new SkeinError('invalid_argument', 'field name contains a lone surrogate')
    fields.set(name, toCanonical(field, depth + 1))
  }
  return fields
}

function isSorted(names: readonly string[]): boolean {
  return names.every((name, i) => i === 0 || compareUtf8(names[i - 1] as string, name) < 0)
}

function unsupportedValueMessage(value: unknown): string {
  return typeof value === 'bigint' && !Number.isSafeInteger(Number(value))
    ? `${value} has more digits than a number can hold; send it as a string`
    : `a value of type ${typeof value} cannot be stored; send JSON data`
}
