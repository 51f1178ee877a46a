/** Top-k selection over an array of scores. */

/**
 * Reports whether the text with the numeric id `at` ranks before the text `other` when their scores are equal. Breaking
 * ties this way makes identical replicas return identical results.
 */
export type TieBreaker = (at: number, other: number) => boolean

/** Reports whether a text, identified by its number, is included in a search. */
export type TextFilter = (at: number) => boolean

export type RankedText = readonly [at: number, score: number]

/**
 * Returns the `count` texts with the highest positive scores, best first, without a full sort. Only the first `total`
 * elements of `scores` are considered.
 */
export function topScores(
  total: number,
  scores: ArrayLike<number>,
  count: number,
  filter: TextFilter,
  isBetter: TieBreaker,
): RankedText[] {
  const best: RankedText[] = []
  let minScore = 0
  for (let at = 0; at < total; at++) {
    const score = scores[at]!
    if (score <= 0 || score < minScore || !filter(at)) continue
    let position = best.length
    while (position > 0 && isBefore(at, score, best[position - 1]!, isBetter)) position--
    if (position === count) continue
    best.splice(position, 0, [at, score])
    if (best.length > count) best.pop()
    if (best.length === count) minScore = best[count - 1]![1]
  }
  return best
}

function isBefore(at: number, score: number, [other, otherScore]: RankedText, isBetter: TieBreaker): boolean {
  return score === otherScore ? isBetter(at, other) : score > otherScore
}
