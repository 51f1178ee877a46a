/**
 * An inverted index with BM25 scoring. Each word has a postings list of the texts that contain it. A removed text
 * leaves its postings behind, and searches skip them.
 */
import { normalizeText } from './normalize-text.ts'
import type { TextFilter } from './top-k.ts'

/**
 * The BM25 parameters for term-frequency saturation (k1) and length normalization (b). These are Anserini's defaults.
 */
const bm25K1 = 0.9
const bm25B = 0.4
/** Words and characters beyond these limits are not indexed. */
const maxTextWords = 1_000
export const maxTextCharacters = 32_000
const maxWordCharacters = 64
/** Maximum number of words in a query. Further words are ignored. That is about a long paragraph. */
export const maxQueryWords = 256
/**
 * A query of up to this many words also matches longer words, such as `authentication` for `auth`. In a full question,
 * such matches would only add noise.
 */
const shortQueryWords = 3
/**
 * In a query of several words, words shorter than this are not matched as substrings: `3` would match half of all
 * numbers.
 */
const minSubstringLength = 3
/** Maximum substring matches per word, because a single letter occurs in nearly all words. */
const maxSubstringMatches = 1_000
/** The weight of a substring match (a longer word that contains the query word), relative to an exact match. */
const substringWeight = 0.25

/** Scores are fixed-point integers with this scale. */
const scoreScale = 65_536

/**
 * A posting is one integer. Its low `countBits` bits hold the term frequency, and the remaining bits hold the numeric
 * id of the text.
 */
const countBits = 4
const maxTermFrequency = (1 << countBits) - 1

/** Measured memory use of the index in bytes: per text, per new word, and per additional posting. */
const textBytes = 50
const wordBytes = 190
const postingBytes = 10

const spaceless = String.raw`\p{Script=Han}\p{Script=Hiragana}\p{Script=Katakana}\p{Script=Thai}ー`
const wordPattern = new RegExp(`[${spaceless}]+|[\\p{L}\\p{N}]+`, 'gu')
const isSpaceless = new RegExp(`^[${spaceless}]`, 'u')
const asciiWord = /[a-z0-9]+/g
/**
 * Matches an identifier such as `order-42`, and also any plain word. `tokenize` needs only the identifiers, and
 * discards the plain words. The pattern accepts plain words for speed. A pattern for identifiers alone would fail on a
 * long plain word and retry from each of its letters, which takes quadratic time.
 */
