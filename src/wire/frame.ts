/**
 * The types of the frames that nodes exchange. A message on a link holds one or more frames, which codec.ts encodes and
 * decodes. docs/internals/protocol.md specifies them precisely enough for a second implementation.
 *
 * Frame codes below 0x40 belong to protocol 1. A reader skips unknown kinds, and unknown fields at the end of a frame,
 * so a later minor version may add both.
 */
import type { Dot, OriginId } from '../crdt/dot.ts'

export type { Dot, OriginId }

declare const nodeBrand: unique symbol
/** 16 hexadecimal digits: the part of an origin that stays the same across all runs of a node. */
export type NodeId = string & { readonly [nodeBrand]: true }

declare const spaceBrand: unique symbol
/** 16 hexadecimal digits: a hash of the space's name and generation. Frames refer to spaces by it. */
export type SpaceId = string & { readonly [spaceBrand]: true }

/** The first frame in each direction. Frames before it are ignored. */
export interface Hello {
  readonly kind: 'hello'
  readonly major: number
  readonly minor: number
  /** 16 hexadecimal digits. Nodes of different fleets reject each other. */
  readonly fleet: string
  readonly node: NodeId
  /** The epoch of the sender's origin: 16 hexadecimal digits, new each time the node opens. */
  readonly incarnation: string
  /**
   * The sender's wall clock. A peer with too much clock skew is rejected here, so that individual deltas never have to
   * be.
   */
  readonly nowMs: number
  /** The address at which the sender can be dialled, or empty. */
  readonly address: string
}

/** The last frame on a link, with the reason for closing it. */
interface RejectFrame {
  readonly kind: 'refuse'
  readonly code: string
  readonly reason: string
}

/** A space name can be used again after the space was deleted. Each use is a new generation. */
export interface Generation {
  readonly name: string
  readonly generation: number
}

export interface ReplicatedSpace extends Generation {
  readonly id: SpaceId
}

/** All spaces that the sender replicates. Sent after hello and after each change. */
export interface Spaces {
  readonly kind: 'spaces'
  readonly spaces: readonly ReplicatedSpace[]
}

/**
 * Space tombstones: the deleted spaces, each with its last generation. If a space was recreated, the sender lists the
 * new generation in `spaces` instead.
 */
export interface DeletedSpaces {
  readonly kind: 'ended'
  readonly spaces: readonly Generation[]
}

/** What the node that deleted a space had seen of it. Since version 1.2. */
export interface DeletionFrame {
  readonly kind: 'deletion'
  readonly space: SpaceId
  /** The deleter's version vector. Empty unless `isKnown`. */
  readonly seen: readonly Dot[]
  /** False if the sender learned of the deletion without the version vector. */
  readonly isKnown: boolean
  /** The next generation of the space's name. */
  readonly next: number
  /** Whether the sender replicates that generation. */
  readonly isHeld: boolean
}

export type MemberState = 'alive' | 'suspect' | 'dead' | 'left'

/** A SWIM membership update. The higher incarnation wins, then the worse state. */
export interface MemberUpdate {
  readonly node: NodeId
  readonly address: string
  /** SWIM's incarnation number, which is unrelated to an origin's epoch. */
  readonly incarnation: number
  readonly state: MemberState
  readonly zone: string
  /**
   * The member's protocol version: major * 1000 + minor. Higher digits may carry the version of Skein; see
   * `versionNumber`.
   */
  readonly version: number
  /** The node that issued the update. Lifeguard counts independent confirmations of a suspicion. */
  readonly by: NodeId
}

export interface Ping {
  readonly kind: 'ping'
  readonly seq: number
  readonly updates: readonly MemberUpdate[]
}

/** The response to a ping, with the same `seq`. */
export interface Ack {
  readonly kind: 'ack'
  readonly seq: number
  readonly updates: readonly MemberUpdate[]
}

/** Asks the receiver to ping `target`, and to respond with an ack or a nack. */
export interface PingRequest {
  readonly kind: 'ping-request'
  readonly seq: number
  readonly target: NodeId
  readonly address: string
  readonly updates: readonly MemberUpdate[]
}

/** The response to a ping request whose target has not responded yet (Lifeguard). */
export interface Nack {
  readonly kind: 'nack'
  readonly seq: number
}

/** Membership updates, or the sender's full member list, which is sent to a joining node and periodically. */
export interface Members {
  readonly kind: 'members'
  readonly members: readonly MemberUpdate[]
  /** Requests the receiver's member list. */
  readonly answer: boolean
}

/** Deltas of one origin with consecutive sequences. */
export interface Run {
  readonly origin: OriginId
  /** The sequence of the first body. */
  readonly seq: number
  readonly bodies: readonly Uint8Array[]
}

