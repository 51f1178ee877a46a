/**
 * Hybrid search index for the memories of a space, combining BM25 word scores with embedding similarity. It works on
 * keys and texts, and does not know the record format.
 */
import { compareUtf8 } from '@skein/core/primitives'
import type { Authors } from './trusted-authors.ts'
import { topScores, type TieBreaker, type RankedText, type TextFilter } from './top-k.ts'
import { VectorIndex } from './embedding-search.ts'
import { stopWords, maxQueryWords, maxTextCharacters, WordIndex, tokenize } from './bm25.ts'

export type MemoryChange =
  /** `to` is the target subject of a relation. */
  | {
      readonly key: string
      readonly text: string
      readonly to?: string | undefined
      /** The name of the subject. */
      readonly name?: string | undefined
      /** The agent that wrote the text. The text counts against that agent's share of the index quota. */
      readonly by?: string | undefined
    }
  | { readonly key: string; readonly removed: true }

export interface FoundMemory {
  readonly key: string
  /** From 0 to 1. Scores are comparable only within one result. */
  readonly score: number
}

interface SearchOptions {
  readonly limit: number
  /**
   * Reports whether the caller may read a key. Other keys are excluded from the search, and do not count toward
   * `limit`.
   */
  readonly mayRead?: (key: string) => boolean
  /** The embedding of the query. Without it, only words are compared. */
  readonly vector?: Int8Array
  /**
   * The agents that are authorized to state facts about each restricted subject. Facts about such a subject by any
   * other agent are ranked last.
   */
  readonly authors?: Authors
}

/**
 * How many of the best keyword matches are also scored by embedding, even if they are not among the query's nearest
 * neighbours.
 */
const wordCandidates = 50
/**
 * Minimum score of a text that `#diversify` may promote when one writer dominates the results, as a fraction of the
 * best score. A text that scores lower is considered irrelevant to the query.
 */
const minDiversityScore = 0.01
/**
 * Bonus for a text whose subject the query names, equal to the score of a very rare word. See
 * docs/internals/decisions/queries.md#memory-search.
 */
const subjectBonus = 8
/** Maximum number of words of a subject's name that are matched against a query. Further words are ignored. */
const maxNameWords = 4
/** The index is rebuilt to reclaim the memory of removed texts only if there are more than this many of them. */
const minRemovedForRebuild = 1_000

/**
 * Maximum number of a file's lines that are indexed. Lines are indexed by number, so an edit near the beginning of a
 * file reindexes all later lines.
 */
const maxFileLines = 5_000

/**
 * Limits the memory that the word indexes of all spaces use together, and keeps one writer from using all of it. A
 * writer may add texts only while its own usage is below the quota's remaining free space. A single writer therefore
 * stops at half of the quota, two writers stop at about a third each, and some room always remains for a new writer.
 */
export class IndexQuota {
  #freeBytes: number
  readonly #bytesByWriter = new Map<string, number>()

  constructor(bytes: number) {
    this.#freeBytes = bytes
  }

