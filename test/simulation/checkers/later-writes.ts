/** A decision never hides a write that follows all of its branches. */
import { isDecision } from '../../../src/conflicts/record/case-paths.ts'
import { decodeDelta } from '../../../src/crdt/delta.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { hiddenWrites, type KnownWrite } from '../../support/conflicts/later-writes.test-model.ts'
import { chronicleOf, type KnownDelta } from '../chronicle.ts'

export function laterWrites(context: CheckerContext): Checker {
  const histories = new Map<string, KnownWrite[]>()
  return {
    applied: (_host, _life, { space, delta, body, own }) => {
      if (!own || !context.options.rules) return
      const { seen } = chronicleOf(context, space).find(delta, body) as KnownDelta
      const history = histories.get(space.id) ?? []
      histories.set(space.id, history)
      history.push({ delta: decodeDelta(delta.origin, delta.seq, body), seen })
      if (isDecision(delta)) context.count('conflict: a decision is checked against later writes')
    },
    quiescent: () => {
      // After a fork or a lost disk, a dot no longer identifies one write.
      if (context.cloned || context.corrupt || context.rolledBack) return
      for (const name of context.spaceNames) {
        const space = context.holders(name)[0]?.replica?.find(name)
        if (space === undefined) continue
        for (const problem of hiddenWrites(space, histories.get(space.id) ?? []))
          context.violate('later writes', problem)
      }
    },
  }
}
