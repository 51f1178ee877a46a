/**
 * Every acknowledged write is in the vectors of all holders of the space, unless the last disk with it was lost, or it was on the losing
 * side of a fork. Then its values were written again.
 */
import { covers } from '../../../src/crdt/dot.ts'
import type { TrackedWrite } from '../../../packages/testing/sim/ledger.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, Scene } from '../../../packages/testing/sim/checker.ts'

export function acknowledged(scene: Scene): Checker {
  return {
    quiet: () => {
      for (const write of scene.ledger.owed) {
        const { dot, summary, host: writer } = write
        const space = write.space.name
        scene.count('check: acknowledged write')
        if (scene.cloned && isElsewhere(scene, write)) continue
        for (const host of scene.holders(space)) {
          const held = host.replica?.find(space)
          if (held !== undefined && covers(held.vector, dot)) continue
          const what = `${space}: ${dot.origin.slice(16)}-${dot.seq} (${summary}) was acknowledged by node ${writer.index}`
          scene.violate('acknowledged', `${what} and is not at node ${host.index}`)
          return
        }
      }
    },
  }
}

/** Has another history of the write's origin won? */
function isElsewhere(scene: Scene, { space: { name }, dot, chain, at }: TrackedWrite): boolean {
  const held = scene.holders(name).flatMap(({ replica }) => replica?.find(name) ?? [])
  const [first] = held
  if (first === undefined) return false
  const chronicle = chronicleOf(scene, first)
  if (!chronicle.isForked(dot.origin)) {
    // The write may depend on one that only the losing side had. Then its values were written again.
    return scene.lostAt > at || !covers(first.vector, dot)
  }
  const log = first.logs.get(dot.origin)
  const standing = log && chronicle.inHistory(log, dot.seq)
  const own = chronicle.get(dot.origin, dot.seq, chain)
  if (own !== undefined && standing === own) return false
  scene.count('check: acknowledged write on the losing side of a fork')
  return true
}
