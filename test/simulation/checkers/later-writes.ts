/** A decision never hides a write that follows all of its branches. */
import { isDecision } from '../../../src/conflicts/record/case-cells.ts'
import { decodeDelta } from '../../../src/crdt/delta.ts'
import type { Checker, Scene } from '../../../packages/testing/sim/checker.ts'
import { hiddenWrites, type KnownWrite } from '../../support/conflicts/later-writes.test-model.ts'
import { chronicleOf, type KnownDelta } from '../chronicle.ts'

export function laterWrites(scene: Scene): Checker {
  const histories = new Map<string, KnownWrite[]>()
  return {
    applied: (_host, _life, { space, delta, body, own }) => {
      if (!own || !scene.options.rules) return
      const { seen } = chronicleOf(scene, space).find(delta, body) as KnownDelta
      const history = histories.get(space.id) ?? []
      histories.set(space.id, history)
      history.push({ delta: decodeDelta(delta.origin, delta.seq, body), seen })
      if (isDecision(delta)) scene.count('conflict: a decision is checked against later writes')
    },
    quiet: () => {
      // After a fork or a lost disk, a dot no longer identifies one write.
      if (scene.cloned || scene.damaged || scene.rolledBack) return
      for (const name of scene.spaceNames) {
        const space = scene.holders(name)[0]?.replica?.find(name)
        if (space === undefined) continue
        for (const problem of hiddenWrites(space, histories.get(space.id) ?? [])) scene.violate('later writes', problem)
      }
    },
  }
}
