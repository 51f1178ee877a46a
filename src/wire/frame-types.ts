/**
 * The types of the frames that nodes exchange. A message on a link holds one or more frames, which codec.ts encodes and
 * decodes. docs/internals/protocol.md specifies them precisely enough for a second implementation.
 *
 * A reader skips unknown kinds, and unknown fields at the end of a frame or of a record in a list. A later release may
 * therefore add both without changing `protocolVersion`.
 */
import type { Dot, OriginId } from '../crdt/version-vector.ts'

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
  /** The sender's `protocolVersion`. If it differs from this node's, the other fields are empty. */
  readonly version: number
  /** Whether the sender keeps its data only in memory. */
  readonly isDiskless: boolean
  /** Whether the sender echoes a `mark`, and joins `fragment` frames. */
  readonly acceptsPacing?: true
  /** Whether the sender replicates every space that it hears of, so that a leaf needs no other host. */
  readonly holdsAll?: true
  /** 16 hexadecimal digits. Nodes of different fleets reject each other. */
  readonly fleet: string
  readonly node: NodeId
  /** The epoch of the sender's origin: 16 hexadecimal digits, new each time the node opens. */
  readonly epoch: string
  /**
   * The sender's wall-clock time. A peer whose clock is too far off is rejected at this point, so that timestamps need
   * not be checked on each delta.
   */
  readonly nowMs: number
  /** The address at which the sender can be dialled, or empty. */
  readonly address: string
}

/** The last frame on a link, with the reason for closing it. */
interface RejectFrame {
  readonly kind: 'reject'
  readonly code: string
  readonly reason: string
}

/**
 * One generation of a space. A space's name can be reused after the space is deleted, and each use is a new generation.
 */
export interface Generation {
  readonly name: string
  readonly generation: number
}

export interface ReplicatedSpace extends Generation {
  readonly id: SpaceId
}

/** All spaces that the sender replicates. A long list takes several frames. */
export interface Spaces {
  readonly kind: 'spaces'
  readonly spaces: readonly ReplicatedSpace[]
  /** Whether the list continues in the next `spaces` frame. */
  readonly more: boolean
}

/**
 * Changes to the sender's list of spaces. A removal says only that the sender no longer replicates the space, not that
 * the space was deleted.
 */
export interface SpaceChanges {
  readonly kind: 'space-changes'
  readonly added: readonly ReplicatedSpace[]
  readonly removed: readonly ReplicatedSpace[]
}

/**
 * Precedes the first `spaces` of a node that has never joined its fleet, and is repeated whenever a field changes. A
 * peer that has not sent it has joined.
 */
export interface Joining {
  readonly kind: 'joining'
  readonly hasJoined: boolean
  /** The sender and the nodes behind its seeds. Empty unless all of those have answered. */
  readonly seeds: readonly NodeId[]
}

/**
 * Space tombstones: the deleted spaces, each with its last generation. If a space was recreated, the sender lists the
 * new generation in `spaces` instead.
 */
export interface DeletedSpaces {
  readonly kind: 'tombstones'
  readonly spaces: readonly Generation[]
}

/** Reports a deleted space, with the version vector that the deleting node had at the time. */
export interface DeletionFrame {
  readonly kind: 'deletion'
  readonly space: SpaceId
  /** The deleter's version vector. Empty unless `isKnown`. */
  readonly seen: readonly Dot[]
  /**
   * Whether `seen` is valid. False if the sender learned of the deletion without learning the deleter's version vector.
   */
  readonly isKnown: boolean
  /** The generation of the space that succeeds the deleted one under the same name. */
  readonly next: number
  /** Whether the sender replicates the generation `next`. */
  readonly isHeld: boolean
  /** Absent if the sender does not know it. */
  readonly deleter?: Deleter
}

/** The node on which a space was deleted, and the agent that requested it. */
export interface Deleter {
  readonly node: NodeId
  readonly agent: string
}

/** Whether a member has been retired from the roster. Of two records about one member, the higher version wins. */
export interface MemberStanding {
  readonly node: NodeId
  /** The wall-clock time of the retirement in milliseconds, or one more than the version that this record overrides. */
  readonly version: number
  /** False if the member has returned since it was retired. */
  readonly isRetired: boolean
  /** The member's display name, or empty. */
  readonly name: string
}

