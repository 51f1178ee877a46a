/**
 * Conversion between values and JSON. Values may hold byte strings, which JSON lacks. Their JSON form is
 * `{"$base64": BASE64}`. An object that could be mistaken for it gets one more `$` in its name, so that every value has
 * exactly one form. A value must therefore be converted exactly once, where it enters or leaves the process.
 */
import { tryParseJson } from './value.ts'
import { SkeinError } from '../errors.ts'
import { limits } from '../limits.ts'

const bytesTag = '$base64'
const tagPattern = /^\$+base64$/

type Parts = Readonly<Record<string, unknown>>

/**
 * Converts a value to its JSON form. Returns the value itself if that is the same, which is nearly always the case. The
 * type is preserved: a `Value` with bytes becomes another `Value`.
 */
export function jsonOf<T>(value: T): T
export function jsonOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array) return { [bytesTag]: value.toBase64() }
  const tag = tagOf(value as Parts)
  return tag === undefined ? mapParts(value, jsonOf) : { [`$${tag}`]: jsonOf((value as Parts)[tag]) }
}

/** The inverse of `jsonOf`. Throws `invalid_argument` if the content of `$base64` is not base64. */
export function fromJson<T>(json: T): T {
  return fromJsonAt(json, 0) as T
}

/** Like `fromJson`, for a sender that need not know the form of bytes. JSON that violates it is returned as it is. */
export function fromForeignJson<T>(json: T): T {
  try {
    return fromJson(json)
  } catch {
    return json
  }
}

function fromJsonAt(json: unknown, depth: number): unknown {
  // Validation rejects a value that is nested this deeply.
  if (typeof json !== 'object' || json === null || json instanceof Uint8Array || depth >= maxNesting) return json
  const tag = tagOf(json as Parts)
  if (tag === undefined) return mapParts(json, (part) => fromJsonAt(part, depth + 1))
  const content = (json as Parts)[tag]
  return tag === bytesTag ? parseBase64(content, bytesTag) : { [tag.slice(1)]: fromJsonAt(content, depth + 1) }
}

/** Returns the name of an object's only field, if that is `base64` after one or more `$`. */
function tagOf(object: Parts): string | undefined {
  if (Array.isArray(object)) return undefined
  let tag: string | undefined
  for (const name of Object.keys(object)) {
    if (object[name] === undefined) continue
    if (tag !== undefined || !name.startsWith('$') || !tagPattern.test(name)) return undefined
    tag = name
  }
  return tag
}

/** Converts the items or fields that are objects. Copies the array or object only if one of them changes. */
function mapParts(whole: object, convert: (part: unknown) => unknown): unknown {
  let copy: Record<string | number, unknown> | undefined
  const isArray = Array.isArray(whole)
  for (const name of isArray ? whole.keys() : Object.keys(whole)) {
    const part = (whole as Parts)[name]
    if (typeof part !== 'object') continue
    const converted = convert(part)
    if (converted === part) continue
    copy ??= (isArray ? [...(whole as unknown[])] : { ...whole }) as Record<string | number, unknown>
    copy[name] = converted
  }
  return copy ?? whole
}

/**
 * The nesting depth at which `parseUntrustedJson` replaces a subtree with null. No valid request is nested this deeply.
 */
const maxNesting = 128
/** JSON.parse may round integers with this many digits. */
const minUnsafeDigits = 16

/**
 * Parses untrusted JSON. `JSON.parse` handles two kinds of input badly, so this function first replaces them with
 * values that validation will later reject:
 * - Extreme nesting is slow to parse. A subtree at depth `maxNesting` is replaced with null. The remaining value is
 *   still too deep to be valid.
 * - A very large integer would be rounded silently. It is replaced with the text that `rounded` returns, which by
 *   default parses as Infinity.
 */
