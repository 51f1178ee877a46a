/**
 * The `schema` rule: a record violates its schema. Each write may have been valid on its own, as when one marks a task
 * as done and the other removes the receipt. The index lists only the invalid records.
 */
import { jsonValue } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { record } from '../../crdt/types/record.ts'
import { fieldNamesOf } from './delta-edits.ts'
import { defineRule } from './rule-interface.ts'
import { checkShape, matchesShape, type KnownField } from './json-schema-subset.ts'
import { liveValues } from './entry-state.ts'
import { isUserKey } from './finding.ts'

export const schema = defineRule({
  name: 'schema',
  description: 'a record violates its schema',
  severity: 'high',
  advice: 'Write a valid combination of fields, or revert one of the two changes.',
  settings: { schema: jsonValue },
  check: (settings) => void checkShape(settings['schema']),
  invariant: ({ prefix, settings }) => {
    const shape = settings['schema'] as Value
    const names = new Set(checkShape(shape).flatMap((name) => [name, name.split('.')[0]]))
    const isInvalid = (entry: Entry): boolean => {
      if (!entry.types().includes(record.id)) return false
      const fields = record.read(entry.cells(record.id)).value
      return matchesShape(shape, (name) => fieldAt(fields, name)) === false
    }
    return {
      prefix,
      isPerEntry: true,
      // Watch every field of a record, not only the fields that the schema names. Writing any field creates the record,
      // and the schema's `required` fields must then be present.
      partOf: (cell) => (cell.charCodeAt(0) === record.id ? '' : undefined),
      terms: (entry) => (isInvalid(entry) ? [{ value: entry.key }] : none),
      subjects: (key) => [[key]],
      violation: ([key], state) => {
        if (!isUserKey(key) || !isInvalid(state.entry(key))) return undefined
        return {
          degree: 1,
          keys: [key],
          message: `${key} must match the schema`,
          witnesses: () => {
            const all = liveValues(state.entry(key), record.id)
            const named = all.filter(({ path }) => names.has(fieldNamesOf(path)[0]))
            return named.length > 0 ? named : all
          },
        }
      },
    }
  },
})

/** Looks up a field. A name with dots is tried as a literal field name first, then as a path to a nested field. */
function fieldAt(fields: Value, name: string): KnownField {
  let value: Value | undefined = fields
  for (const step of isObject(fields) && Object.hasOwn(fields, name) ? [name] : name.split('.')) {
    value = isObject(value) && Object.hasOwn(value, step) ? value[step] : undefined
  }
  return value === undefined ? 'gone' : { value }
}
