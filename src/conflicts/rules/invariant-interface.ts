/**
 * The interface of an invariant: a rule that every state of a space must satisfy, such as "this field is unique". A
 * node rejects a write that violates it, and a violation that only a merge reveals is a conflict.
 *
 * Each declared invariant maintains a secondary index. A change to that index tells the invariant what to check again,
 * such as a value that must be unique.
 */
import type { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { none } from '../../base/collections/short-lists.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { cellKey, type Entry } from '../../crdt/change-set.ts'
import { newest, pathOf, rootPath, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import { log } from '../../crdt/types/log.ts'
import { valueOfPath, isField } from '../../crdt/type-helpers/cell-helpers.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import type { IndexDefinition, IndexTerm, TermsChange } from '../../replica/indexes/secondary-index.ts'
import type { LiveCell } from './delta-edits.ts'
import { cite, type CitedValue } from './finding.ts'

/** What one violation is about, such as a duplicated value. */
export type ViolationKey = readonly Value[]

export interface IndexMember {
  readonly key: string
  readonly part: string
  /** The index terms of this part of the entry. Only the terms that match the looked-up value are included. */
  readonly terms: readonly IndexTerm[]
}

/** The entries of a space and the index of one rule, either as committed or as a transaction would leave them. */
export interface IndexedState {
  entry(key: string): Entry
  /**
   * Returns the entries, or parts of entries, that are indexed under this value: at most `limits.conflictCandidates`, most
   * recently changed first.
   */
  members(value: Value): readonly IndexMember[]
  count(value: Value): number
  /**
   * Returns the sum of the amounts that are indexed under this value, in billionths. Returns undefined while the index
   * is being built.
   */
  sum(value: Value): bigint | undefined
  /** Returns what `Invariant.erased` has reported about this subject. */
  erased(about: ViolationKey): readonly CitedValue[]
}

/** An entry as a transaction would leave it. */
export interface StagedEntry extends Entry {
  /** The cells that the transaction writes or removes individually. */
  readonly changed: readonly string[]
  /** True if the transaction also clears the entry, which removes cells that `changed` does not list. */
  readonly isCleared: boolean
  /** Only the cells that the transaction writes. */
  readonly written: Entry['cells']
}

export interface InvariantViolation {
  /** How badly the invariant is violated. A local write must not increase it. */
  readonly degree: number | bigint
  /** For a bound: by how much it is exceeded. A decision to accept it holds until this grows. */
  readonly excess?: bigint
  /** The entries that are involved. */
  readonly keys: readonly string[]
  /** Set if `keys` lists only some of the entries involved. All entries under this prefix are then involved. */
  readonly prefix?: string
  /** What must hold and does not, as a clause. */
  readonly message: string
  /** Returns the values that violate the invariant. */
  cited(): readonly CitedValue[]
}

export interface Invariant extends Omit<IndexDefinition, 'signature'> {
  /**
   * Given a change to an entry's index terms, returns the subjects to check, because their violation may have begun or
   * ended. Must not read any entry.
   */
  subjects(key: string, change: TermsChange, index: Pick<IndexedState, 'count' | 'sum'>): readonly ViolationKey[]
  /** Returns the subject's violation, if any. The subject may come from a peer, so it may have any shape. */
  violation(subject: ViolationKey, state: IndexedState): InvariantViolation | undefined
  /**
   * Set if the invariant bounds a sum over all entries, and identifies that sum. The sum can be checked only once the
   * index is completely built.
   */
  readonly sumSubject?: ViolationKey
  /**
   * Set if the invariant checks references. Each entry under this prefix must exist for as long as the index lists a
   * reference to it. The subjects of such an invariant have the form `[referenced key, referring key]`.
   */
  readonly referencedPrefix?: string
  /** Set if each subject is the key of one entry. A violation is then part of that entry's conflict. */
  readonly isPerEntry?: true
  /** Set if conditional writes take turns on the terms that they change. Their values must be strings or null. */
  readonly takesTurns?: true
  /** Returns the error for a local write that must be rejected. It replaces the comparison of degrees. */
  rejects?(before: Entry, after: StagedEntry): SkeinError | undefined
  /** Returns the values that a local write removes from an entry, but that must still count. */
  erased?(before: Entry, after: Entry): readonly { readonly about: ViolationKey; readonly citedValue: CitedValue }[]
}

/** A top-level field of a record, or of an object in a register, a log or a set. */
export interface FieldValue extends Pick<LiveCell, 'type' | 'path'> {
  readonly value: Value
  readonly sibling: Sibling
}

/**
 * Returns a function that maps a cell to the part of its entry that is indexed as one unit. Each item of a log or set
 * is a separate part. A record or register is a single part, named by the empty string.
 */
export function partWithFields(...fields: readonly string[]): IndexDefinition['partOf'] {
  return (cell) => {
    const type = cell.charCodeAt(0)
    if (type === log.id || type === set.id) return cell
    const path = cell.slice(1)
    return type === register.id || (type === record.id && fields.some((name) => isField(path, name))) ? '' : undefined
  }
}

/** Returns a field of the object stored in a cell of a register, log or set. */
export function fieldInCell({ type, path }: Pick<LiveCell, 'type' | 'path'>, bytes: Uint8Array, field: string): Value {
  const object = type === set.id ? valueOfPath(path) : tryDecodeValue(bytes)
  return isObject(object) && Object.hasOwn(object, field) ? (object[field] ?? null) : null
}

/**
 * Returns the non-null values of a field in one part of an entry (see `partWithFields`). If a record or register has
 * concurrent values, `which: 'all'` returns all of them, and `which: 'shown'` returns only the one that a read would
 * return.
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
      // A record stores a nested object as the marker `{}` plus one cell per nested field. The marker is not a value of
      // the field.
      const isAbsent = value === undefined || value === null || (cell.type === record.id && isObject(value))
      return isAbsent ? none : [{ ...cell, value, sibling }]
    })
  })
}

export function citeField(key: string, { type, path, sibling }: FieldValue): CitedValue {
  return cite({ key, type, path }, sibling)
}

/** Shortens a value for an error message. */
export function valueExcerpt(value: Value): string {
  return JSON.stringify(value).slice(0, 200).toWellFormed()
}

/**
 * Returns the parts of an entry that may contain this value. A part is a whole record or register, or one item of a log
 * or set. Items are normally looked up in the index. If the index has too many matches to list, all items of the entry
 * are returned.
 */
export function partsWithValue(entry: Entry, value: Value, state: IndexedState): readonly string[] {
  if (!entry.types().some((type) => type === log.id || type === set.id)) return ['']
  if (state.count(value) <= limits.conflictCandidates) {
    return ['', ...state.members(value).flatMap(({ key, part }) => (key === entry.key && part !== '' ? [part] : none))]
  }
  const items = [log.id, set.id].flatMap((type) => Array.from(entry.cells(type).all(), ([path]) => cellKey(type, path)))
  return ['', ...items]
}
