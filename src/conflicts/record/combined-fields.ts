/** Which cells the `fields` of a decision to combine name. */
import type { Field } from '../../crdt/field-overlap.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { register } from '../../crdt/types/register.ts'
import { isInField } from '../rules/last-write-wins.ts'

/** The name of a register in `fields`. */
const registerField = 'value'

/** Returns the name by which `fields` refers to a cell. */
export function nameOfField({ type, path }: Field): string {
  return type === register.id ? registerField : fieldNamesOf(path).join('.')
}

export function isCombinedField(fields: readonly string[], { type, path }: Field): boolean {
  return fields.some((name) => (type === register.id ? name === registerField : isInField(name, type, path)))
}