/** Complete deltas, in an order in which they can be applied. */
export interface Deltas {
  readonly kind: 'deltas'
  readonly space: SpaceId
  readonly runs: readonly Run[]
  /** `push` for a broadcast or the response to a pull. `catch-up` for the response to a version vector. */
  readonly cause: 'push' | 'catch-up'
  /** The number of hops from the writer to the sender, at most 31. 0 for the sender's own deltas, and in a catch-up. */
  readonly hops: number
  /**
   * In a catch-up, more deltas follow. If there are no runs, the sender's log no longer has the deltas that the
   * receiver is missing.
   */
  readonly more: boolean
}

/**
 * Plumtree's lazy push (ihave): the sender has these origins up to these sequences. Without dots, it means that the
 * sender has chosen the receiver as a neighbour.
 */
export interface IHave {
  readonly kind: 'notice'
  readonly space: SpaceId
  readonly dots: readonly Dot[]
}

/** Requests the deltas that follow these dots. With `graft`, the receiver also pushes new ones from then on. */
export interface Pull {
  readonly kind: 'pull'
  readonly space: SpaceId
  readonly after: readonly Dot[]
  readonly graft: boolean
}

/** Asks the receiver to switch from eager to lazy push for the deltas of these writers. */
export interface Prune {
  readonly kind: 'prune'
  readonly space: SpaceId
  /** If empty, the sender no longer treats the receiver as a neighbour in this space. */
  readonly writers: readonly NodeId[]
}

/**
 * Step 1 of anti-entropy: a digest of the sender's replica of a space, in about 24 bytes. Equal digests need no
 * response.
 */
export interface SyncDigest {
  readonly kind: 'greeting'
  readonly space: SpaceId
  /** 8 bytes: a checksum of the version vector and the chain hashes. */
  readonly context: Uint8Array
  /** The first 8 bytes of the Merkle root. */
  readonly root: Uint8Array
  /** The number of live siblings. */
  readonly count: number
  /** Everything that the digest covers is on the sender's disk. */
  readonly durable: boolean
  /** The sender is catching up, so the digests do not count as equal. */
  readonly catchingUp: boolean
  /** Requests a digest in return, even if the digests are equal. */
  readonly answer: boolean
}

/** Step 2 of anti-entropy: the sender's version vector. */
export interface VectorFrame {
  readonly kind: 'vector'
  readonly space: SpaceId
  readonly entries: readonly VectorEntry[]
  /** `short` names origins by 32-bit hashes. These suffice to decide what to send, but prove nothing. */
  readonly form: 'full' | 'short'
  /** Requests the receiver's version vector, because the sender may be missing deltas. */
  readonly answer: boolean
}

export interface VectorEntry {
  /** The origin in the full form; 8 hexadecimal digits of its hash in the short one. */
  readonly origin: string
  readonly seq: number
}

/**
 * What the sender has on disk, used to compute the stable frontier (replica/cut.ts). It may be less than previously
 * reported. Sequence 0 withdraws a report.
 */
