/** A node only reports writes as durable that its disk has. Decoding all packets is expensive, so only some seeds do it. */
import { equalBytes } from '../../../src/base/encoding/bytes.ts'
import type { Dot } from '../../../src/crdt/version-vector.ts'
import type { Space } from '../../../src/replica/space.ts'
import { decodePacket } from '../../../src/wire/codec.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

const everySeeds = 4

export function claimsOfDisk(context: CheckerContext): Checker {
  if (context.options.seed % everySeeds !== 0) return {}
  const spaceOf = (nodeRun: NodeRun, id: string): Space | undefined =>
    nodeRun.machine.replica.spaces.find((space) => space.id === id)
  return {
    sent: (host: Host, nodeRun: NodeRun, bytes) => {
      if (host.disk.corrupt) return
      for (const frame of decodePacket(bytes).frames) {
        if (frame.kind !== 'stored' && frame.kind !== 'digest') continue
        const space = spaceOf(nodeRun, frame.space)
        if (space === undefined) continue
        const reach = host.disk.durableReach.get(frame.space)
        // A later part of the same step may have written, after the digest was made.
        if (frame.kind === 'digest' && !equalBytes(frame.context, space.history.contextDigest())) continue
        const claimed = frame.kind === 'stored' ? frame.vector : frame.durable ? dotsOf(space) : []
        for (const { origin, seq } of claimed) {
          const has = reach?.get(origin) ?? 0
          if (seq <= has) continue
          const what = `node ${host.index}, ${space.name}: a ${frame.kind} frame says that ${origin.slice(16)}-${seq} is on its disk`
          context.violate('claims', `${what}, which has ${has}`)
        }
      }
    },
  }
}

function dotsOf({ vector }: Space): Dot[] {
  return [...vector].map(([origin, seq]) => ({ origin, seq }))
}
