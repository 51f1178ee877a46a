/** Worst-case inputs for an operation, generated from its schema, so that new operations are covered automatically. */
import { types } from '../../../src/crdt/types/all-types.ts'
import type { Operation } from '../../../src/service/operation.ts'

export interface Keywords {
  readonly type?: string | readonly string[]
  readonly enum?: readonly unknown[]
  readonly examples?: readonly unknown[]
  readonly minimum?: number
  readonly maximum?: number
  readonly maxLength?: number
  readonly maxItems?: number
  readonly items?: Keywords
  readonly properties?: Readonly<Record<string, Keywords>>
  readonly required?: readonly string[]
  readonly else?: Keywords
  readonly additionalProperties?: boolean | Keywords
}

export interface Input {
  readonly description: string
  /** The arguments as JSON text, some of which `JSON.stringify` could not produce. */
  readonly json: string
}

/** A request on the stream has at most 2 MiB. */
const characters = 1_900_000
const maxOperations = 1_000

/** Values that pass the initial validation. */
export const known: Readonly<Record<string, unknown>> = {
  space: 'shop',
  key: 'mine/a',
  task: 'mine/1',
  type: 'register',
  op: 'set',
  value: 1,
  values: [1],
  fields: { a: 1 },
  paths: ['a'],
  path: ['a'],
  amount: 1,
  by: 1,
  at: 0,
  count: 1,
  from: 0,
  to: 0,
  text: 'a',
  find: 'a',
  id: 'a',
  every: '0 9 * * *',
  timeZone: 'Europe/Berlin',
  fence: 1,
  waitMs: 0,
  timeoutMs: 0,
  about: 'mine',
  query: 'a',
  names: ['mine'],
}

function plain(schema: Keywords, name: string): unknown {
  const { type, properties = {}, required = [], items = {} } = schema
  if (schema.enum !== undefined) return schema.enum[0]
  if (type === 'object' && required.length > 0) {
    return Object.fromEntries(required.map((one) => [one, plain(properties[one] ?? {}, one)]))
  }
  if (type === 'array') return [plain(items, name)]
  if (name in known && (type === undefined || typeof known[name] === jsType(type))) return known[name]
  if (type === 'string') return schema.examples?.[0] ?? 'a'
  if (type === 'integer' || type === 'number') return schema.minimum ?? 0
  if (type === 'boolean') return true
  return type === 'object' ? {} : 1
}

const jsType = (type: unknown): string => (type === 'integer' ? 'number' : String(type))
const times = (part: string, count: number): string => Array.from({ length: count }, () => part).join()

/** The longest, deepest and largest values of a field, as JSON. */
function* extremes(schema: Keywords, name: string): Generator<readonly [description: string, json: string]> {
  const { type, items = {}, maxItems = Infinity, maxLength = characters, additionalProperties = true } = schema
  if (type === 'string' && schema.enum === undefined) {
    const length = Math.min(maxLength, characters)
    yield ['a long text', JSON.stringify('q'.repeat(length))]
    yield ['a long text of many words', JSON.stringify('ab-cd.ef/gh '.repeat(length / 12))]
    yield ['a long run of unsorted accents', JSON.stringify('\u0301\u0316'.repeat(Math.min(length / 2, 16_000)))]
  }
  if (type === undefined || type === 'object') {
    yield ['an unknown field with a long name', `{"${'q'.repeat(characters)}":1}`]
    if (type === 'object' && additionalProperties === true) {
      const rest = JSON.stringify(plain(schema, name)).slice(1, -1)
      for (const [description, json] of extremes({}, 'value'))
        yield [`a value with ${description}`, `{${rest},"value":${json}}`]
    }
    if (additionalProperties !== false || type === undefined) {
      yield ['many fields', `{${Array.from({ length: characters / 11 }, (_, at) => `"${at}":1`).join()}}`]
    }
  }
  if (type === undefined) {
    yield ['many numbers, one of 16 digits', `[9007199254740993,${times('1', characters / 2 - 20)}]`]
    for (const depth of [100_000, characters / 2])
      yield [`nesting of depth ${depth}`, '['.repeat(depth) + ']'.repeat(depth)]
  }
  if (type === 'array') {
    const one = JSON.stringify(plain(items, name))
    yield ['many items', `[${times(one, Math.min(maxItems, Math.floor(characters / (one.length + 1))))}]`]
    if (items.type === 'string') {
      const fit = Math.min(maxItems, Math.floor(characters / 11))
      yield ['many different items', `[${Array.from({ length: fit }, (_, at) => `"mine/${at}"`).join()}]`]
    }
    for (const [description, json] of extremes(items, name)) yield [`an item with ${description}`, `[${json}]`]
  }
  for (const [field, one] of Object.entries(schema.properties ?? {})) {
    const rest = JSON.stringify({ ...(plain(schema, name) as object), [field]: undefined }).slice(1, -1)
    for (const [description, json] of extremes(one, field)) {
      yield [`${field}: ${description}`, `{${rest}${rest === '' ? '' : ','}${JSON.stringify(field)}:${json}}`]
    }
  }
}

