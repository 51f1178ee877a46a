/** Draws rules, and writes of records with the fields that those rules name. There are few values, so records collide often. */
import type { Prng } from '../../../src/base/prng.ts'
import type { RuleDeclaration } from '../../../src/conflicts/rule-set.ts'
import type { Scalar, Where } from '../../../src/handles/where-filter.ts'

export const kinds = ['unique', 'overlap', 'bound', 'check', 'reference'] as const

export type Kind = (typeof kinds)[number]

export type DrawnRule = Extract<RuleDeclaration, { readonly rule: Kind }> & {
  readonly name: string
  readonly prefix: string
}

export type Json = Scalar | readonly Json[] | Fields

export interface Fields {
  readonly [name: string]: Json
}

export interface Write {
  readonly key: string
  /** The record afterwards. Undefined if the write deletes it. */
  readonly after: Fields | undefined
  /** The fields to set. Without them, the write replaces the whole record. */
  readonly changed?: Fields
}

/** The rules apply to the records. The parents are only referred to. */
const prefix = 'record/'
const parentPrefix = 'parent/'
const ids = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]
const parentIds = [0, 1, 2, 'x']

export const keys: readonly string[] = [...ids.map((id) => prefix + id), ...parentIds.map((id) => parentPrefix + id)]

/** Longer than a key, so an index cannot hold these texts as they are. They differ only at the end. */
const longTexts = ['a', 'b'].map((end) => 'long '.repeat(300) + end)

const labels: readonly Json[] = [
  'a',
  'a',
  'b',
  'A',
  '1',
  '',
  1,
  0,
  1.5,
  true,
  false,
  ...longTexts,
  { x: 1, y: 2 },
  { y: 2, x: 1 },
  { x: 1 },
  { x: null },
  {},
  [1, 2],
  [2, 1],
  [{ x: 1, y: 2 }],
  [{ y: 2, x: 1 }],
]

/** Several of these are the same instant, and the order of the texts is not that of the instants. */
const times = [
  '2027-02-27',
  '2027-02-28',
  '2027-03-01',
  '2027-03-02',
  '2028-02-29',
  '1969-12-31',
  '0099-01-01',
  '2027-02-28T00:00',
  '2027-02-28T00:00:00Z',
  '2027-02-28T02:00+02:00',
  '2027-02-27T23:30:00-01:00',
  '2027-03-01T01:00:00+05:30',
  '2027-02-28T19:30:00.000Z',
  '2027-02-28T19:30:00.001',
  '2027-02-28T12:00:00+02',
  '2027-02-28T19:30:00.000250Z',
  '2027-02-28 19:30:00+00',
  '2027-02-28T12:00:00+0200',
  '2027-02-28T19:30:00.5Z',
]

const wrongValues: readonly Json[] = [
  'soon',
  '3',
  '',
  '2027-02-30',
  '2027-13-01',
  '2027-02-28T25:00',
  'March 1, 2027',
  3,
  Date.UTC(2027, 1, 28),
  true,
  false,
  {},
  { x: 1 },
  [],
  [1],
  [true],
  ['x', { x: 1 }],
  [[1]],
]

const groupFields = ['team', 'place.room']
const labelFields = ['slug', 'ref.agency.number']
const rangeFields = [
  ['start', 'end'],
  ['stay.from', 'stay.to'],
] as const
const amountFields = ['hours', 'price.net']
const idFields = ['parent', 'ref.links']

const filters: readonly Where[] = [
  { status: { ne: 'cancelled' } },
  { status: 'open' },
  { status: { in: ['open', 'done', null] } },
  { status: null },
  { status: { ne: null } },
  { status: { gte: 'done' } },
  { 'duty.onCall': true },
  { 'duty.onCall': { exists: true } },
  { 'duty.onCall': { exists: false } },
  { hours: { gt: 0, lte: 4 } },
  { 'price.net': { lt: 3 }, status: { ne: 'done' } },
  { tags: { contains: 'red' } },
]

const valueRequirements: readonly Where[] = [
  { hours: { gte: 0, lt: 5 } },
  { 'price.net': { gt: 0 }, hours: { lte: 3 } },
  { hours: { ne: 2 } },
  { status: { in: ['open', 'done'] } },
  { status: { lt: 'open' } },
  { status: null },
  { 'duty.onCall': true },
  { team: { ne: null } },
  { 'place.room': { exists: true } },
  { slug: { exists: false } },
  { tags: { contains: 'red' } },
  { 'stay.from': { gte: '2027-02-28T02:00+02:00' } },
]