interface Stored {
  readonly kind: 'stored'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

/**
 * Requests a `stored` frame once these dots are on the receiver's disk. Without dots, it requests the current state.
 */
export interface StoredRequest {
  readonly kind: 'stored-ask'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

export interface ChainHead {
  readonly origin: OriginId
  readonly seq: number
  /** 16 bytes. */
  readonly chain: Uint8Array
  /** Present if the origin has forked. This head is the end of the winning history. */
  readonly fork?: Fork
}

/**
 * The point at which two histories of an origin diverge, as precisely as the nodes that compared them could determine
 * it.
 */
export interface Fork {
  /** The histories are equal below this sequence. */
  readonly seq: number
  /** The first sequence at which they are known to differ. */
  readonly at: number
  /** The first 8 bytes of the winning history's chain hash at that sequence. */
  readonly link: Uint8Array
}

/** Chain hashes of an origin at consecutive sequences, starting at `from`, 8 bytes each. */
export interface ChainHashRun {
  readonly origin: OriginId
  readonly from: number
  readonly links: Uint8Array
}

/**
 * Chain hashes, used to locate a fork. Sent when version vectors are equal but contexts are not, or when a delta does
 * not continue its hash chain.
 */
export interface Chains {
  readonly kind: 'chains'
  readonly space: SpaceId
  readonly heads: readonly ChainHead[]
  /** For origins that seem to differ. A run is empty if the sender has only the head. */
  readonly links: readonly ChainHashRun[]
  readonly answer: boolean
}

/**
 * Step 3 of anti-entropy: requests a snapshot transfer, because the sender is new or corrupt, or needs deltas that the
 * receiver has pruned from its log.
 */
export interface SnapshotRequest {
  readonly kind: 'tree-ask'
  readonly space: SpaceId
  /** Chosen by the requester, and unique on this link. */
  readonly session: number
  readonly vector: readonly ChainHead[]
  /** The Merkle leaf hashes, combined into one 8-byte sum per leaf range. Empty if the requester's replica is empty. */
  readonly sums: Uint8Array
  /** Resumes an earlier session after this key. Empty for a new session. */
  readonly after: string
}

export interface Head extends ChainHead {
  readonly time: number
  /**
   * What the origin had seen at that delta, as a difference from the previous head in the frame. The first head has the whole context.
   * Sequence 0 removes an origin.
   */
  readonly context: readonly Dot[]
  /** The chain hashes preceding the head that the sender still has: 8 bytes each, the last at seq - 1. */
  readonly links?: Uint8Array
}

/**
 * The response to `tree-ask`, which begins a snapshot transfer: the sender's version vector at the snapshot, and the
 * leaf ranges that differ. If there are many heads, several of these frames precede the first cells.
 */
export interface SnapshotBegin {
  readonly kind: 'tree-offer'
  readonly space: SpaceId
  readonly session: number
  readonly heads: readonly Head[]
  /** One bit per leaf range. Empty if all of them differ. */
  readonly buckets: Uint8Array
  /** The number of live siblings in the snapshot, for progress reporting. */
  readonly count: number
  /** The Merkle root of the snapshot, 16 bytes. A receiver that started empty must arrive at this root and count. */
  readonly root: Uint8Array
}

/**
 * A chunk of the siblings in the differing leaf ranges, in snapshot order and canonical form. A chunk may end after any
 * sibling, and names only the origins that occur in it. It is empty if nothing differs.
 */
export interface SnapshotChunk {
  readonly kind: 'tree-cells'
  readonly space: SpaceId
  readonly session: number
  /** Numbered from 1, and acknowledged by `tree-ack`. */
  readonly seq: number
  readonly cells: Uint8Array
  readonly last: boolean
}

/** Flow control: the requester has processed the chunks up to `seq`, and can accept more. */
export interface SnapshotAck {
  readonly kind: 'tree-ack'
  readonly space: SpaceId
  readonly session: number
  readonly seq: number
  /** Ends the session at once. Either side may send it. */
  readonly stop: boolean
}

/** Asks the receiver to transfer budget rights to the sender. */
export interface RightsRequest {
  readonly kind: 'rights-ask'
  readonly space: SpaceId
  readonly key: string
  readonly to: OriginId
  readonly amount: number
}

/**
 * A value that an agent publishes about itself at a node for a limited time. It is not part of any delta or version
 * vector, and is never stored.
 */
export interface PresenceUpdate {
  readonly node: NodeId
  readonly agent: string
  /** Of two updates for the same agent at the same node, the higher version is newer. */
  readonly version: number
  /** The remaining time to live, according to the sender. It is a duration, so that clocks need not agree. */
  readonly leftMs: number
  /** In canonical form. Empty if the agent is no longer present. */
  readonly value: Uint8Array
}

/** Presence updates for a space: new ones, or older ones that the receiver may have missed. */
export interface PresenceFrame {
  readonly kind: 'presence'
  readonly space: SpaceId
  readonly statements: readonly PresenceUpdate[]
}

/** Asks the receiver, which hosts the fleet's arbiter, to read or write one of its objects. */
export interface ArbiterRequestFrame {
  readonly kind: 'arbiter-ask'
  /** Unique within the current run of the sender. */
  readonly seq: number
  readonly isWrite: boolean
  readonly key: string
  /** Empty for a read. */
  readonly value: string
  /** The version to replace. Empty if the object must not exist. */
  readonly version: string
}

/** The response, with the `seq` of the request. For a write, it is sent once the write is on disk. */
export interface ArbiterResponseFrame {
  readonly kind: 'arbiter-answer'
  readonly seq: number
  /** The object exists, or was written. */
  readonly isDone: boolean
  /** Empty for a write. */
  readonly value: string
  readonly version: string
  /** The reason why the receiver rejects requests. Normally empty. */
  readonly refusal: string
}

export type Frame =
  | Hello
  | RejectFrame
  | Spaces
  | DeletedSpaces
  | DeletionFrame
  | Ping
  | Ack
  | PingRequest
  | Nack
  | Members
  | Deltas
  | IHave
  | Pull
  | Prune
  | SyncDigest
  | VectorFrame
  | Stored
  | StoredRequest
  | Chains
  | SnapshotRequest
  | SnapshotBegin
  | SnapshotChunk
  | SnapshotAck
  | RightsRequest
  | PresenceFrame
  | ArbiterRequestFrame
  | ArbiterResponseFrame
