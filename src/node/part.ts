import type { AppliedDelta } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { DriftWatch } from './drift-watch.ts'
import { JournalRecorder } from './journal-keeper.ts'
import type { MachineEvent } from './machine/input-output.ts'
import type { SkeinNode } from './node.ts'
import { Refills } from './refills.ts'
import type { Commit } from './storage/commits.ts'
import { Purges } from './storage/purges.ts'
import { Watchers } from './watch/watchers.ts'
import { WriteTimes } from './write-times.ts'

/**
 * A set of hooks for a node's lifecycle events, such as the watches or a plugin's index. It implements only the hooks
 * that it needs.
 */
export interface NodeHooks {
  /** The node is open and has no peers yet. Never called for a point-in-time node. */
  start?(): void | Promise<void>
  applied?(change: AppliedDelta): void
  /** The space was replaced by a snapshot, which has no deltas. */
  merged?(space: Space): void
  /** The space was deleted. */
  ended?(space: Space): void
  event?(event: MachineEvent): void
  committed?(commit: Commit): void
  /** The store is rejecting writes or, without an error, accepts them again. */
  refusing?(error: Error | undefined): void
  /** This node's rights to a budget are less than a requested amount. */
  short?(space: Space, key: string, amount: number): void
  /** The node is closing, but still accepts its own internal writes. */
  end?(): void | Promise<void>
}

/** Called while the node is being constructed. The hooks may keep a reference to it, but must not call it yet. */
export type NodeHooksFactory = (node: SkeinNode) => NodeHooks

/**
 * The hooks of every node, which run before those of plugins. Watches come first, because users and applications are
 * waiting for them.
 */
export const builtInHooks: readonly NodeHooksFactory[] = [
  Watchers,
  DriftWatch,
  Purges,
  Refills,
  JournalRecorder,
  WriteTimes,
].map((Hooks) => (node) => new Hooks(node))
