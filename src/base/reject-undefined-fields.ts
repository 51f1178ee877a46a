/** A check that an embedded node and a client share, because the client's encoding would hide the fault from the node. */
import { isObject } from './encoding/value.ts'
import { SkeinError } from './errors.ts'
import { limits } from './limits.ts'

/** Throws if a correction has a field that is undefined. `set` would remove that field, but a choice would drop it. */
export function rejectUndefinedFields(correction: unknown, depth: number = 0): void {
  // Encoding rejects a value that is nested more deeply.
  if (depth > limits.valueDepth || !isObject(correction)) return
  for (const [name, field] of Object.entries(correction)) {
    if (field === undefined)
      throw new SkeinError('invalid_argument', `${name} must not be undefined; remove a field with the operation unset`)
    rejectUndefinedFields(field, depth + 1)
  }
}
