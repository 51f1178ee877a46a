/** The `reference` rule: an entry refers to another that does not exist. A field holds one id, or an array of them. */
import { limits } from '../../base/limits.ts'
import { string } from '../../base/schema.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Where } from '../../handles/where-filter.ts'
import type { IndexTerm } from '../../replica/indexes/secondary-index.ts'
import { isUserKey, valueExcerpt } from './finding.ts'
import { partsWithValue, type EntryFlaw } from './invariant-interface.ts'
import { defineRule, fieldName, recordFilter } from './rule-interface.ts'
import { Selection, type RuleRecord } from './rule-record.ts'

interface Settings {
  readonly field: string
  readonly to: string
  readonly where?: Where
}

export const reference = defineRule({
  name: 'reference',
  version: 2,
  description: 'an entry refers to another that does not exist',
  severity: 'high',
  advice: 'Restore the parent, move the child, or delete the child too.',
  settings: {
    field: fieldName,
    to: { ...string, description: 'The key prefix of the referenced entries.' },
    'where?': recordFilter,
  },
  firstSettings: ['field', 'to'],
  invariant: ({ prefix, settings }) => {
    const { field, to, where } = settings as unknown as Settings
    const selection = new Selection({ fields: [field], where, hasItems: true })
    // An overlong key is cut to one character more than the key limit, which bounds its size and still matches no
    // existing entry.
    const parentsOf = (ids: readonly Value[]): readonly string[] =>
      ids
        .slice(0, limits.referencedIds)
        .filter(isId)
        .map((id) => `${to}${id}`.slice(0, limits.keyBytes + 1).toWellFormed())
    const idsOf = (child: RuleRecord): readonly Value[] =>
      [child.field(field) ?? null].flat().filter((id) => id !== null)
    const read = (child: RuleRecord): readonly (IndexTerm | EntryFlaw)[] => {
      const ids = idsOf(child)
      const terms = Array.from(new Set(parentsOf(ids)), (parent) => ({ value: parent }))
      if (ids.length > limits.referencedIds)
        return [...terms, selection.flaw(child, field, `have at most ${limits.referencedIds} ids`, ids.length)]
      return ids.every(isId)
        ? terms
        : [...terms, selection.flaw(child, field, 'be a text, a number or an array of them')]
    }
    return {
      prefix,
      referencedPrefix: to,
      takesTurns: true,
      ...selection.parts,
      read: (entry, part) => selection.recordsIn(entry, part).flatMap(read),
      subjects: (key, { before, after }) => [...after, ...before].map(({ value }) => [value, key]),
      violation: ([parent, child], state) => {
        if (typeof parent !== 'string' || typeof child !== 'string') return undefined
        if (isUserKey(parent) && state.entry(parent).types().length > 0) return undefined
        if (!isUserKey(child)) return undefined
        const entry = state.entry(child)
        const referring = partsWithValue(entry, parent, state)
          .flatMap((part) => selection.recordsIn(entry, part))
          .filter((selected) => parentsOf(idsOf(selected)).includes(parent))
        if (referring.length === 0) return undefined
        return {
          degree: referring.length,
          keys: [child, parent],
          message: `${field} of ${child} must refer to an entry that exists, not to ${valueExcerpt(parent)}`,
          cited: () => referring.flatMap((selected) => selection.cite(selected)),
        }
      },
    }
  },
})

function isId(value: Value): value is string | number {
  return typeof value === 'string' || typeof value === 'number'
}
