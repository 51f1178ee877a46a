/**
 * The `stale` rule: a write names the versions of other entries on which it was based, and one of them changed without
 * the writer's knowledge. The record has a field with the version of each entry that was read: `{ basedOn: { 'plan-1':
 * version } }`. An agent may think for a minute while its node receives changes, so it is not enough that the node had
 * seen them.
 */
import { tryDecodeValue } from '../../base/msgpack.ts'
import { dotsOf } from '../../crdt/version.ts'
import { deletionOf, putsInMap, touchOf } from './edits.ts'
import { defineRule, type ConcurrentWrite, type RuleKind, type RuleVerdict } from './rule.ts'
import { nonEmptyString } from './settings.ts'

export const stale: RuleKind = defineRule({
  name: 'stale',
  says: 'what a write was based on changed at the same time',
  severity: 'medium',
  advice: 'Check whether the decision would be the same with what is known now. If not, make it again.',
  settings: { field: nonEmptyString },
  touches: (edits, rule) => [
    ...edits.written,
    ...edits.drops.map((drop) => touchOf(drop, drop.key)),
    ...edits.deletions.map(({ key, type }) => deletionOf(key, type, key)),
    ...putsInMap(edits, rule).map(({ put, name }) => ({ ...touchOf(put, name), note: 'based on' })),
  ],
  readings: (edits, rule) =>
    putsInMap(edits, rule).flatMap(({ put, name }) => {
      const version = tryDecodeValue(put.value)
      // A long version is replaced by a digest, which does not tell what was read.
      const [names, digest] = typeof version === 'string' ? version.split('~') : []
      const dots = names === undefined || (names === '' && digest !== undefined) ? undefined : dotsOf(names)
      if (dots === undefined) return []
      const saw = new Map(dots.map(({ origin, seq }) => [origin, seq]))
      return [{ touch: { ...touchOf(put, name), note: 'based on' }, key: name, saw }]
    }),
  sort: ({ note }) => (note === undefined ? 1 : 2),
  judge: (a, b) => verdict(a, b) ?? verdict(b, a),
})

function verdict({ touch: based }: ConcurrentWrite, { touch: change }: ConcurrentWrite): RuleVerdict | undefined {
  if (based.note === undefined || change.note !== undefined) return undefined
  return { subject: [based.key, based.bucket] }
}