export function* inputsOf({ name, parameters }: Operation): Generator<Input> {
  const schema = parameters as Keywords
  yield { description: 'required fields only', json: JSON.stringify(plain(schema, '')) }
  const all = Object.entries(schema.properties ?? {}).filter(([field]) => !['once', 'cursor', 'after'].includes(field))
  yield {
    description: 'all fields',
    json: JSON.stringify(Object.fromEntries(all.map(([field, one]) => [field, plain(one, field)]))),
  }
  for (const [description, json] of extremes(schema, '')) yield { description, json }
  if (name === 'transact') yield* transactions()
}

/**
 * Each operation of each type, as many times as one request allows: on one entry, on that entry again, and on many
 * entries.
 */
function* transactions(): Generator<Input> {
  for (const type of types) {
    for (const [op, { parameters }] of Object.entries(type.operations)) {
      const args = Object.fromEntries(
        parameters.filter((one) => one !== 'ttlMs').map((one) => [one, argument(type.name, op, one)]),
      )
      const filled = (count: number, key: (at: number) => string): string => {
        const operations = Array.from({ length: count }, (_, at) => ({
          key: key(at),
          type: type.name,
          op,
          ...args,
        }))
        return JSON.stringify({ space: 'shop', operations })
      }
      // If the largest count is rejected, a smaller one may still cause a long step.
      for (const count of [maxOperations, 500, 250, 40, 20]) {
        const description = `${count} times ${type.name} ${op}`
        yield { description: `${description} on one entry`, json: filled(count, () => `mine/${type.name}`) }
        yield { description: `${description} on the same entry again`, json: filled(count, () => `mine/${type.name}`) }
        yield {
          description: `${description} on as many entries`,
          json: filled(count, (at) => `mine/${type.name}-${at}`),
        }
      }
    }
  }
  const operations = Array.from({ length: maxOperations }, (_, at) => {
    const every = `${at % 60} ${Math.floor(at / 60)} 29 2 ${at % 7}`
    return {
      key: `mine/refill-${at}`,
      type: 'budget',
      op: 'refill',
      amount: 1,
      every,
      timeZone: 'America/Argentina/ComodRivadavia',
    }
  })
  yield { description: 'distinct schedules that rarely fire', json: JSON.stringify({ space: 'shop', operations }) }
  const tasks = operations.map((_, at) => ({ key: `.skein/task/mine/${at}`, type: 'task', op: 'add', input: at }))
  yield { description: 'the maximum number of tasks', json: JSON.stringify({ space: 'shop', operations: tasks }) }
}

function argument(type: string, op: string, name: string): unknown {
  if (name === 'amount' && op === 'grant') return 1_000_000
  if (type === 'doc' && name === 'value') return 'a'
  if (name === 'to' && type === 'budget') return '0'.repeat(32)
  return known[name]
}
