/**
 * The `exclusive` rule: one field was concurrently set to two incompatible values. For example, one writer finished a
 * task while another cancelled it.
 */
import { tryDecodeValue } from '../../base/msgpack.ts'
import { writtenTo } from './edits.ts'
import { defineRule, type ConcurrentWrite, type RuleKind } from './rule.ts'
import { areValuesEqual } from './rival-values.ts'
import { verdictOnField } from './field.ts'
import { listOf, string } from '../../base/schema.ts'
import { nonEmptyString } from './settings.ts'

export const exclusive: RuleKind = defineRule({
  name: 'exclusive',
  says: 'one field was given two values that exclude one another',
  severity: 'high',
  safe: 'hold',
  advice: 'Find out which of the two really happened, and write that.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  settings: {
    'field?': nonEmptyString,
    values: { ...listOf({ ...listOf(string), minItems: 2 }), minItems: 1 },
  },
  touches: (edits, { prefix, settings }) => writtenTo(settings['field'] as string | undefined, edits, prefix),
  judge: (a, b, { settings }) => {
    const first = writtenString(a)
    const second = writtenString(b)
    if (first === undefined || second === undefined || first === second) return undefined
    const groups = settings['values'] as readonly (readonly string[])[]
    return groups.some((group) => group.includes(first) && group.includes(second)) ? verdictOnField(a) : undefined
  },
  agree: areValuesEqual,
})

export function writtenString({ touch: { value } }: ConcurrentWrite): string | undefined {
  const decoded = value && tryDecodeValue(value)
  return typeof decoded === 'string' ? decoded : undefined
}
