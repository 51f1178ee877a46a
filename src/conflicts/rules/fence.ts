/**
 * The `fence` rule: work was done under a stale fencing token, after another agent had taken the claim. A record
 * states, per claim, the fence under which it was written: `{ under: { 'task-1': 3 } }`. An agent that was suspended
 * for a minute continues as if it still held the claim, even if its node knows otherwise.
 */
import { tryDecodeValue } from '../../base/msgpack.ts'
import { isObject, type Value } from '../../base/value.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { claim } from '../../crdt/types/claim.ts'
import { putsInMap, touchOf, type Edits } from './edits.ts'
import { byTime, defineRule } from './rule.ts'
import type { ConflictRule, ConcurrentWrite, RuleKind, RuleVerdict, Touch } from './rule.ts'
import { nonEmptyString } from './settings.ts'

export const fence: RuleKind = defineRule({
  name: 'fence',
  says: 'work was done under a fence that was out of date',
  severity: 'high',
  advice: 'See what was done after another agent had taken the claim, and whether both results can stand.',
  actsOutside: true,
  settings: { field: nonEmptyString },
  touches: (edits, rule) => [...grantedFences(edits), ...usedFences(edits, rule)],
  readings: (edits, rule) => usedFences(edits, rule).map((touch) => ({ touch, key: touch.bucket, saw: new Map() })),
  sort: ({ note }) => ((note as readonly Value[])[0] === 'given' ? 1 : 2),
  judge: (a, b) => verdict(a, b) ?? verdict(b, a),
})

function grantedFences({ puts }: Edits): Touch[] {
  return puts.flatMap((put) => {
    const state = put.type === claim.id && put.path === rootPath ? tryDecodeValue(put.value) : undefined
    const granted = isObject(state) ? state['fence'] : undefined
    return typeof granted === 'number' ? [{ ...touchOf(put, put.key), note: ['given', granted] }] : []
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
  if (workKind !== 'used' || holderKind !== 'given' || used >= granted || byTime(holder, work) > 0) return undefined
  return { subject: [work.touch.bucket, work.touch.key] }
}
