/** How every rule reads a field, and selects the records that it applies to. Both work as in a query. */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { decodeValue, tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { isObject, valueAt, type Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { listText } from '../../base/text/format.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import { newest, rootPath, type Path, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { fieldNamesOf, valueOfPath } from '../../crdt/type-helpers/cell-helpers.ts'
import { log } from '../../crdt/types/log.ts'
import { cellsOfField, hiddenSiblings, readField, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import { conditionsOf, equalitiesOf, satisfies, type Condition, type Where } from '../../handles/where-filter.ts'
import type { IndexDefinition } from '../../replica/indexes/secondary-index.ts'
import { nestable } from './delta-edits.ts'
import { cite, valueExcerpt, type CitedValue } from './finding.ts'
import type { EntryFlaw } from './invariant-interface.ts'

/** What has fields for a rule: a record, or an object in a register, a log or a set. */
export abstract class RuleRecord {
  abstract readonly key: string

  /** Returns a field as a read shows it, or undefined if it is missing. Dots lead into nested fields. */
  field(name: string): Value | undefined {
    return this.at(name.split('.')) as Value | undefined
  }

  /** Returns the values of these fields, or undefined if one is missing or null. As in SQL, that equals nothing. */
  valuesOf(fields: readonly string[]): readonly Value[] | undefined {
    const values = fields.map((name) => this.field(name) ?? null)
    return values.includes(null) ? undefined : values
  }

  /** Returns the visible values that make up these fields. Where there are none, another stands for the record. */
  abstract cite(fields: readonly string[]): readonly CitedValue[]

  protected abstract at(names: readonly string[]): unknown
}

export class RecordOfCells extends RuleRecord {
  readonly key: string
  readonly #cells: Cells

  constructor(key: string, cells: Cells) {
    super()
    this.key = key
    this.#cells = cells
  }

  protected at(names: readonly string[]): unknown {
    return readField(this.#cells, names)
  }

  cite(fields: readonly string[]): readonly CitedValue[] {
    const { key } = this
    const cited = fields.flatMap((name) => {
      const cells = new Map(cellsOfField(this.#cells, name.split('.')))
      const hidden = new Set(hiddenSiblings(new CellMap(key, cells)))
      return Array.from(cells).flatMap(([path, siblings]) =>
        siblings.flatMap((sibling) => (hidden.has(sibling) ? none : cite({ key, type: record.id, path }, sibling))),
      )
    })
    if (cited.length > 0) return cited
    const [[path, siblings] = [rootPath, none]] = this.#cells.all()
    return siblings.slice(-1).map((sibling) => cite({ key, type: record.id, path }, sibling))
  }
}

/** The object in one cell. For the cell of a record's field, that is a record which has only this field. */
export class RecordInCell extends RuleRecord {
  readonly key: string
  readonly #cited: CitedValue
  readonly #object: Value | undefined

  constructor(cited: CitedValue) {
    super()
    const { key, type, path, value } = cited
    const content = type === set.id ? valueOfPath(path) : value && tryDecodeValue(value)
    const names = type === record.id ? fieldNamesOf(path) : none
    this.key = key
    this.#cited = cited
    this.#object = names.reduceRight((inner, name) => (inner === undefined ? undefined : { [name]: inner }), content)
  }

  get exists(): boolean {
    return isObject(this.#object)
  }

  protected at(names: readonly string[]): unknown {
    return this.exists ? valueAt(this.#object, names) : undefined
  }

  cite(): readonly CitedValue[] {
    return [this.#cited]
  }
}

/** Returns the value that a read of a register shows. */
export function shownRegister(entry: Entry): CitedValue | undefined {
  const sibling = newest(entry.cells(register.id).get(rootPath))
  return sibling && cite({ key: entry.key, type: register.id, path: rootPath }, sibling)
}

/** Returns the values of one cell, which is named as in `cellKey`. */
function valuesInCell(entry: Entry, cell: string): readonly CitedValue[] {
  const place = { key: entry.key, type: cell.charCodeAt(0), path: cell.slice(1) }
  const siblings = entry.cells(place.type).get(place.path)
  return siblings.map((sibling) => cite(place, sibling))
}

/**
 * Returns the records in a part of an entry; see `Selection.partOf`. There are several only if the key was created with two
 * types, or an item was added to a set twice.
 */
export function recordsIn(entry: Entry, part: string): readonly RuleRecord[] {
  const values = part === '' ? [shownRegister(entry) ?? none].flat() : valuesInCell(entry, part)
  const objects = values.map((value) => new RecordInCell(value)).filter(({ exists }) => exists)
  const isRecord = part === '' && entry.types().includes(record.id)
  return isRecord ? [new RecordOfCells(entry.key, entry.cells(record.id)), ...objects] : objects
}

/** Reports whether a field may depend on a cell of a record or register: one that has it, encloses it, or is inside it. */
export function isCellOfField(field: string, type: TypeId, path: Path): boolean {
  if (type !== record.id) return type === register.id
  const [names, cell] = [field.split('.'), fieldNamesOf(path)]
  return cell.length > 0 && cell.every((name, at) => at >= names.length || name === names[at])
}

interface SelectionOptions {
  /** The fields that the rule reads, besides those of `where`. */
  readonly fields: readonly string[]
  readonly where?: Where | undefined
  /** Set if the items of logs and sets count as records. */
  readonly hasItems?: boolean
  /** Set if a record counts even though it has none of the `fields`, so that any write to it may matter. */
  readonly needsNoField?: boolean
}

/** The records that one rule applies to, and the fields that it reads. */
export class Selection {
  readonly #conditions: readonly Condition[]
  readonly #citedFields: readonly string[]
  /** How the rule's index divides an entry. A record or register is one part, and so is each item of a log or set. */
  readonly parts: Pick<IndexDefinition, 'partOf' | 'isWhole'>

  constructor({ fields, where = {}, hasItems = false, needsNoField = false }: SelectionOptions) {
    this.#conditions = conditionsOf(where)
    this.#citedFields = [...new Set([...fields, ...equalitiesOf(where).map(([field]) => field)])]
    const read = [...fields, ...Object.keys(where)]
    const partOf = (cell: string): string | undefined => {
      const [type, path] = [cell.charCodeAt(0), cell.slice(1)]
      if (type === log.id || type === set.id) return hasItems ? cell : undefined
      if (type === register.id || (type === record.id && needsNoField)) return ''
      return read.some((field) => isCellOfField(field, type, path)) ? '' : undefined
    }
    this.parts = { partOf, ...(!hasItems && { isWhole: true }) }
  }

  includes(candidate: RuleRecord): boolean {
    return this.#conditions.every((condition) => satisfies(condition, candidate.field(condition.field)))
  }

  recordsIn(entry: Entry, part: string = ''): readonly RuleRecord[] {
    return recordsIn(entry, part).filter((candidate) => this.includes(candidate))
  }

  /**
   * Returns the values by which a record counts. A field of `where` is among them only if it must have one value. Any
   * other can change while the record goes on counting, as a booking is confirmed, and must not make it younger.
   */
  cite(selected: RuleRecord): readonly CitedValue[] {
    return selected.cite(this.#citedFields)
  }

  /** Reports that a field has a value which the rule cannot use. `requirement` completes "must". */
  flaw(selected: RuleRecord, field: string, requirement: string, value = selected.field(field)): EntryFlaw {
    const message = `${field} of ${selected.key} must ${requirement}, not ${valueExcerpt(value ?? null)}`
    return { message, cited: () => this.cite(selected) }
  }
}

/** Returns values in a form that is short enough for the subject of a conflict, and is equal only if they are. */
export function subjectValues(values: readonly Value[]): readonly Value[] {
  const isLong = (value: Value): boolean => {
    const size = typeof value === 'string' ? value.length : typeof value === 'object' ? encodeValue(value).length : 0
    return size > limits.conflictValueBytes
  }
  // A subject is shown in messages, which must not depend on whether it has been stored. Storing sorts an object's fields.
  const sorted = (value: Value): Value => (typeof value === 'object' ? decodeValue(encodeValue(value)) : value)
  return values.map((value) => (isLong(value) ? digestOf(value) : sorted(nestable(value))))
}

const operatorTexts = {
  eq: 'is',
  ne: 'is not',
  gt: 'is above',
  gte: 'is at least',
  lt: 'is below',
  lte: 'is at most',
  contains: 'contains',
}

/** Describes a filter, as in `status is not "waitlisted" and nights is above 2`. */
export function whereText(where: Where): string {
  const texts = conditionsOf(where).map(({ field, operator, operand }) => {
    if (operator === 'exists') return `${field} ${operand ? 'exists' : 'is missing'}`
    if (operator !== 'in') return `${field} ${operatorTexts[operator]} ${valueExcerpt(operand)}`
    return `${field} is ${operand.flatMap((each) => (each === undefined ? none : valueExcerpt(each))).join(' or ')}`
  })
  return listText(texts, texts.length)
}

/** Describes a group, as in `site "north" and day 3`. */
export function groupText(fields: readonly string[], values: readonly Value[]): string {
  return listText(
    fields.map((field, at) => `${field} ${valueExcerpt(values[at] ?? null)}`),
    fields.length,
  )
}