/** Members that have left or were forgotten: all known ones on a new link, and later the changes. */
export interface Retired {
  readonly kind: 'retired'
  readonly members: readonly MemberStanding[]
  /** The sender's name, if the sender replaces every other member of that name. Otherwise empty. */
  readonly uniqueName: string
}

/** An Ed25519 public key, as 64 hexadecimal digits. It identifies a node or a join token. */
export type PublicKey = string

/** Who belongs to the fleet. See node/security/member-keys.ts. It contains no secret. */
export interface MemberKeysFrame {
  readonly kind: 'member-keys'
  /** The sender's current join tokens. There are several only after concurrent rotations. */
  readonly tokens: readonly PublicKey[]
  readonly rotations: readonly Rotation[]
  readonly members: readonly MemberKey[]
  /** In an offer: a digest for each bucket of the hosts' vouchers, so that the peer sends only those that differ. */
  readonly digests?: Uint8Array
  /** The sender is about to rotate, and asks for the keys of the diskless members, which are not forwarded. */
  readonly wantsDiskless?: true
  /** This frame is the response to `wantsDiskless`. */
  readonly listsDiskless?: true
}

/** The signature of a join token over the key of a node. */
export interface Voucher {
  readonly token: PublicKey
  readonly key: PublicKey
  readonly signature: Uint8Array
}

export interface MemberKey extends Voucher {
  readonly isDiskless: boolean
  /** Whether the member has stored the rotation that introduced `token`. */
  readonly isConfirmed: boolean
}

/** The replacement of the join token. */
export interface Rotation {
  readonly token: PublicKey
  /** One more than that of the newest rotation that the author knew. */
  readonly generation: number
  readonly replaces: readonly PublicKey[]
  readonly evicted: readonly NodeId[]
  readonly agent: string
  /** Shows that the author was a member. */
  readonly author: Voucher
  /** The author's signature over the other fields. */
  readonly signature: Uint8Array
}

export type MemberState = 'alive' | 'suspect' | 'dead' | 'left'

/** What a member advertises about itself. It raises its incarnation whenever a field changes. */
export interface MemberInfo {
  /** Empty if the member cannot be dialled. Such a member is a leaf. */
  readonly address: string
  /** The host that watches this leaf, and relays for it. */
  readonly host?: NodeId | undefined
  readonly zone: string
  /** The display name, or empty. */
  readonly name: string
  /** The member's health problem as a single word, such as `full` for a full disk, or empty. */
  readonly problem: string
  /** The release of Skein that the member runs. */
  readonly release: string
  /** Whether the member keeps its data only in memory. */
  readonly isDiskless: boolean
}

/**
 * A SWIM membership update. Of two updates about one member, the higher incarnation wins. At equal incarnations, the
 * worse state wins.
 */
