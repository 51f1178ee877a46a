/**
 * Corrected values are a shorthand for operations. The node that receives a choice translates it, and only the
 * operations are applied, stored and replicated.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { isObject, type Fields, type Value } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import type { CrdtType } from '../../crdt/crdt-type-interface.ts'
import { typeOrUnknown } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { EntryOperation } from '../record/choice.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { isWinner } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'

type Operation = { readonly op: string } & Fields

interface Correction {
  /** What a corrected value of this type must be. */
  readonly form: string
  /** Returns undefined if the value does not have that form. */
  operations(value: Value, read: () => unknown): readonly Operation[] | undefined
}

const corrections: Readonly<Record<string, Correction>> = {
  register: { form: 'a value', operations: (value) => [{ op: 'set', value }] },
  record: {
    form: 'the fields to set',
    operations: (fields) => (hasFields(fields) ? [{ op: 'set', fields }] : undefined),
  },
  counter: {
    form: 'an integer',
    operations: (value, read) =>
      Number.isSafeInteger(value) ? [{ op: 'incr', by: Number(value) - Number(read()) }] : undefined,
  },
  flag: {
    form: 'true or false',
    operations: (value) => (typeof value === 'boolean' ? [{ op: value ? 'enable' : 'disable' }] : undefined),
  },
  set: {
    form: 'a list of all members',
    operations(value, read) {
      if (!Array.isArray(value)) return undefined
      const members = value as readonly Value[]
      const kept = new Set(members.map((member) => digestOf(member)))
      const removed = (read() as readonly Value[]).filter((member) => !kept.has(digestOf(member)))
      return [
        { op: 'remove', values: removed },
        { op: 'add', values: members },
      ]
    },
  },
  // A revision does not cover typing, so a correction quotes what it replaces.
  text: {
    form: 'passages with their replacements, as in {"as it reads now": "as it should read"}',
    operations: (value) =>
      hasFields(value) ? Object.entries(value).map(([find, text]) => ({ op: 'replace', find, text })) : undefined,
  },
  doc: { form: 'the fields to set', operations: (value) => (hasFields(value) ? setLeaves(value, []) : undefined) },
}

function hasFields(value: Value): value is Fields {
  return isObject(value) && Object.keys(value).length > 0
}

function setLeaves(value: Value, path: readonly string[]): readonly Operation[] {
  if (!hasFields(value)) return [{ op: 'set', path, value }]
  return Object.entries(value).flatMap(([name, field]) => setLeaves(field, [...path, name]))
}

/** Returns the operations that give an entry of the conflict a corrected value. `null` deletes all but a register. */
export function correctionOf(
  space: Pick<SpaceView, 'entry'>,
  { cited }: DerivedConflict,
  key: string,
  value: Value,
): readonly EntryOperation[] {
  const entry = space.entry(key)
  const id = entry.types().at(-1) ?? cited.find((citedValue) => citedValue.key === key && !isWinner(citedValue))?.type
  const type: CrdtType = id !== undefined ? typeOrUnknown(id) : value === null || isObject(value) ? record : register
  if (value === null && type !== register) return [{ key, op: 'delete' }]
  const correction = corrections[type.name]
  const operations = correction?.operations(value, () => type.read(entry.cells(type.id)).value)
  if (operations !== undefined) return operations.map((operation) => ({ key, type: type.name, ...operation }))
  const advice = correction === undefined ? 'change it with operations' : `its value must be ${correction.form}`
  throw new SkeinError('invalid_argument', `resolve: ${key} is a ${type.name}: ${advice}, or null to delete it`)
}
