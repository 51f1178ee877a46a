/**
 * The `fence` rule: an agent wrote under a stale fencing token, after another agent had taken over the claim. Each
 * record states the fencing token that its writer held for each claim: `{ under: { 'task-1': 3 } }`.
 *
 * This can happen even without a partition. An agent that was suspended for a minute continues as if it still held the
 * claim, although its node knows of the new holder.
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { claim } from '../../crdt/types/claim.ts'
import { putsInMap, touchOf, type Edits } from './delta-edits.ts'
import { byTime, defineRule } from './rule-interface.ts'
import type { ConflictRule, ConcurrentWrite, RuleVerdict, Touch } from './rule-interface.ts'
import { fieldName } from './common-setting-schemas.ts'

export const fence = defineRule({
  name: 'fence',
  description: 'work was done under a stale fencing token',
  severity: 'high',
  advice: 'Review what was done after another agent had acquired the claim, and whether both results are valid.',
  hasExternalEffects: true,
  settings: { field: fieldName },
  touches: (edits, rule) => [...grantedFences(edits), ...usedFences(edits, rule)],
  declaredReads: (edits, rule) =>
    usedFences(edits, rule).map((touch) => ({ touch, key: touch.bucket, saw: new Map() })),
  classify: ({ note }) => ((note as readonly Value[])[0] === 'granted' ? 1 : 2),
  evaluate: (a, b) => verdict(a, b) ?? verdict(b, a),
})

function grantedFences({ puts }: Edits): Touch[] {
  return puts.flatMap((put) => {
    const state = put.type === claim.id && put.path === rootPath ? tryDecodeValue(put.value) : undefined
    const granted = isObject(state) ? state['fence'] : undefined
    return typeof granted === 'number' ? [{ ...touchOf(put, put.key), note: ['granted', granted] }] : []
  })
}

function usedFences(edits: Edits, rule: ConflictRule): Touch[] {
  return putsInMap(edits, rule).flatMap(({ put, name }) => {
    const used = tryDecodeValue(put.value)
    return typeof used === 'number' ? [{ ...touchOf(put, name), note: ['used', used] }] : []
  })
}

function verdict(work: ConcurrentWrite, holder: ConcurrentWrite): RuleVerdict | undefined {
  const [workKind, used] = work.touch.note as readonly [string, number]
  const [holderKind, granted] = holder.touch.note as readonly [string, number]
  if (workKind !== 'used' || holderKind !== 'granted' || used >= granted || byTime(holder, work) > 0) return undefined
  return { subject: [work.touch.bucket, work.touch.key] }
}
