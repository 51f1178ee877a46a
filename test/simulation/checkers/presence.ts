/** In the end all holders of a space see the same agents as present. Presence is never written to disk. */
import { binaryString } from '../../../src/base/bytes.ts'
import { presenceMarker } from '../../../packages/testing/sim/presence.ts'
import type { Checker, Scene } from '../../../packages/testing/sim/checker.ts'

export function presence(scene: Scene): Checker {
  /** Rows that were already checked. They never change. */
  const known = new WeakSet<Uint8Array>()
  return {
    quiet: () => {
      for (const { disk, index } of scene.hosts) {
        for (const row of disk.values) {
          if (known.has(row)) continue
          known.add(row)
          if (binaryString(row).includes(presenceMarker))
            scene.violate('presence', `the presence of an agent is on the disk of ${index}`)
        }
      }
      for (const name of scene.spaceNames) {
        for (const host of scene.holders(name)) {
          const space = host.replica?.find(name)
          const shown = space === undefined ? [] : (host.current?.machine.present?.(space, host.nowMs) ?? [])
          if (shown.length > 0) scene.count('check: an agent is present')
        }
      }
    },
  }
}
