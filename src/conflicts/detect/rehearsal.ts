/**
 * The state that a series of rolled-back transactions would have left. A preview checks each transaction against it, since
 * an invariant may admit one only after another, or only one of two.
 */
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { encodeIndexValue } from '../../replica/indexes/index-value-codec.ts'
import { sumOfTerms, type IndexTerm, type Posting } from '../../replica/indexes/secondary-index.ts'
import type { EntrySource, IndexView, StagedChange } from './invariant-state.ts'

export class Rehearsal implements EntrySource {
  readonly #space: EntrySource
  readonly #entries = new Map<string, Entry>()
  readonly #indexes = new Map<IndexView, RehearsedIndex>()

  constructor(space: EntrySource) {
    this.#space = space
  }

  entry(key: string): Entry {
    return this.#entries.get(key) ?? this.#space.entry(key)
  }

  keep(entry: Entry): void {
    this.#entries.set(entry.key, entry)
  }

  over(index: IndexView): RehearsedIndex {
    let rehearsed = this.#indexes.get(index)
    if (rehearsed === undefined) this.#indexes.set(index, (rehearsed = new RehearsedIndex(index)))
    return rehearsed
  }
}

class RehearsedIndex implements IndexView {
  readonly #index: IndexView
  /** The terms that differ from those in the index, by `nameOf` their posting. */
  readonly #terms = new Map<string, readonly IndexTerm[]>()
  /** By encoded value, what the transactions have added to its count and sum, and the postings that they gave it. */
  readonly #byValue = new Map<string, { count: number; sum: bigint; readonly postings: Map<string, Posting> }>()

  constructor(index: IndexView) {
    this.#index = index
  }

  get definition(): IndexView['definition'] {
    return this.#index.definition
  }

  get isBuilt(): boolean {
    return this.#index.isBuilt
  }

  keep({ key, part, before, after }: StagedChange): void {
    const posting: Posting = [key, part]
    this.#terms.set(nameOf(posting), after)
    this.#count(posting, before, -1)
    this.#count(posting, after, 1)
  }

  terms(posting: Posting): readonly IndexTerm[] {
    return this.#terms.get(nameOf(posting)) ?? this.#index.terms(posting)
  }

  count(value: Value): number {
    return this.#index.count(value) + (this.#byValue.get(encodeIndexValue(value))?.count ?? 0)
  }

  sum(value: Value): bigint {
    return this.#index.sum(value) + (this.#byValue.get(encodeIndexValue(value))?.sum ?? 0n)
  }

  *postings(value: Value, limit: number = Infinity): Generator<Posting, void, void> {
    let left = limit
    for (const posting of this.#allPostings(value)) {
      if (left-- === 0) return
      yield posting
    }
  }

  *#allPostings(value: Value): Generator<Posting, void, void> {
    yield* this.#byValue.get(encodeIndexValue(value))?.postings.values() ?? none
    for (const posting of this.#index.postings(value)) if (!this.#terms.has(nameOf(posting))) yield posting
  }

  #count(posting: Posting, terms: readonly IndexTerm[], sign: 1 | -1): void {
    for (const [encoded, ofValue] of Map.groupBy(terms, ({ value }) => encodeIndexValue(value))) {
      const difference = this.#byValue.get(encoded) ?? { count: 0, sum: 0n, postings: new Map<string, Posting>() }
      this.#byValue.set(encoded, difference)
      difference.count += sign
      difference.sum += BigInt(sign) * sumOfTerms(ofValue)
      if (sign > 0) difference.postings.set(nameOf(posting), posting)
      else difference.postings.delete(nameOf(posting))
    }
  }
}

function nameOf([key, part]: Posting): string {
  return JSON.stringify([key, part])
}
