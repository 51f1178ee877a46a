/**
 * An invariant is a rule about the state of a space rather than about a pair of deltas, so its verdict does not depend
 * on how the replicas synchronized. Each declared invariant has a secondary index, whose changes identify the subjects
 * to check.
 */
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/msgpack.ts'
import { none } from '../../base/short-lists.ts'
import { isObject, type Value } from '../../base/value.ts'
import { cellKey, type Entry } from '../../crdt/change.ts'
import { newest, pathOf, rootPath, type Sibling } from '../../crdt/merge-cell.ts'
import { log } from '../../crdt/types/log.ts'
import { valueOfPath } from '../../crdt/types/reading.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import type { IndexDefinition, IndexTerm, TermsChange } from '../../replica/secondary-index.ts'
import { isSystemKey } from '../../replica/system-keys.ts'
import type { Branch } from '../record/case.ts'
import { isField, type LiveCell } from './edits.ts'

export type Subject = readonly Value[]

export interface IndexMember {
  readonly key: string
  readonly part: string
  /** Its terms with the value that was looked up. */
  readonly terms: readonly IndexTerm[]
}

/** The entries of a space and the index of one rule: as they are, or as a transaction would leave them. */
export interface IndexedState {
  entry(key: string): Entry
  /** The most recently changed first, and at most `limits.casePairs` of them. */
  members(value: Value): readonly IndexMember[]
  count(value: Value): number
  /** In billionths. Undefined while the index is being built. */
  sum(value: Value): bigint | undefined
}

export interface InvariantViolation {
  /** How badly the invariant is violated. A local write must not increase it. */
  readonly degree: number | bigint
  /**
   * Identifies what has accumulated, if the index retains only some of it. A new name makes the violation worse even at
   * the same degree.
   */
  readonly occurrences?: ReadonlySet<string>
  /** The entries that are involved. */
  readonly keys: readonly string[]
  /** Set if `keys` lists only some of them: all entries under this prefix are involved. */
  readonly prefix?: string
  /** Completes the sentence "the write violates rule R: ". */
  readonly message: string
  /** The values that break the invariant. Their writes are the branches of the case. */
  witnesses(): readonly LiveCell[]
  /** The latest removal in this scope is a branch too: see `removalScope`. */
  readonly removalScope?: string
}

export interface Invariant extends Omit<IndexDefinition, 'signature'> {
  /** The subjects whose violation may have begun or ended with a change of terms. It must read no entry. */
  subjects(key: string, change: TermsChange, index: Pick<IndexedState, 'count' | 'sum'>): readonly Subject[]
  /** The subject may come from a stored case, so it can have any shape. */
  violation(subject: Subject, state: IndexedState): InvariantViolation | undefined
  /** A subject that depends on all entries, so it can be checked only when the index is built. */
  readonly sumSubject?: Subject
  /** Entries that begin with this must exist while the index has postings for their keys. Subjects are [key, member]. */
  readonly referencedPrefix?: string
  /** Names what a removal from this entry can break, if anything. A removal leaves no value that could be a witness. */
  removalScope?(key: string): string | undefined
  /** Whether the violation is no worse than the one that was decided, despite later writes. `decided` is oldest first. */
  isNoWorse?(later: readonly LiveCell[], decided: readonly Branch[], subject: Subject, state: IndexedState): boolean
}

/** A top-level field of a record, or of an object in a register, a log or a set. */
export interface FieldValue extends Pick<LiveCell, 'type' | 'path'> {
  readonly value: Value
  readonly sibling: Sibling
}

/**
 * Returns the function that maps a cell to its indexed part. Each item of a log or set is its own part; a record or
 * register is the part ''.
 */
export function partWithFields(...fields: readonly string[]): IndexDefinition['partOf'] {
  return (cell) => {
    const type = cell.charCodeAt(0)
    if (type === log.id || type === set.id) return cell
    const path = cell.slice(1)
    return type === register.id || (type === record.id && fields.some((name) => isField(path, name))) ? '' : undefined
  }
}

/** The field in the object that a cell of a register, a log or a set holds. */
export function fieldInCell({ type, path }: Pick<LiveCell, 'type' | 'path'>, bytes: Uint8Array, field: string): Value {
  const object = type === set.id ? valueOfPath(path) : tryDecodeValue(bytes)
  return isObject(object) && Object.hasOwn(object, field) ? (object[field] ?? null) : null
}

/**
 * The values of a field in a part of an entry, without nulls. Of concurrent values in a record or a register, `shown`
 * selects the one that a read returns.
 */
export function fieldValues(entry: Entry, part: string, field: string, which: 'shown' | 'all'): readonly FieldValue[] {
  const cells =
    part === ''
      ? [
          { type: record.id, path: pathOf([field]) },
          { type: register.id, path: rootPath },
        ]
      : [{ type: part.charCodeAt(0), path: part.slice(1) }]
  return cells.flatMap((cell) => {
    const all = entry.cells(cell.type).get(cell.path)
    const siblings = which === 'shown' && part === '' && all.length > 1 ? [newest(all) as Sibling] : all
    return siblings.flatMap((sibling) => {
      const value = cell.type === record.id ? tryDecodeValue(sibling.value) : fieldInCell(cell, sibling.value, field)
      // In a record, an object only marks that fields may follow below it.
      const isAbsent = value === undefined || value === null || (cell.type === record.id && isObject(value))
      return isAbsent ? none : [{ ...cell, value, sibling }]
    })
  })
}

export function witnessOf(key: string, { type, path, sibling }: FieldValue): LiveCell {
  return { key, type, path, siblings: [sibling] }
}

/** Shortens a value for an error message. */
export function valueExcerpt(value: Value): string {
  return JSON.stringify(value).slice(0, 200).toWellFormed()
}

/** The parts of an entry that may be indexed under a value. It reads a whole log or set only if the value is frequent. */
export function partsWithValue(entry: Entry, value: Value, state: IndexedState): readonly string[] {
  if (!entry.types().some((type) => type === log.id || type === set.id)) return ['']
  if (state.count(value) <= limits.casePairs) {
    return ['', ...state.members(value).flatMap(({ key, part }) => (key === entry.key && part !== '' ? [part] : none))]
  }
  const items = [log.id, set.id].flatMap((type) => Array.from(entry.cells(type).all(), ([path]) => cellKey(type, path)))
  return ['', ...items]
}

/** Reports whether an untrusted value or subject can be looked up as an entry key. */
export function isUserKey(key: Value | undefined): key is string {
  return typeof key === 'string' && key !== '' && key.length <= limits.keyBytes && !isSystemKey(key)
}