  hasCapacity(writer: string): boolean {
    return (this.#bytesByWriter.get(writer) ?? 0) < this.#freeBytes
  }

  /** Charges `bytes` to the writer. A negative amount releases them. */
  charge(writer: string, bytes: number): void {
    this.#freeBytes -= bytes
    const total = (this.#bytesByWriter.get(writer) ?? 0) + bytes
    if (total === 0) this.#bytesByWriter.delete(writer)
    else this.#bytesByWriter.set(writer, total)
  }
}

export class MemoryIndex {
  readonly #words = new WordIndex()
  readonly #quota: IndexQuota
  /**
   * Set when the index should be rebuilt to free a writer's quota. Removed texts count against their writer's quota
   * until the next rebuild. The flag is set when a writer's new text is refused for lack of quota, and removed texts
   * make up most of that writer's usage.
   */
  #needsRebuild = false
  #vectors: VectorIndex | undefined
  /** The key of each text, indexed by the text's numeric id. The key of a removed text is the empty string. */
  readonly #keys: string[] = []
  readonly #numbers = new Map<string, number>()
  /** For each subject, the numeric ids of the relations that point to it. */
  readonly #relations = new Map<string, number[]>()
  /**
   * For each subject, the numeric ids of the texts about it. The map key is the subject's name as space-separated
   * words.
   */
  readonly #subjects = new Map<string, number[]>()
  readonly #files = new Map<string, readonly string[]>()
  /** The writer and size of each text, by text number. */
  readonly #shares: { readonly by: string; readonly bytes: number }[] = []
  /**
   * The index's memory use in bytes, per writer. `all` is the total. `removed` is the part used by removed texts, which
   * occupy memory until the index is rebuilt.
   */
  readonly #used = new Map<string, { all: number; removed: number }>()
  readonly #isBetter: TieBreaker = (at, other) => compareUtf8(this.#keys[at]!, this.#keys[other]!) < 0

  constructor(quota: IndexQuota = new IndexQuota(Infinity)) {
    this.#quota = quota
  }

  /** Returns this index's bytes to the shared quota. The index must not be used afterwards. */
  end(): void {
    for (const [by, { all }] of this.#used) this.#quota.charge(by, -all)
    this.#used.clear()
  }

  /** The number of memories. */
  get count(): number {
    return this.#words.count
  }

  /** The writers that have exhausted their quota. */
  get exhaustedWriters(): string[] {
    return [...this.#used.keys()].filter((by) => !this.#quota.hasCapacity(by))
  }

  has(key: string): boolean {
    return this.#numbers.has(key)
  }

  /**
   * Whether a rebuild is worthwhile. Removed texts cost time and memory until the index is rebuilt, so this is true if
   * they make up more than a third of all texts, or if they are using up a writer's quota.
   */
  get isWasteful(): boolean {
    const removed = this.#keys.length - this.count
    return this.#needsRebuild || (removed > minRemovedForRebuild && removed > this.count / 2)
  }

  /** Adds, replaces or removes a text. A replaced text has no embedding until `setVector` is called again. */
  change(change: MemoryChange): void {
    const before = this.#numbers.get(change.key)
    if (before !== undefined) {
      this.#numbers.delete(change.key)
      this.#keys[before] = ''
      this.#words.remove(before)
      this.#vectors?.remove(before)
      const { by, bytes } = this.#shares[before]!
      this.#used.get(by)!.removed += bytes
    }
    if (!('text' in change) || !this.#hasQuota(change.by)) return
    const { key, text, to = '', by = '', name = '' } = change
    const at = this.#keys.length
    add(this.#relations, to, at)
    add(this.#subjects, plainWords(name).slice(0, maxNameWords).join(' '), at)
    this.#keys.push(key)
    this.#numbers.set(key, at)
    const bytes = key.length + text.length + to.length + this.#words.add(at, text)
    this.#shares.push({ by, bytes })
    const used = this.#used.get(by)
    if (used === undefined) this.#used.set(by, { all: bytes, removed: 0 })
    else used.all += bytes
    this.#quota.charge(by, bytes)
  }

  #hasQuota(by: string = ''): boolean {
    if (this.#quota.hasCapacity(by)) return true
    const used = this.#used.get(by)
    this.#needsRebuild ||= used !== undefined && used.removed > used.all / 2
    return false
  }

  /** Indexes each line of a file separately, as `KEY#NUMBER`. */
  changeFile(key: string, allLines: readonly string[], by?: string): void {
    const before = this.#files.get(key) ?? []
    const lines = this.#hasQuota(by) ? allLines.slice(0, maxFileLines) : []
    this.#files.set(key, lines)
    for (let at = 0; at < Math.max(before.length, lines.length); at++) {
      if (lines[at] === before[at]) continue
      const text = lines[at]?.trim() ?? ''
      const line = `${key}#${at + 1}`
      this.change(text === '' ? { key: line, removed: true } : { key: line, text, by })
    }
  }

  /** Returns the sorted keys of the relations that point to a subject. */
  relationsTo(subject: string): string[] {
    const all = (this.#relations.get(subject) ?? []).map((at) => this.#keys[at]!)
    return all.filter((key) => key !== '').sort(compareUtf8)
  }

  /** Sets the embedding of a text. All embeddings must have as many dimensions as the first. */
  setVector(key: string, vector: Int8Array): void {
    const at = this.#numbers.get(key)
    if (at === undefined) return
    this.#vectors ??= new VectorIndex(vector.length)
    this.#vectors.set(at, vector)
  }

  /** Returns the subjects that a query names and about which the caller may read at least one text. */
  #namedSubjects(query: string, mayRead: (key: string) => boolean = () => true): readonly string[] {
    const isVisible = (at: number): boolean => this.#keys[at] !== '' && mayRead(this.#keys[at]!)
    const words = plainWords(query).slice(0, maxQueryWords)
    const names = words.flatMap((_, at) =>
      words.slice(at, at + maxNameWords).map((_, more) => words.slice(at, at + more + 1)),
    )
    const distinctive = names.filter((name) => !name.every((word) => stopWords.has(word))).map((name) => name.join(' '))
    return [...new Set(distinctive)].filter((name) => this.#subjects.get(name)?.some(isVisible))
  }

  /**
   * Removes the names of known subjects from a query, so that only the question about them remains. Returns the query
   * unchanged if it consists of nothing but names.
   */
  withoutNames(query: string, mayRead?: (key: string) => boolean): string {
    const named = new Set(this.#namedSubjects(query, mayRead).flatMap((name) => name.split(' ')))
    if (named.size === 0) return query
    const rest = query
      .slice(0, maxTextCharacters)
      .replaceAll(/[\p{L}\p{N}]+/gu, (token) => (tokenize(token).every((word) => named.has(word)) ? '' : token))
    return tokenize(rest).length === 0 ? query : rest
  }

  search(query: string, { limit, mayRead, vector, authors }: SearchOptions): FoundMemory[] {
    const keys = this.#keys
    const readable = mayRead && Uint8Array.from(keys, (key) => (key !== '' && mayRead(key) ? 1 : 0))
    const filter: TextFilter | undefined = readable && ((at) => readable[at] === 1)
    // Computes the keyword score of each text that `include` accepts. Word rarity is computed over those texts only, so
    // a flood of excluded texts cannot make a word look common.
    const scoreWords = (include: TextFilter | undefined): Float64Array => {
      const words = this.#words.scores(query, include)
      for (const name of this.#namedSubjects(query, mayRead))
        for (const at of this.#subjects.get(name)!) if (words[at] !== 0) words[at]! += subjectBonus
      return words
    }
    const best = (include: TextFilter | undefined): readonly RankedText[] => {
      const words = scoreWords(include)
      const byWords = topScores(
        words.length,
        words,
        Math.max(limit, wordCandidates),
        include ?? acceptAll,
        this.#isBetter,
      )
      const ranked = vector === undefined ? byWords : this.#combineScores(words, byWords, vector, limit, include)
      return this.#diversify(ranked.slice(0, limit), limit, include, scoreWords)
    }
    const unconfirmed = this.#unconfirmed(authors)
    const isConfirmed: TextFilter = (at) => !unconfirmed.has(at) && filter?.(at) !== false
    const confirmed = best(unconfirmed.size === 0 ? filter : isConfirmed)
    const others = confirmed.length === limit ? [] : best((at) => unconfirmed.has(at) && filter?.(at) !== false)
    const results = unconfirmed.size === 0 ? confirmed : [...confirmed, ...others].slice(0, limit)
    const bestScore = Math.max(1e-9, results[0]?.[1] ?? 0)
    return results.map(([at, score]) => ({ key: keys[at]!, score: Math.min(1, Math.max(0, score / bestScore)) }))
  }

  /**
   * Returns the numeric ids of the texts that mention a restricted subject, but whose writer is not one of that
   * subject's authorized authors.
   */
  #unconfirmed(authors: Authors = []): ReadonlySet<number> {
    const unconfirmed = new Set<number>()
    for (const { words, agents } of authors)
      for (const at of this.#words.containingAll(words)) if (!agents.has(this.#shares[at]!.by)) unconfirmed.add(at)
    return unconfirmed
  }

  /**
   * Keeps one writer from filling the results, which any writer could do by repeating a query's words in many texts. If
   * a writer has more than half of the results, some of them are replaced by matching texts from other writers.
   */
  #diversify(
    ranked: readonly RankedText[],
    limit: number,
    filter: TextFilter = acceptAll,
    scoreWords: (include: TextFilter) => Float64Array,
  ): readonly RankedText[] {
    if (this.#used.size < 2) return ranked
    const byWriter = Map.groupBy(ranked, ([at]) => this.#shares[at]!.by)
    const [writer, own = []] = [...byWriter].find(([, texts]) => texts.length > limit / 2) ?? []
    if (writer === undefined) return ranked
    const isOther: TextFilter = (at) => this.#shares[at]!.by !== writer && filter(at)
    const minScore = (ranked[0]?.[1] ?? 0) * minDiversityScore
    const words = scoreWords(isOther)
    const others = topScores(words.length, words, Math.floor(limit / 2), isOther, this.#isBetter)
    const promoted = others.filter(([at, score]) => score >= minScore && !ranked.some(([rankedAt]) => rankedAt === at))
    const retainedOwn = new Set(
      own.slice(0, Math.max(Math.ceil(limit / 2), limit - promoted.length - (ranked.length - own.length))),
    )
    const retained = ranked.filter((result) => retainedOwn.has(result) || !own.includes(result))
    return [...retained, ...promoted].sort(([, a], [, b]) => b - a).slice(0, limit)
  }

  /**
   * Combines word and embedding scores, and returns the texts best first. Each score is the logarithm of how unlikely
   * such a good match is by chance, so the two scores can be added.
   */
  #combineScores(
    words: Float64Array,
    byWords: readonly RankedText[],
    vector: Int8Array,
    limit: number,
    filter: TextFilter = acceptAll,
  ): readonly RankedText[] {
    const others = byWords.map(([at]) => at)
    const near = this.#vectors?.near(vector, limit, filter, others) ?? []
    if (near.length === 0) return byWords
    return near
      .map(([at, score]): RankedText => [at, score + words[at]!])
      .sort(([at, score], [other, otherScore]) => otherScore - score || (this.#isBetter(at, other) ? -1 : 1))
  }
}

/** Splits text into words. An identifier yields only its components. */
function plainWords(text: string): string[] {
  return tokenize(text.slice(0, maxTextCharacters).replaceAll(/[^\p{L}\p{N}\p{M}]+/gu, ' '))
}

function add(lists: Map<string, number[]>, name: string, at: number): void {
  const list = lists.get(name)
  if (list !== undefined) list.push(at)
  else if (name !== '') lists.set(name, [at])
}

const acceptAll: TextFilter = () => true
