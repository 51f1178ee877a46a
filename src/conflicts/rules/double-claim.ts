/**
 * The `claim` rule: two agents hold one claim. Each acquired it on its own side of a partition, while the other's claim
 * had not expired. Taking an expired claim is not a conflict.
 */
import { tryDecodeValue } from '../../base/msgpack.ts'
import { isObject } from '../../base/value.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import { claim } from '../../crdt/types/claim.ts'
import { withKeyPrefix } from './edits.ts'
import { defineRule, type ConcurrentWrite, type RuleKind } from './rule.ts'

export const doubleClaim: RuleKind = defineRule({
  name: 'claim',
  version: 2,
  says: 'two agents hold one claim',
  severity: 'high',
  advice: 'Decide whose work counts. The other agent stops; review its work before you discard it.',
  isPerEntry: true,
  actsOutside: true,
  touches: ({ written }, { prefix }) =>
    withKeyPrefix(prefix, written).filter(({ type, path }) => type === claim.id && path === rootPath),
  judge: (a, b) => {
    const first = tenureOf(a)
    const second = tenureOf(b)
    if (first === undefined || second === undefined || first.owner === second.owner) return undefined
    if (first.untilMs < second.fromMs || second.untilMs < first.fromMs) return undefined
    const { key } = a.touch
    return { subject: [key], target: { key, type: claim.id, path: rootPath } }
  },
  /** One agent had released the claim before the other took it. */
  agree: (values) => {
    if (values.some((write) => write.earlier() === undefined)) return false
    const tenures = values.map((write) => {
      const first = write.earlier()?.at(-1) ?? write
      const state = tryDecodeValue(write.value)
      const isReleased = isObject(state) && state['owner'] === null
      return { from: first.time, to: isReleased ? write.time : Infinity }
    })
    const inOrder = tenures.sort((a, b) => a.from - b.from)
    return inOrder.every(({ from }, at) => at === 0 || (inOrder[at - 1] as { to: number }).to <= from)
  },
})

/** The claim that a write made. Undefined if the write released the claim. */
function tenureOf({
  time,
  touch: { value },
}: ConcurrentWrite): { owner: string; fromMs: number; untilMs: number } | undefined {
  const state = value && tryDecodeValue(value)
  if (!isObject(state)) return undefined
  const { owner, until: untilMs } = state
  return typeof owner === 'string' && typeof untilMs === 'number'
    ? { owner, fromMs: timeToMs(time), untilMs }
    : undefined
}
