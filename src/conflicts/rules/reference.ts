/** The `reference` rule: an entry refers to another that does not exist. */
import { limits } from '../../base/limits.ts'
import { string } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import { fieldValues, citeField, partWithFields, partsWithValue, valueExcerpt } from './invariant-interface.ts'
import { defineRule, fieldName } from './rule-interface.ts'
import { isUserKey } from './finding.ts'

export const reference = defineRule({
  name: 'reference',
  description: 'an entry refers to another that does not exist',
  severity: 'high',
  advice: 'Restore the parent, move the child, or delete the child too.',
  settings: {
    field: fieldName,
    to: { ...string, description: 'The key prefix of the referenced entries.' },
  },
  invariant: ({ prefix, settings }) => {
    const { field, to } = settings as { readonly field: string; readonly to: string }
    // Returns the key that a field value refers to. An overlong key is cut to one character more than the key limit,
    // which bounds its size and still matches no existing entry.
    const parentOf = (name: Value): string | undefined =>
      typeof name === 'string' ? (to + name).slice(0, limits.keyBytes + 1).toWellFormed() : undefined
    return {
      prefix,
      referencedPrefix: to,
      takesTurns: true,
      partOf: partWithFields(field),
      terms: (entry, part) =>
        fieldValues(entry, part, field, 'shown').flatMap(({ value }) => {
          const parent = parentOf(value)
          return parent === undefined ? none : [{ value: parent }]
        }),
      subjects: (key, { before, after }) => [...after, ...before].map(({ value }) => [value, key]),
      violation: ([parent, child], state) => {
        if (typeof parent !== 'string' || typeof child !== 'string') return undefined
        if (isUserKey(parent) && state.entry(parent).types().length > 0) return undefined
        if (!isUserKey(child)) return undefined
        const entry = state.entry(child)
        const cited = partsWithValue(entry, parent, state)
          .flatMap((part) => fieldValues(entry, part, field, 'shown'))
          .filter(({ value }) => parentOf(value) === parent)
          .map((fieldValue) => citeField(child, fieldValue))
        if (cited.length === 0) return undefined
        return {
          degree: cited.length,
          keys: [child, parent],
          message: `${field} of ${child} must refer to an entry that exists, not to ${valueExcerpt(parent)}`,
          cited: () => cited,
        }
      },
    }
  },
})
