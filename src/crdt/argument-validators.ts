/**
 * Validators for the arguments of every operation, which come from applications, HTTP and the command line. Each
 * function returns a value of the kind that its name says, or throws `invalid_argument` with the name of the argument.
 * The content of a value is validated where it is encoded (base/encoding/msgpack.ts), not here.
 */
import { isFields } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { limits } from '../base/limits.ts'

export type Arguments = Readonly<Record<string, unknown>>

/**
 * Returns the error for an invalid argument. Types also use it for their own checks: `invalidArgument('at', 'a whole
 * number from 0', -1)`.
 */
export function invalidArgument(name: string, expected: string, actual: unknown): SkeinError {
  const detail = actual === undefined ? 'it is missing' : `not ${describeValue(actual)}`
  return new SkeinError('invalid_argument', `${name} must be ${expected}, ${detail}`, { argument: name })
}

function describeValue(value: unknown): string {
  if (value === null) return 'null'
  if (typeof value === 'string') return value.length > 40 ? 'a string' : JSON.stringify(value)
  if (typeof value === 'number' || typeof value === 'boolean') return String(value)
  if (typeof value === 'bigint') return `${value}n`
  if (Array.isArray(value)) return `an array of ${value.length}`
  if (typeof value !== 'object') return `a ${typeof value}`
  const kind = isFields(value) ? undefined : (value.constructor as { readonly name?: string } | undefined)?.name
  return kind ? `a ${kind}` : 'an object'
}

/** Only own properties count as arguments, never inherited ones. */
function argument(args: Arguments, name: string): unknown {
  return Object.hasOwn(args, name) ? args[name] : undefined
}

/** Whether the argument was given. Null counts as given. */
export function hasArgument(args: Arguments, name: string): boolean {
  return argument(args, name) !== undefined
}

interface Range {
  readonly min?: number
  readonly max?: number
}

export function integerArgument(args: Arguments, name: string, range: Range = {}): number {
  const value = argument(args, name)
  const { min = -Number.MAX_SAFE_INTEGER, max = Number.MAX_SAFE_INTEGER } = range
  if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < min || value > max) {
    throw invalidArgument(name, `an integer${rangeText(range)}`, value)
  }
  // Turns -0 into 0.
  return value === 0 ? 0 : value
}

function rangeText({ min, max }: Range): string {
  if (min !== undefined && max !== undefined) return ` from ${min} to ${max}`
  if (min !== undefined) return ` from ${min}`
  return max === undefined ? '' : ` up to ${max}`
}

/** Well-formed text, which may be empty. */
/** An absent argument is false. */
export function flagArgument(args: Arguments, name: string): boolean {
  const value = argument(args, name) ?? false
  if (typeof value !== 'boolean') throw invalidArgument(name, 'true or false', value)
  return value
}

export function textArgument(args: Arguments, name: string): string {
  const value = argument(args, name)
  if (typeof value !== 'string' || !value.isWellFormed()) throw invalidArgument(name, 'a well-formed string', value)
  return value
}

/** A name: well-formed text that is not empty. */
export function keyArgument(args: Arguments, name: string): string {
  const value = argument(args, name)
  if (typeof value !== 'string' || value === '' || !value.isWellFormed()) {
    throw invalidArgument(name, 'a non-empty, well-formed string', value)
  }
  return value
}

export function choiceArgument<T extends string>(args: Arguments, name: string, choices: readonly T[], fallback: T): T {
  const value = argument(args, name)
  if (value === undefined) return fallback
  for (const choice of choices) if (value === choice) return choice
  throw invalidArgument(name, `one of ${choices.join(', ')}`, value)
}

export function listArgument(args: Arguments, name: string): readonly unknown[] {
  const value = argument(args, name)
  if (!Array.isArray(value)) throw invalidArgument(name, 'an array', value)
  return value
}

export function fieldsArgument(args: Arguments, name: string): Readonly<Record<string, unknown>> {
  const value = argument(args, name)
  if (!isFields(value)) throw invalidArgument(name, 'a plain object', value)
  return value
}

/** The canonical bytes of any value. Null is a value, undefined is not. */
export function valueArgument(args: Arguments, name: string): Uint8Array {
  const value = argument(args, name)
  if (value === undefined) throw invalidArgument(name, 'a value', value)
  return encodeValue(value)
}

/** The canonical bytes of each value in an array. */
export function valueArguments(args: Arguments, name: string): readonly Uint8Array[] {
  return listArgument(args, name).map((item, at) => {
    if (item === undefined) throw invalidArgument(`${name}[${at}]`, 'a value', item)
    return encodeValue(item)
  })
}

/** Reads an argument given as bytes or base64. Returns a copy, because the caller may reuse its buffer. */
export function bytesArgument(args: Arguments, name: string, limit: number = limits.deltaBytes): Uint8Array {
  const input = Object.hasOwn(args, name) ? args[name] : undefined
  const size = input instanceof Uint8Array ? input.length : typeof input === 'string' ? (input.length / 4) * 3 : 0
  if (size > limit) throw new SkeinError('too_large', `${name} must have at most ${limit} bytes`, { limit })
  if (input instanceof Uint8Array) return new Uint8Array(input)
  try {
    if (typeof input === 'string') return Uint8Array.fromBase64(input)
  } catch {
    // The string is not valid base64. Fall through to the error below.
  }
  throw invalidArgument(name, 'bytes or a base64 string', input)
}