export function parseUntrustedJson(bytes: Buffer, rounded: (number: string) => string = () => '1e999'): unknown {
  const parts: string[] = []
  let copied = 0
  const replace = (from: number, to: number, by: string): void => {
    parts.push(bytes.toString('utf8', copied, from), by)
    copied = to
  }
  let [depth, deepFrom, count] = [0, 0, 0]
  // A request with too many parts stops the loop early and is rejected below.
  for (let at = 0; at < bytes.length && count <= limits.requestParts; at++) {
    const byte = bytes[at]!
    if (byte === quote) {
      for (at++; at < bytes.length && bytes[at] !== quote; at++) if (bytes[at] === backslash) at++
    } else if (byte >= zero && byte <= nine) {
      const first = at
      while (isDigit(bytes[at + 1])) at++
      if (at - first + 1 < minUnsafeDigits || depth >= maxNesting || isFraction(bytes[first - 1], bytes[at + 1]))
        continue
      const from = bytes[first - 1] === minus ? first - 1 : first
      const number = bytes.toString('latin1', from, at + 1)
      if (isRounded(number)) replace(from, at + 1, rounded(number))
    } else if (byte === comma) count++
    else if (byte === 0x5b || byte === 0x7b) {
      count++
      if (++depth === maxNesting) deepFrom = at
    } else if ((byte === 0x5d || byte === 0x7d) && depth-- === maxNesting) replace(deepFrom, at + 1, 'null')
  }
  if (count > limits.requestParts) {
    const message = `a request must have at most ${limits.requestParts} fields and items`
    throw new SkeinError('too_large', `${message}: split it, or send a long list as text`)
  }
  // A deeply nested bracket was never closed. The input is invalid and would be slow to parse, so throw a `SyntaxError`
  // by parsing a lone bracket instead.
  if (depth >= maxNesting) return JSON.parse('[')
  return JSON.parse(copied === 0 ? bytes.toString() : parts.join('') + bytes.toString('utf8', copied))
}

const [quote, backslash, comma, minus, zero, nine] = [0x22, 0x5c, 0x2c, 0x2d, 0x30, 0x39]
const isDigit = (byte: number = 0): boolean => byte >= zero && byte <= nine

/**
 * Given the bytes just before and just after a run of digits, reports whether the digits belong to a number with a
 * fraction or an exponent.
 */
function isFraction(before: number = 0, after: number = 0): boolean {
  return [before, after].some((byte) => '.eE+'.includes(String.fromCharCode(byte)))
}

function isRounded(number: string): boolean {
  const value = Number(number)
  // The number was not rounded if it is a safe integer, if it prints as the same digits, or if it equals the input
  // exactly.
  return (
    !Number.isSafeInteger(value) &&
    String(value) !== number &&
    (!Number.isFinite(value) || BigInt(value) !== BigInt(number))
  )
}

function parseBase64(text: unknown, name: string): Uint8Array {
  if (typeof text !== 'string' || text.length % 4 !== 0 || !/^[A-Za-z0-9+/]*={0,2}$/.test(text)) {
    throw new SkeinError('invalid_argument', `${name} must be base64`, { argument: name })
  }
  return Uint8Array.fromBase64(text)
}

/** Decodes the base64 arguments of an operation. */
export function decodeBinaryArguments(
  type: unknown,
  op: string,
  args: Readonly<Record<string, unknown>>,
): Readonly<Record<string, unknown>> {
  if (type === 'text' && op === 'update') {
    const stateVector = args['stateVector'] === undefined ? undefined : parseBase64(args['stateVector'], 'stateVector')
    return { ...args, update: parseBase64(args['update'], 'update'), stateVector }
  }
  if (type === 'doc' && op === 'change') return { ...args, change: parseBase64(args['change'], 'change') }
  return args
}

/** Returns an opaque token for the position at which the next page of a listing begins. */
export function encodeCursor(listing: readonly unknown[], ...position: readonly unknown[]): string {
  return Buffer.from(JSON.stringify([...listing, ...position])).toString('base64url')
}

/**
 * Decodes the position from a cursor that `encodeCursor` made for the same `listing`. The parts of the position are
 * checked against `types`, because a client may send a cursor that this node never issued.
 */
export function decodeCursor(
  cursor: string,
  listing: readonly unknown[],
  ...types: readonly string[]
): readonly unknown[] {
  const parts = tryParseJson(Buffer.from(cursor, 'base64url').toString())
  if (Array.isArray(parts) && listing.every((part, at) => parts[at] === part)) {
    const position: readonly unknown[] = parts.slice(listing.length)
    if (types.every((type, at) => typeof position[at] === type)) return position
  }
  throw new SkeinError('invalid_token', 'the cursor does not belong to this listing')
}
