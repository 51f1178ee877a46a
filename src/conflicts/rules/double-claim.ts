/**
 * The `claim` rule: two agents hold one claim. Each acquired it on its own side of a partition, while the other's claim
 * had not expired. Taking an expired claim is not a conflict.
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject } from '../../base/encoding/value.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { claim } from '../../crdt/types/claim.ts'
import { withKeyPrefix } from './delta-edits.ts'
import { defineRule, type ConcurrentWrite } from './rule-interface.ts'

export const doubleClaim = defineRule({
  name: 'claim',
  version: 2,
  description: 'two agents hold the same claim',
  severity: 'high',
  advice: 'Decide whose work counts. The other agent stops; review its work before discarding it.',
  isPerEntry: true,
  hasExternalEffects: true,
  touches: ({ written }, { prefix }) =>
    withKeyPrefix(prefix, written).filter(({ type, path }) => type === claim.id && path === rootPath),
  evaluate: (a, b) => {
    const first = tenureOf(a)
    const second = tenureOf(b)
    if (first === undefined || second === undefined || first.owner === second.owner) return undefined
    if (first.untilMs < second.fromMs || second.untilMs < first.fromMs) return undefined
    const { key } = a.touch
    return { subject: [key], target: { key, type: claim.id, path: rootPath } }
  },
  /** There is no conflict if each agent released the claim before the next one acquired it. */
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

/** Returns the owner and period of the claim that a write acquired, or undefined if the write released it. */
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
