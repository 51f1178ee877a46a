/**
 * Two agents hold one claim: each acquired it on its side of a partition, while the claim of the other had not expired. An expired claim
 * was free to take.
 */
import { valueIn } from '../../base/msgpack.ts'
import { isObject } from '../../base/value.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import { claim } from '../../crdt/types/claim.ts'
import { under } from './edits.ts'
import { kindOfRule, type Rival, type RuleKind } from './rule.ts'

export const doubleClaim: RuleKind = kindOfRule({
  name: 'claim',
  version: 2,
  says: 'two agents hold one claim',
  severity: 'high',
  advice: 'Decide whose work counts. The other agent stops; review its work before you discard it.',
  isPerEntry: true,
  actsOutside: true,
  touches: ({ written }, { prefix }) =>
    under(prefix, written).filter(({ type, path }) => type === claim.id && path === rootPath),
  judge: (a, b) => {
    const one = tenureOf(a)
    const other = tenureOf(b)
    if (one === undefined || other === undefined || one.owner === other.owner) return undefined
    if (one.untilMs < other.fromMs || other.untilMs < one.fromMs) return undefined
    const { key } = a.touch
    return { subject: [key], target: { key, type: claim.id, path: rootPath } }
  },
  /** One agent had released the claim before the other took it. */
  agree: (rivals) => {
    if (rivals.some((rival) => rival.earlier() === undefined)) return false
    const tenures = rivals.map((rival) => {
      const first = rival.earlier()?.at(-1) ?? rival
      const held = valueIn(rival.value)
      const isReleased = isObject(held) && held['owner'] === null
      return { from: first.time, to: isReleased ? rival.time : Infinity }
    })
    const inOrder = tenures.sort((a, b) => a.from - b.from)
    return inOrder.every(({ from }, at) => at === 0 || (inOrder[at - 1] as { to: number }).to <= from)
  },
})

/** The claim that a write made. Undefined if the write released the claim. */
function tenureOf({ time, touch: { value } }: Rival): { owner: string; fromMs: number; untilMs: number } | undefined {
  const held = value && valueIn(value)
  if (!isObject(held)) return undefined
  const { owner, until: untilMs } = held
  return typeof owner === 'string' && typeof untilMs === 'number'
    ? { owner, fromMs: timeToMs(time), untilMs }
    : undefined
}