export interface MemberUpdate extends MemberInfo {
  readonly node: NodeId
  /** SWIM's incarnation number, which is unrelated to an origin's epoch. */
  readonly incarnation: number
  readonly state: MemberState
  /**
   * The node that issued the update. Lifeguard, an extension of SWIM, uses it to count how many different nodes confirm
   * a suspicion.
   */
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

/** The response to a `ping-request` whose target has not responded yet. From Lifeguard, an extension of SWIM. */
export interface Nack {
  readonly kind: 'nack'
  readonly seq: number
}

/** Membership updates, or the sender's full member list, which is sent to a joining node and periodically. */
export interface Members {
  readonly kind: 'members'
  readonly members: readonly MemberUpdate[]
  /** Requests the receiver's member list. */
  readonly wantsReply: boolean
}

/** A hash of the sender's active members. A receiver with another hash starts an exchange of the full lists. */
export interface MembersDigest {
  readonly kind: 'members-digest'
  readonly hash: number
}

/** Asks a leaf to dial `caller`. The caller sends it to the leaf's host, which passes it on. */
export interface CallBack {
  readonly kind: 'call-back'
  readonly leaf: NodeId
  readonly caller: NodeId
}

/** Deltas of one origin with consecutive sequence numbers. */
export interface Run {
  readonly origin: OriginId
  /** The sequence number of the first body. */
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
   * Used only when `cause` is `catch-up`. If the frame has deltas, true means that more deltas follow. If the frame has
   * none, true means that the sender's log cannot supply the missing deltas, and the receiver must request a snapshot.
   */
  readonly more: boolean
}

/**
 * Plumtree's lazy push (IHAVE): the sender has the deltas of these origins up to these sequence numbers. An IHAVE
 * without dots means that the sender has chosen the receiver as a neighbour.
 */
export interface IHave {
  readonly kind: 'ihave'
  readonly space: SpaceId
  readonly dots: readonly Dot[]
}

/**
 * Requests the deltas that follow these dots. With `graft`, it also asks the receiver to push new deltas to the sender
 * from then on.
 */
export interface Pull {
  readonly kind: 'pull'
  readonly space: SpaceId
  readonly after: readonly Dot[]
  readonly graft: boolean
}

/**
 * Plumtree's PRUNE: asks the receiver to stop pushing the deltas of these writers, and only announce them with `ihave`.
 */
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
  readonly kind: 'digest'
  readonly space: SpaceId
  /** 8 bytes: a checksum of the version vector and the chain hashes. */
  readonly context: Uint8Array
  /** The first 8 bytes of the Merkle root. */
  readonly root: Uint8Array
  /** The number of live siblings. */
  readonly count: number
  /** Everything that the digest covers is on the sender's disk. */
  readonly durable: boolean
  /**
   * True while the sender is fetching or merging a snapshot. During that time, matching digests do not prove that the
   * replicas are equal.
   */
  readonly catchingUp: boolean
  /** Requests a digest in return, even if the digests are equal. */
  readonly wantsReply: boolean
}

/** Step 2 of anti-entropy: the sender's version vector. */
export interface VectorFrame {
  readonly kind: 'vector'
  readonly space: SpaceId
  readonly entries: readonly VectorEntry[]
  /**
   * The `short` form names origins by 32-bit hashes. The hashes suffice to decide which deltas to send, but may
   * collide, so they do not prove that two vectors are equal.
   */
  readonly form: 'full' | 'short'
  /** Requests the receiver's version vector, because the sender may be missing deltas. */
  readonly wantsReply: boolean
}

export interface VectorEntry {
  /** In a `full` vector, the origin's id. In a `short` vector, a hash of that id as 8 hexadecimal digits. */
  readonly origin: string
  readonly seq: number
}

/**
 * Reports which deltas the sender has on disk, for computing the stable frontier (replica/pruning/stable-frontier.ts). A
 * sequence number may be lower than previously reported, and 0 withdraws the report for its origin.
 */
