/**
 * Reports about disks are true. A disk is only said to have writes that it has had. A write only leaves its node once
 * the store there has it, and for claims and budgets has synced it; otherwise a crash would take it back from its writer
 * alone. A log is only pruned of writes that the disks of all roster members have had. The checker knows everything that
 * was ever in each directory, so late messages, or messages from before a restore, do not count as false.
 */
import { sendsAfterDurable } from '../../../src/crdt/types/all-types.ts'
import { covers, nodeOf, type Dot, type OriginId } from '../../../src/crdt/version-vector.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { NodeId, SpaceId } from '../../../src/wire/frame-types.ts'
import type { StoredVectors } from '../../../packages/testing/sim/disk.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

/** Everything that the directory of each node has ever had. */
class Contents {
  readonly everByNode = new Map<string, Map<string, Map<OriginId, number>>>()
  /** The content that was recorded last, by node. */
  readonly #latest = new Map<string, StoredVectors>()

  note(node: string, vectors: StoredVectors): void {
    const before = this.#latest.get(node)
    if (before === vectors) return
    this.#latest.set(node, vectors)
    let ever = this.everByNode.get(node)
    if (ever === undefined) this.everByNode.set(node, (ever = new Map<string, Map<OriginId, number>>()))
    for (const [space, reach] of vectors) {
      if (before?.get(space) === reach) continue
      let known = ever.get(space)
      if (known === undefined) ever.set(space, (known = new Map<OriginId, number>()))
      for (const [origin, seq] of reach) if (seq > (known.get(origin) ?? 0)) known.set(origin, seq)
    }
  }

  had(node: string, space: SpaceId, dot: Dot): boolean {
    const known = this.everByNode.get(node)?.get(space)
    return known !== undefined && covers(known, dot)
  }
}

export function disks(context: CheckerContext): Checker {
  const [committed, synced] = [new Contents(), new Contents()]
  const note = ({ node, disk }: Host): void => {
    if (node === undefined) return
    committed.note(node, disk.reach)
    synced.note(node, disk.durableReach)
  }

  /** Observes what a node records about others, and what it prunes. */
  const listen = (host: Host, nodeRun: NodeRun): void => {
    const { replica } = nodeRun.machine
    const { frontier } = replica
    const heldBy = new Map<string, ReadonlySet<string>>()
    const holds = frontier.holds.bind(frontier)
    frontier.holds = (node, spaces) => {
      if (frontier.roster.includes(node)) heldBy.set(node, spaces)
      holds(node, spaces)
    }
    const noted = frontier.note.bind(frontier)
    frontier.note = (space, node, stored) => {
      for (const [origin, seq] of stored) {
        if (seq === 0 || synced.had(node, space, { origin, seq })) continue
        const what = `node ${host.index} was told that the disk of ${node.slice(0, 4)} has ${origin.slice(16)}-${seq}`
        context.violate('disks', `${what}, which it never had`)
      }
      noted(space, node, stored)
    }
    const prune = replica.prune.bind(replica)
    replica.prune = (nowMs, retention) => {
      // The machine learns of a stored batch before this checker does.
      note(host)
      const { spaces } = replica
      const floors = spaces.flatMap(({ logs }) => Array.from(logs.values(), ({ floor }) => floor))
      const pruned = prune(nowMs, retention)
      let at = 0
      for (const space of spaces) {
        for (const { origin, floor } of space.logs.values()) {
          if (floor === floors[at++]) continue
          context.count('log: pruned')
          // A log far above its size limit may also lose deltas that a member lacks. Then there is nothing to check.
          if (pruned.aboveFrontier === 0) look(host, space, { origin, seq: floor - 1 }, heldBy)
        }
      }
      return pruned
    }
  }
  const look = (host: Host, space: Space, dot: Dot, heldBy: ReadonlyMap<string, ReadonlySet<string>>): void => {
    const { frontier } = (host.current as NodeRun).machine.replica
    for (const node of [host.node as NodeId, ...frontier.roster]) {
      // A node that does not hold the space need not have it.
      if (heldBy.get(node)?.has(space.id) === false || synced.had(node, space.id, dot)) continue
      // In a large fleet, a log does not wait until a distant member has said that it does not hold the space.
      if (frontier.isDistant(node) && !context.holders(space.name).some((holder) => holder.node === node)) continue
      const what = `node ${host.index}, ${space.name}: ${dot.origin.slice(16)}-${dot.seq} left the log`
      context.violate('disks', `${what}, and the disk of ${node.slice(0, 4)} never had it`)
    }
  }

  return {
    opened: (host, nodeRun) => {
      note(host)
      listen(host, nodeRun)
    },
    committed: (host) => note(host),
    applied: (host, _, { space, delta, own }) => {
      // After a fork, a node takes its own writes in again. They have never left it.
      if (own || nodeOf(delta.origin) === host.node) return
      // A leased writer name does not identify the node that wrote under it.
      const writer = nodeOf(delta.origin)
      const contents = sendsAfterDurable(delta.writes) ? synced : committed
      const candidates = contents.everByNode.has(writer) ? [writer] : [...contents.everByNode.keys()]
      if (candidates.some((node) => contents.had(node, space.id, delta))) return
      const what = `node ${host.index}, ${space.name}: ${delta.origin.slice(16)}-${delta.seq} came here`
      context.violate('disks', `${what} before the store of its writer had it`)
    },
  }
}
