/** Substring search over the keys and values of all spaces. */
import { taskPrefix } from '../../base/reserved-keys.ts'
import { jsonOf } from '../../base/encoding/json.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { hasPermission, isSpaceVisible, type Caller } from '../auth/authorize.ts'
import { isTooLargeToRead } from '../../node/api/large-entry-pages.ts'
import type { Service } from '../service.ts'
import { notHeldField, spacesNotHeld } from './spaces-not-held.ts'
import { boolean, listOf, object, string, type ValueOf } from '../../base/schema.ts'

const matches = listOf(
  object({
    space: string,
    key: string,
    'excerpt?': { ...string, description: 'The match in the value, with context.' },
  }),
)

export const findings = object({
  entries: matches,
  tasks: matches,
  isComplete: { ...boolean, description: 'False if there may be more matches.' },
  'notHeld?': spacesNotHeld,
})

export type FindResponse = ValueOf<typeof findings>
export type FoundEntry = FindResponse['entries'][number]

/**
 * Time limit of a search, which yields to other requests while it runs. A user will wait about this long before
 * refining the query.
 */
const timeoutMs = 5_000
/** Characters of context on each side of a match in a value. */
const contextChars = 60
/** The search stops at this many key matches, which are too many to rank. */
const maxKeyMatches = 1_000

async function* entriesAndTasks<T>(
  space: SpaceHandle,
  read: (entry: StoredEntry) => T,
  caller: Caller,
): AsyncGenerator<T, void, void> {
  for (const prefix of ['', taskPrefix]) yield* space.scan(prefix, '', read, caller.id)
}

export async function find(
  service: Service,
  caller: Caller,
  { text, limit = 20 }: { readonly text: string; readonly limit?: number },
  signal?: AbortSignal,
): Promise<FindResponse> {
  service.node.firstCatchUp.checkDiscovered()
  const needle = text.toLowerCase()
  const [byKey, byValue]: [FoundEntry[], FoundEntry[]] = [[], []]
  const endMs = performance.now() + timeoutMs
  let isComplete = true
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
        : { space, key, excerpt: value.slice(Math.max(0, at - contextChars), at + text.length + contextChars) }
    }
    for await (const match of entriesAndTasks(service.requireSpace(space, { local: true }), read, caller)) {
      if (match !== undefined) (match.excerpt === undefined ? byKey : byValue).push(match)
      isComplete = performance.now() < endMs && byKey.length < maxKeyMatches && signal?.aborted !== true
      if (!isComplete) break
    }
    if (!isComplete) break
  }
  // Rank exact matches first, then prefix and suffix matches.
  const rank = ({ key }: FoundEntry): number => {
    const name = key.toLowerCase()
    return name === needle ? 0 : name.startsWith(needle) || name.endsWith(needle) ? 1 : 2
  }
  const all = [...byKey.toSorted((a, b) => rank(a) - rank(b)), ...byValue]
  const tasks = all.filter(({ key }) => key.startsWith(taskPrefix))
  const entries = all.filter(({ key }) => !key.startsWith(taskPrefix))
  const omitted = notHeldField(service, caller)
  return {
    entries: entries.slice(0, limit),
    tasks: tasks.slice(0, limit),
    isComplete: isComplete && omitted.notHeld === undefined && Math.max(entries.length, tasks.length) <= limit,
    ...omitted,
  }
}