/** The rules of one run, and the writes that put them to the test. */
export class DrawnRules {
  readonly rules: readonly DrawnRule[]
  readonly #random: Prng
  /** The usual values of each field that a rule names. */
  readonly #values = new Map<string, readonly Json[]>()

  /** The first rule is of the given kind. Up to two others follow. */
  constructor(random: Prng, kind: Kind) {
    this.#random = random
    const others = Array.from({ length: random.pick([0, 0, 1, 2]) }, () => random.pick(kinds))
    this.rules = [kind, ...others].map((each, at) => {
      const where = random.chance(0.5) ? { where: this.#filter(filters) } : {}
      return { name: `${each}_${at}`, prefix, ...where, ...this.#settings(each, 'where' in where) } as DrawnRule
    })
  }

  /** Draws the writes of one transaction, each to another key. `read` returns a record as it is before. */
  transaction(read: (key: string) => Fields | undefined): Write[] {
    const random = this.#random
    const hasParents = this.rules.some(({ rule }) => rule === 'reference')
    const existing = keys.filter((key) => read(key) !== undefined)
    const parents = existing.filter((key) => key.startsWith(parentPrefix))
    // Collisions are rare by chance, so most writes change, copy or delete a record that exists.
    const aim = existing.length === 0 ? 100 : random.below(100)
    const targets = existing.filter((key) => !parents.includes(key)).slice(0, aim < 25 ? 1 : undefined)
    const target = targets[random.below(targets.length)]
    if (aim < 35 && target !== undefined) return [this.#write(target, read(target))]
    if (aim < 50 && target !== undefined) return [{ key: prefix + random.pick(ids), after: read(target) }]
    if (aim < 60) return [{ key: random.pick(parents.length > 0 ? parents : existing), after: undefined }]
    if (hasParents && parents.length < 3 && random.chance(0.4))
      return parentIds.map((id) => ({ key: parentPrefix + id, after: { title: 'a parent' } }))

    const someKey = (): string =>
      hasParents && random.chance(0.15) ? parentPrefix + random.pick(parentIds) : prefix + random.pick(ids)
    const written = new Set(Array.from({ length: random.pick([1, 1, 2, 3]) }, someKey))
    const [first = '', second = ''] = written
    const [a, b] = [read(first), read(second)]
    // A swap is valid only if the rules are checked at the end of the transaction.
    if (a !== undefined && b !== undefined && random.chance(0.3)) {
      return [
        { key: first, after: b },
        { key: second, after: a },
      ]
    }
    return Array.from(written, (key) => this.#write(key, read(key)))
  }

  /**
   * Draws two writes that are likely to collide if two nodes make them concurrently: one new record under two keys, changes
   * of one record, or a new record and a deletion.
   */
  rivals(read: (key: string) => Fields | undefined): readonly [Write, Write] {
    const random = this.#random
    const existing = keys.filter((key) => read(key) !== undefined)
    const created = this.#write(prefix + random.pick(ids), undefined)
    const key = existing[random.below(existing.length)]
    if (key === undefined || random.chance(0.3)) return [created, { ...created, key: prefix + random.pick(ids) }]
    if (key.startsWith(parentPrefix)) return [created, { key, after: undefined }]
    return [this.#write(key, read(key)), this.#write(key, read(key))]
  }

  #write(key: string, before: Fields | undefined): Write {
    const random = this.#random
    const names = [...this.#values.keys()]
    if (before !== undefined && random.chance(key.startsWith(prefix) ? 0.05 : 0.6)) return { key, after: undefined }
    if (before === undefined || names.length === 0 || random.chance(0.1)) {
      // A record without fields does not exist.
      let after: Fields = { title: 'a record' }
      for (const name of names) after = withField(after, name.split('.'), this.#value(name))
      return { key, after }
    }
    const name = random.pick(names)
    // Now and then the write is to the object that should hold the field.
    const isOuter = name.includes('.') && random.chance(0.1)
    const path = name.split('.').slice(0, isOuter ? -1 : undefined)
    const value = isOuter ? random.pick([undefined, null, 'flat', [1], {}]) : this.#value(name)
    const after = withField(before, path, value)
    // `set` cannot remove a field, and merges an object with the one that is there.
    return value === undefined || isFields(value) ? { key, after } : { key, after, changed: withField({}, path, value) }
  }

  #value(name: string): Json | undefined {
    const drawn = this.#random.below(100)
    if (drawn < 7) return undefined
    if (drawn < 12) return null
    return this.#random.pick(drawn < 22 ? wrongValues : (this.#values.get(name) ?? []))
  }

  #settings(rule: Kind, hasFilter: boolean): object {
    const random = this.#random
    const by = this.#some(groupFields, random.pick([0, 1, 1, 2]))
    switch (rule) {
      case 'unique': {
        const field = this.#use(random.pick(labelFields))
        return by.length === 0 ? { rule, field } : { rule, fields: [...by, field] }
      }
      case 'overlap': {
        const [start, end] = this.#some(random.pick(rangeFields), 2)
        return { rule, start, end, ...(by.length > 0 && { by }) }
      }
      case 'bound': {
        const isCount = random.chance(0.5)
        const group = by.length > 0 ? { by } : isCount || random.chance(0.5) ? { together: true } : {}
        const sums = [{ max: 6 }, { max: 0.3 }, { min: 0 }, { min: 'together' in group ? -1 : 1, max: 9 }]
        const counts = hasFilter ? [{ max: 1 }, { min: 1 }, { min: 1 }, { min: 1, max: 2 }] : [{ max: 3 }, { min: 2 }]
        const measure = isCount ? { count: true } : { field: this.#use(random.pick(amountFields)) }
        const hold = random.chance(0.5) ? { hold: false } : {}
        return { rule, ...group, ...measure, ...random.pick<object>(isCount ? counts : sums), ...hold }
      }
      case 'check': {
        if (random.chance(0.35)) return { rule, require: this.#filter(valueRequirements) }
        const [other, field = ''] = this.#some(random.pick([...rangeFields, amountFields, labelFields]), 2)
        const operator = random.pick(['gt', 'gt', 'gte', 'lt', 'lte', 'eq', 'ne'])
        return { rule, require: { [field]: { [operator]: { field: other } } } }
      }
      case 'reference':
        return { rule, field: this.#use(random.pick(idFields)), to: random.chance(0.75) ? parentPrefix : prefix }
    }
  }

  #filter(choices: readonly Where[]): Where {
    const filter = this.#random.pick(choices)
    for (const field of Object.keys(filter)) this.#use(field)
    return filter
  }

  /** Returns `count` of the fields, in their order. */
  #some(fields: readonly string[], count: number): string[] {
    const from = this.#random.below(fields.length - count + 1)
    return fields.slice(from, from + count).map((field) => this.#use(field))
  }

  #use(field: string): string {
    this.#values.getOrInsertComputed(field, () => this.#usualValues(field))
    return field
  }

  #usualValues(field: string): readonly Json[] {
    const random = this.#random
    const someLabels = (length: number): Json[] => {
      // Labels that are easily confused are neighbours.
      const from = random.below(labels.length - length + 1)
      return labels.slice(from, from + length)
    }
    if (groupFields.includes(field)) return random.chance(0.6) ? ['a', 'b'] : someLabels(3)
    if (labelFields.includes(field)) return someLabels(6)
    if (amountFields.includes(field))
      return random.pick([
        [-3, -1, 0, 1, 2, 2, 3, 4, 5, '2'],
        [-0.1, 0, 0.1, 0.2, 0.7, 1],
      ])
    if (idFields.includes(field)) return [0, 1, 2, '1', 'x', 1.5, [], [0, 1], ['x', 2], [1, '1'], [2, null], [0, false]]
    if (field === 'start') return [-2, 0, 1, 2, 2.5, 3, 4, 5, 6]
    if (field === 'end') return [0, 1, 2, 2.5, 3, 4, 5, 6, 7, 1e12]
    if (field.startsWith('stay.')) return times
    if (field === 'status') return ['open', 'open', 'done', 'cancelled']
    if (field === 'tags') return [['red'], ['blue', 'red'], ['blue'], 'red']
    return [true, true, false]
  }
}

function isFields(value: Json | undefined): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Returns a copy of the record in which the field at `path` has the value, or is missing. */
function withField(fields: Fields, [name = '', ...rest]: readonly string[], value: Json | undefined): Fields {
  const { [name]: inner, ...others } = fields
  const next = rest.length === 0 ? value : withField(isFields(inner) ? inner : {}, rest, value)
  return next === undefined ? others : { ...others, [name]: next }
}