interface Stored {
  readonly kind: 'stored'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

/**
 * The last deltas that the sender has beyond those in its `stored` frames, and may have acknowledged. It precedes the
 * response to a `stored-request` without dots.
 */
interface Unstored {
  readonly kind: 'unstored'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

/**
 * Asks the receiver to send a `stored` frame once these dots are on its disk. Without dots, it asks for a report of
 * what is on the receiver's disk now.
 */
export interface StoredRequest {
  readonly kind: 'stored-request'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

export interface ChainHead {
  readonly origin: OriginId
  readonly seq: number
  /** The chain hash over the origin's deltas up to `seq`: 16 bytes. */
  readonly chain: Uint8Array
  /** Present if the origin has forked. `seq` and `chain` then describe the last delta of the winning history. */
  readonly fork?: Fork
}

/**
 * The point at which two histories of an origin diverge. It may be known only approximately, as a range from `seq` to
 * `at`.
 */
export interface Fork {
  /** The first sequence number at which the histories may differ. They are equal below it. */
  readonly seq: number
  /** The first sequence number at which the histories are known to differ. */
  readonly at: number
  /** The first 8 bytes of the winning history's chain hash at sequence number `at`. */
  readonly link: Uint8Array
}

/** Chain hashes of an origin at consecutive sequence numbers, starting at `from`, 8 bytes each. */
export interface ChainHashRun {
  readonly origin: OriginId
  readonly from: number
  readonly links: Uint8Array
}

/**
 * Carries chain hashes, which the receiver uses to locate a fork. It is sent in two cases: a delta does not continue
 * its origin's hash chain, or two replicas have equal version vectors but different `context` checksums.
 */
export interface Chains {
  readonly kind: 'chains'
  readonly space: SpaceId
  readonly heads: readonly ChainHead[]
  /**
   * Earlier chain hashes for the origins that are suspected of a fork. An origin's run is empty if the sender knows
   * only its latest hash.
   */
  readonly links: readonly ChainHashRun[]
  readonly wantsReply: boolean
}

/**
 * Step 3 of anti-entropy: requests a snapshot transfer, because the sender is new or corrupt, or needs deltas that the
 * receiver has pruned from its log.
 */
export interface SnapshotRequest {
  readonly kind: 'snapshot-request'
  readonly space: SpaceId
  /** Chosen by the requester, and unique on this link. */
  readonly session: number
  readonly vector: readonly ChainHead[]
  /** One 8-byte digest for each range of adjacent Merkle leaves. Empty if the requester's replica is empty. */
  readonly sums: Uint8Array
  /** Resumes an earlier session after this key. Empty for a new session. */
  readonly after: string
  /** Asks for `snapshot-sums` instead of an offer. The receiver may ignore it. */
  readonly compares?: true
}

/** Narrows the ranges of Merkle leaves that differ, in response to a `snapshot-request` that `compares`. */
export interface SnapshotSums {
  readonly kind: 'snapshot-sums'
  readonly space: SpaceId
  readonly session: number
  /** One bit per range of the request, set if the two replicas differ in that range. */
  readonly ranges: Uint8Array
  /** 4 bytes for each of the 16 subranges of each range that differs. */
  readonly fingerprints: Uint8Array
}

/** A part of the list of what the requester of a snapshot holds in the subranges that differ. */
export interface SnapshotBlocks {
  readonly kind: 'snapshot-blocks'
  readonly space: SpaceId
  readonly session: number
  /** Numbered from 1, and acknowledged by `snapshot-ack`. */
  readonly seq: number
  /** 6 bytes for each block of cells, in snapshot order. */
  readonly fingerprints: Uint8Array
  /** In the last part: one bit per fingerprint of `snapshot-sums`, set if the two replicas differ in that subrange. */
  readonly subranges: Uint8Array
  /** The requester has given up the list, so it counts as empty. */
  readonly isVoid: boolean
  readonly last: boolean
}

export interface Head extends ChainHead {
  readonly time: number
  /**
   * The causal context of the origin's last delta. To save space, only the first `Head` in a frame lists its whole
   * context. Each later `Head` lists the dots that differ from the previous `Head`'s context, where sequence number 0
   * removes an origin.
   */
  readonly context: readonly Dot[]
  /** The chain hashes before `seq` that the sender still has, 8 bytes each. The last one is for `seq - 1`. */
  readonly links?: Uint8Array
}

/**
 * The response to `snapshot-request`, which begins a snapshot transfer. It carries the sender's position in each origin
 * at the time of the snapshot, and the ranges of Merkle leaves that differ. If the origins do not fit in one frame,
 * several `snapshot-begin` frames are sent before the first chunk.
 */
export interface SnapshotBegin {
  readonly kind: 'snapshot-begin'
  readonly space: SpaceId
  readonly session: number
  readonly heads: readonly Head[]
  /** One bit per range of Merkle leaves, set if the two replicas differ in that range. Empty if all ranges differ. */
  readonly ranges: Uint8Array
  /** The number of live siblings in the snapshot, for progress reporting. */
  readonly count: number
  /** The Merkle root of the snapshot, 16 bytes. A receiver that started empty must arrive at this root and count. */
  readonly root: Uint8Array
}

/**
 * One chunk of a snapshot: cell values (siblings) from the ranges of Merkle leaves that differ, in snapshot order and
 * canonical encoding. A chunk may end after any sibling, and lists only the origins that occur in it. It is empty if
 * the replicas do not differ.
 */
export interface SnapshotChunk {
  readonly kind: 'snapshot-chunk'
  readonly space: SpaceId
  readonly session: number
  /** Numbered from 1, and acknowledged by `snapshot-ack`. */
  readonly seq: number
  readonly cells: Uint8Array
  readonly last: boolean
  /**
   * In the last chunk, after `snapshot-blocks`: the 16 bytes that omitted values would add to the digest of the chunks,
   * their number in 4 bytes, and one bit per listed block, set if the sender has the same block and omitted it.
   */
  readonly omitted?: Uint8Array
}

/** Flow control: the requester has processed the chunks up to `seq`, and can accept more. */
export interface SnapshotAck {
  readonly kind: 'snapshot-ack'
  readonly space: SpaceId
  readonly session: number
  readonly seq: number
  /** Ends the session at once. Either side may send it. */
  readonly stop: boolean
  /** With `stop`: the request was refused only because the sender is serving as many others as it can. */
  readonly isBusy?: true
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
  /** The published value, in canonical encoding. Empty if the agent is no longer present. */
  readonly value: Uint8Array
}

/** Presence updates for a space: new ones, or older ones that the receiver may have missed. */
export interface PresenceFrame {
  readonly kind: 'presence'
  readonly space: SpaceId
  readonly updates: readonly PresenceUpdate[]
}

/** A message of a feature. See channels.ts. */
export interface ChannelFrame {
  readonly kind: 'channel'
  /** A receiver that does not know the channel ignores the frame. */
  readonly channel: string
  readonly body: Uint8Array
}

/** The messages of a writer name's lease, in the order of their codes. docs/internals/protocol.md describes them. */
export const nameSteps = [
  'request',
  'grant',
  'uses',
  'release',
  'witness',
  'keep',
  'revoke',
  'kept',
  'revoked',
  'unknown',
  'confirm',
  'confirmed',
] as const

export type NameStep = (typeof nameSteps)[number]

/** The last sequence number that was written under a writer name in a space. */
export interface NameHead {
  readonly space: SpaceId
  readonly seq: number
}

/** The running totals of a writer name in one budget. */
export interface NameRights {
  readonly space: SpaceId
  readonly key: string
  /** The transfers to the name. */
  readonly received: number
  /** In `grant`: what the name must have transferred to the pool before its new holder uses it. */
  readonly pooled: number
}

/** A message about the lease of a writer name, under which a diskless node writes. */
export interface NameFrame {
  readonly kind: 'name'
  readonly step: NameStep
  readonly name: NodeId
  /** The number of the lease. Each new holder of the name gets the next one. In `request`: flags. */
  readonly lease: number
  readonly holder: NodeId
  /** In `grant` and `uses`: the hosts that must all agree to revoke the lease. Empty if it is not revocable. */
  readonly witnesses: readonly NodeId[]
  /** In `grant` and `release`: where the name's history ends. */
  readonly heads: readonly NameHead[]
  /** In `grant` and `confirmed`: the rights that the holder may spend. In `confirm`: those that it asks about. */
  readonly rights: readonly NameRights[]
}

/** A piece of a packet whose frames belong to one space. Other packets may arrive between the pieces. */
export interface Fragment {
  readonly kind: 'fragment'
  readonly space: SpaceId
  readonly isLast: boolean
  /** Numbers the packets of a link. */
  readonly packet: number
  readonly offset: number
  readonly bytes: Uint8Array
}

/** Measures the delay of a link. The receiver echoes it once it has handled all that came before. */
interface Mark {
  readonly kind: 'mark'
  readonly isEcho: boolean
  readonly seq: number
}

export type Frame =
  | Hello
  | RejectFrame
  | Spaces
  | SpaceChanges
  | Joining
  | DeletedSpaces
  | DeletionFrame
  | Ping
  | Ack
  | PingRequest
  | Nack
  | Members
  | MembersDigest
  | CallBack
  | Retired
  | MemberKeysFrame
  | Deltas
  | IHave
  | Pull
  | Prune
  | Fragment
  | Mark
  | SyncDigest
  | VectorFrame
  | Stored
  | Unstored
  | StoredRequest
  | Chains
  | SnapshotRequest
  | SnapshotSums
  | SnapshotBlocks
  | SnapshotBegin
  | SnapshotChunk
  | SnapshotAck
  | PresenceFrame
  | ChannelFrame
  | NameFrame
