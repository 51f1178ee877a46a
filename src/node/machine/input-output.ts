/** The state machine's inputs, outputs and events: its entire interface to the driver. */
import type { RowCheckRequest } from '../../anti-entropy/row-check.ts'
import type { SkeinError } from '../../base/errors.ts'
import type { Prng } from '../../base/prng.ts'
import type { Space } from '../../replica/space.ts'
import type {
  AntiEntropyReport,
  ScannedTable,
  SessionReport,
  SyncEvent,
  SyncLimits,
} from '../../anti-entropy/outputs-and-limits.ts'
import type { Row, ScanRange, RowReader } from '../../base/row-interfaces.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Member } from '../../gossip/member-table.ts'
import type { PresenceInput, PresenceOutput } from '../../gossip/presence.ts'
import { spaceRange, table } from '../../replica/rows/row-keys.ts'
import type { Blocker } from '../../replica/pruning/stable-frontier.ts'
import type { ReplicaChange, ReplicaConfig } from '../../replica/replica.ts'
import type {
  ChannelFrame,
  MemberKeysFrame,
  Generation,
  MemberState,
  Joining,
  NodeId,
  Run,
  StoredRequest,
} from '../../wire/frame-types.ts'
import type { LinkId, LinkOutput, Peer } from './links.ts'
import type { LendingRules } from './name-lender.ts'
import type { ListUpdate } from './space-lists.ts'

export interface MachineConfig extends Omit<ReplicaConfig, 'changed' | 'beforeWrite'> {
  /** 16 hexadecimal digits. Nodes of other fleets are rejected. */
  readonly fleet: string
  /** Where other nodes can dial this one; empty if they cannot. */
  readonly address: string
  /** Addresses of nodes to join at the start. */
  readonly join: readonly string[]
  /** Addresses of members from the previous run, by node id. Each counts as a join address until its member is gone. */
  readonly knownAddresses?: ReadonlyMap<string, string>
  readonly zone: string
  /** The node's display name. */
  readonly name?: string
  /** Whether this node replaces every other member that has its name, as after the loss of a host's disk. */
  readonly hasUniqueName?: boolean
  /** Whether this node keeps its data only in memory, and therefore never returns once its process has ended. */
  readonly isDiskless?: boolean
  /** Whether `holds` accepts every name. */
  readonly holdsAll?: boolean
  /** Whether this node rejects every link, because it was restored from a backup and has not been told to join. */
  readonly isDetached?: boolean
  /** The Skein version, advertised to the other members. */
  readonly release?: string
  /**
   * The other members for which this node retains its delta log until they have caught up. Empty if the node is alone.
   */
  readonly roster: readonly string[]
  /** The diskless members that were linked to this node in its previous run, and had not been dropped. */
  readonly formerDiskless?: readonly string[]
  readonly random: Prng
  /** Overrides for the default sizes and times of anti-entropy. */
  readonly syncLimits?: Partial<SyncLimits>
  /** Overrides for when this host revokes the writer names that it lends. */
  readonly lending?: Partial<LendingRules>
  readonly metrics?: MetricsHooks
  /**
   * Whether to compress traffic to other zones. Leave it off if packet sizes must be reproducible, because compressed
   * sizes depend on the zlib build.
   */
  readonly compress?: boolean
  /** Reports whether this node should replicate a space that its peers have. */
  holds(name: string): boolean
  /** Returns the reason to reject a new link to the node with this key, if there is one. */
  checkMember?(key: Uint8Array): string | undefined
  readonly announcements?: AnnouncementObserver | undefined
}

/** Follows the spaces that peers announce. The calls are made during a step, so they must not feed the machine. */
export interface AnnouncementObserver {
  /** A peer holds a space that this node holds too. See `FirstCatchUp.listed`. */
  listed(space: Space, isNew: boolean, isFirst: boolean): void
  /** A peer's list of spaces has changed, and this node has created those that it wants. */
  holds(peer: Peer, update: ListUpdate): void
  /** A peer has reported the deletion of a space, which this node may not hold. */
  deleted(space: Generation): void
  /** A peer's announcement has been processed. */
  announced(): void
  /** Returns what a new peer must be told first, if this node has never joined its fleet. */
  joining?(): Joining | undefined
}

/** Metrics hooks for hot paths, in addition to events. An absent callback costs nothing. */
export interface MetricsHooks {
  /** Consecutive deltas of one origin were sent to a peer: pushed, pulled or in catch-up. */
  sent?(to: NodeId, space: Space, run: Run): void
  /** A duplicate delta arrived. */
  duplicateReceived?(sizeBytes: number): void
  /** A member acked this node's ping. */
  probed?(node: NodeId, tookMs: number): void
  /** The queue of a peer exceeded its limit and was dropped. The peer catches up later. */
  peerFellBehind?(node: NodeId): void
}

