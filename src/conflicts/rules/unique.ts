/**
 * The `unique` rule: two entries have the same value in a field that must be unique, such as an external id or a name.
 */
import { digestOf } from '../../base/digest.ts'
import { nestable } from './edits.ts'
import { fieldValues, partWithFields, valueExcerpt, witnessOf } from './invariant.ts'
import { defineInvariant, type RuleKind } from './rule.ts'
import { nonEmptyString } from './settings.ts'

export const unique: RuleKind = defineInvariant({
  name: 'unique',
  says: 'two entries have one value that only one may have',
  severity: 'high',
  advice: 'Merge the two entries if they mean the same thing. Otherwise give one of them another value.',
  settings: { field: nonEmptyString },
  invariant: ({ prefix, settings }) => {
    const field = settings['field'] as string
    return {
      prefix,
      partOf: partWithFields(field),
      // Only equality matters, and a digest bounds the length of the row key.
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
        const keys = [...new Set(members.map(({ key }) => key))]
        if (keys.length < 2) return undefined
        return {
          degree: state.count(digest),
          keys,
          message: `${field} must be unique, but ${keys[0]} and ${keys[1]} would both have ${valueExcerpt(value)}`,
          witnesses: () =>
            members.flatMap(({ key, part }) =>
              fieldValues(state.entry(key), part, field, 'shown')
                .filter((fieldValue) => digestOf([nestable(fieldValue.value)]) === digest)
                .map((fieldValue) => witnessOf(key, fieldValue)),
            ),
        }
      },
    }
  },
})
