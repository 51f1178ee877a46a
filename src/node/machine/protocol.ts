/**
 * The seam through which the pure part of a feature takes part in the machine's steps. A feature's hooks factory calls
 * `Machine.attach`, and so does the simulator. Like the machine, a protocol reads no clock, socket or random source.
 */
import type { SkeinError } from '../../base/errors.ts'
import type { RowReader } from '../../base/row-interfaces.ts'
import type { OriginId, ReadonlyVector } from '../../crdt/version-vector.ts'
import type { Membership } from '../../gossip/swim.ts'
import type { ContentChange, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { decodeMessage, type Channel } from '../../wire/channels.ts'
import type { ChannelFrame, NodeId } from '../../wire/frame-types.ts'
import type { Input, Output } from './input-output.ts'
import type { Links, Peer } from './links.ts'
import type { ReplicaSets } from './replica-sets.ts'
import type { WriterNames } from './writer-names.ts'

/**
 * A protocol implements only the members that it needs. `nowMs` is the machine's monotonic time, and `wallMs` the wall
 * clock. If `changed`, `receive` or `step` throws a `SkeinError`, the machine reports a `failed` event and goes on.
 */
export interface Protocol<Message = unknown> {
  /** The monotonic time by which `step` must be called. */
  readonly wakeAt?: number
  /** The channel whose messages `receive` gets. A peer that sends a malformed one loses its link. */
  readonly channel?: Channel<Message>
  receive?(peer: Peer, message: Message, nowMs: number, wallMs: number): void
  /**
   * Called after each change and before the next one, in or between steps. It must not write a delta. Local rows that it
   * puts are stored in the same batch as the change.
   */
  changed?(change: ContentChange, nowMs: number): void
  /**
   * Called in every step, after the core has handled the input and before it sends anything that depends on the state of
   * the replica. It may write to the replica. Pages of the protocol's scan arrive here too.
   */
  step?(input: Input, nowMs: number, wallMs: number): void
  /** A peer has connected, and has listed its spaces. */
  peerArrived?(peer: Peer): void
  /** A peer has answered a `stored-request` without dots. `vector` is all that it had of the space then. */
  vectorReported?(peer: NodeId, space: Space, vector: ReadonlyVector): void
  /** Reports whether the link to a node must stay open although it is idle. */
  needsLink?(node: NodeId, nowMs: number): boolean
  /** The process was suspended for so long that the machine has dropped all links. */
  resumed?(wallMs: number): void
  /** Reports whether this node would lose something if it stopped writing under the origin. */
  hasStakeIn?(origin: OriginId): boolean
}

/** What the machine hands to a protocol. */
export interface ProtocolContext {
  readonly node: NodeId
  /** Where other nodes can dial this one; empty if they cannot. */
  readonly address: string
  readonly replica: Replica
  readonly rows: RowReader
  readonly links: Pick<Links, 'peer' | 'peers' | 'send' | 'sendAll' | 'fault'>
  readonly membership: Pick<Membership, 'member' | 'members' | 'host'>
  readonly replicaSets: Pick<
    ReplicaSets,
    'of' | 'holds' | 'isNew' | 'isAnnounced' | 'possibleHosts' | 'rank' | 'version'
  >
  readonly names: Pick<WriterNames, 'memberOf' | 'isBorrower' | 'writesUnder' | 'keepOrigin' | 'borrower'>
  /** The protocol's own id for `scan` outputs. It is negative, because anti-entropy numbers its scans from 1. */
  readonly scan: number
  /** Reports whether a node, which may be this one, keeps its data only in memory. */
  isDiskless(node: NodeId): boolean
  /** Opens a link to a live member, if there is none. Two leaves cannot have a link. */
  connect(member: NodeId): void
  /** Returns a count that grows whenever a bulk transfer into this node advances. */
  readonly catchUpSteps: () => number
  /** Adds an output to the current step. A feature declares its events in `ProtocolEvents`. */
  emit(output: Output): void
  /** Reports a local error, for which no peer is at fault. */
  failed(error: SkeinError): void
}

/** The attached protocols, which are called in the order of their attachment. */
export class Protocols {
  readonly all: Protocol[] = []
  readonly #failed: (error: unknown) => void

  constructor(failed: (error: unknown) => void) {
    this.#failed = failed
  }

  get wakeAt(): number {
    let first = Infinity
    for (const { wakeAt = Infinity } of this.all) first = Math.min(first, wakeAt)
    return first
  }

  changed(change: ContentChange, nowMs: number): void {
    for (const protocol of this.all) {
      try {
        protocol.changed?.(change, nowMs)
      } catch (error) {
        this.#failed(error)
      }
    }
  }

  step(input: Input, nowMs: number, wallMs: number): void {
    for (const protocol of this.all) {
      try {
        protocol.step?.(input, nowMs, wallMs)
      } catch (error) {
        this.#failed(error)
      }
    }
  }

  /**
   * Passes a frame to the protocol that has its channel, or returns the error if the body is invalid. A frame on an
   * unknown channel is ignored, because the peer may have a feature that this node lacks.
   */
  receive(peer: Peer, { channel, body }: ChannelFrame, nowMs: number, wallMs: number): SkeinError | undefined {
    const protocol = this.all.find((candidate) => candidate.channel?.name === channel)
    if (protocol?.channel === undefined) return undefined
    const decoded = decodeMessage(protocol.channel, body)
    if ('error' in decoded) return decoded.error
    try {
      protocol.receive?.(peer, decoded.message, nowMs, wallMs)
    } catch (error) {
      this.#failed(error)
    }
    return undefined
  }
}