export type Input =
  | {
      readonly kind: 'opened'
      readonly link: LinkId
      readonly outgoing: boolean
      /** The node at the other end, if the transport has proven its identity. */
      readonly node?: NodeId | undefined
      /** Its key. */
      readonly publicKey?: Uint8Array | undefined
    }
  /** The link has ended, or could not be dialled. `reason` describes the failure. `isRefused`: a node answered. */
  | { readonly kind: 'closed'; readonly link: LinkId; readonly reason?: string; readonly isRefused?: boolean }
  | { readonly kind: 'message'; readonly link: LinkId; readonly bytes: Uint8Array }
  /** The link's send buffer is empty. */
  | { readonly kind: 'drained'; readonly link: LinkId }
  | { readonly kind: 'timer' }
  /** The store has this batch on disk. */
  | { readonly kind: 'stored'; readonly batch: number }
  /** The redo log has the replica's changes up to this one (`RedoBuffer.count`). */
  | { readonly kind: 'logged'; readonly upTo: number; readonly isSynced: boolean }
  /** Rows of a scan, requested with `more`. */
  | {
      readonly kind: 'page'
      readonly scan: number
      readonly rows: readonly Row[]
      readonly done: boolean
      /** The store snapshot that the rows come from. */
      readonly snapshot: RowReader
    }
  | { readonly kind: 'page-failed'; readonly scan: number; readonly error: SkeinError }
  /**
   * Returns the outputs that writes to the replica have produced since the last step, so that watchers learn of a write
   * at once. It does nothing else, and ignores the time. The remaining work follows with `local`.
   */
  | { readonly kind: 'written' }
  /** A local caller has written to the replica, or called a protocol, since the last step. */
  | { readonly kind: 'local' }
  | { readonly kind: 'presence'; readonly update: PresenceInput & { readonly kind: 'set' } }
  /** A new epoch of sixteen random hexadecimal digits, in response to the `renew` output. */
  | { readonly kind: 'epoch'; readonly epoch: string }
  /**
   * The event loop was blocked for this long. A timeout during that time may be caused by this node rather than by a
   * peer.
   */
  | { readonly kind: 'lag'; readonly lagMs: number }
  /** A node was discovered by other means than membership, such as on the local network. */
  | { readonly kind: 'discovered'; readonly node: NodeId; readonly address: string }
  /** The health problem that this node advertises, such as `full`, or empty if there is none. */
  | { readonly kind: 'problem'; readonly code: string }
  /** Tell all peers that this node is stopping. It stays on their rosters. */
  | { readonly kind: 'leave' }
  | { readonly kind: 'departure'; readonly stage: DepartureStage }
  /**
   * Ask `nodes`, by default all live replicas, to report when they have stored these dots. Those without a link are
   * dialled. Responses arrive as events, and may be lost.
   */
  | {
      readonly kind: 'request-stored'
      readonly space: Space
      readonly vector: readonly Dot[]
      readonly nodes?: readonly NodeId[] | undefined
    }
  /** Check the rows of the space against its Merkle tree. The request's functions must not feed the machine. */
  | { readonly kind: 'check-rows'; readonly space: Space; readonly request: RowCheckRequest }
  | { readonly kind: 'stop-check'; readonly request: RowCheckRequest }
  /** Compare the space with `nodes`, by default all live replicas. The results arrive as `peer-report` events. */
  | { readonly kind: 'compare'; readonly space: Space; readonly nodes?: readonly NodeId[] }
  /**
   * Ping the linked members among `nodes`, and dial the other live ones. Each ack is reported as a `pong` event. `seq`
   * must be at least `firstRollCallSeq`.
   */
  | { readonly kind: 'ping'; readonly nodes: readonly NodeId[]; readonly seq: number }
  /** Dial a join address once more, to find out whether it also leads to another node. */
  | { readonly kind: 'search'; readonly address: string }
  /** Send a frame to a member on a best-effort basis, and dial the member if necessary. */
  | { readonly kind: 'send'; readonly to: NodeId; readonly frame: ChannelFrame | StoredRequest }
  /** Send a frame on the links of these peers that are still open. A later link to the same node does not get it. */
  | {
      readonly kind: 'send-to-peers'
      readonly peers: Iterable<Peer>
      readonly frame: ChannelFrame | MemberKeysFrame | Joining
    }
  /** Close the link to a peer that a key rotation has left out. */
  | { readonly kind: 'reject'; readonly peer: Peer; readonly reason: string }
  /** Retire an evicted member, and mark it as left, so that nothing waits for the failure detector. */
  | { readonly kind: 'evict'; readonly node: NodeId }

