/**
 * Divides the tasks of a space among its replicas by rendezvous hashing. A node keeps its share while it is unreachable,
 * because it may be working on the other side of a partition. All sides therefore agree on the shares.
 */
import { rendezvousWeight } from '../base/rendezvous.ts'
import type { Member } from '../gossip/member-table.ts'
import type { NodeId } from '../wire/frame-types.ts'

/**
 * An unreachable node may be working unseen, or may have died. The longer it is silent, the less is left to it:
 * - `cut-off`: its share comes after all other tasks.
 * - `away`: its share comes after the other tasks of the same priority.
 * - `gone`: it also gets no share of the tasks that become ready.
 */
type Contact = 'reachable' | 'cut-off' | 'away' | 'gone'

export interface TaskShares {
  /** Returns the node in whose share the task is. */
  ownerOf(key: string): string
  contactWith(node: string): Contact
}

interface SharesHost {
  readonly node: string
  /** Returns the other nodes that may replicate the space, whether or not they are reachable. */
  replicas(): readonly string[]
  member(node: NodeId): Pick<Member, 'state' | 'sinceMs'> | undefined
  /** Reads the clock of `sinceMs`. */
  nowMs(): number
}

/** The longest outage that repeats no urgent task. Those of a dead node wait as long, once it is declared dead. */
const cutOffMs = 30_000
const goneMs = 300_000

export function taskShares(host: SharesHost): TaskShares {
  const startedMs = host.nowMs()
  function contactWith(node: string): Contact {
    if (node === host.node) return 'reachable'
    // A node that restarts during a partition knows the other side only from its roster.
    const { state, sinceMs } = host.member(node as NodeId) ?? { state: 'dead', sinceMs: startedMs }
    // A node that has left works on nothing, so its share is like that of a node without workers.
    if (state !== 'suspect' && state !== 'dead') return 'reachable'
    const silentMs = host.nowMs() - sinceMs
    if (silentMs < cutOffMs) return 'cut-off'
    return silentMs < goneMs ? 'away' : 'gone'
  }
  return {
    contactWith,
    ownerOf(key) {
      let owner = { node: host.node, weight: rendezvousWeight(host.node, key) }
      for (const node of host.replicas()) {
        const weight = rendezvousWeight(node, key)
        if (weight < owner.weight && contactWith(node) !== 'gone') owner = { node, weight }
      }
      return owner.node
    },
  }
}
