/** A node only reports writes as durable that its disk has. Decoding all packets is expensive, so only some seeds do it. */
import type { Dot } from '../../../src/crdt/dot.ts'
import type { Space } from '../../../src/replica/space.ts'
import { decodePacket } from '../../../src/wire/codec.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/host.ts'
import type { Checker, Scene } from '../../../packages/testing/sim/checker.ts'

const everySeeds = 4

export function claimsOfDisk(scene: Scene): Checker {
  if (scene.options.seed % everySeeds !== 0) return {}
  const spaceOf = (life: NodeRun, id: string): Space | undefined =>
    life.machine.replica.spaces.find((space) => space.id === id)
  return {
    sent: (host: Host, life: NodeRun, bytes) => {
      if (host.disk.damaged) return
      for (const frame of decodePacket(bytes).frames) {
        if (frame.kind !== 'stored' && frame.kind !== 'greeting') continue
        const space = spaceOf(life, frame.space)
        if (space === undefined) continue
        const reach = (host.durability === 'disk' ? host.disk.surelyReach : host.disk.reach).get(frame.space)
        const claimed = frame.kind === 'stored' ? frame.vector : frame.durable ? dotsOf(space) : []
        for (const { origin, seq } of claimed) {
          const has = reach?.get(origin) ?? 0
          if (seq <= has) continue
          const what = `node ${host.index}, ${space.name}: a ${frame.kind} frame says that ${origin.slice(16)}-${seq} is on its disk`
          scene.violate('claims', `${what}, which has ${has}`)
        }
      }
    },
  }
}

function dotsOf({ vector }: Space): Dot[] {
  return [...vector].map(([origin, seq]) => ({ origin, seq }))
}
