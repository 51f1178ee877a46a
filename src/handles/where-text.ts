/** The text form of a `where` filter, which the command line and the console accept: `status=failed and at>=100`. */
import { isObject, tryParseJson } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import type { Where } from './where-filter.ts'

const operators = { '=': 'eq', ':': 'eq', '!=': 'ne', '>': 'gt', '>=': 'gte', '<': 'lt', '<=': 'lte' } as const
const condition = /^([^=:!<>]+)(!=|>=|<=|[=:<>])(?!=)(.*)$/s
/** A JSON string, or the word `and` outside one. */
const stringOrConjunction = /"(?:[^"\\]|\\.)*"|(?<=\s)and(?=\s|$)/gis
/** A field that was probably meant as a group or a negation. */
const foreignField = /^(?:\(|not\s)/i
/** Values that are not JSON, and were probably meant as syntax. */
const foreignValues = [
  // Another operator, single quotes, or text after double quotes.
  /^[<>'"]/,
  // Alternatives, or a conjunction of another language.
  /\sor\s|\|\||&&/i,
  // A further condition.
  /[\s,].*[=<>]/s,
  /[\s,;&|][a-z_][\w.]*:[^\s/]/i,
  // In a URL, these separate parameters.
  /^[^?/]*[;&|].*[=<>]/s,
]

/**
 * Combines texts into one filter, which the node validates. Each text has conditions that are joined by `and`. A
 * condition is a field, an operator and a value, or a JSON object in the form of `where`. A value is read as JSON if
 * possible: `5` is a number, and `"5"` is a string.
 */
export function parseWhereText(texts: readonly string[]): Where {
  const where = new Map<string, Record<string, unknown>>()
  for (const [field, added] of texts.flatMap(splitConditions).flatMap(parseCondition)) {
    const earlier = where.get(field) ?? {}
    if (Object.keys(added).some((operator) => Object.hasOwn(earlier, operator))) {
      const message = `where repeats a condition on ${field}; to accept several values, write {"${field}":{"in":[…]}}`
      throw new SkeinError('invalid_argument', message, { argument: 'where' })
    }
    where.set(field, { ...earlier, ...added })
  }
  return Object.fromEntries(where)
}

function splitConditions(text: string): readonly string[] {
  const conditions: string[] = []
  let from = 0
  for (const { 0: match, index } of text.matchAll(stringOrConjunction)) {
    if (match.startsWith('"')) continue
    conditions.push(text.slice(from, index))
    from = index + match.length
  }
  return [...conditions, text.slice(from)].map((each) => each.trim())
}

function parseCondition(text: string): (readonly [field: string, operators: object])[] {
  if (text.startsWith('{')) {
    const json = tryParseJson(text)
    if (isObject(json))
      return Object.entries(json).map(([field, value]) => [field, isObject(value) ? value : { eq: value }])
  } else {
    const [, field, sign, value = ''] = condition.exec(text) ?? []
    const operand = value.trim()
    const isForeign = tryParseJson(operand) === undefined && foreignValues.some((syntax) => syntax.test(operand))
    if (field !== undefined && !foreignField.test(field) && !isForeign)
      return [[field.trim(), { [operators[sign as '=']]: parseOperand(operand) }]]
  }
  const message = `invalid condition "${text}": must be FIELD=VALUE, the same with !=, <, <=, > or >=, or a JSON object. Only "and" joins conditions, without parentheses or "not". For alternatives, write {"FIELD":{"in":[…]}}. To take a VALUE literally, put it in double quotes: title="this or that"`
  throw new SkeinError('invalid_argument', message, { argument: 'where' })
}

/** Digits that a number cannot represent exactly are a string, as they are for `skein set`. */
function parseOperand(text: string): unknown {
  const value = tryParseJson(text)
  return value === undefined || (/^-?\d+$/.test(text) && !Number.isSafeInteger(value)) ? text : value
}

/** Returns the warning of a query that names a field which no record has. */
export function missingFieldText(field: string): string {
  const dots = '. Dots select nested fields, so a query cannot find a field with a dot in its name'
  return `no examined record has the field ${field}; check its spelling${field.includes('.') ? dots : ''}`
}
