/**
 * The frames that two nodes exchange, as data. A message on a link has one or more frames; codec.ts turns them into bytes and
 * back. docs/internals/protocol.md specifies them precisely, for a second implementation.
 *
 * Frames below 0x40 belong to protocol 1. A reader skips unknown kinds, and unknown fields at the end of a frame, so a later
 * minor version may add both.
 */
import type { Dot, OriginId } from '../crdt/dot.ts'

export type { Dot, OriginId }

declare const nodeBrand: unique symbol
/** 16 hexadecimal digits: the part of an origin that stays the same over all incarnations of a node. */
export type NodeId = string & { readonly [nodeBrand]: true }

declare const spaceBrand: unique symbol
/** 16 hexadecimal digits: a hash of the space's name and generation. Frames refer to spaces by it. */
export type SpaceId = string & { readonly [spaceBrand]: true }

/** The first frame in each direction. Frames before it are ignored. */
export interface Hello {
  readonly kind: 'hello'
  readonly major: number
  readonly minor: number
  /** 16 hexadecimal digits. Nodes of different fleets refuse each other. */
  readonly fleet: string
  readonly node: NodeId
  /** 16 hexadecimal digits, new each time the node opens. */
  readonly incarnation: string
  /** The sender's wall clock. A peer whose clock is too far off is refused here, so that no single delta ever has to be. */
  readonly nowMs: number
  /** The address at which the sender can be dialled, or empty. */
  readonly address: string
}

/** The last frame on a link: why it is closed. */
interface Refuse {
  readonly kind: 'refuse'
  readonly code: string
  readonly reason: string
}

/** A space name can be used again after the space was deleted. Each use is a new generation. */
export interface Generation {
  readonly name: string
  readonly generation: number
}

export interface HeldSpace extends Generation {
  readonly id: SpaceId
}

/** All spaces that the sender holds. Sent after hello and after each change. */
export interface Spaces {
  readonly kind: 'spaces'
  readonly spaces: readonly HeldSpace[]
}

/**
 * Deleted spaces, each with its last generation. If a space was created again, the sender names the new generation in `spaces`
 * instead.
 */
export interface Ended {
  readonly kind: 'ended'
  readonly spaces: readonly Generation[]
}

/** What the node that deleted a space had seen of it. Since version 1.2. */
export interface DeletionFrame {
  readonly kind: 'deletion'
  readonly space: SpaceId
  /** The deleter's version vector. Empty unless `isKnown`. */
  readonly seen: readonly Dot[]
  /** False if the sender learned of the deletion without the vector. */
  readonly isKnown: boolean
  /** The generation in which the name continues. */
  readonly next: number
  /** The sender holds that generation. */
  readonly isHeld: boolean
}

export type MemberState = 'alive' | 'suspect' | 'dead' | 'left'

/** A statement about a member (SWIM). The higher incarnation wins, then the worse state. */
export interface MemberStatement {
  readonly node: NodeId
  readonly address: string
  /** SWIM's incarnation, not that of an origin. */
  readonly incarnation: number
  readonly state: MemberState
  readonly zone: string
  /** The member's protocol version: major * 1000 + minor. The version of Skein may stand above it: see `versionNumber`. */
  readonly version: number
  /** The node that makes the statement. Lifeguard counts independent accusers. */
  readonly by: NodeId
}

export interface Ping {
  readonly kind: 'ping'
  readonly seq: number
  readonly updates: readonly MemberStatement[]
}

/** The answer to a ping, with its `seq`. */
export interface Ack {
  readonly kind: 'ack'
  readonly seq: number
  readonly updates: readonly MemberStatement[]
}

/** Asks the receiver to ping `target`, and to answer with an ack or a nack. */
export interface PingRequest {
  readonly kind: 'ping-request'
  readonly seq: number
  readonly target: NodeId
  readonly address: string
  readonly updates: readonly MemberStatement[]
}

/** The answer to a ping request whose target has not answered yet (Lifeguard). */
export interface Nack {
  readonly kind: 'nack'
  readonly seq: number
}

