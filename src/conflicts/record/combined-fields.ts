/** Which cells the `fields` of a decision to combine name. */
import type { Field } from '../../crdt/field-overlap.ts'
import { register } from '../../crdt/types/register.ts'
import { isInField } from '../rules/last-write-wins.ts'

/** The name of a register in `fields`. */
export const registerField = 'value'

export function isCombinedField(fields: readonly string[], { type, path }: Field): boolean {
  return fields.some((name) => (type === register.id ? name === registerField : isInField(name, type, path)))
}
