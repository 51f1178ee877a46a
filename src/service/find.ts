/** Substring search over the keys and values of all spaces. */
import { jsonOf } from '../base/json.ts'
import { readEntry } from '../node/api/entry-read.ts'
import type { StoredEntry } from '../replica/entry.ts'
import { taskPrefix } from '../tasks/task.ts'
import { hasPermission, isSpaceVisible, type Caller } from './access-rights.ts'
import { isTooLargeToRead } from './parts.ts'
import type { Service } from './service.ts'
import type { findings } from './operations/entries.ts'
import type { ValueOf } from '../base/schema.ts'

export type FindResponse = ValueOf<typeof findings>
export type FoundEntry = FindResponse['entries'][number]

/**
 * Time limit of a search, during which it yields to other requests. Untuned: a user will wait this long, and otherwise
 * refines the query.
 */
const timeoutMs = 5_000
/** Characters of context on each side of a match in a value. */
const contextChars = 60
/** The search stops at this many key matches, which are too many to rank. */
const maxKeyMatches = 1_000

export async function find(
  service: Service,
  caller: Caller,
  { text, limit = 20 }: { readonly text: string; readonly limit?: number },
  signal?: AbortSignal,
): Promise<FindResponse> {
  const needle = text.toLowerCase()
  const [byKey, byValue]: [FoundEntry[], FoundEntry[]] = [[], []]
  const endMs = performance.now() + timeoutMs
  let isWhole = true
  for (const { name: space } of service.node.replica.spaces) {
    if (!isSpaceVisible(caller, space)) continue
    const read = (entry: StoredEntry): FoundEntry | undefined => {
      const { key } = entry
      if (!hasPermission(caller, 'read', space, key)) return undefined
      if (key.toLowerCase().includes(needle)) return { space, key }
      if (byValue.length >= 2 * limit || isTooLargeToRead(entry)) return undefined
      const value = JSON.stringify(jsonOf(readEntry(entry, { isListed: true })?.value)) ?? ''
      const at = value.toLowerCase().indexOf(needle)
      return at < 0
        ? undefined
        : { space, key, says: value.slice(Math.max(0, at - contextChars), at + text.length + contextChars) }
    }
    for await (const match of service.known(space).scan('', '', read, caller.id)) {
      if (match !== undefined) (match.says === undefined ? byKey : byValue).push(match)
      isWhole = performance.now() < endMs && byKey.length < maxKeyMatches && signal?.aborted !== true
      if (!isWhole) break
    }
    if (!isWhole) break
  }
  // Rank exact matches first, then prefix and suffix matches.
  const rank = ({ key }: FoundEntry): number => {
    const name = key.toLowerCase()
    return name === needle ? 0 : name.startsWith(needle) || name.endsWith(needle) ? 1 : 2
  }
  const all = [...byKey.toSorted((a, b) => rank(a) - rank(b)), ...byValue]
  const tasks = all.filter(({ key }) => key.startsWith(taskPrefix))
  const entries = all.filter(({ key }) => !key.startsWith(taskPrefix))
  return {
    entries: entries.slice(0, limit),
    tasks: tasks.slice(0, limit),
    isWhole: isWhole && Math.max(entries.length, tasks.length) <= limit,
  }
}
