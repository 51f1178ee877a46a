/**
 * Reorders near-duplicate memories about one subject, such as `lives in Lima` and `lives in Oslo`, so that the newest
 * comes first.
 */
import { memoryText, type Memory } from './memory-type-and-subjects.ts'
import { tokenize } from './bm25.ts'

/**
 * Two memories count as near-duplicates if the Jaccard similarity of their word sets is at least this. Measured: this
 * threshold matches 65 of 75 contradictory pairs, and 6 of 600 other pairs.
 */
const minSimilarity = 0.4
/** Every pair is compared, so later results and longer texts keep their positions. */
const maxCompared = 100
const maxCharacters = 2_000

interface DatedMemory extends Pick<Memory, 'about' | 'key' | 'value'> {
  readonly at: number
}

/**
 * Reorders search results so that, of two near-duplicates about the same subject, the newer comes first.
 * Near-duplicates only swap places with each other, so all other memories keep their positions.
 */
export function newestFirst<T extends DatedMemory>(memories: readonly T[]): T[] {
  const rows = memories.slice(0, maxCompared).map((memory) => {
    const text = memoryText(memory)
    return { memory, words: new Set(text.length > maxCharacters ? [] : tokenize(text)) }
  })
  for (let position = 0; position < rows.length; position++) {
    for (let next = position + 1; next < rows.length; next++) {
      const [higher, lower] = [rows[position]!, rows[next]!]
      if (lower.memory.at <= higher.memory.at || lower.memory.about !== higher.memory.about) continue
      if (jaccardSimilarity(higher.words, lower.words) >= minSimilarity) [rows[position], rows[next]] = [lower, higher]
    }
  }
  return [...rows.map(({ memory }) => memory), ...memories.slice(maxCompared)]
}

function jaccardSimilarity(a: ReadonlySet<string>, b: ReadonlySet<string>): number {
  let both = 0
  for (const word of a) if (b.has(word)) both++
  return both / Math.max(1, a.size + b.size - both)
}
