/** The state machine's inputs, outputs and events: its entire interface to the driver. */
import type { Prng } from '../../base/prng.ts'
import type { MetricsHooks } from './figures.ts'
import type { Report, SessionReport, SyncEvent, SyncLimits } from '../../anti-entropy/output.ts'
import type { Row, RowReader } from '../../base/rows.ts'
import type { Dot } from '../../crdt/dot.ts'
import type { Member } from '../../gossip/member-table.ts'
import type { PresenceInput, PresenceOutput } from '../../gossip/presence.ts'
import type { ConflictEvent } from '../../conflicts/record/case-events.ts'
import type { WorkflowEvent, ConflictsConfig } from '../../conflicts/conflicts.ts'
import type { Blocker } from '../../replica/cut.ts'
import type { ReplicaChange, ReplicaConfig } from '../../replica/replica.ts'
import type { ArbiterResponseFrame, ArbiterRequestFrame, MemberState, NodeId } from '../../wire/frame.ts'
import type { LinkId, LinkOutput } from './links.ts'

export interface MachineConfig
  extends Omit<ReplicaConfig, 'changed'>, Pick<ConflictsConfig, 'abilities' | 'custom' | 'auditMs'> {
  /** 16 hexadecimal digits. Nodes of other fleets are rejected. */
  readonly fleet: string
  /** Where other nodes can dial this one; empty if they cannot. */
  readonly address: string
  /** Addresses of nodes to join at the start. */
  readonly join: readonly string[]
  readonly zone: string
  /** The node's display name. */
  readonly name?: string
  /** The Skein version, advertised to the other members. */
  readonly release?: string
  /** The other members that pruning waits for; empty if the node is alone. */
  readonly roster: readonly string[]
  readonly random: Prng
  /** Overrides for the default sizes and times of anti-entropy. */
  readonly bounds?: Partial<SyncLimits>
  readonly figures?: MetricsHooks
  /** Compress traffic to other zones. Off where packet sizes must not depend on the build of zlib. */
  readonly packs?: boolean
  /** Reports whether this node should replicate a space that its peers have. */
  holds(name: string): boolean
}

export type Input =
  | {
      readonly kind: 'opened'
      readonly link: LinkId
      readonly outgoing: boolean
      /** The node at the other end, if the transport has proven its identity. */
      readonly node?: NodeId | undefined
    }
  /** The link has ended, or could not be dialled; `why` gives the reason. */
  | { readonly kind: 'closed'; readonly link: LinkId; readonly why?: string }
  | { readonly kind: 'message'; readonly link: LinkId; readonly bytes: Uint8Array }
  /** The link's send buffer is empty. */
  | { readonly kind: 'drained'; readonly link: LinkId }
  | { readonly kind: 'timer' }
  /** This batch is in the store. `durable`: it and all before it are as durable as this node can make them. */
  | { readonly kind: 'stored'; readonly batch: number; readonly durable: boolean }
  /** Everything in the store is as durable as this node can make it. Sent after opening, once the store was synced. */
  | { readonly kind: 'durable' }
  /** Rows of a scan, requested with `more`. */
  | {
      readonly kind: 'page'
      readonly scan: number
      readonly rows: readonly Row[]
      readonly done: boolean
      /** The store snapshot that the rows come from. */
      readonly snapshot: RowReader
    }
  | { readonly kind: 'page-failed'; readonly scan: number; readonly why: string }
  /** The replica was written to. */
  | { readonly kind: 'local' }
  | { readonly kind: 'show'; readonly shown: PresenceInput & { readonly kind: 'set' } }
  /** Sixteen fresh random hexadecimal digits, requested with `renew`. */
  | { readonly kind: 'incarnation'; readonly incarnation: string }
  /** The event loop was late by this much, so timeouts may be this node's own fault. */
  | { readonly kind: 'lag'; readonly lagMs: number }
  /** A node was discovered by other means than membership, such as on the local network. */
  | { readonly kind: 'found'; readonly node: NodeId; readonly address: string }
  /**
   * The health problem that this node advertises, such as `full`, or empty if there is none. See `encodeMemberMeta`.
   */
  | { readonly kind: 'trouble'; readonly word: string }
  /** Tell all peers that this node leaves. */
  | { readonly kind: 'leave' }

/**
 * The actions that the machine requests. The driver must execute a step's outputs in order, and before the next input:
 *
 * 1. Replica changes appear in the order in which they were made, each before the events that it caused. Report them to
 *    watchers in that order. By then, the replica may already include later changes of the same step.
 * 2. A `send` may be executed immediately, without waiting for the disk. Deltas that this node wrote are sent only
 *    after the `stored` input.
 * 3. `persist` comes last. The batch that it requests contains all changes of the step.
 */
export type Output =
  | ReplicaChange
  | LinkOutput
  /** Rows wait for the disk: write a batch as soon as no other is in progress. */
  | { readonly kind: 'persist' }
  /** Take a snapshot of the store now. Its rows of this table and local space number are delivered in pages. */
  | { readonly kind: 'scan'; readonly scan: number; readonly space: number; readonly rows: 'entry' | 'expiry' }
  | { readonly kind: 'more'; readonly scan: number }
  | { readonly kind: 'end-scan'; readonly scan: number }
  | { readonly kind: 'event'; readonly event: MachineEvent }

export type MachineEvent =
  | { readonly kind: 'peer'; readonly node: NodeId; readonly state: 'up' | 'down' }
  | { readonly kind: 'member'; readonly member: Member; readonly before: MemberState | undefined }
  /** A delta of this origin refers to something that its writer cannot have seen. It was applied without effect. */
  | { readonly kind: 'void'; readonly space: string; readonly dot: Dot; readonly why: string }
  | { readonly kind: 'sync'; readonly event: SyncEvent }
  | { readonly kind: 'session'; readonly report: SessionReport }
  /** A peer reported what it has stored, or how its replica of a space compares with this node's. */
  | { readonly kind: 'word'; readonly report: Exclude<Report, SessionReport> }
  /** Deltas were dropped because the deltas they depend on never arrived. */
  | { readonly kind: 'dropped'; readonly space: string; readonly dots: readonly Dot[] }
  /**
   * Logs over their size limit were pruned although these members are missing the deltas. They will catch up by
   * comparing entries.
   */
  | { readonly kind: 'pruned'; readonly aboveCut: number; readonly blockers: readonly Blocker[] }
  /** A deleted space was searched for concurrent writes, and its rows may be removed now. */
  | { readonly kind: 'rescued'; readonly space: string }
  /** A conflict was recorded, gained a branch, or was closed. */
  | { readonly kind: 'conflict'; readonly event: ConflictEvent }
  | { readonly kind: 'workflow'; readonly event: WorkflowEvent }
  /** An agent appeared, changed its presence, or left. */
  | { readonly kind: 'presence'; readonly change: Exclude<PresenceOutput, { readonly kind: 'send' }> }
  /** An arbiter protocol frame: another node's request, or the arbiter's response. */
  | { readonly kind: 'arbiter'; readonly from: NodeId; readonly frame: ArbiterRequestFrame | ArbiterResponseFrame }
  | { readonly kind: 'failed'; readonly code: string; readonly reason: string }
  | { readonly kind: 'refused'; readonly code: string; readonly reason: string }
