/**
 * The `exclusive` rule: one field was concurrently set to two incompatible values. For example, one writer finished a
 * task while another cancelled it.
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { writtenTo } from './delta-edits.ts'
import { defineRule, type ConcurrentWrite } from './rule-interface.ts'
import { areValuesEqual } from './compare-concurrent-values.ts'
import { verdictOnField } from './field.ts'
import { listOf, string } from '../../base/schema.ts'
import { fieldName } from './common-setting-schemas.ts'

export const exclusive = defineRule({
  name: 'exclusive',
  description: 'one field was concurrently set to incompatible values',
  severity: 'high',
  safe: 'hold',
  advice: 'Find out which of the two actually happened, and write that value.',
  isPerEntry: true,
  openWhile: 'values-conflict',
  settings: {
    'field?': fieldName,
    values: { ...listOf({ ...listOf(string), minItems: 2 }), minItems: 1 },
  },
  touches: (edits, { prefix, settings }) => writtenTo(settings['field'] as string | undefined, edits, prefix),
  evaluate: (a, b, { settings }) => {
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
