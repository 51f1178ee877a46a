/**
 * Sends deltas to peers. A new delta is sent immediately if the link is idle, and is otherwise queued until the link
 * drains. Older deltas are sent when a peer pulls them.
 */
import type { Broadcast, BroadcastOutput } from '../../gossip/plumtree.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Dot, Frame, NodeId, Pull, Run, SpaceId } from '../../wire/frame-types.ts'
import type { MetricsHooks } from './input-output.ts'
import { toPushFrames, type FreshDelta } from './push-frames.ts'
import type { Links, Peer } from './links.ts'
import type { DeltaBatch } from '../../gossip/delta-send-queue.ts'
import { isBusy } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'

/** Maximum delta bytes in one response to a pull. The peer pulls the rest or gets it through anti-entropy. */
const pullBytes = 65_536
/**
 * Once this many bytes have been sent to a peer in response to pulls, its further pulls are ignored until its link has
 * drained.
 */
const maxUndrainedPullBytes = limits.linkQueueBytes / 8
/**
 * After a peer has pulled a delta, this many further deltas are sent to it in the full encoding. The compact encoding
 * can be decoded only by a peer that knows all the origins in a delta, and a pull suggests that the peer does not know
 * them yet.
 */
const fullDeltasAfterPull = 16

interface DeltaSenderConfig {
  readonly replica: Replica
  readonly links: Links
  readonly broadcast: Pick<Broadcast, 'hops'>
  readonly metrics?: MetricsHooks
  /** Reports whether a delta exchange is sending the peer all that it lacks of the space, including new deltas. */
  isCatchingUp(peer: NodeId, space: SpaceId): boolean
}

/** A peer that must catch up through anti-entropy, because its queue has dropped deltas of these spaces. */
interface Overflow {
  readonly node: NodeId
  readonly spaces: readonly SpaceId[]
}

export class DeltaSender {
  readonly #config: DeltaSenderConfig
  /** Peers with deltas in their queues. */
  readonly #unsent = new Set<Peer>()
  readonly #undrainedPullBytes = new WeakMap<Peer, number>()

  constructor(config: DeltaSenderConfig) {
    this.#config = config
  }

  drained(peer: Peer): void {
    this.#undrainedPullBytes.delete(peer)
  }

  forget(peer: Peer): void {
    this.#unsent.delete(peer)
  }

