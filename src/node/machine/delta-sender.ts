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
import { maxPeerQueueBytes } from '../../gossip/delta-send-queue.ts'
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
 * them yet. Untuned.
 */
const fullDeltasAfterPull = 16

interface DeltaSenderConfig {
  readonly replica: Replica
  readonly links: Links
  readonly broadcast: Pick<Broadcast, 'hops'>
  readonly metrics?: MetricsHooks
}

export class DeltaSender {
  readonly #config: DeltaSenderConfig
  /** Peers with deltas in their queues. */
  readonly #unsent = new Set<Peer>()
  readonly #undrainedPullBytes = new WeakMap<Peer, number>()

  constructor(config: DeltaSenderConfig) {
    this.#config = config
  }

  /** Whether any peer has a large backlog. */
  get isBusy(): boolean {
    for (const { queue } of this.#unsent) if (queue.heldBytes > maxPeerQueueBytes / 4) return true
    return false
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
    if (peer === undefined) return
    if (fresh !== undefined && peer.queue.free) {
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

  /**
   * Sends the queued deltas on every idle link. Returns the peers whose queue has overflowed, which must catch up
   * through anti-entropy.
   */
  flush(): readonly Peer[] {
    const behind: Peer[] = []
    for (const peer of this.#unsent) {
      const { queue } = peer
      if (queue.length === 0 && !queue.behind) this.#unsent.delete(peer)
      if (!queue.ready) continue
      if (queue.behind) {
        queue.catchUp()
        this.#config.metrics?.peerFellBehind?.(peer.node)
        behind.push(peer)
        continue
      }
      const frames = queue.take().flatMap(({ space: id, runs }) => {
        const space = this.#config.replica.byId(id)
        const sent = space === undefined ? [] : runs.map((run) => runOf(space, run, run.count, Infinity))
        return this.#framesOf(
          id,
          sent.filter(({ bodies }) => bodies.length > 0),
        )
      })
      if (frames.length > 0) this.#send(peer, frames)
      else queue.drained()
    }
    return behind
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