/** News about members, or all that the sender knows: for a node that joins, and periodically. */
export interface Members {
  readonly kind: 'members'
  readonly members: readonly MemberStatement[]
  /** Asks for the receiver's list. */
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
  /** `push`: from broadcast, or the answer to a pull. `catch-up`: the answer to a vector. */
  readonly cause: 'push' | 'catch-up'
  /** The number of hops from the writer to the sender, at most 31. 0 for the sender's own deltas, and in a catch-up. */
  readonly hops: number
  /** In a catch-up: more deltas follow. Without runs: the log no longer has what the receiver lacks. */
  readonly more: boolean
}

/** The sender has these origins up to these sequences (lazy push). Without dots: the sender chose the receiver as a neighbour. */
export interface SeqNotice {
  readonly kind: 'notice'
  readonly space: SpaceId
  readonly dots: readonly Dot[]
}

/** Asks for the deltas that follow these dots. With `graft`, the receiver also pushes new ones from then on. */
export interface Pull {
  readonly kind: 'pull'
  readonly space: SpaceId
  readonly after: readonly Dot[]
  readonly graft: boolean
}

/** Asks the receiver to send notices instead of pushes for deltas by these writers. */
export interface Prune {
  readonly kind: 'prune'
  readonly space: SpaceId
  /** If empty, the sender no longer treats the receiver as a neighbour in this space. */
  readonly writers: readonly NodeId[]
}

/** Step 1 of anti-entropy: a digest of what the sender holds of a space, in some 24 bytes. Equal digests need no answer. */
export interface Greeting {
  readonly kind: 'greeting'
  readonly space: SpaceId
  /** 8 bytes: a sum over the vector and the chain hashes. */
  readonly context: Uint8Array
  /** The first 8 bytes of the tree's root. */
  readonly root: Uint8Array
  /** The number of live siblings. */
  readonly count: number
  /** The sender has all of it on disk. */
  readonly durable: boolean
  /** The sender is catching up, so the digests do not count as equal. */
  readonly catchingUp: boolean
  /** Asks for a greeting in return, even if the digests are equal. */
  readonly answer: boolean
}

/** Step 2: the sender's vector. */
export interface VectorFrame {
  readonly kind: 'vector'
  readonly space: SpaceId
  readonly entries: readonly VectorEntry[]
  /** `short` names origins by 32-bit hashes. These suffice to decide what to send, but prove nothing. */
  readonly form: 'full' | 'short'
  /** Asks for the receiver's vector, because the sender may lack something. */
  readonly answer: boolean
}

export interface VectorEntry {
  /** The origin in the full form; 8 hexadecimal digits of its hash in the short one. */
  readonly origin: string
  readonly seq: number
}

