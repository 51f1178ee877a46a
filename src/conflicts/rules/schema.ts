/**
 * The `schema` rule: an entry violates its schema. A node rejects a write that adds a violation. A record can still
 * become invalid, as when one writer marks a task as done and another removes the receipt, or when the schema changes.
 * The index lists only the invalid records.
 */
import { jsonValue } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { isElementwise, issueText, newIssues, schemaViolation } from '../../crdt/handles/schema-validation.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import { fieldNamesOf } from '../../crdt/types/cell-helpers.ts'
import { defineRule } from './rule-interface.ts'
import { JsonSchema, type Issue } from './json-schema-subset.ts'
import { liveValues } from './entry-state.ts'
import { isUserKey } from './finding.ts'
import type { Invariant, StagedEntry } from './invariant-interface.ts'

/** Schemas by the name of a CRDT type: for a whole record, the value of a register, or each element of the others. */
export type TypeSchemas = ReadonlyMap<string, JsonSchema>

/** Issues that one error lists. */
const maxReportedIssues = 10

export const schema = defineRule({
  name: 'schema',
  description: 'a record violates its schema',
  severity: 'high',
  advice: 'Write a valid combination of fields, or revert one of the two changes.',
  isAboutWholeEntry: true,
  settings: { schema: jsonValue },
  check: (settings) => void new JsonSchema(settings['schema'] as Value),
  invariant: ({ prefix, settings, schemas }) =>
    invariantOf(prefix, schemas ?? new Map([[record.name, new JsonSchema(settings['schema'] as Value)]])),
})

/** Describes the first violation of an entry's record, if it has one. */
export function recordViolation(entry: Entry, ofRecords: JsonSchema | undefined): string | undefined {
  const [first] = ofRecords?.issuesOf(record.read(entry.cells(record.id)).value) ?? none
  return first && issueText({ path: first.path, message: first.describe() })
}

function invariantOf(prefix: string, schemas: TypeSchemas): Invariant {
  const ofRecords = schemas.get(record.name)
  const isInvalid = (entry: Entry): boolean =>
    entry.types().includes(record.id) && ofRecords?.accepts(record.read(entry.cells(record.id)).value) === false
  return {
    prefix,
    isPerEntry: true,
    // Watch every field of a record, not only the fields that the schema names. Writing any field creates the record,
    // and the schema's `required` fields must then be present.
    partOf: (cell) => (cell.charCodeAt(0) === record.id ? '' : undefined),
    isWhole: true,
    terms: (entry) => (isInvalid(entry) ? [{ value: entry.key }] : none),
    subjects: (key) => [[key]],
    violation: ([key], state) => {
      if (!isUserKey(key) || !isInvalid(state.entry(key))) return undefined
      return {
        degree: 1,
        keys: [key],
        message: `the record must match its schema (${recordViolation(state.entry(key), ofRecords)})`,
        witnesses: () => {
          const all = liveValues(state.entry(key), record.id)
          const named = all.filter(({ path }) => ofRecords?.names.has(fieldNamesOf(path)[0] as string))
          return named.length > 0 ? named : all
        },
      }
    },
    rejects: (before, after) => {
      const issues = after.types().flatMap((id) => addedIssues(schemas, id, before, after))
      const reported = issues.slice(0, maxReportedIssues).map(({ path, describe }) => ({ path, message: describe() }))
      return schemaViolation(after.key, reported)
    },
  }
}

function addedIssues(schemas: TypeSchemas, id: number, before: Entry, after: StagedEntry): readonly Issue[] {
  const type = typeOf(id)
  const ofType = type && schemas.get(type.name)
  if (type === undefined || ofType === undefined) return none
  // Existing elements may have been written under another schema.
  if (isElementwise(type.name)) {
    return (type.read(after.written(id)).value as readonly Value[]).flatMap((element, at) =>
      ofType.issuesOf(element).map((issue) => ({ ...issue, path: [String(at), ...issue.path] })),
    )
  }
  // A register is replaced as a whole, so its earlier value excuses nothing.
  const previous = (): Value | undefined =>
    id === record.id && before.types().includes(id) ? record.read(before.cells(id)).value : undefined
  const value = type.read(after.cells(id)).value as Value
  return newIssues(
    value,
    previous,
    (each) => ofType.issuesOf(each),
    ({ keyword }) => keyword,
  )
}
