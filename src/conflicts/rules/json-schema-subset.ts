/**
 * A subset of JSON Schema, draft 2020-12. Being data, a schema replicates and means the same on every node. Schemas and
 * values are both untrusted, so a check may take only a number of steps that is linear in the size of the value.
 */
import { binaryString } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { asFields, isObject, roughSize, type Fields, type Value } from '../../base/encoding/value.ts'
import { anyFields, check, invalid, jsonValue, listOf, number, object, oneOf, string } from '../../base/schema.ts'
import { suggestField } from '../../base/text/suggest.ts'
import { parsePattern, type Pattern, type StepBudget } from './safe-regex-matcher.ts'

export interface Issue {
  readonly path: readonly string[]
  readonly keyword: string
  /** Says what must hold. It never quotes the value, which the writer may not be permitted to read. */
  readonly describe: () => string
}

/** One schema object, compiled. */
interface Shape {
  readonly words: Fields
  readonly assertions: Assertion[]
  readonly properties: Map<string, Shape>
  /** The schemas of which every valid value matches at least one, if there are such. */
  alternatives: readonly Shape[] | undefined
}

type Assertion = (value: Value, run: Run) => boolean

/** A step takes 10 to 50 ns, and zod's patterns take up to 20 for each character. */
const steps = { free: 8192, perByte: 64, max: 4_000_000 } as const
/** Schemas that are being applied at once. It ends a cycle of references. */
const maxNesting = 256
/** The size of a compiled schema is counted in states of patterns, of about 120 bytes each. */
const maxCompiledSize = 16_384
const statesPerShape = 12
const maxListedValues = 20

const typeLabels: Readonly<Record<string, string>> = {
  null: 'null',
  boolean: 'a boolean',
  integer: 'an integer',
  number: 'a number',
  string: 'a string',
  array: 'an array',
  object: 'an object',
}
const typeNames = listOf(oneOf(Object.keys(typeLabels)))

type Limit = readonly [holds: (value: Value, limit: number, run: Run) => boolean, message: string]

const limitKeywords: Readonly<Record<string, Limit>> = {
  minimum: [(value, limit) => typeof value !== 'number' || value >= limit, 'must be at least #'],
  maximum: [(value, limit) => typeof value !== 'number' || value <= limit, 'must be at most #'],
  exclusiveMinimum: [(value, limit) => typeof value !== 'number' || value > limit, 'must be greater than #'],
  exclusiveMaximum: [(value, limit) => typeof value !== 'number' || value < limit, 'must be less than #'],
  multipleOf: [(value, limit) => typeof value !== 'number' || isWhole(value / limit), 'must be a multiple of #'],
  // Libraries count either code units or code points. A string passes if it does by either count.
  minLength: [(value, limit) => typeof value !== 'string' || value.length >= limit, 'must have a length of at least #'],
  maxLength: [
    (value, limit, run) =>
      typeof value !== 'string' ||
      value.length <= limit ||
      (run.spend(value.length) && Array.from(value).length <= limit),
    'must have a length of at most #',
  ],
  minItems: [(value, limit) => !Array.isArray(value) || value.length >= limit, 'must have a length of at least #'],
  maxItems: [(value, limit) => !Array.isArray(value) || value.length <= limit, 'must have a length of at most #'],
}

/** Keywords that assert nothing. */
export const annotations: readonly string[] =
  '$schema $id $comment title description default examples deprecated readOnly writeOnly contentEncoding'.split(' ')

const subschemas = { ...listOf(jsonValue), minItems: 1 }
const keywords = object({
  ...Object.fromEntries(annotations.map((name) => [`${name}?`, jsonValue])),
  ...Object.fromEntries(Object.keys(limitKeywords).map((name) => [`${name}?`, number])),
  'type?': jsonValue,
  'const?': jsonValue,
  'enum?': { ...listOf(jsonValue), minItems: 1 },
  'pattern?': string,
  'format?': oneOf(['uri']),
  'required?': listOf(string),
  'dependentRequired?': anyFields,
  'properties?': anyFields,
  'additionalProperties?': jsonValue,
  'propertyNames?': jsonValue,
  'prefixItems?': subschemas,
  'items?': jsonValue,
  'if?': jsonValue,
  'then?': jsonValue,
  'else?': jsonValue,
  'not?': jsonValue,
  'allOf?': subschemas,
  'anyOf?': subschemas,
  'oneOf?': subschemas,
  '$ref?': string,
  '$defs?': anyFields,
})