  /**
   * Sends a delta to a peer, or queues it. The delta is sent at once if the caller passes its content as `fresh` and
   * the peer's link is idle.
   */
  push({ to, space, dot, sizeBytes }: BroadcastOutput & { readonly kind: 'push' }, fresh?: FreshDelta): void {
    const { links } = this.#config
    const peer = links.peer(to)
    if (peer === undefined || this.#leavesToExchange(peer, space)) return
    if (fresh !== undefined && peer.queue.isFreeFor(space) && peer.pacer.accepts(space, sizeBytes)) {
      links.sendFresh(peer, fresh)
      return this.count(to, fresh.frame)
    }
    peer.queue.push(space, dot, sizeBytes)
    this.#unsent.add(peer)
  }

  /** Serves a pull for the deltas after the given dots. */
  pulled(peer: Peer, { space: id, after }: Pull): void {
    peer.pendingFullDeltas = fullDeltasAfterPull
    const space = this.#config.replica.byId(id)
    const undrainedBytes = this.#undrainedPullBytes.get(peer) ?? 0
    if (space === undefined || undrainedBytes >= maxUndrainedPullBytes) return
    // What the peer asks for is probably on its way. If not, it will ask again.
    if (peer.pacer.hasWaiting(id) || this.#config.isCatchingUp(peer.node, id)) return
    const runs: Run[] = []
    let leftBytes = pullBytes
    for (const { origin, seq } of after) {
      const run = runOf(space, { origin, seq: seq + 1 }, Infinity, leftBytes)
      for (const body of run.bodies) leftBytes -= body.length
      if (run.bodies.length > 0) runs.push(run)
    }
    this.#undrainedPullBytes.set(peer, undrainedBytes + pullBytes - leftBytes)
    this.#send(peer, this.#framesOf(id, runs))
  }

  /** Sends queued deltas on every idle link, in the spaces for which nothing waits in its pacer. */
  flush(): readonly Overflow[] {
    const overflows: Overflow[] = []
    for (const peer of this.#unsent) {
      const { node, queue } = peer
      if (queue.isEmpty) this.#unsent.delete(peer)
      if (!queue.ready) continue
      const spaces = queue.takeOverflowed()
      if (spaces.length > 0) {
        this.#config.metrics?.peerFellBehind?.(node)
        overflows.push({ node, spaces })
      }
      this.#sendNext(peer)
    }
    return overflows
  }

  /** Hands all that waits to the links. Call it before they close: a node without a disk has no other copy. */
  sendRemaining(nowMs: number): void {
    for (const { pacer } of this.#config.links.peers) pacer.stopPacing(nowMs)
    for (const peer of this.#unsent) {
      while (peer.queue.heldBytes > 0)
        this.#sendBatches(
          peer,
          peer.queue.take(() => true),
        )
    }
  }

  #sendBatches(peer: Peer, batches: readonly DeltaBatch[]): void {
    const frames = batches.flatMap(({ space: id, runs }) => {
      const space = this.#config.replica.byId(id)
      if (space === undefined || this.#leavesToExchange(peer, id)) return []
      const sent = runs.map((run) => runOf(space, run, run.count, Infinity))
      return this.#framesOf(
        id,
        sent.filter(({ bodies }) => bodies.length > 0),
      )
    })
    this.#send(peer, frames)
    // No `drained` follows if nothing was sent, so go on with the next batches.
    if (frames.length === 0 && batches.length > 0) this.#sendNext(peer)
  }

  #sendNext(peer: Peer): void {
    const { queue, pacer } = peer
    // The deltas of a space in which the peer is catching up are taken too, and discarded.
    const batches = queue.take(
      (space, sizeBytes) => pacer.accepts(space, sizeBytes) || this.#leavesToExchange(peer, space),
    )
    this.#sendBatches(peer, batches)
  }

  /**
   * Reports whether pushes to the peer would only repeat a delta exchange. They go on while the link has room for both,
   * because the window of an exchange alone may be too small for the rate of new writes.
   */
  #leavesToExchange({ node, pacer }: Peer, space: SpaceId): boolean {
    return pacer.hasWaiting(space) && this.#config.isCatchingUp(node, space)
  }

  #framesOf(space: SpaceId, runs: readonly Run[]): Frame[] {
    return toPushFrames(space, runs, (origin) => this.#config.broadcast.hops(space, origin))
  }

  #send(peer: Peer, frames: readonly Frame[]): void {
    if (frames.length > 0) this.#config.links.sendAll(peer, frames)
    for (const frame of frames) this.count(peer.node, frame)
  }

  count(to: NodeId, frame: Frame): void {
    const { metrics, replica } = this.#config
    if (metrics?.sent === undefined || frame.kind !== 'deltas') return
    const space = replica.byId(frame.space)
    if (space !== undefined) for (const run of frame.runs) metrics.sent(to, space, run)
  }
}

/** Returns the run of sendable deltas that starts at this dot, limited by count and size. */
function runOf(space: Space, { origin, seq }: Dot, count: number, maxBytes: number): Run {
  const bodies: Uint8Array[] = []
  let leftBytes = maxBytes
  for (let next = seq; next < seq + count; next++) {
    const body = bodyOf(space, { origin, seq: next })
    // The first delta of a response is sent regardless of size, since a delta may be as large as a frame.
    if (body === undefined || (body.length > leftBytes && leftBytes < pullBytes)) break
    bodies.push(body)
    leftBytes -= body.length
  }
  return { origin, seq, bodies }
}

/** Returns undefined also while the store is being reopened. The peer then gets the delta through anti-entropy. */
function bodyOf({ history }: Space, { origin, seq }: Dot): Uint8Array | undefined {
  try {
    return history.sendable(origin, seq)?.body
  } catch (error) {
    if (isBusy(error)) return undefined
    throw error
  }
}
