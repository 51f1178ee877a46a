/**
 * Nearest-neighbour search over embeddings quantized to one byte per dimension. The Hamming distance of the sign bits
 * selects candidates, and cosine similarity on the bytes ranks them. The search is a linear scan, so there is no index
 * to build and a new text is searchable immediately.
 */
import type { RankedText, TextFilter } from './top-k.ts'

/**
 * How many candidates the Hamming-distance pass selects per requested result. Measured: with this factor, 99 % of the
 * results equal those of an exhaustive comparison.
 */
const candidatesPerResult = 8
const minCandidates = 400
/**
 * Lower bound for the estimated variance of the Hamming distances, per embedding dimension. Scores are measured in
 * standard deviations, so a few texts that happen to be close together would otherwise get inflated scores. Real models
 * yield two to four times this variance.
 */
const minVariance = 1 / 9
/** Sentinel distance for texts that are excluded from the search. */
const excludedDistance = 65_535

export class VectorIndex {
  readonly dimensions: number
  readonly #signWords: number
  #bytes: Int8Array
  #signs: Int32Array
  /**
   * For each text, 1 divided by the length of its embedding vector. Multiplying by this factor normalizes the vector,
   * because only directions are compared. 0 if the text has no embedding.
   */
  #scales: Float32Array
  /** Texts with this number or higher have no embedding. */
  #end = 0

  constructor(dimensions: number) {
    this.dimensions = dimensions
    this.#signWords = Math.ceil(dimensions / 32)
    this.#bytes = new Int8Array(0)
    this.#signs = new Int32Array(0)
    this.#scales = new Float32Array(0)
  }