const wordOrIdentifier = /[\p{L}\p{N}]+(?:[-_.:/@#][\p{L}\p{N}]+)*/gu
/**
 * Matches identifiers such as `order-42`, `config.ts` or `ada@example.com`, which are indexed both whole and by their
 * components.
 */
const isIdentifier = /[-_.:/@#]/
const isAscii = /^[\0-\x7f]*$/
const sibilantPlural = /(?:ss|x|z|ch|sh)es$/
const plural = /[^su]s$/
const doubledConsonant = /([bdgmnprt])\1$/

/**
 * English words that occur in any question. Dropping them from queries raises recall; see
 * decisions/queries.md#memory-search.
 */
export const stopWords: ReadonlySet<string> = new Set(
  `a an and are as at be been but by did do does for from had has have he her him his how i in is it its me my of on or our she so that the their them they this
  to was we were what when where which who whom whose why will with would you your`.split(/\s+/),
)

/**
 * Splits a text into lower-case words without accents. Scripts that do not separate words with spaces are split into
 * character bigrams.
 */
export function tokenize(text: string): string[] {
  const lower = text.slice(0, maxTextCharacters).toLowerCase()
  const plain = isAscii.test(lower) ? lower : withoutAccents(lower)
  const words = isAscii.test(plain)
    ? (plain.match(asciiWord) ?? [])
    : (plain.match(wordPattern) ?? []).flatMap((word) => (isSpaceless.test(word) ? bigrams(Array.from(word)) : word))
  const identifiers = (plain.match(wordOrIdentifier) ?? []).filter((word) => isIdentifier.test(word))
  return [...words, ...identifiers].map((word) => word.slice(0, maxWordCharacters))
}

function withoutAccents(text: string): string {
  return normalizeText(normalizeText(text, 'NFKD').replaceAll(/\p{M}+/gu, ''), 'NFC')
}

function bigrams(characters: readonly string[]): string[] {
  if (characters.length < 2) return [...characters]
  return characters.slice(1).map((character, at) => `${characters[at]}${character}`)
}

/** Strips the most common English suffixes, so that `painted`, `painting` and `paints` share a stem. */
export function stemOf(word: string): string {
  if (word.length < 4 || isIdentifier.test(word)) return word
  const singularForm = singular(word)
  if (singularForm.length < 5) return singularForm
  const base = singularForm.endsWith('ing')
    ? singularForm.slice(0, -3)
    : singularForm.endsWith('ed')
      ? singularForm.slice(0, -2)
      : singularForm
  if (base !== singularForm) return doubledConsonant.test(base) ? base.slice(0, -1) : base
  return singularForm.endsWith('e') ? singularForm.slice(0, -1) : singularForm
}

function singular(word: string): string {
  if (word.endsWith('ies') && word.length > 4) return `${word.slice(0, -3)}y`
  if (sibilantPlural.test(word)) return word.slice(0, -2)
  return plural.test(word) ? word.slice(0, -1) : word
}

type Postings = number[]

/** One term of a query: its postings lists and its weight. */
interface Term {
  readonly lists: readonly Postings[]
  readonly weight: number
}

export class WordIndex {
  readonly #postings = new Map<string, Postings>()
  /** For each stem, the postings lists of its inflected forms (the words that differ from the stem itself). */
  readonly #forms = new Map<string, Postings[]>()
  /**
   * All words, each preceded by a newline. A substring search in one long string is much faster than in many short
   * ones.
   */
  #vocabulary = ''
  /**
   * Indexed by text number: the text's word count plus one. The value 0 means that the text does not exist or was
   * removed.
   */
  readonly #lengths: number[] = []
  /**
   * A reusable buffer for the scores of one search, indexed by text number. The scores are fixed-point integers,
   * because a floating-point sum depends on the order of its terms, and that order differs between nodes.
   */
  #scores = new Int32Array(1024)
  #count = 0
  #words = 0

  /** The number of texts. */
  get count(): number {
    return this.#count
  }

  /** Indexes a text under the numeric id `at`. Returns the approximate number of bytes that this adds to the index. */
  add(at: number, text: string): number {
    const words = tokenize(text).slice(0, maxTextWords)
    const counts = new Map<string, number>()
    for (const word of words) counts.set(word, (counts.get(word) ?? 0) + 1)
    let bytes = textBytes
    for (const [word, count] of counts) {
      const posting = (at << countBits) | Math.min(count, maxTermFrequency)
      const list = this.#postings.get(word)
      if (list === undefined) this.#addWord(word, posting)
      else list.push(posting)
      bytes += list === undefined ? wordBytes : postingBytes
    }
    while (this.#lengths.length < at) this.#lengths.push(0)
    this.#lengths[at] = words.length + 1
    this.#count++
    this.#words += words.length
    return bytes
  }

  #addWord(word: string, first: number): void {
    // Create the list from an array literal, which allocates no spare capacity. This saves memory, because most words
    // occur in only one text.
    const list: Postings = [first]
    this.#postings.set(word, list)
    this.#vocabulary += `\n${word}`
    const stem = stemOf(word)
    if (stem === word) return
    const forms = this.#forms.get(stem)
    if (forms === undefined) this.#forms.set(stem, [list])
    else forms.push(list)
  }

  remove(at: number): void {
    const length = this.#lengths[at] ?? 0
    if (length === 0) return
    this.#lengths[at] = 0
    this.#count--
    this.#words -= length - 1
  }

  /**
   * Returns the score of each text by its number, valid until the next search. Texts that `filter` excludes have no
   * influence: word rarity and average length are computed over the included texts alone. A score therefore reveals
   * nothing about texts that the caller may not read.
   */
  scores(query: string, filter?: TextFilter): Float64Array {
    const lengths = this.#lengths
    const total = lengths.length
    if (this.#scores.length < total) this.#scores = new Int32Array(total * 2)
    const scores = this.#scores.fill(0, 0, total)
    const isLive: TextFilter = (at) => lengths[at] !== 0 && (filter === undefined || filter(at))
    let [count, words] = [this.#count, this.#words]
    if (filter !== undefined) {
      count = words = 0
      for (let at = 0; at < total; at++) {
        if (!isLive(at)) continue
        count++
        words += lengths[at]! - 1
      }
    }
    const mean = Math.max(1, words / Math.max(1, count))
    const norms = Float64Array.from(
      { length: maxTextWords + 2 },
      (_, length) => bm25K1 * (1 - bm25B + (bm25B * (length - 1)) / mean),
    )
    for (const { lists, weight } of this.#termsOf(query, count, isLive)) {
      for (const list of lists) {
        for (const posting of list) {
          const at = posting >>> countBits
          const times = posting & maxTermFrequency
          scores[at]! += (weight * times) / (times + norms[lengths[at]!]!)
        }
      }
    }
    const result = new Float64Array(total)
    for (let at = 0; at < total; at++) if (scores[at] !== 0 && isLive(at)) result[at] = scores[at]! / scoreScale
    return result
  }

  /** Returns the numbers of the texts that contain all of these words. The result may include removed texts. */
  containingAll(words: readonly string[]): readonly number[] {
    // For each text, how many of the words it has, up to the first that it lacks.
    const matched = new Uint16Array(this.#lengths.length)
    const found: number[] = []
    for (const [index, word] of words.entries()) {
      for (const list of this.#listsOf(word)) {
        for (const posting of list) {
          const at = posting >>> countBits
          if (matched[at] === index && ++matched[at] === words.length) found.push(at)
        }
      }
    }
    return found
  }

  #termsOf(query: string, count: number, isLive: TextFilter): Term[] {
    const all = [...new Set(tokenize(query).slice(0, maxQueryWords))]
    const isShort =
      (query.slice(0, maxTextCharacters).match(/\S+/g) ?? []).length <= shortQueryWords &&
      all.length <= 2 * shortQueryWords
    const distinctive = all.filter((word) => !stopWords.has(word))
    const read = new Set<Postings>()
    return (distinctive.length === 0 ? all : distinctive).flatMap((word) => {
      const lists = this.#listsOf(word).filter((list) => !read.has(list))
      for (const list of lists) read.add(list)
      const frequency = documentFrequency(lists, isLive)
      const term = { lists, weight: weightOf(frequency, count) }
      if (!isShort || (word.length < minSubstringLength && all.length > 1)) return [term]
      const longer = this.#substringMatches(word, isLive).filter((list) => !read.has(list))
      // Add a term for each longer word that contains the query word. BM25 gives rare words more weight, so count each
      // longer word as at least as frequent as the query word. Otherwise a rare longer word could outrank an exact
      // match.
      const parts = longer.map((list) => ({
        lists: [list],
        weight: substringWeight * weightOf(Math.max(frequency, documentFrequency([list], isLive)), count),
      }))
      return [term, ...parts]
    })
  }

  /** Returns the postings lists of all words with the same stem. */
  #listsOf(word: string): Postings[] {
    const stem = stemOf(word)
    const own = this.#postings.get(stem)
    return own === undefined ? (this.#forms.get(stem) ?? []) : [own, ...(this.#forms.get(stem) ?? [])]
  }

  /**
   * Returns the postings lists of up to `maxSubstringMatches` words that contain `part`. Words that occur only in
   * removed or filtered-out texts are skipped, and do not count toward that limit.
   */
  #substringMatches(part: string, isLive: TextFilter): Postings[] {
    const vocabulary = this.#vocabulary
    const matches: Postings[] = []
    for (let at = vocabulary.indexOf(part); at >= 0 && matches.length < maxSubstringMatches;) {
      const end = vocabulary.indexOf('\n', at)
      const list = this.#postings.get(
        vocabulary.slice(vocabulary.lastIndexOf('\n', at) + 1, end < 0 ? undefined : end),
      )!
      if (list.some((posting) => isLive(posting >>> countBits))) matches.push(list)
      at = end < 0 ? end : vocabulary.indexOf(part, end)
    }
    return matches
  }
}

/**
 * Returns the BM25 weight (scaled IDF) of a word that occurs in `frequency` of `count` texts. Rarer words weigh more.
 */
function weightOf(frequency: number, count: number): number {
  return scoreScale * (bm25K1 + 1) * Math.log(1 + Math.max(0, count - frequency + 0.5) / (frequency + 0.5))
}

/**
 * Counts the postings in these lists that belong to texts for which `isLive` is true. Removed texts must not count, so
 * that nodes with the same current texts rank them identically.
 */
function documentFrequency(lists: readonly Postings[], isLive: TextFilter): number {
  let frequency = 0
  for (const list of lists) for (const posting of list) if (isLive(posting >>> countBits)) frequency++
  return frequency
}
