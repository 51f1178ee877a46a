/** The `types` rule: two writers concurrently created entries of different types under one key. */
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { withKeyPrefix } from './delta-edits.ts'
import { defineRule } from './rule-interface.ts'

export const typesUnderOneKey = defineRule({
  name: 'types',
  description: 'one key was concurrently created with two types',
  severity: 'medium',
  advice: 'Move one of the two entries to another key. An untyped read returns the newer one.',
  isPerEntry: true,
  openWhile: 'values-conflict',
  touches: ({ written }, { prefix }) => withKeyPrefix(prefix, written),
  // Most entries are records or registers. Give each of these two types its own `TouchClass`, so that two writes of the
  // same type are not compared.
  classify: ({ type }) => (type === record.id ? 1 : type === register.id ? 2 : 0),
  evaluate: ({ touch: a }, { touch: b }) => (a.type === b.type ? undefined : { subject: [a.key] }),
})