  /**
   * Stores the embedding of the text with the numeric id `at`. An embedding with the wrong number of dimensions is
   * ignored.
   */
  set(at: number, vector: Int8Array): void {
    if (vector.length !== this.dimensions) return
    if (at >= this.#scales.length) this.#resize(Math.max(1024, Math.ceil((at + 1) * 1.25)))
    this.#bytes.set(vector, at * this.dimensions)
    this.#signs.set(signsOf(vector), at * this.#signWords)
    this.#scales[at] = 1 / Math.sqrt(vector.reduce((sum, component) => sum + component * component, 1e-9))
    this.#end = Math.max(this.#end, at + 1)
  }

  #resize(capacity: number): void {
    const [bytes, signs, scales] = [this.#bytes, this.#signs, this.#scales]
    this.#bytes = new Int8Array(capacity * this.dimensions)
    this.#bytes.set(bytes.subarray(0, this.#end * this.dimensions))
    this.#signs = new Int32Array(capacity * this.#signWords)
    this.#signs.set(signs.subarray(0, this.#end * this.#signWords))
    this.#scales = new Float32Array(capacity)
    this.#scales.set(scales.subarray(0, this.#end))
  }

  remove(at: number): void {
    if (at < this.#end) this.#scales[at] = 0
  }

  /**
   * Scores the texts nearest to the query, and also the texts in `others`, by their similarity to the query.
   *
   * The score measures how unlikely so close a match is by chance. It is z²/2, where z is the number of standard
   * deviations by which the text is nearer to the query than the average text that passes `filter`. Under a normal
   * distribution, z²/2 approximates the negative logarithm of that probability. BM25 sums the same kind of quantity for
   * words, so the two scores can be added.
   *
   * A text in `others` may have no embedding, for example a line of a file or a new text. Such a text gets the score of
   * the last of the `count` nearest texts, so that its keyword score decides its rank.
   */
  near(query: Int8Array, count: number, filter: TextFilter, others: readonly number[]): readonly RankedText[] {
    if (query.length !== this.dimensions) return []
    const { near, mean, deviation } = this.#nearest(
      signsOf(query),
      Math.max(minCandidates, count * candidatesPerResult),
      filter,
    )
    const length = Math.sqrt(query.reduce((sum, component) => sum + component * component, 1e-9))
    const scoreOf = (at: number): number => {
      // Convert the angle between the text and the query to the Hamming distance expected between their sign bits,
      // which is the unit of `mean` and `deviation`.
      const distance = (Math.acos(Math.max(-1, Math.min(1, this.#dot(query, at) / length))) / Math.PI) * this.dimensions
      const nearer = (mean - distance) / deviation
      return nearer > 0 ? nearer ** 2 / 2 : nearer
    }
    const ranked = near.map((at): RankedText => [at, scoreOf(at)])
    const candidates = new Set(near)
    const last = ranked.map(([, score]) => score).sort((a, b) => b - a)[Math.min(count, ranked.length) - 1] ?? 0
    for (const at of others) {
      if (candidates.has(at)) continue
      ranked.push([at, at < this.#end && this.#scales[at] !== 0 ? scoreOf(at) : last])
    }
    return ranked
  }

  #dot(query: Int8Array, at: number): number {
    const bytes = this.#bytes
    const from = at * this.dimensions
    let sum = 0
    for (let next = 0; next < query.length; next++) sum += query[next]! * bytes[from + next]!
    return sum * this.#scales[at]!
  }

  /**
   * Selects candidates by Hamming distance. Distances are small integers, so a histogram yields the threshold without
   * sorting.
   */
  #nearest(query: Int32Array, count: number, filter: TextFilter): Candidates {
    const [signs, words, scales] = [this.#signs, this.#signWords, this.#scales]
    const distances = new Uint16Array(this.#end)
    const histogram = new Uint32Array(words * 32 + 1)
    for (let at = 0, from = 0; at < this.#end; at++, from += words) {
      if (scales[at] === 0 || !filter(at)) {
        distances[at] = excludedDistance
        continue
      }
      let distance = 0
      for (let next = 0; next < words; next++) distance += popcount(query[next]! ^ signs[from + next]!)
      distances[at] = distance
      histogram[distance]!++
    }
    let limit = 0
    let within = histogram[0]!
    while (within < count && limit < histogram.length - 1) within += histogram[++limit]!
    const near: number[] = []
    for (let at = 0; at < this.#end; at++) if (distances[at]! <= limit) near.push(at)
    return { near, ...spreadOf(histogram, this.dimensions) }
  }
}

interface Candidates {
  readonly near: readonly number[]
  /** Mean distance over all texts that pass the filter. */
  readonly mean: number
  readonly deviation: number
}

/**
 * Computes the mean and standard deviation of the distances. The sums are integers, so nodes with the same texts get
 * the same result.
 */
function spreadOf(histogram: Uint32Array, dimensions: number): Pick<Candidates, 'mean' | 'deviation'> {
  let [count, sum, squares] = [0, 0, 0]
  for (const [distance, texts] of histogram.entries()) {
    count += texts
    sum += texts * distance
    squares += texts * distance ** 2
  }
  const mean = sum / Math.max(1, count)
  const variance = squares / Math.max(1, count) - mean ** 2
  // The Hamming distance of the sign bits only approximates the angle between two vectors, and the approximation error
  // inflates the measured variance. `chance` estimates that part of the variance, so that it can be subtracted.
  const chance = mean * (1 - mean / dimensions)
  return { mean, deviation: Math.sqrt(Math.max(dimensions * minVariance, variance - chance)) }
}

/** The number of bits that are set (Hacker's Delight, 5-1). */
function popcount(word: number): number {
  const pairs = word - ((word >>> 1) & 0x55555555)
  const fours = (pairs & 0x33333333) + ((pairs >>> 2) & 0x33333333)
  return Math.imul((fours + (fours >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24
}

function signsOf(vector: Int8Array): Int32Array {
  const signs = new Int32Array(Math.ceil(vector.length / 32))
  for (let at = 0; at < vector.length; at++) if (vector[at]! >= 0) signs[at >> 5]! |= 1 << (at & 31)
  return signs
}

/**
 * Quantizes a vector to one byte per dimension, scaling the largest magnitude to 127. Only directions are compared, so
 * the scale is discarded.
 */
export function quantize(vector: ArrayLike<number>): Int8Array {
  let largest = 1e-9
  for (let at = 0; at < vector.length; at++) largest = Math.max(largest, Math.abs(vector[at]!))
  return Int8Array.from({ length: vector.length }, (_, at) => Math.round((vector[at]! / largest) * 127))
}

export function cosineSimilarity(a: Int8Array, b: Int8Array): number {
  const dot = (x: Int8Array, y: Int8Array): number => x.reduce((sum, component, at) => sum + component * y[at]!, 0)
  return dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b))
}

/** Returns the mean direction of the vectors. */
export function meanDirection(vectors: readonly Int8Array[]): Int8Array {
  return quantize(Array.from(vectors[0] ?? [], (_, at) => vectors.reduce((sum, vector) => sum + vector[at]!, 0)))
}
