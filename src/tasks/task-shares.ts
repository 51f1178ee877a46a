/**
 * Divides the tasks of a space among its replicas by rendezvous hashing. A node keeps its share while it is unreachable,
 * because it may be working on the other side of a partition. All sides therefore agree on the shares.
 */
import { rendezvousWeight } from '../base/rendezvous.ts'
import type { Member } from '../gossip/member-table.ts'
import type { NodeId } from '../wire/frame-types.ts'

export interface Shares {
  /** Returns the node in whose share the task is. */
  ownerOf(key: string): string
  /** Reports whether the node has recently become unreachable, and so may be working on its share unseen. */
  isCutOff(node: string): boolean
}

interface SharesHost {
  readonly node: string
  /** Returns the other nodes that may replicate the space, whether or not they are reachable. */
  replicas(): readonly string[]
  member(node: NodeId): Pick<Member, 'state' | 'sinceMs'> | undefined
  /** Reads the clock of `sinceMs`. */
  nowMs(): number
}

/**
 * How long an unreachable node counts as cut off. It may have died instead, so this is also how long an urgent task of its
 * share can wait behind less urgent ones.
 */
const cutOffMs = 120_000

export function taskShares(host: SharesHost): Shares {
  const startedMs = host.nowMs()
  return {
    ownerOf(key) {
      let owner = { node: host.node, weight: rendezvousWeight(host.node, key) }
      for (const node of host.replicas()) {
        const weight = rendezvousWeight(node, key)
        if (weight < owner.weight) owner = { node, weight }
      }
      return owner.node
    },
    isCutOff(node) {
      // A node that restarts during a partition knows the other side only from its roster.
      const { state, sinceMs } = host.member(node as NodeId) ?? { state: 'dead', sinceMs: startedMs }
      return (state === 'suspect' || state === 'dead') && host.nowMs() - sinceMs < cutOffMs
    },
  }
}
