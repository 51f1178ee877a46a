/** Suggestions for misspelt words: "Did you mean …?" */

/** Longer words get no suggestion: they are unlikely to be typos, and edit distance takes quadratic time. */
const maxWordLength = 64
/** A replicated schema can have any number of fields. */
const maxSuggestedFields = 100

/**
 * Returns the candidate with the smallest edit distance, or undefined if more than a third of the characters differ
 * (one edit is always allowed).
 */
export function nearest(word: string, candidates: Iterable<string>): string | undefined {
  if (word.length > maxWordLength) return undefined
  let best: string | undefined
  let bestDistance = Math.max(1, Math.floor(word.length / 3)) + 1
  for (const candidate of candidates) {
    const distance =
      candidate.startsWith(word) && word.length > 1 ? 1 : editDistance(word.toLowerCase(), candidate.toLowerCase())
    if (distance < bestDistance) [best, bestDistance] = [candidate, distance]
  }
  return best
}

/** Returns ` Did you mean X?`, or an empty string. */
export function didYouMean(word: string, candidates: Iterable<string>, prefix: string = ''): string {
  const suggestion = nearest(word, candidates)
  return suggestion === undefined ? '' : ` Did you mean ${prefix}${suggestion}?`
}

/** Returns a sentence, with a leading space, that suggests the nearest field or else lists them. Empty if there are none. */
export function suggestField(name: string, fields: readonly string[]): string {
  const listed = [...new Set(fields)].slice(0, maxSuggestedFields)
  return didYouMean(name, listed) || (listed.length === 0 ? '' : ` Known: ${listed.join(', ')}`)
}

/**
 * Returns the restricted Damerau-Levenshtein distance (Damerau 1964): insertions, deletions, substitutions and adjacent
 * transpositions.
 */
function editDistance(a: string, b: string): number {
  let before: number[] = []
  let row = Array.from({ length: b.length + 1 }, (_, at) => at)
  for (let i = 1; i <= a.length; i++) {
    const next = [i]
    for (let j = 1; j <= b.length; j++) {
      const same = a[i - 1] === b[j - 1]
      let cost = Math.min((row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1, (row[j - 1] ?? 0) + (same ? 0 : 1))
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1])
        cost = Math.min(cost, (before[j - 2] ?? 0) + 1)
      next.push(cost)
    }
    before = row
    row = next
  }
  return row[b.length] ?? 0
}
