/**
 * The interface of an invariant: a rule that every state of a space must satisfy, such as "this field is unique". A
 * node rejects a write that violates it, and a violation that only a merge reveals is a conflict.
 *
 * Each declared invariant maintains a secondary index. A change to that index tells the invariant what to check again,
 * such as a value that must be unique. The index also lists the entries that have a *flaw*: a violation that needs no
 * other entry, such as a text where the rule expects a number.
 */
import type { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import { cellKey, type Entry } from '../../crdt/change-set.ts'
import { log } from '../../crdt/types/log.ts'
import { set } from '../../crdt/types/set.ts'
import type { IntervalSearch } from '../../replica/indexes/interval-tree.ts'
import type { IndexDefinition, IndexTerm, TermsChange } from '../../replica/indexes/secondary-index.ts'
import type { CitedValue, Finding } from './finding.ts'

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
  /** Returns the sum of the amounts that are indexed under this value, in billionths. */
  sum(value: Value): bigint
  /** Returns the terms of an entry as a whole. */
  terms(key: string): readonly IndexTerm[]
  readonly intervals: IntervalSearch
  /** Until then, the index may lack entries, and its sums are partial. */
  readonly isBuilt: boolean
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

/** What is wrong with an entry by itself. A write must not add a flaw, and existing ones are part of the entry's conflict. */
export interface EntryFlaw {
  /** What must hold and does not, as a clause that names the values. */
  readonly message: string
  /** Returns the values that violate the invariant. */
  cited(): readonly CitedValue[]
}

export const flawAdvice = 'Correct the entry, or revert one of the changes that have led to this.'

export interface InvariantViolation extends EntryFlaw, Pick<Finding, 'mark' | 'contest' | 'advice'> {
  /** How badly the invariant is violated. A local write must not increase it. */
  readonly degree: number | bigint
  /** For a bound: by how much it is exceeded. A decision to accept it holds until this grows. */
  readonly excess?: bigint
  /** The entries that are involved. */
  readonly keys: readonly string[]
  /** Set if `keys` lists only some of the entries involved. All entries under this prefix are then involved. */
  readonly prefix?: string
}

export interface Invariant extends Omit<IndexDefinition, 'signature' | 'revision' | 'terms'> {
  /** Returns the terms under which to index a part of an entry, and its flaws. Must not read any other entry. */
  read(entry: Entry, part: string): readonly (IndexTerm | EntryFlaw)[]
  /**
   * Given a change to an entry's index terms, returns the subjects to check, because their violation may have begun or
   * ended. Must not read any entry. If there are many, the index may change while the caller iterates.
   */
  subjects?(key: string, change: TermsChange, index: Omit<IndexedState, 'entry' | 'erased'>): Iterable<ViolationKey>
  /** Returns the subject's violation, if any. The subject may come from a peer, so it may have any shape. */
  violation?(subject: ViolationKey, state: IndexedState): InvariantViolation | undefined
  /** Returns the violation that a local write adds by this change of terms. It replaces the comparison of degrees. */
  worsenedBy?(key: string, change: TermsChange, state: IndexedState): InvariantViolation | undefined
  /** Set if the invariant bounds a sum over all entries, and identifies that sum. It is checked even if it has no term. */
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
