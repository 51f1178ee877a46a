/** The `types` rule: two writers concurrently created entries of different types under one key. */
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { withKeyPrefix } from './edits.ts'
import { defineRule, type RuleKind } from './rule.ts'

export const typesUnderOneKey: RuleKind = defineRule({
  name: 'types',
  says: 'one key was given two types',
  severity: 'medium',
  advice: 'Move one of the two to another key. An untyped read shows the newest.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  touches: ({ written }, { prefix }) => withKeyPrefix(prefix, written),
  // Most entries are records or registers. Those of one type need no comparison.
  sort: ({ type }) => (type === record.id ? 1 : type === register.id ? 2 : 0),
  judge: ({ touch: a }, { touch: b }) => (a.type === b.type ? undefined : { subject: [a.key] }),
})
