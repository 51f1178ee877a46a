/** Splits a large set of changes into request-sized batches. */

/** Limits per request. Even at three bytes per character, a request stays below `limits.deltaBytes`. */
const maxChangesPerRequest = 500
const maxCharactersPerRequest = 250_000

/** Reads the changes only as the batches are consumed, so that a long list is not processed in one step. */
export function* splitIntoRequests<T>(changes: Iterable<T>): Generator<T[]> {
  let group: T[] = []
  let characters = 0
  for (const change of changes) {
    const length = JSON.stringify(change).length
    if (group.length > 0 && (characters + length > maxCharactersPerRequest || group.length === maxChangesPerRequest)) {
      yield group
      group = []
      characters = 0
    }
    group.push(change)
    characters += length
  }
  if (group.length > 0) yield group
}
