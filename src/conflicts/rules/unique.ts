/**
 * The `unique` rule: two entries have the same values in fields that must be unique together, such as an external id, or
 * a team and a slug. Arrays and objects are compared as a whole.
 */
import { none } from '../../base/collections/short-lists.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { listText } from '../../base/text/format.ts'
import type { Where } from '../../handles/where-filter.ts'
import { valueExcerpt } from './finding.ts'
import type { ViolationKey } from './invariant-interface.ts'
import { checkLoser } from './loser-setting.ts'
import { defineRule, fieldName, fieldNameList, invalidSetting, loserSetting, recordFilter } from './rule-interface.ts'
import { groupText, Selection, subjectValues } from './rule-record.ts'

interface Settings {
  readonly field: string
  readonly fields?: readonly string[]
  readonly where?: Where
}

export const unique = defineRule({
  name: 'unique',
  version: 2,
  description: 'two entries have the same values in unique fields',
  severity: 'high',
  advice: 'Merge the two entries if they are duplicates. Otherwise give one of them a different value.',
  hasSideForEachRecord: true,
  settings: { 'field?': fieldName, 'fields?': fieldNameList, 'where?': recordFilter, 'loser?': loserSetting },
  firstSettings: ['field'],
  check: (settings) => {
    const { field, fields } = settings
    if ((field === undefined) === (fields === undefined)) throw invalidSetting('either field or fields', 'set')
    checkLoser(settings, (fields ?? [field]) as readonly string[])
  },
  invariant: ({ prefix, settings }) => {
    const { field, fields = [field], where } = settings as unknown as Settings
    const selection = new Selection({ fields, where, hasItems: true })
    return {
      prefix,
      takesTurns: true,
      ...selection.parts,
      // Index the digest of the values. Only equality matters, and a digest bounds the length of the index's row key.
      read: (entry, part) =>
        selection.recordsIn(entry, part).flatMap((selected) => {
          const values = selected.valuesOf(fields)
          const data = values && subjectValues(values)
          return data === undefined ? none : { value: digestOf(data), data }
        }),
      subjects: (_, { before, after }, index) =>
        [
          ...after.filter(({ value }) => index.count(value) > 1),
          ...before.filter(({ value }) => index.count(value) > 0 && !after.some((term) => term.value === value)),
        ].map(({ data }) => data as ViolationKey),
      violation: (subject, state) => {
        const digest = digestOf(subject)
        const members = state.members(digest)
        const keys = [...new Set(members.map(({ key }) => key))].sort()
        if (keys.length < 2) return undefined
        const [names, shared] =
          fields.length === 1
            ? [`${fields[0]} must be unique`, valueExcerpt(subject[0] ?? null)]
            : [`${listText(fields, fields.length)} must be unique together`, groupText(fields, subject)]
        return {
          degree: state.count(digest),
          keys,
          // A record can enter the filter without a change of the cited values, and must not count as accepted then.
          ...(where !== undefined && { mark: digestOf(keys) }),
          contest: {
            losersTo: (kept) => keys.filter((key) => key !== kept),
            outlasts: () => state.count(digest) > members.length,
          },
          message: `${names}, but ${keys[0]} and ${keys[1]} both have ${shared}`,
          cited: () =>
            members
              .flatMap(({ key, part }) => selection.recordsIn(state.entry(key), part))
              .filter((selected) => digestOf(subjectValues(selected.valuesOf(fields) ?? none)) === digest)
              .flatMap((selected) => selection.cite(selected)),
        }
      },
    }
  },
})
