/** An index as it would be after changes that have not been committed. The index itself stays as it is. */
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import { encodeIndexValue } from '../../replica/indexes/index-value-codec.ts'
import { compareStarts, IntervalTrees, type IntervalSearch } from '../../replica/indexes/interval-tree.ts'
import {
  intervalsOf,
  sumOfTerms,
  termsByValue,
  type IndexTerm,
  type Posting,
  type SecondaryIndex,
  type TermsChange,
} from '../../replica/indexes/secondary-index.ts'

/** What an invariant reads of its index. */
export interface IndexView extends Pick<
  SecondaryIndex,
  'definition' | 'isBuilt' | 'terms' | 'count' | 'sum' | 'intervals'
> {
  postings(value: Value): Iterable<Posting>
}

export interface StagedChange extends TermsChange {
  readonly key: string
  readonly part: string
}

export class IndexOverlay implements IndexView {
  readonly #index: IndexView
  /** The terms that differ from those in the index, by `nameOf` their posting. */
  readonly #terms = new Map<string, readonly IndexTerm[]>()
  /** By encoded value, what the changes have added to its count and sum, and the postings that they gave it. */
  readonly #byValue = new Map<string, { count: number; sum: bigint; readonly postings: Map<string, Posting> }>()
  /** The intervals among `#terms`. */
  readonly #trees = new IntervalTrees()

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
    for (const interval of intervalsOf(key, this.#terms.get(nameOf(posting)) ?? none))
      this.#trees.remove(interval.tree, interval)
    for (const interval of intervalsOf(key, after)) this.#trees.add(interval.tree, interval)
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

  *postings(value: Value): Generator<Posting, void, void> {
    yield* this.#byValue.get(encodeIndexValue(value))?.postings.values() ?? none
    for (const posting of this.#index.postings(value)) if (!this.#terms.has(nameOf(posting))) yield posting
  }

  get intervals(): IntervalSearch {
    const [stored, own] = [this.#index.intervals, this.#trees]
    const orChanged = (isIgnored: (key: string) => boolean) => (key: string) =>
      isIgnored(key) || this.#terms.has(nameOf([key, '']))
    return {
      lastReaching: (tree, before, point, isIgnored) =>
        [
          stored.lastReaching(tree, before, point, orChanged(isIgnored)),
          own.lastReaching(tree, before, point, isIgnored),
        ]
          .filter((found) => found !== undefined)
          .sort(compareStarts)
          .at(-1),
      firstAfter: (tree, after, isIgnored) =>
        [stored.firstAfter(tree, after, orChanged(isIgnored)), own.firstAfter(tree, after, isIgnored)]
          .filter((found) => found !== undefined)
          .sort(compareStarts)
          .at(0),
    }
  }

  #count(posting: Posting, terms: readonly IndexTerm[], sign: 1 | -1): void {
    for (const [encoded, ofValue] of termsByValue(terms)) {
      const difference = this.#byValue.getOrInsertComputed(encoded, () => ({ count: 0, sum: 0n, postings: new Map() }))
      difference.count += sign
      difference.sum += BigInt(sign) * sumOfTerms(ofValue)
      if (sign > 0) difference.postings.set(nameOf(posting), posting)
      else difference.postings.delete(nameOf(posting))
    }
  }
}

function nameOf([key, part]: Posting): string {
  return `${key.length} ${key}${part}`
}
