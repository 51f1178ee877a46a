/**
 * Every acknowledged write is in the vectors of all holders of the space, unless the last disk with it was lost, or it was on the losing
 * side of a fork. Then its values were rewritten.
 */
import { covers } from '../../../src/crdt/version-vector.ts'
import type { TrackedWrite } from '../../../packages/testing/sim/acknowledged-writes.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

export function acknowledged(context: CheckerContext): Checker {
  return {
    quiescent: () => {
      for (const write of context.ledger.owed) {
        const { dot, summary, host: writer } = write
        const space = write.space.name
        context.count('check: acknowledged write')
        if (context.cloned && isElsewhere(context, write)) continue
        for (const host of context.holders(space)) {
          const held = host.replica?.find(space)
          if (held !== undefined && covers(held.vector, dot)) continue
          const what = `${space}: ${dot.origin.slice(16)}-${dot.seq} (${summary}) was acknowledged by node ${writer.index}`
          context.violate('acknowledged', `${what} and is not at node ${host.index}`)
          return
        }
      }
    },
  }
}

/** Has another history of the write's origin won? */
function isElsewhere(context: CheckerContext, { space: { name }, dot, chain, at }: TrackedWrite): boolean {
  const held = context.holders(name).flatMap(({ replica }) => replica?.find(name) ?? [])
  const [first] = held
  if (first === undefined) return false
  const chronicle = chronicleOf(context, first)
  if (!chronicle.isForked(dot.origin)) {
    // The write may depend on one that only the losing side had. Then its values were rewritten.
    return context.lostAt > at || !covers(first.vector, dot)
  }
  const log = first.logs.get(dot.origin)
  const standing = log && chronicle.inHistory(log, dot.seq)
  const own = chronicle.get(dot.origin, dot.seq, chain)
  if (own !== undefined && standing === own) return false
  context.count('check: acknowledged write on the losing side of a fork')
  return true
}
