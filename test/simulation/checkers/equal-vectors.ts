/** Two replicas that ever had the same vector, at whatever times, had the same root. */
import { toHex } from '../../../src/base/encoding/bytes.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

interface Seen {
  readonly root: string
  readonly node: number
  readonly at: number
}

export function equalVectors(scene: CheckerContext): Checker {
  const roots = new Map<string, Seen>()
  const look = (host: Host, space: Space): void => {
    // Silently lost rows are no fault of the merge. They must be repaired by the end of the run.
    if (space.catchingUp || host.disk.corrupt) return
    const context = scene.cloned ? toHex(space.history.contextDigest()) : ''
    const vector = Array.from(space.vector, ([origin, seq]) => `${origin}-${seq}`).sort()
    const at = `${space.id} ${vector.join()} ${context}`
    const root = rootOf(space)
    const seen = roots.get(at)
    if (seen === undefined) roots.set(at, { root, node: host.index, at: scene.now })
    else if (seen.root !== root) {
      const what = `${space.name}: node ${host.index} has root ${root} where node ${seen.node} had ${seen.root} at ${seen.at} ms`
      scene.violate('equal vectors', `${what}, with the same vector`)
    }
  }
  const changed = new Set<Space>()
  return {
    opened: (host, nodeRun) => {
      for (const space of nodeRun.machine.replica.spaces) look(host, space)
    },
    applied: (_host, _life, { space }) => void changed.add(space),
    stepped: (host) => {
      for (const space of changed) look(host, space)
      changed.clear()
    },
  }
}

function rootOf({ tree }: Space): string {
  return tree.root.join()
}
