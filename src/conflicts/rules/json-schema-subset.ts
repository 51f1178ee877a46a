/**
 * The required shape of a record, as a subset of JSON Schema. Being data, it replicates with the rules and means the
 * same on every node. It is checked against partial knowledge of a record: some fields have a known value, some are
 * known to be absent, and the rest are unknown. Evaluation therefore uses three-valued logic: valid, invalid whatever
 * the unknown fields hold, or undecided (Kleene, On Notation for Ordinal Numbers, 1938).
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { matchesPattern, parsePattern } from './safe-regex-matcher.ts'
import { check, jsonValue, listOf, number, object, oneOf, string } from '../../base/schema.ts'
import { invalidSetting, nonEmptyStringList } from './common-setting-schemas.ts'

/** A three-valued truth value, where undefined means unknown. */
type Kleene = boolean | undefined

/**
 * What is known about a field: `{ value }` if its value is known, `'gone'` if it is known to be absent, and undefined
 * if nothing is known.
 */
export type KnownField = { readonly value: Value } | 'gone' | undefined

type KnownFields = (name: string) => KnownField

type Shape = { readonly [word: string]: Value }

const recordKeywords = [
  'required',
  'properties',
  'dependentRequired',
  'if',
  'then',
  'else',
  'not',
  'allOf',
  'anyOf',
  'oneOf',
]
const maxDepth = 8
/** Longer strings are not matched against a pattern. Names and ids are shorter. Untuned. */
const maxPatternInputLength = 4096

const fieldShape = object({
  'type?': oneOf(['null', 'boolean', 'integer', 'number', 'string', 'array', 'object']),
  'const?': jsonValue,
  'enum?': { ...listOf(jsonValue), minItems: 1 },
  'pattern?': string,
  'minLength?': number,
  'maxLength?': number,
  'minimum?': number,
  'maximum?': number,
})

/** Validates an untrusted shape and returns the fields that it names. Throws `invalid_argument`. */
export function checkShape(shape: Value | undefined, depth: number = 0): readonly string[] {
  if (!isObject(shape) || depth > maxDepth)
    throw invalidSetting('schema', `an object nested at most ${maxDepth} levels deep`)
  const names: string[] = []
  for (const [keyword, value] of Object.entries(shape)) {
    const at = `schema.${keyword}`
    switch (keyword) {
      case 'required':
        names.push(...fieldNames(value, at))
        break
      case 'properties':
        if (!isObject(value)) throw invalidSetting(at, 'an object of fields')
        for (const [name, field] of Object.entries(value)) checkField(`${at}.${name}`, field)
        names.push(...Object.keys(value))
        break
      case 'dependentRequired':
        if (!isObject(value)) throw invalidSetting(at, 'an object of lists of fields')
        for (const [name, others] of Object.entries(value)) names.push(name, ...fieldNames(others, at))
        break
      case 'if':
      case 'then':
      case 'else':
      case 'not':
        names.push(...checkShape(value, depth + 1))
        break
      case 'allOf':
      case 'anyOf':
      case 'oneOf':
        if (!Array.isArray(value) || value.length === 0) throw invalidSetting(at, 'an array of shapes')
        for (const subshape of value as readonly Value[]) names.push(...checkShape(subshape, depth + 1))
        break
      default:
        throw invalidSetting(at, `one of ${recordKeywords.join(', ')}`)
    }
  }
  return [...new Set(names)]
}

function fieldNames(value: Value, at: string): readonly string[] {
  check(nonEmptyStringList, value, at)
  return value as readonly string[]
}

function checkField(at: string, field: Value): void {
  check(fieldShape, field, at)
  const { pattern = '' } = field as { readonly pattern?: string }
  if (parsePattern(pattern) === undefined) throw invalidSetting(`${at}.pattern`, 'a regular expression without groups')
}

export function matchesShape(shape: Value, fields: KnownFields): Kleene {
  return all(
    Object.entries(shape as Shape).map(([keyword, value]) => matchesKeyword(shape as Shape, keyword, value, fields)),
  )
}

function matchesKeyword(shape: Shape, keyword: string, value: Value, fields: KnownFields): Kleene {
  const verdicts = (): Kleene[] => (value as readonly Value[]).map((subshape) => matchesShape(subshape, fields))
  const arePresent = (names: Value): Kleene => all((names as readonly string[]).map((name) => isPresent(fields(name))))
  switch (keyword) {
    case 'required':
      return arePresent(value)
    case 'properties':
      return all(Object.entries(value as Shape).map(([name, field]) => matchesField(field as Shape, fields(name))))
    case 'dependentRequired':
      return all(
        Object.entries(value as Shape).map(([name, others]) => any([not(isPresent(fields(name))), arePresent(others)])),
      )
    case 'if': {
      const isIf = matchesShape(value, fields)
      const isThen = any([not(isIf), matchesShape(shape['then'] ?? {}, fields)])
      return all([isThen, any([isIf, matchesShape(shape['else'] ?? {}, fields)])])
    }
    case 'not':
      return not(matchesShape(value, fields))
    case 'allOf':
      return all(verdicts())
    case 'anyOf':
      return any(verdicts())
    case 'oneOf': {
      const results = verdicts()
      if (results.filter((result) => result === true).length > 1) return false
      return results.includes(undefined) ? undefined : results.includes(true)
    }
    default:
      // `then` and `else` are evaluated together with `if`, above.
      return true
  }
}

function isPresent(field: KnownField): Kleene {
  return field === undefined ? undefined : field !== 'gone'
}

function all(verdicts: readonly Kleene[]): Kleene {
  if (verdicts.includes(false)) return false
  return verdicts.includes(undefined) ? undefined : true
}

function any(verdicts: readonly Kleene[]): Kleene {
  return not(all(verdicts.map(not)))
}

function not(verdict: Kleene): Kleene {
  return verdict === undefined ? undefined : !verdict
}

function matchesField(field: Shape, actual: KnownField): Kleene {
  if (actual === undefined) return undefined
  return (
    actual === 'gone' ||
    all(Object.entries(field).map(([keyword, expected]) => matchesFieldKeyword(keyword, expected, actual.value)))
  )
}

function matchesFieldKeyword(keyword: string, expected: Value, value: Value): Kleene {
  switch (keyword) {
    case 'type':
      return expected === typeOfValue(value) || (expected === 'number' && typeof value === 'number')
    case 'const':
      return isSame(expected, value)
    case 'enum':
      return (expected as readonly Value[]).some((option) => isSame(option, value))
    case 'pattern': {
      if (typeof value !== 'string') return true
      if (value.length > maxPatternInputLength) return undefined
      const pattern = parsePattern(expected as string)
      return pattern && matchesPattern(pattern, value)
    }
    case 'minLength':
      return typeof value !== 'string' || value.length >= (expected as number)
    case 'maxLength':
      return typeof value !== 'string' || value.length <= (expected as number)
    case 'minimum':
      return typeof value !== 'number' || value >= (expected as number)
    default:
      return typeof value !== 'number' || value <= (expected as number)
  }
}

function isSame(a: Value, b: Value): boolean {
  return equalBytes(encodeValue(a).slice(), encodeValue(b))
}

function typeOfValue(value: Value): string {
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'array'
  if (typeof value === 'number') return Number.isInteger(value) ? 'integer' : 'number'
  return typeof value
}
