import type { Space } from '../../replica/space.ts'
import type { NodeId, Run } from '../../wire/frame.ts'

/** Metrics hooks for hot paths, in addition to events. An absent callback costs nothing. */
export interface MetricsHooks {
  /** Consecutive deltas of one origin were sent to a peer: pushed, pulled or in catch-up. */
  sent?(to: NodeId, space: Space, run: Run): void
  /** A duplicate delta arrived. */
  repeated?(sizeBytes: number): void
  /** A member acked this node's ping. */
  probed?(node: NodeId, tookMs: number): void
  /** The queue of a peer exceeded its limit and was dropped. The peer catches up later. */
  fellBehind?(node: NodeId): void
}
