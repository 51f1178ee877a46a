/**
 * Conversion between values and JSON. Values may hold byte strings, which JSON lacks. They are written as `{ "base64":
 * "..." }`.
 */
import { tryParseJson } from './value.ts'
import { SkeinError } from '../errors.ts'
import { limits } from '../limits.ts'

/**
 * Converts a value to its JSON-compatible form. Returns the value itself if it contains no bytes, which is nearly
 * always the case. The type is preserved: a `Value` with bytes becomes another `Value`.
 */
export function jsonOf<T>(value: T): T
export function jsonOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array) return { base64: Buffer.from(value).toString('base64') }
  if (Array.isArray(value)) {
    const items: readonly unknown[] = value
    return items.some(containsBytes) ? items.map((item) => jsonOf(item)) : items
  }
  if (!containsBytes(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, jsonOf(field)]))
}

function containsBytes(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  if (value instanceof Uint8Array) return true
  for (const name in value) if (containsBytes((value as Readonly<Record<string, unknown>>)[name])) return true
  return false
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
    } else if (isDigit(byte)) {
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

const [quote, backslash, comma, minus] = [0x22, 0x5c, 0x2c, 0x2d]
const isDigit = (byte: number = 0): boolean => byte >= 0x30 && byte <= 0x39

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

const base64Pattern = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/

function fromBase64(text: unknown, name: string): Uint8Array {
  if (typeof text !== 'string' || !base64Pattern.test(text)) {
    throw new SkeinError('invalid_argument', `${name} must be base64`, { argument: name })
  }
  return new Uint8Array(Buffer.from(text, 'base64'))
}

/** Decodes the base64 arguments of an operation. */
export function decodeBinaryArguments(
  type: unknown,
  op: string,
  args: Readonly<Record<string, unknown>>,
): Readonly<Record<string, unknown>> {
  if (type === 'text' && op === 'update') {
    const stateVector = args['stateVector'] === undefined ? undefined : fromBase64(args['stateVector'], 'stateVector')
    return { ...args, update: fromBase64(args['update'], 'update'), stateVector }
  }
  if (type === 'doc' && op === 'change') return { ...args, change: fromBase64(args['change'], 'change') }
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
