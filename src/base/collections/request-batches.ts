/** Splits a large set of changes into request-sized batches. */

/** Limits per request. Even at three bytes per character, a request stays below `limits.deltaBytes`. */
const maxChangesPerRequest = 500
const maxCharactersPerRequest = 250_000

export function splitIntoRequests<T>(changes: Iterable<T>): T[][] {
  const groups: T[][] = []
  let characters = Infinity
  for (const change of changes) {
    const length = JSON.stringify(change).length
    characters += length
    if (characters > maxCharactersPerRequest || groups.at(-1)?.length === maxChangesPerRequest) {
      groups.push([])
      characters = length
    }
    groups.at(-1)?.push(change)
  }
  return groups
}
