/** A field was given two values that exclude each other: one writer finished a task, another cancelled it. */
import { valueIn } from '../../base/msgpack.ts'
import { writtenTo } from './edits.ts'
import { kindOfRule, type Rival, type RuleKind } from './rule.ts'
import { areEqual } from './rival-values.ts'
import { verdictOn } from './field.ts'
import { listOf, text } from '../../base/schema.ts'
import { someText } from './settings.ts'

export const exclusive: RuleKind = kindOfRule({
  name: 'exclusive',
  says: 'one field was given two values that exclude one another',
  severity: 'high',
  safe: 'hold',
  advice: 'Find out which of the two really happened, and write that.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  settings: {
    'field?': someText,
    values: { ...listOf({ ...listOf(text), minItems: 2 }), minItems: 1 },
  },
  touches: (edits, { prefix, settings }) => writtenTo(settings['field'] as string | undefined, edits, prefix),
  judge: (a, b, { settings }) => {
    const one = heldText(a)
    const other = heldText(b)
    if (one === undefined || other === undefined || one === other) return undefined
    const groups = settings['values'] as readonly (readonly string[])[]
    return groups.some((group) => group.includes(one) && group.includes(other)) ? verdictOn(a) : undefined
  },
  agree: areEqual,
})

export function heldText({ touch: { value } }: Rival): string | undefined {
  const held = value && valueIn(value)
  return typeof held === 'string' ? held : undefined
}