/** What the sender has on disk, for the cut (replica/cut.ts). It may be less than before. Sequence 0 withdraws a report. */
interface Stored {
  readonly kind: 'stored'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

/** Asks for `stored` once these dots are on the receiver's disk. Without dots, it asks for what is there now. */
export interface StoredAsk {
  readonly kind: 'stored-ask'
  readonly space: SpaceId
  readonly vector: readonly Dot[]
}

export interface ChainHead {
  readonly origin: OriginId
  readonly seq: number
  /** 16 bytes. */
  readonly chain: Uint8Array
  /** Present if the origin had two histories. This is the history that remains, and it ends here. */
  readonly fork?: Fork
}

/** Where two histories of an origin part, as far as the nodes that compared them could tell. */
export interface Fork {
  /** Below this sequence they are equal. */
  readonly seq: number
  /** The first sequence at which they are known to differ. */
  readonly at: number
  /** The first 8 bytes of the chain hash at that sequence in the history that remains. */
  readonly link: Uint8Array
}

/** Chain hashes of an origin at consecutive sequences, starting at `from`, 8 bytes each. */
export interface LinkRun {
  readonly origin: OriginId
  readonly from: number
  readonly links: Uint8Array
}

/** Chain hashes, to find a fork. Sent when vectors are equal but contexts are not, or when a delta does not follow its chain. */
export interface Chains {
  readonly kind: 'chains'
  readonly space: SpaceId
  readonly heads: readonly ChainHead[]
  /** For origins that seem to differ. A run is empty if the sender has only the head. */
  readonly links: readonly LinkRun[]
  readonly answer: boolean
}

/** Step 3: asks for cells, because the sender is new or damaged, or needs more than the receiver's log still has. */
export interface TreeAsk {
  readonly kind: 'tree-ask'
  readonly space: SpaceId
  /** Chosen by the asker; unique on this link. */
  readonly session: number
  readonly vector: readonly ChainHead[]
  /** The sums of the tree's leaves, folded into buckets of 8 bytes each. Empty if the asker holds nothing. */
  readonly sums: Uint8Array
  /** Continues an earlier session after this key. Empty for a new session. */
  readonly after: string
}

export interface Head extends ChainHead {
  readonly time: number
  /**
   * What the origin had seen at that delta, as a difference from the previous head in the frame. The first head has the whole context.
   * Sequence 0 removes an origin.
   */
  readonly context: readonly Dot[]
  /** The chain hashes before the head that the sender can show: 8 bytes each, the last at seq - 1. */
  readonly links?: Uint8Array
}

/**
 * The answer to `tree-ask`: the sender's vector at one snapshot, and the buckets that differ. If there are many heads, several
 * of these frames come before the first cells.
 */
export interface TreeOffer {
  readonly kind: 'tree-offer'
  readonly space: SpaceId
  readonly session: number
  readonly heads: readonly Head[]
  /** One bit for each bucket. Empty if all differ. */
  readonly buckets: Uint8Array
  /** Live siblings in the snapshot, to show progress. */
  readonly count: number
  /** The root of the snapshot, 16 bytes. An adopter that had nothing of its own must reach this root and count. */
  readonly root: Uint8Array
}

/**
 * Siblings of the buckets that differ, in the order and canonical form of a snapshot. A chunk may end after any sibling, and
 * names only the origins in it. It is empty if nothing differs.
 */
export interface TreeCells {
  readonly kind: 'tree-cells'
  readonly space: SpaceId
  readonly session: number
  /** Numbered from 1, and acknowledged by `tree-ack`. */
  readonly seq: number
  readonly cells: Uint8Array
  readonly last: boolean
}

/** The asker has processed the chunks up to `seq`, and has room for more. */
export interface TreeAck {
  readonly kind: 'tree-ack'
  readonly space: SpaceId
  readonly session: number
  readonly seq: number
  /** Ends the session at once. Either side may send it. */
  readonly stop: boolean
}

/** Asks the receiver to transfer budget rights to the sender. */
export interface RightsAsk {
  readonly kind: 'rights-ask'
  readonly space: SpaceId
  readonly key: string
  readonly to: OriginId
  readonly amount: number
}

/** What an agent publishes about itself at a node for a limited time. It is in no delta, in no vector and on no disk. */
export interface PresenceStatement {
  readonly node: NodeId
  readonly agent: string
  /** Of two statements about the same agent at the same node, the higher version is newer. */
  readonly version: number
  /** How long it remains valid, according to its sender. A duration, so that clocks need not agree. */
  readonly leftMs: number
  /** In canonical form. Empty if the agent is no longer present. */
  readonly value: Uint8Array
}

/** Presence in a space: new statements, or older ones that the receiver may have missed. */
export interface PresenceFrame {
  readonly kind: 'presence'
  readonly space: SpaceId
  readonly statements: readonly PresenceStatement[]
}

/** Asks the receiver, which is the arbiter of the fleet, to read or write one of its objects. */
export interface ArbiterAsk {
  readonly kind: 'arbiter-ask'
  /** Unique on this node since its start. */
  readonly seq: number
  readonly isWrite: boolean
  readonly key: string
  /** Empty for a read. */
  readonly value: string
  /** The version to replace. Empty: there must be no object. */
  readonly version: string
}

/** The answer with the `seq` of the request. It follows once the disk has the write. */
export interface ArbiterAnswer {
  readonly kind: 'arbiter-answer'
  readonly seq: number
  /** The object exists, or was written. */
  readonly isDone: boolean
  /** Empty for a write. */
  readonly value: string
  readonly version: string
  /** Why the receiver carries out no requests. Usually empty. */
  readonly refusal: string
}

export type Frame =
  | Hello
  | Refuse
  | Spaces
  | Ended
  | DeletionFrame
  | Ping
  | Ack
  | PingRequest
  | Nack
  | Members
  | Deltas
  | SeqNotice
  | Pull
  | Prune
  | Greeting
  | VectorFrame
  | Stored
  | StoredAsk
  | Chains
  | TreeAsk
  | TreeOffer
  | TreeCells
  | TreeAck
  | RightsAsk
  | PresenceFrame
  | ArbiterAsk
  | ArbiterAnswer
