/** A word-level diff of two passages, by longest common subsequence. */

/** Replaces the code units of the old passage from `from` up to `to` with `text`. */
export interface Hunk {
  readonly from: number
  readonly to: number
  readonly text: string
}

interface Token {
  readonly text: string
  readonly at: number
}

type Match = readonly [old: Token, fresh: Token]

/** Maximum size of the comparison table: two passages of 2,000 words, which take about 30 ms. */
const maxComparisons = 4_000_000
/** A newline counts as this many words, so that the diff prefers to keep the paragraphs. */
const newlineWeight = 3
/** In longer runs, equal word counts are a coincidence. */
const maxPairedWords = 8

/** Words, newlines and other single characters. Spaces are not tokens: unrelated sentences would match on them. */
const tokenPattern = /[\p{L}\p{N}\p{M}]+|[^ ]/gu

/** Returns the hunks that turn `before` into `after`, in order. Returns undefined if too long a part differs. */
export function diffWords(before: string, after: string): readonly Hunk[] | undefined {
  const matches = matchTokens(tokenize(before), tokenize(after))
  if (matches === undefined) return undefined
  const ends = [
    { text: '', at: before.length },
    { text: '', at: after.length },
  ] as const
  const hunks: Hunk[] = []
  let from = 0
  let start = 0
  for (const [old, fresh] of [...matches, ends]) {
    let to = old.at
    let stop = fresh.at
    for (; from < to && start < stop && before[from] === ' ' && after[start] === ' '; from++) start++
    for (; from < to && start < stop && before[to - 1] === ' ' && after[stop - 1] === ' '; to--) stop--
    if (from < to || start < stop) hunks.push(...pairWords(before.slice(from, to), after.slice(start, stop), from))
    from = old.at + old.text.length
    start = fresh.at + fresh.text.length
  }
  return hunks
}

/** Replaces word by word if both runs have equally many, so that each new word takes the place of an old one. */
function pairWords(before: string, after: string, offset: number): readonly Hunk[] {
  const [old, fresh] = [before.split(' '), after.split(' ')]
  const isParallel = old.length === fresh.length && old.length <= maxPairedWords
  if (!isParallel) return [{ from: offset, to: offset + before.length, text: after }]
  let from = offset
  return old.flatMap((word, at) => {
    const hunk = { from, to: from + word.length, text: fresh[at] as string }
    from = hunk.to + 1
    return word === hunk.text ? [] : [hunk]
  })
}

function tokenize(passage: string): readonly Token[] {
  return Array.from(passage.matchAll(tokenPattern), (match) => ({ text: match[0], at: match.index }))
}

/** Counts a punctuation mark or a newline as a word. */
export function countWords(passage: string): number {
  return tokenize(passage).length
}

/** Of long passages, compares only what lies between their equal beginnings and ends. */
function matchTokens(a: readonly Token[], b: readonly Token[]): readonly Match[] | undefined {
  if (a.length * b.length <= maxComparisons) return commonTokens(a, b)
  const shorter = Math.min(a.length, b.length)
  let head = 0
  while (head < shorter && a[head]?.text === b[head]?.text) head++
  let tail = 0
  while (head + tail < shorter && a.at(-1 - tail)?.text === b.at(-1 - tail)?.text) tail++
  const middle = commonTokens(a.slice(head, a.length - tail), b.slice(head, b.length - tail))
  if (middle === undefined) return undefined
  const run = (length: number, i: number, j: number): Match[] =>
    Array.from({ length }, (_, at) => [a[i + at] as Token, b[j + at] as Token])
  return [...run(head, 0, 0), ...middle, ...run(tail, a.length - tail, b.length - tail)]
}

function commonTokens(a: readonly Token[], b: readonly Token[]): readonly Match[] | undefined {
  if (a.length * b.length > maxComparisons) return undefined
  const width = b.length + 1
  // The weight of the best match between `a` from token `i` on, and `b` from token `j` on.
  const table = new Uint16Array((a.length + 1) * width)
  const best = (i: number, j: number): number => table[i * width + j] as number
  const matched = (i: number, j: number): number => {
    const { text } = a[i] as Token
    return text === (b[j] as Token).text ? best(i + 1, j + 1) + (text === '\n' ? newlineWeight : 1) : -1
  }
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--)
      table[i * width + j] = Math.max(matched(i, j), best(i + 1, j), best(i, j + 1))
  }
  const pairs: Match[] = []
  for (let i = 0, j = 0; i < a.length && j < b.length;) {
    if (matched(i, j) === best(i, j)) pairs.push([a[i++] as Token, b[j++] as Token])
    else if (best(i + 1, j) === best(i, j)) i++
    else j++
  }
  return pairs
}
