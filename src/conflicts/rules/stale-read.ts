/**
 * The `stale` rule: a write names the versions of other entries on which it was based, and one of those entries changed
 * without the writer's knowledge. The record has a field with the version of each entry that was read: `{ basedOn: {
 * 'plan-1': version } }`. An agent may think for a minute while its node receives changes, so the agent may be unaware
 * of a change even though its node had received it.
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { dotsOf } from '../../crdt/entry-version.ts'
import { deletionOf, putsInMap, touchOf } from './delta-edits.ts'
import { defineRule, type ConcurrentWrite, type RuleVerdict } from './rule-interface.ts'
import { fieldName } from './common-setting-schemas.ts'

export const stale = defineRule({
  name: 'stale',
  description: 'a write was based on an entry that changed concurrently',
  severity: 'medium',
  advice: 'Check whether the write is still correct given the current value. If not, redo it.',
  settings: { field: fieldName },
  touches: (edits, rule) => [
    ...edits.written,
    ...edits.drops.map((drop) => touchOf(drop, drop.key)),
    ...edits.deletions.map(({ key, type }) => deletionOf(key, type, key)),
    ...putsInMap(edits, rule).map(({ put, name }) => ({ ...touchOf(put, name), note: 'based on' })),
  ],
  declaredReads: (edits, rule) =>
    putsInMap(edits, rule).flatMap(({ put, name }) => {
      const version = tryDecodeValue(put.value)
      // A version lists the dots that were read. If the entry has many writers, the version is only a digest, and what
      // was read cannot be recovered from it.
      const [names, digest] = typeof version === 'string' ? version.split('~') : []
      const dots = names === undefined || (names === '' && digest !== undefined) ? undefined : dotsOf(names)
      if (dots === undefined) return []
      const saw = new Map(dots.map(({ origin, seq }) => [origin, seq]))
      return [{ touch: { ...touchOf(put, name), note: 'based on' }, key: name, saw }]
    }),
  classify: ({ note }) => (note === undefined ? 1 : 2),
  evaluate: (a, b) => verdict(a, b) ?? verdict(b, a),
})

function verdict({ touch: based }: ConcurrentWrite, { touch: change }: ConcurrentWrite): RuleVerdict | undefined {
  if (based.note === undefined || change.note !== undefined) return undefined
  return { subject: [based.key, based.bucket] }
}
