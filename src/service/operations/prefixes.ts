/** Lists the key prefixes below a prefix, like directories. The work is bounded regardless of the number of entries. */
import { limits } from '../../base/limits.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { encodeCursor, decodeCursor } from '../../base/encoding/json.ts'
import { boolean, integer, listOf, object, string, type ValueOf } from '../../base/schema.ts'
import type { Paging } from '../common-parameters.ts'

export const prefixPage = object({
  prefixes: listOf(
    object({
      prefix: string,
      entries: integer,
      'hasMore?': { ...boolean, description: '`entries` is a lower bound.' },
    }),
  ),
  entries: {
    ...integer,
    description: 'The number of entries with no further delimiter in their key. Sum it over all pages.',
  },
  'cursor?': string,
})

interface PrefixQuery extends Paging {
  readonly prefix?: string
  readonly delimiter?: string
}

/**
 * A listing counts each prefix's entries up to at least this number, even if the page has already scanned
 * `limits.pageScanned` entries. Counting this many entries for a hundred prefixes takes about ten milliseconds.
 */
const minCounted = 100

/** Appended to a prefix, this sorts after every key with that prefix. */
export const maxKeySuffix: string = '\u{10ffff}'.repeat(limits.keyBytes / 4)

export async function listPrefixes(
  space: SpaceHandle,
  { prefix = '', delimiter = '/', limit = 100, cursor }: PrefixQuery,
): Promise<ValueOf<typeof prefixPage>> {
  const listing = ['k1', space.name, prefix, delimiter]
  let [after] = cursor === undefined ? [''] : (decodeCursor(cursor, listing, 'string') as [string])
  const children: string[] = []
  let [entries, scanned] = [0, 0]
  let next: 'jump' | 'end' | 'page' = 'jump'
  while (next === 'jump') {
    next = 'end'
    for await (const key of space.scan(prefix, after, (entry) => entry.key)) {
      if (children.length === limit || scanned === limits.pageScanned) {
        next = 'page'
        break
      }
      scanned++
      const end = key.indexOf(delimiter, prefix.length)
      if (end === -1) {
        entries++
        after = key
        continue
      }
      const child = key.slice(0, end + delimiter.length)
      children.push(child)
      // Skip all keys with this prefix.
      after = child + maxKeySuffix
      next = 'jump'
      break
    }
  }
  const prefixes: ValueOf<typeof prefixPage>['prefixes'][number][] = []
  for (const child of children) {
    // Divide the remaining scan budget among the remaining prefixes.
    const share = Math.floor((limits.pageScanned - scanned) / (children.length - prefixes.length))
    const max = Math.max(minCounted, share)
    let count = 0
    for await (const _entry of space.scan(child, '', () => true)) if (++count > max) break
    scanned += count
    prefixes.push({ prefix: child, entries: Math.min(count, max), ...(count > max && { hasMore: true }) })
  }
  return { prefixes, entries, ...(next === 'page' && { cursor: encodeCursor(listing, after) }) }
}