/**
 * How far this node is in leaving its fleet for good:
 * - `none`: it is an ordinary member.
 * - `announced`: it has told its peers that it is retired.
 * - `sealed`: it also ignores incoming deltas and snapshots, so it cannot confirm a write that it would not pass on.
 */
export type DepartureStage = 'none' | 'announced' | 'sealed'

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
  /** The replica has changes that no checkpoint has taken. Plan their commit and their checkpoint. */
  | { readonly kind: 'persist' }
  /**
   * Take a snapshot of the store now, to scan one table (`rows`) of one space. `space` is the space's numeric id on
   * this node. The rows are delivered as `page` inputs, starting at the key `from` if it is given.
   */
  | {
      readonly kind: 'scan'
      readonly scan: number
      readonly space: number
      readonly rows: ScannedTable | 'expiry'
      readonly from?: Uint8Array
    }
  /**
   * Deliver the scan's next page. `withoutRows` means that the machine is still working on the last page, and only
   * pauses: let other work run, and then deliver an empty page.
   */
  | { readonly kind: 'more'; readonly scan: number; readonly withoutRows?: true; readonly pauseMs?: number }
  | { readonly kind: 'end-scan'; readonly scan: number }
  /** A peer sent keys of members. The machine leaves them to the driver, which can verify signatures. */
  | { readonly kind: 'member-keys'; readonly peer: Peer; readonly frame: MemberKeysFrame }
  | { readonly kind: 'event'; readonly event: MachineEvent }

/** Each protocol adds the types of its events here, by declaration merging. */
export interface ProtocolEvents {}

export type MachineEvent =
  | ProtocolEvents[keyof ProtocolEvents]
  | { readonly kind: 'peer'; readonly node: NodeId; readonly state: 'up' | 'down' }
  | { readonly kind: 'member'; readonly member: Member; readonly before: MemberState | undefined }
  /** What a member advertises has changed, such as its name or address. */
  | { readonly kind: 'member-described'; readonly member: Member }
  /** The membership protocol no longer lists the node. */
  | { readonly kind: 'member-dropped'; readonly node: NodeId }
  /** Another node has left or was forgotten, and is no longer on the roster. With `rejoined`, it has since returned. */
  | { readonly kind: 'retired' | 'rejoined'; readonly node: NodeId }
  /** A peer replaces every other member that has this name. */
  | { readonly kind: 'name-claimed'; readonly node: NodeId; readonly name: string }
  /**
   * The delta with this dot is invalid, because it refers to something that its writer cannot have seen. The version
   * vector advances past the delta, but its writes are ignored.
   */
  | { readonly kind: 'void'; readonly space: string; readonly dot: Dot; readonly reason: string }
  | { readonly kind: 'sync'; readonly event: SyncEvent }
  | { readonly kind: 'session'; readonly report: SessionReport }
  /** A peer reported what it has stored, or how its replica of a space compares with this node's. */
  | { readonly kind: 'peer-report'; readonly report: Exclude<AntiEntropyReport, SessionReport> }
  /** A member answered the `ping` input. */
  | { readonly kind: 'pong'; readonly node: NodeId; readonly seq: number }
  /** Deltas were dropped because the deltas they depend on never arrived. */
  | { readonly kind: 'dropped'; readonly space: string; readonly dots: readonly Dot[] }
  /**
   * Delta logs exceeded their size limit and were pruned, although the members in `blockers` are still missing some of
   * the deltas. Those members will catch up by snapshot transfer.
   */
  | { readonly kind: 'pruned'; readonly aboveFrontier: number; readonly blockers: readonly Blocker[] }
  /**
   * A deleted space has been searched for writes that were concurrent with its deletion. Its rows may now be removed.
   */
  | { readonly kind: 'rescued'; readonly space: string }
  /** An agent appeared, changed its presence, or left. */
  | { readonly kind: 'presence'; readonly change: Exclude<PresenceOutput, { readonly kind: 'send' }> }
  | { readonly kind: 'failed'; readonly code: string; readonly reason: string }
  | { readonly kind: 'rejected'; readonly code: string; readonly reason: string }

/** Pings with this sequence number or a higher one come from the `ping` input. SWIM numbers its own pings from 1. */
export const firstRollCallSeq: number = 2 ** 31

/** Returns the keys that a `scan` output covers. */
export function rangeOfScan({ rows, space, from }: Output & { readonly kind: 'scan' }): ScanRange {
  const { gte, lt } = spaceRange(table[rows], space)
  return { gte: from ?? gte, lt, isLenient: rows !== 'expiry' }
}
