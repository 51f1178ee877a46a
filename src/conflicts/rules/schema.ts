/**
 * The `schema` rule: an entry violates its schema. A node rejects a write that adds a violation. A record can still
 * become invalid, as when one writer marks a task as done and another removes the receipt, or when the schema changes.
 * The index lists only the invalid records.
 *
 * Of a wide record, a write checks only the fields that it changes, if the schema judges each field by itself.
 */
import { jsonValue } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Fields, Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { isElementwise, issueText, newIssues, schemaViolation } from '../../handles/schema-validation.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { readField, record } from '../../crdt/types/record.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { anyCell } from '../../replica/indexes/space-indexes.ts'
import { defineRule } from './rule-interface.ts'
import { JsonSchema, type Issue } from './json-schema-subset.ts'
import { liveValues } from './entry-state.ts'
import { isUserKey } from './finding.ts'
import type { Invariant, StagedEntry } from './invariant-interface.ts'

/** Schemas by the name of a CRDT type: for a whole record, the value of a register, or each element of the others. */
export type TypeSchemas = ReadonlyMap<string, JsonSchema>

/** Issues that one error lists. */
const maxReportedIssues = 10
/** A record with more cells is wide. All nodes count alike, and no record of one row has so many. */
const maxWholeCells = 1000

export const schema = defineRule({
  name: 'schema',
  description: 'a record violates its schema',
  severity: 'high',
  advice: 'Write a valid combination of fields, or revert one of the two changes.',
  isAboutWholeEntry: true,
  settings: { schema: jsonValue },
  check: (settings) => {
    new JsonSchema(settings['schema'] as Value)
  },
  invariant: ({ prefix, settings, schemas }) =>
    invariantOf(prefix, schemas ?? new Map([[record.name, new JsonSchema(settings['schema'] as Value)]])),
})

/** Describes the first violation of an entry's record, if it has one. */
export function recordViolation(entry: Entry, ofRecords: JsonSchema | undefined): string | undefined {
  if (ofRecords === undefined) return undefined
  const value = isCheckedByField(entry, ofRecords) ? refutedPiece(entry, ofRecords) : readRecord(entry)
  const [first] = value === undefined ? none : ofRecords.issuesOf(value)
  return first && issueText({ path: first.path, message: first.describe() })
}

function isCheckedByField(entry: Entry, ofRecords: JsonSchema | undefined): boolean {
  return ofRecords?.requiredNames !== undefined && (entry.cells(record.id).count ?? 0) > maxWholeCells
}

/** Divides a wide record into pieces, because one check has a limit on its steps. Each piece has the required fields. */
function piecesOf(entry: Entry, ofRecords: JsonSchema): readonly Value[] {
  const whole = readRecord(entry)
  if (!isCheckedByField(entry, ofRecords)) return [whole]
  const fields = Object.entries(whole as Fields)
  const requiredNames = new Set(ofRecords.requiredNames)
  const required = fields.filter(([name]) => requiredNames.has(name))
  const count = Math.max(1, Math.ceil(fields.length / maxWholeCells))
  return Array.from({ length: count }, (_, at) =>
    Object.fromEntries([...required, ...fields.slice(at * maxWholeCells, (at + 1) * maxWholeCells)]),
  )
}

/** Writes can make a piece too large for one check. Only some nodes would notice, so that is no violation. */
function refutedPiece(entry: Entry, ofRecords: JsonSchema): Value | undefined {
  return piecesOf(entry, ofRecords).find((piece) => ofRecords.refutes(piece))
}

/** Returns the top-level fields that decide whether a change of these cells keeps a wide record valid, if it is one. */
function namesToCheck(
  entry: Entry,
  changed: Iterable<string>,
  ofRecords: JsonSchema | undefined,
): ReadonlySet<string> | undefined {
  if (!isCheckedByField(entry, ofRecords)) return undefined
  const names = new Set(ofRecords?.requiredNames)
  for (const cell of changed) {
    if (cell === anyCell) return undefined
    const [name] = cell.charCodeAt(0) === record.id ? fieldNamesOf(cell.slice(1)) : none
    if (name !== undefined) names.add(name)
  }
  return names
}

/** Reads a record, or only some of its fields. */
function readRecord(entry: Entry, names?: ReadonlySet<string>): Value {
  const cells = entry.cells(record.id)
  if (names === undefined) return record.read(cells).value
  const fields = Array.from(names, (name) => [name, name === '__proto__' ? undefined : readField(cells, [name])])
  return Object.fromEntries(fields.filter(([, value]) => value !== undefined)) as Fields
}

function invariantOf(prefix: string, schemas: TypeSchemas): Invariant {
  const ofRecords = schemas.get(record.name)
  const isInvalid = (entry: Entry): boolean =>
    ofRecords !== undefined &&
    entry.types().includes(record.id) &&
    !piecesOf(entry, ofRecords).every((piece) => ofRecords.accepts(piece))
  const violates = (entry: Entry): boolean =>
    ofRecords !== undefined && isCheckedByField(entry, ofRecords)
      ? refutedPiece(entry, ofRecords) !== undefined
      : isInvalid(entry)
  return {
    prefix,
    isPerEntry: true,
    // Watch every field of a record, not only the fields that the schema names. Writing any field creates the record,
    // and the schema's `required` fields must then be present.
    partOf: (cell) => (cell.charCodeAt(0) === record.id ? '' : undefined),
    isWhole: true,
    read: (entry) => (isInvalid(entry) ? [{ value: entry.key }] : none),
    staysUnlisted: (entry, changed) => {
      const names = namesToCheck(entry, changed, ofRecords)
      return names !== undefined && ofRecords?.accepts(readRecord(entry, names)) === true
    },
    subjects: (key) => [[key]],
    violation: ([key], state) => {
      if (!isUserKey(key) || !violates(state.entry(key))) return undefined
      return {
        degree: 1,
        keys: [key],
        message: `the record must match its schema (${recordViolation(state.entry(key), ofRecords)})`,
        cited: () => {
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
  const names = id === record.id && !after.isCleared ? namesToCheck(after, after.changed, ofType) : undefined
  // A register is replaced as a whole, so its earlier value excuses nothing.
  const previous = (): Value | undefined =>
    id === record.id && before.types().includes(id) ? readRecord(before, names) : undefined
  const value = id === record.id ? readRecord(after, names) : (type.read(after.cells(id)).value as Value)
  return newIssues(
    value,
    previous,
    (each) => ofType.issuesOf(each),
    ({ keyword }) => keyword,
  )
}
