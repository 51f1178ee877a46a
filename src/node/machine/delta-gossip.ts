/**
 * The path of a new delta through the fleet. A local delta waits until it is committed, and a received one goes to the
 * replica. Plumtree then decides which peers get it, and `DeltaSender` sends it.
 */
import { showsFork } from '../../anti-entropy/delta-exchange.ts'
import { SkeinError } from '../../base/errors.ts'
import { isLeaf } from '../../gossip/member-table.ts'
import type { NeighbourRings } from '../../gossip/neighbour-rings.ts'
import { Broadcast, type BroadcastInput } from '../../gossip/plumtree.ts'
import type { Membership } from '../../gossip/swim.ts'
import type { AppliedDelta, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Deltas, NodeId, OriginId, SpaceId } from '../../wire/frame-types.ts'
import { DeltaSender } from './delta-sender.ts'
import type { MachineConfig } from './input-output.ts'
import type { Links, Peer } from './links.ts'
import { FreshDelta } from './push-frames.ts'
import { UnpersistedDeltas } from './unpersisted-deltas.ts'

interface DeltaGossipDeps {
  readonly replica: Replica
  readonly links: Links
  readonly membership: Pick<Membership, 'member'>
  readonly rings: NeighbourRings
  readonly ownSpaces: ReadonlySet<SpaceId>
  /** See `ReplicaSets.isNew`. */
  isNew(space: SpaceId): boolean
  /** The lender of this node's writer name, if it must get every local delta first. */
  lender(): NodeId | undefined
  /** A delta from the peer does not continue the local history of its origin. */
  suspectFork(from: NodeId, space: Space, origin: OriginId, nowMs: number): void
  /** Reports whether a delta exchange is sending the peer all that it lacks of the space. */
  isCatchingUp(peer: NodeId, space: SpaceId): boolean
  /** Reports whether this node is in the middle of a catch-up of the space. */
  isFetching(space: SpaceId): boolean
}

export class DeltaGossip {
  readonly broadcast: Broadcast
  readonly sender: DeltaSender
  readonly #config: MachineConfig
  readonly #deps: DeltaGossipDeps
  readonly #unpersisted: UnpersistedDeltas

  constructor(config: MachineConfig, deps: DeltaGossipDeps) {
    const { replica, links } = deps
    this.#config = config
    this.#deps = deps
    this.#unpersisted = new UnpersistedDeltas(replica.redo)
    this.broadcast = new Broadcast({
      self: { node: config.node as NodeId, zone: config.zone, spaces: deps.ownSpaces },
      isLeaf: isLeaf(config),
      isNew: (space) => deps.isNew(space),
      roster: deps.rings,
      applied: (space, origin) => replica.byId(space)?.history.reach.get(origin) ?? 0,
      isFetching: (space) => deps.isFetching(space),
    })
    this.sender = new DeltaSender({
      ...config,
      replica,
      links,
      broadcast: this.broadcast,
      isCatchingUp: (peer, space) => deps.isCatchingUp(peer, space),
    })
  }

  /** Whether a local delta must be durable before it is sent. */
  get awaitsDisk(): boolean {
    return this.#unpersisted.awaitsDisk
  }

  applied(change: AppliedDelta, nowMs: number): void {
    if (change.own) this.#unpersisted.add(change)
    else this.#disseminate(change, nowMs)
  }

  /** Broadcasts the local deltas that have now been committed. */
  committed(nowMs: number): void {
    const released = this.#unpersisted.release()
    // If there are several deltas, queue them instead of sending each at once, so that they share one packet.
    for (const change of released) this.#disseminate(change, nowMs, released.length > 1)
  }

  /** Passes pushed deltas to the replica. Each that it applies comes back through `applied`. */
  receive(peer: Peer, frame: Deltas, nowMs: number, wallMs: number): void {
    const { replica, links } = this.#deps
    const space = replica.byId(frame.space)
    if (space === undefined) return
    const from = peer.node
    const hops = frame.hops + 1
    const source = { from, cause: 'push', hops } as const
    try {
      for (const { origin, seq, bodies } of frame.runs) {
        for (const [at, body] of bodies.entries()) {
          const dot = { origin, seq: seq + at }
          const received = replica.receive(space, dot, body, wallMs, source)
          if (showsFork(received)) this.#deps.suspectFork(from, space, origin, nowMs)
          else if (received === 'known') {
            this.#config.metrics?.duplicateReceived?.(body.length)
            this.handle({ kind: 'duplicate', space: space.id, dot, from, hops }, nowMs)
          } else if (received === 'held' || received === 'unread') {
            this.handle({ kind: received, space: space.id, dot, from }, nowMs)
          }
        }
      }
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'malformed') throw error
      links.fault(peer.link, error.code, error.message, nowMs)
    }
  }

  /**
   * Broadcasts a new delta. Peers with an idle link get the delta immediately, and it is encoded only once for all of
   * them. With `shouldBatch`, the delta is queued for every peer instead.
   */
  #disseminate(change: AppliedDelta, nowMs: number, shouldBatch: boolean = false): void {
    const { space, delta, body, source = { cause: 'local' as const } } = change
    const dot = { origin: delta.origin, seq: delta.seq }
    const fresh = shouldBatch ? undefined : new FreshDelta(change, this.broadcast)
    // The lender gets the delta even if it is not a broadcast neighbour.
    const lender = change.own ? this.#deps.lender() : undefined
    if (lender !== undefined) {
      this.sender.push({ kind: 'push', to: lender, space: space.id, dot, sizeBytes: body.length }, fresh)
    }
    this.handle({ kind: 'applied', space: space.id, dot, sizeBytes: body.length, ...source }, nowMs, fresh, lender)
  }

  /** Runs a step of Plumtree. `informed` is a peer that already has the delta of an `applied` input. */
  handle(input: BroadcastInput, nowMs: number, fresh?: FreshDelta, informed?: NodeId): void {
    const { links, membership } = this.#deps
    for (const output of this.broadcast.handle(input, nowMs)) {
      if (output.kind === 'push') {
        if (output.to !== informed) this.sender.push(output, fresh)
      } else if (output.kind === 'send') links.send(output.to, output.frame)
      else links.maintain(output.node, membership.member(output.node)?.address ?? '', output.kind === 'connect')
    }
  }
}