export class JsonSchema {
  /** Every field name that the schema mentions, at any depth. */
  readonly names: ReadonlySet<string>
  /**
   * Set if the schema judges each field of an object by itself, apart from requiring these. An object then matches if
   * and only if each of its parts does that has all of these fields.
   */
  readonly requiredNames: readonly string[] | undefined
  readonly #root: Shape

  /**
   * Compiles an untrusted schema. Throws `invalid_argument`, with a position that begins with `label`. Several
   * schemas can share a budget for their compiled size.
   */
  constructor(source: Value, label: string = 'schema', budget: StepBudget = compileBudget(maxCompiledSize)) {
    const compiler = new Compiler(source, label, budget)
    this.names = compiler.names
    this.#root = compiler.root
    this.requiredNames = requiredNamesOf(this.#root.words)
  }

  accepts(value: Value): boolean {
    const run = new Run(value)
    return run.apply(this.#root, value) && !run.isExhausted
  }

  /** The opposite of `accepts`, except that it is also false for a value that takes too many steps. */
  refutes(value: Value): boolean {
    const run = new Run(value)
    return !run.apply(this.#root, value) && !run.isExhausted
  }

  /** Lists unknown fields first, because a misspelt name also makes the intended field appear to be missing. */
  issuesOf(value: Value): readonly Issue[] {
    const probe = new Run(value)
    if (probe.apply(this.#root, value) && !probe.isExhausted) return []
    const run = probe.isExhausted ? probe : new Run(value)
    const issues = run.collect(this.#root, value)
    if (run.isExhausted)
      return [{ path: [], keyword: 'steps', describe: () => 'takes too many steps to check against its schema' }]
    const rank = ({ keyword }: Issue): number => Number(keyword !== 'additionalProperties')
    return issues.toSorted((a, b) => rank(a) - rank(b))
  }

  /**
   * Follows `path` as far as the schema lists the fields. Returns the first name that it does not allow, with those that
   * it does. Otherwise, returns whether it lists the whole path or allows any name at some point.
   */
  lookUp(path: readonly string[]): FieldLookup {
    let shapes = [this.#root]
    for (const [depth, name] of path.entries()) {
      const reached = new Set(shapes)
      const closed: Shape[] = []
      for (const shape of reached) {
        if (!mayBeObject(shape.words)) continue
        if (shape.words['additionalProperties'] === false) closed.push(shape)
        else if (shape.alternatives === undefined) return { kind: 'open' }
        else for (const alternative of shape.alternatives) reached.add(alternative)
      }
      shapes = closed.flatMap(({ properties }) => properties.get(name) ?? [])
      if (shapes.length === 0)
        return { kind: 'unknown', depth, known: closed.flatMap(({ properties }) => [...properties.keys()]) }
    }
    return { kind: 'listed' }
  }

  /** Returns why the field at `path` must not have this value, if that holds whatever the other fields are. */
  issueOfField(path: readonly string[], value: Value): Issue | undefined {
    let shapes = [this.#root]
    for (const name of path) {
      const reached = new Set(shapes)
      shapes = []
      for (const { words, properties, alternatives } of reached) {
        const property = properties.get(name)
        if (property !== undefined) shapes.push(property)
        else if (!mayBeObject(words) || words['additionalProperties'] === false) continue
        else if (alternatives === undefined) return undefined
        else for (const alternative of alternatives) reached.add(alternative)
      }
    }
    const issues = shapes.map((shape) => new Run(value).collect(shape, value)[0])
    return issues.includes(undefined) ? undefined : issues[0]
  }
}

export type FieldLookup =
  | { readonly kind: 'listed' | 'open' }
  | { readonly kind: 'unknown'; readonly depth: number; readonly known: readonly string[] }

const fieldwiseKeywords: readonly string[] = [
  ...annotations,
  ...'type required properties additionalProperties propertyNames $defs'.split(' '),
]

function requiredNamesOf(words: Fields): readonly string[] | undefined {
  const isFieldwise = Object.keys(words).every((keyword) => fieldwiseKeywords.includes(keyword))
  return isFieldwise ? ((words['required'] ?? []) as readonly string[]) : undefined
}

function mayBeObject({ type = 'object', const: only = {}, enum: options = [only] }: Fields): boolean {
  return [type].flat().includes('object') && (options as readonly Value[]).some(isObject)
}

/** The check of one value. */
class Run implements StepBudget {
  readonly #whole: Value
  readonly #path: (string | number)[] = []
  /** Undefined while only the verdict is needed. The check then stops at the first issue. */
  #issues: Issue[] | undefined = undefined
  #stepsLeft: number = steps.free
  #isSized = false
  #nesting = 0

  constructor(whole: Value) {
    this.#whole = whole
  }

  get isExhausted(): boolean {
    return this.#stepsLeft < 0
  }

  get depth(): number {
    return this.#path.length
  }

  spend(count: number): boolean {
    this.#stepsLeft -= count
    // Most checks end before the size of the value matters.
    if (this.isExhausted && !this.#isSized) {
      this.#isSized = true
      this.#stepsLeft += Math.min(steps.max, steps.perByte * roughSize(this.#whole))
    }
    return !this.isExhausted
  }

  apply({ assertions }: Shape, value: Value): boolean {
    if (!this.spend(this.#nesting < maxNesting ? 1 : Infinity)) return false
    this.#nesting++
    const isValid = this.every(assertions, (assertion) => assertion(value, this))
    this.#nesting--
    return isValid
  }

  applyAt(name: string | number, shape: Shape, value: Value): boolean {
    this.#path.push(name)
    const isValid = this.apply(shape, value)
    this.#path.pop()
    return isValid
  }

  every<Item>(items: readonly Item[], holds: (item: Item, at: number) => boolean): boolean {
    let isValid = this.spend(items.length)
    for (let at = 0; at < items.length && (isValid || this.isCollecting); at++)
      isValid = holds(items[at] as Item, at) && isValid
    return isValid
  }

  get isCollecting(): boolean {
    return this.#issues !== undefined && !this.isExhausted
  }

  /** Applies a schema without reporting its issues. */
  probe(shape: Shape, value: Value): boolean {
    const outer = this.#issues
    this.#issues = undefined
    const isValid = this.apply(shape, value)
    this.#issues = outer
    return isValid
  }

  /** Applies a schema, and returns its issues instead of reporting them. */
  collect(shape: Shape, value: Value): readonly Issue[] {
    const outer = this.#issues
    const issues: Issue[] = []
    this.#issues = issues
    this.apply(shape, value)
    this.#issues = outer
    return issues
  }

  /** Reports an issue of the current value, or of its field `name`. */
  fail(keyword: string, describe: () => string, name?: string): false {
    if (!this.isCollecting) return false
    const path = this.#path.map(String)
    return this.report([{ path: name === undefined ? path : [...path, name], keyword, describe }])
  }

  report(issues: readonly Issue[]): false {
    for (const issue of issues) if (this.spend(8 + issue.path.length)) this.#issues?.push(issue)
    return false
  }
}

export function compileBudget(size: number): StepBudget {
  let left = size
  return { spend: (count) => (left -= count) >= 0 }
}

class Compiler {
  readonly names = new Set<string>()
  readonly root: Shape = emptyShape()
  readonly #references = new Map<string, Shape>()
  readonly #patterns = new Map<string, Pattern | undefined>()
  readonly #budget: StepBudget

  constructor(source: Value, label: string, budget: StepBudget) {
    this.#budget = budget
    const definitions = Object.entries(asFields(asFields(source)['$defs']))
    this.#references.set('#', this.root)
    for (const [name] of definitions) this.#references.set(referenceTo(name), emptyShape())
    this.#compile(source, label, this.root)
    for (const [name, each] of definitions)
      this.#compile(each, `${label}.$defs.${name}`, this.#references.get(referenceTo(name)))
  }

  #compile(source: Value, at: string, shape: Shape = emptyShape()): Shape {
    if (!this.#budget.spend(statesPerShape))
      throw invalid(at, 'exceeds the size limit of schemas: use fewer fields or shorter patterns')
    if (source === false) shape.assertions.push((_, run) => run.fail('false', () => 'must be absent'))
    if (typeof source === 'boolean') return shape
    check(keywords, source, at)
    const words = source as Fields
    Object.assign(shape.words, words)
    this.#addValueAssertions(shape, at)
    this.#addFieldAssertions(shape, at)
    this.#addItemAssertions(shape, at)
    this.#addCombinations(shape, at)
    return shape
  }

  #child({ words }: Shape, at: string, keyword: string): Shape | undefined {
    return words[keyword] === undefined ? undefined : this.#compile(words[keyword], `${at}.${keyword}`)
  }

  #children({ words }: Shape, at: string, keyword: string): readonly Shape[] | undefined {
    const list = words[keyword] as readonly Value[] | undefined
    return list?.map((each, index) => this.#compile(each, `${at}.${keyword}[${index}]`))
  }

  #addValueAssertions({ words, assertions }: Shape, at: string): void {
    const add = (keyword: string, holds: Assertion, describe: () => string): void =>
      void assertions.push((value, run) => holds(value, run) || run.fail(keyword, describe))
    for (const keyword of ['const', 'enum'].filter((name) => name in words)) {
      const allowed = (keyword === 'enum' ? words[keyword] : [words[keyword]]) as readonly Value[]
      add(keyword, isAmong(allowed), () => `must be ${listValues(allowed)}`)
    }
    if ('type' in words) {
      const types = [...new Set([words['type']].flat())] as readonly string[]
      check(typeNames, types, `${at}.type`)
      const describe = (): string => `must be ${types.map((type) => typeLabels[type]).join(' or ')}`
      add('type', (value) => types.some((type) => hasType(value, type)), describe)
    }
    for (const [keyword, [holds, message]] of Object.entries(limitKeywords)) {
      const limit = words[keyword] as number | undefined
      const describe = (): string => message.replace('#', String(limit))
      if (limit !== undefined) add(keyword, (value, run) => holds(value, limit, run), describe)
    }
    const { pattern: text, format, title } = words
    if (typeof text === 'string') {
      const pattern = this.#patterns.getOrInsertComputed(text, () => parsePattern(text, this.#budget))
      if (pattern === undefined)
        throw invalid(
          `${at}.pattern`,
          'must be a regular expression of moderate size, without lookaround, \\b, \\p or backreferences',
        )
      const describe = (): string => (typeof title === 'string' ? `must be a valid ${title}` : `must match /${text}/`)
      add('pattern', (value, run) => typeof value !== 'string' || pattern.test(value, run), describe)
    }
    if (format !== undefined) {
      const isUrl: Assertion = (value, run) => typeof value !== 'string' || (run.spend(value.length) && isUri(value))
      add('format', isUrl, () => 'must be a URL')
    }
  }

  #addFieldAssertions(shape: Shape, at: string): void {
    const { words, properties, assertions } = shape
    for (const [name, field] of Object.entries(asFields(words['properties']))) {
      this.names.add(name)
      properties.set(name, this.#compile(field, `${at}.properties.${name}`))
    }
    const isClosed = words['additionalProperties'] === false
    const others = this.#child(shape, at, 'additionalProperties')
    const names = this.#child(shape, at, 'propertyNames')
    const unknown = (name: string): string => `not a field of the schema.${suggestField(name, [...properties.keys()])}`
    const checkField = (name: string, value: Value, run: Run): boolean => {
      if (names !== undefined && !run.probe(names, name))
        return run.fail('propertyNames', () => 'not a name that the schema allows', name)
      const field = properties.get(name)
      if (field === undefined && isClosed) return run.fail('additionalProperties', () => unknown(name), name)
      const applicable = field ?? others
      return applicable === undefined || run.applyAt(name, applicable, value)
    }
    if (properties.size > 0 || others !== undefined || names !== undefined) {
      assertions.push(
        (value, run) =>
          !isObject(value) || run.every(Object.keys(value), (name) => checkField(name, value[name] as Value, run)),
      )
    }
    const require = (required: readonly string[], condition?: string): void => {
      for (const name of condition === undefined ? required : [condition, ...required]) this.names.add(name)
      const describe = (): string => (condition === undefined ? 'is required' : `is required with ${condition}`)
      assertions.push(
        (value, run) =>
          !isObject(value) ||
          (condition !== undefined && !Object.hasOwn(value, condition)) ||
          run.every(required, (name) => Object.hasOwn(value, name) || run.fail('required', describe, name)),
      )
    }
    if ('required' in words) require(words['required'] as readonly string[])
    for (const [name, required] of Object.entries(asFields(words['dependentRequired']))) {
      check(listOf(string), required, `${at}.dependentRequired.${name}`)
      require(required as readonly string[], name)
    }
  }

  #addItemAssertions(shape: Shape, at: string): void {
    const first = this.#children(shape, at, 'prefixItems')
    const rest = this.#child(shape, at, 'items')
    if (first === undefined && rest === undefined) return
    shape.assertions.push(
      (value, run) =>
        !Array.isArray(value) ||
        run.every(value as readonly Value[], (item, index) => {
          const applicable = first?.[index] ?? rest
          return applicable === undefined || run.applyAt(index, applicable, item)
        }),
    )
  }

  #addCombinations(shape: Shape, at: string): void {
    const { words, assertions } = shape
    const all = [...(this.#children(shape, at, 'allOf') ?? [])]
    if (typeof words['$ref'] === 'string') {
      const target = this.#references.get(words['$ref'])
      if (target === undefined) throw invalid(`${at}.$ref`, 'must be #, or #/$defs/ and the name of a definition')
      all.unshift(target)
    }
    if (all.length > 0) {
      shape.alternatives = all.slice(0, 1)
      assertions.push((value, run) => run.every(all, (each) => run.apply(each, value)))
    }
    for (const keyword of ['anyOf', 'oneOf']) {
      const branches = this.#children(shape, at, keyword)
      if (branches === undefined) continue
      shape.alternatives = branches
      assertions.push((value, run) => {
        const first = branches.findIndex((branch) => run.probe(branch, value))
        if (first < 0) return run.isCollecting && run.report(issuesOfClosest(branches, value, run))
        const isAmbiguous =
          keyword === 'oneOf' && branches.some((other, index) => index > first && run.probe(other, value))
        return !isAmbiguous || run.fail(keyword, () => 'must match only one of the schemas in oneOf')
      })
    }
    const [not, condition, then, otherwise] = ['not', 'if', 'then', 'else'].map((name) => this.#child(shape, at, name))
    if (not !== undefined) {
      const describe = (): string => `must not match ${JSON.stringify(words['not']).slice(0, 200).toWellFormed()}`
      assertions.push((value, run) => !run.probe(not, value) || run.fail('not', describe))
    }
    if (condition !== undefined) {
      assertions.push((value, run) => {
        const consequence = run.probe(condition, value) ? then : otherwise
        return consequence === undefined || run.apply(consequence, value)
      })
    }
  }
}

function emptyShape(): Shape {
  return { words: {}, assertions: [], properties: new Map(), alternatives: undefined }
}

export function referenceTo(definition: string): string {
  return `#/$defs/${definition.replaceAll('~', '~0').replaceAll('/', '~1')}`
}

/**
 * Returns the issues of the branch that the writer probably meant. If the value's type or a constant field, such as the
 * tag of a union, rules out every branch, returns one issue that lists what would fit.
 */
function issuesOfClosest(branches: readonly Shape[], value: Value, run: Run): readonly Issue[] {
  const { depth } = run
  const rulesOut = ({ keyword, path }: Issue): boolean =>
    keyword === 'const' ? path.length <= depth + 1 : (keyword === 'type' || keyword === 'enum') && path.length === depth
  const depthOf = ([first]: readonly Issue[]): number => first?.path.length ?? 0
  const all = branches.map((branch) => run.collect(branch, value))
  const [closest] = all
    .filter((issues) => !issues.some(rulesOut))
    .sort((a, b) => a.length - b.length || depthOf(b) - depthOf(a))
  if (closest !== undefined) return closest
  const reasons = all.map((issues) => issues.find(rulesOut) as Issue).sort((a, b) => b.path.length - a.path.length)
  const [first] = reasons as [Issue]
  const describe = (): string => {
    const alike = reasons.filter(({ path }) => path[depth] === first.path[depth]).slice(0, maxListedValues)
    return `must be ${[...new Set(alike.map((issue) => issue.describe().replace('must be ', '')))].join(' or ')}`
  }
  return [{ ...first, describe }]
}

function isAmong(allowed: readonly Value[]): Assertion {
  const isScalar = (value: Value): boolean => typeof value !== 'object' || value === null
  const encode = (value: Value): string => binaryString(encodeValue(value))
  const scalars = new Set(allowed.filter(isScalar))
  const others = new Set(allowed.filter((value) => !isScalar(value)).map(encode))
  return (value, run) =>
    isScalar(value) ? scalars.has(value) : others.size > 0 && run.spend(roughSize(value)) && others.has(encode(value))
}

function listValues(values: readonly Value[]): string {
  const listed = values.slice(0, maxListedValues).map((value) => JSON.stringify(value).slice(0, 200).toWellFormed())
  return `${values.length > 1 ? 'one of ' : ''}${listed.join(', ')}${values.length > listed.length ? ', …' : ''}`
}

function hasType(value: Value, type: string): boolean {
  switch (type) {
    case 'null':
      return value === null
    case 'array':
      return Array.isArray(value)
    case 'object':
      return isObject(value)
    case 'integer':
      return Number.isInteger(value)
    case 'number':
      return Number.isFinite(value)
    default:
      return typeof value === type
  }
}

/** Allows for the rounding error of a division such as 0.3 / 0.1. */
function isWhole(quotient: number): boolean {
  return Math.abs(quotient - Math.round(quotient)) <= 4 * Number.EPSILON * Math.max(1, Math.abs(quotient))
}

/** Checks only the scheme. What else a URL parser accepts differs between its versions, and so between nodes. */
function isUri(text: string): boolean {
  return /^\s*[a-z][a-z\d+.-]*:/i.test(text)
}
