/** Substring search over the keys and values of all spaces, and over the other copies that a purge would erase. */
import { reservedPrefix, taskPrefix } from '../../base/reserved-keys.ts'
import { jsonOf } from '../../base/encoding/json.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { hasPermission, hasPermissionInSpace, isSpaceVisible, type Caller } from '../auth/authorize.ts'
import { isTooLargeToRead } from '../../node/api/large-entry-pages.ts'
import type { Service } from '../service.ts'
import { notHeldField, spacesNotHeld } from './spaces-not-held.ts'
import { findHiddenCopies, findInLargeEntry, type TextSearch } from './hidden-copies.ts'
import { boolean, listOf, object, oneOf, string, type ValueOf } from '../../base/schema.ts'

const matches = listOf(
  object({
    space: string,
    key: string,
    'excerpt?': { ...string, description: 'The match in the value, with context.' },
    'foundIn?': oneOf(
      ['history', 'conflict'],
      'Set if the match is not in the value that a read shows. A purge of the key erases it all the same.',
    ),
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

async function* entriesAndRecords<T>(
  space: SpaceHandle,
  read: (entry: StoredEntry) => T,
  caller: Caller,
): AsyncGenerator<T, void, void> {
  const readsDoc = (entry: StoredEntry): boolean =>
    hasPermission(caller, 'read', space.name, entry.key) && !isTooLargeToRead(entry)
  const options = { isKept: isTooLargeToRead, readsDoc }
  for (const prefix of ['', reservedPrefix]) yield* space.scan(prefix, '', read, caller.id, options)
}

export async function find(
  service: Service,
  caller: Caller,
  { text, limit = 20, history = true }: { readonly text: string; readonly limit?: number; readonly history?: boolean },
  signal?: AbortSignal,
): Promise<FindResponse> {
  const { node } = service
  node.firstCatchUp.checkDiscovered()
  const needle = text.toLowerCase()
  const [byKey, byValue]: [FoundEntry[], FoundEntry[]] = [[], []]
  const endMs = performance.now() + timeoutMs
  let isComplete = true
  const search: TextSearch = {
    excerptOf: (value) => excerptOf(value, needle),
    hasTime() {
      const hasTime = performance.now() < endMs && byKey.length < maxKeyMatches && signal?.aborted !== true
      isComplete &&= hasTime
      return hasTime
    },
    skipped: () => void (isComplete = false),
  }
  const hasRoom = (): boolean => byValue.length <= 2 * limit
  // Values are searched as JSON, in which a quotation mark or a backslash is escaped.
  const escapedNeedle = JSON.stringify(needle).slice(1, -1)
  const spaces = node.replica.spaces.filter(({ name }) => isSpaceVisible(caller, name))
  for (const { name: space, deleted } of spaces) {
    if (deleted || !search.hasTime()) continue
    const read = (entry: StoredEntry): FoundEntry | { readonly large: StoredEntry } | undefined => {
      const { key } = entry
      if (!hasPermission(caller, 'read', space, key)) return undefined
      if (key.toLowerCase().includes(needle)) return { space, key }
      if (!hasRoom()) return undefined
      if (isTooLargeToRead(entry)) return { large: entry }
      const value = JSON.stringify(jsonOf(readEntry(entry, { isListed: true })?.value)) ?? ''
      const excerpt =
        excerptOf(value, needle) ?? (escapedNeedle === needle ? undefined : excerptOf(value, escapedNeedle))
      return excerpt === undefined ? undefined : { space, key, excerpt }
    }
    for await (const match of entriesAndRecords(service.requireSpace(space, { local: true }), read, caller)) {
      if (match !== undefined && 'large' in match) {
        const excerpt = await findInLargeEntry(node, caller, match.large, search)
        if (excerpt !== undefined) byValue.push({ space, key: match.large.key, excerpt })
      } else if (match !== undefined) (match.excerpt === undefined ? byKey : byValue).push(match)
      if (!search.hasTime()) break
    }
  }
  for (const space of spaces) {
    const { name } = space
    if (!history || space.deleted || !hasPermissionInSpace(caller, 'admin', name)) continue
    if (!hasRoom() || !search.hasTime()) break
    const shown = new Set([...byKey, ...byValue].flatMap((match) => (match.space === name ? [match.key] : [])))
    for (const copy of await findHiddenCopies(node, caller, space, search, shown))
      byValue.push({ space: name, ...copy })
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

/** `needle` must be in lower case. */
function excerptOf(text: string, needle: string): string | undefined {
  const at = text.toLowerCase().indexOf(needle)
  if (at < 0) return undefined
  return text.slice(Math.max(0, at - contextChars), at + needle.length + contextChars).toWellFormed()
}
