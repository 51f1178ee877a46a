/** Evaluates a filter on stored records, decoding only the fields that it names. */
import { binaryString } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { invalid } from '../base/schema.ts'
import { cellKey, type Entry } from '../crdt/change-set.ts'
import { conditionsOf, satisfies, type Condition, type Where } from '../handles/where-filter.ts'
import { record } from '../crdt/types/record.ts'
import { CellPage } from '../replica/rows/cell-page.ts'
import { isChunkDirectory } from '../replica/entries/entry.ts'
import { fieldOf, isRecord } from './field-indexes.ts'

export class RecordFilter {
  readonly #tests: readonly { readonly condition: Condition; readonly path: readonly string[] }[]
  /** Compiled on first use, because a query by index needs none. */
  #rowTests: readonly ((page: CellPage) => boolean)[] | undefined = undefined
  readonly #page = new CellPage()

  constructor(where: Where) {
    this.#tests = conditionsOf(where).map((condition) => ({ condition, path: condition.field.split('.') }))
  }

  /** Tests the bytes of an entry's row. There are no false negatives, and few false positives. */
  mayMatch(row: Uint8Array): boolean {
    if (isChunkDirectory(row)) return true
    this.#rowTests ??= this.#tests
      .filter(({ condition: { operator } }) => operator !== 'ne' && operator !== 'exists' && operator !== 'contains')
      .filter(({ condition }) => !satisfies(condition, undefined))
      .map(({ condition, path }) => rowTest(condition, path))
    this.#page.hold(row)
    for (const test of this.#rowTests) if (!test(this.#page)) return false
    return true
  }

  matches(entry: Entry): boolean {
    return isRecord(entry) && this.#tests.every(({ condition, path }) => satisfies(condition, fieldOf(entry, path)))
  }
}

/**
 * For a condition that only a scalar can satisfy. That scalar is one of the live values of the field's cell, or lies
 * inside the value of an enclosing field, such as an array.
 */
function rowTest(condition: Condition, path: readonly string[]): (page: CellPage) => boolean {
  const cellOf = (depth: number): string => cellKey(record.id, binaryString(encodeValue(path.slice(0, depth))))
  const cell = cellOf(path.length)
  const enclosing = path.slice(1).map((_, at) => cellOf(at + 1))
  const isAccepted = (value: unknown): boolean => satisfies(condition, value)
  return (page) => page.someValue(cell, isAccepted) || enclosing.some((name) => page.has(name))
}

interface NamedField {
  readonly name: string
  readonly path: readonly string[]
  /** The encoded top-level name, which the row of any record with this field contains. */
  readonly bytes: Buffer
}

/**
 * Finds the fields that a query names, but that none of the records it examines has. Where no schema lists the
 * valid fields, this is the node's only evidence of a misspelt name.
 */
export class MissingFields {
  #unseen: readonly NamedField[]

  constructor(names: readonly string[]) {
    this.#unseen = Array.from(new Set(names), namedField)
  }

  get names(): readonly string[] {
    return this.#unseen.map(({ name }) => name)
  }

  /** Usually true after the first record, and the rest of the scan then has no further work. */
  get areAllSeen(): boolean {
    return this.#unseen.length === 0
  }

  /** Tests the bytes of an entry's row for a field that has not been seen. There are no false negatives. */
  mayBeIn(row: Uint8Array): boolean {
    return mayHaveAny(row, this.#unseen)
  }

  examine(entry: Entry): void {
    if (isRecord(entry)) this.#unseen = this.#unseen.filter(({ path }) => fieldOf(entry, path) === undefined)
  }
}

/**
 * Finds a field that a filter compares with a value, although every examined record has an array in it. One other value
 * clears the field, so a stray record cannot make the queries of others fail.
 */
export class ComparedArrays {
  #suspects: readonly (NamedField & { readonly operand: unknown; hasArray: boolean })[]

  constructor(equalities: readonly (readonly [field: string, operand: unknown])[]) {
    this.#suspects = equalities.map(([name, operand]) => ({ ...namedField(name), operand, hasArray: false }))
  }

  /** Usually true after the first record. */
  get areAllCleared(): boolean {
    return this.#suspects.length === 0
  }

  mayBeIn(row: Uint8Array): boolean {
    return mayHaveAny(row, this.#suspects)
  }

  examine(entry: Entry): void {
    if (!isRecord(entry)) return
    this.#suspects = this.#suspects.filter((suspect) => {
      const value = fieldOf(entry, suspect.path)
      suspect.hasArray ||= Array.isArray(value)
      return value === undefined || value === null || Array.isArray(value)
    })
  }

  /** Throws if there is such a field. Call it after the scan. */
  check(): void {
    const found = this.#suspects.find(({ hasArray }) => hasArray)
    if (found === undefined) return
    const instead = JSON.stringify({ [found.name]: { contains: found.operand } })
    throw invalid(`where.${found.name}`, `is an array, which never equals a value. To match an item, write ${instead}`)
  }
}

function namedField(name: string): NamedField {
  const path = name.split('.')
  return { name, path, bytes: Buffer.from(encodeValue(path[0])) }
}

/** Tests the bytes of an entry's row. There are no false negatives. */
function mayHaveAny(row: Uint8Array, fields: readonly NamedField[]): boolean {
  if (fields.length === 0) return false
  const buffer = Buffer.from(row.buffer, row.byteOffset, row.length)
  return isChunkDirectory(row) || fields.some(({ bytes }) => buffer.includes(bytes))
}
