/**
 * The `unique` rule: two entries have the same value in a field that must be unique, such as an external id or a name.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { nestable } from './delta-edits.ts'
import { fieldValues, partWithFields, valueExcerpt, citeField } from './invariant-interface.ts'
import { defineRule, fieldName } from './rule-interface.ts'

export const unique = defineRule({
  name: 'unique',
  description: 'two entries have the same value in a unique field',
  severity: 'high',
  advice: 'Merge the two entries if they are duplicates. Otherwise give one of them a different value.',
  settings: { field: fieldName },
  invariant: ({ prefix, settings }) => {
    const field = settings['field'] as string
    return {
      prefix,
      takesTurns: true,
      partOf: partWithFields(field),
      // Index the digest of each value rather than the value. Only equality matters, and a digest bounds the length of
      // the index's row key.
      terms: (entry, part) =>
        fieldValues(entry, part, field, 'shown').map(({ value }) => {
          const data = nestable(value)
          return { value: digestOf([data]), data }
        }),
      subjects: (_, { before, after }, index) =>
        [
          ...after.filter(({ value }) => index.count(value) > 1),
          ...before.filter(({ value }) => index.count(value) > 0 && !after.some((term) => term.value === value)),
        ].map(({ data = null }) => [data]),
      violation: ([value = null], state) => {
        const digest = digestOf([value])
        const members = state.members(digest)
        const keys = [...new Set(members.map(({ key }) => key))].sort()
        if (keys.length < 2) return undefined
        return {
          degree: state.count(digest),
          keys,
          message: `${field} must be unique, but ${keys[0]} and ${keys[1]} both have ${valueExcerpt(value)}`,
          cited: () =>
            members.flatMap(({ key, part }) =>
              fieldValues(state.entry(key), part, field, 'shown')
                .filter((fieldValue) => digestOf([nestable(fieldValue.value)]) === digest)
                .map((fieldValue) => citeField(key, fieldValue)),
            ),
        }
      },
    }
  },
})
