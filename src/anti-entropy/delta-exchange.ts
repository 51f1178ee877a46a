/**
 * Delta exchange with one peer for one space (anti-entropy step 2). The peers exchange version vectors, then send each
 * other the missing deltas, whole and in causal order. Every chunk advances the receiver's vector, so a lost link costs
 * only what was in flight.
 *
 *   requester                                responder
 *   vector {wantsReply: true}        →
 *                                    ←       deltas, as many as the window allows
 *                                    ←       vector {wantsReply: false}, if it is missing deltas too
 *   vector {wantsReply: false}       →       after every chunk with `more`: credit for the next
 *   deltas                           →
 *
 * A catch-up frame with `more` but no deltas means that the log no longer has what the receiver is missing. A snapshot
 * transfer (step 3) follows.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { covers, type Dot, type OriginId, type ReadonlyVector, type Vector } from '../crdt/version-vector.ts'
import { missingDeltas } from '../replica/missing-deltas.ts'
import type { ReceiveOutcome } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { originHashHex } from '../wire/short-ids.ts'
import type { Chains, Deltas, NodeId, SpaceId, VectorEntry, VectorFrame } from '../wire/frame-types.ts'
import type { ChainComparison, Forks } from './fork-resolution.ts'
import { SessionStats, type SyncContext } from './outputs-and-limits.ts'

/**
 * What the two peers compare, from cheapest to most thorough: version vectors with hashed origin ids (`short`), version
 * vectors with full origin ids (`full`), or the hash chains of the origins (`chains`).
 */
type Form = 'short' | 'full' | 'chains'

interface ChunkInFlight {
  /** The last dot of each origin in the chunk. */
  readonly ends: readonly Dot[]
  readonly sizeBytes: number
}

type Arrival = 'progress' | 'done' | 'pruned' | 'nothing' | 'forked'

export class DeltaExchange {
  readonly space: Space
  readonly id: SpaceId
  readonly peer: NodeId
  progressMs: number = -Infinity
  /** When the peer last responded to a request from this node. The peer's own requests do not count. */
  #respondedMs = -Infinity
  startedMs: number = -Infinity
  readonly #context: SyncContext
  readonly #forks: Forks
  #stats = new SessionStats(0)
  #form: Form = 'short'
  /** The causal context hashes of this node and of the peer when the last exchange began. */
  #lastContexts: { readonly mine: Uint8Array; readonly theirs: Uint8Array } | undefined
  #isRequestPending = false
  #theirVector: Vector | undefined
  #inFlight: ChunkInFlight[] = []
  #bytesInFlight = 0
  /** The last chunk sent to the peer announced that more would follow. */
  #hasAnnouncedMore = false
  /**
   * Whether this node has sent the peer every delta that the peer lacked at its last request. From then on, this node
   * ignores flow-control credit from the peer instead of answering it with newer deltas. Gossip pushes those anyway,
   * and the peer, whose request is complete, would not ask for further chunks.
   */
  #hasSentAll = false
  #comparedMs = -Infinity
  #servedMs = -Infinity
  /**
   * Whether this node gave up on its last request for deltas, because the request timed out or the peer had nothing to
   * send. The next request resets the flag.
   */
  #isAbandoned = false
  /** Whether any delta from the peer has been applied since this node sent its request. */
  #hasProgressed = false
  #uselessBytes = 0
  /**
   * When this node began withholding flow-control credit from the peer, to let the local disk catch up. Undefined if no
   * credit is owed.
   */
  #creditOwedMs: number | undefined

  constructor(shared: SyncContext, forks: Forks, space: Space, id: SpaceId, peer: NodeId) {
    this.#context = shared
    this.#forks = forks
    this.space = space
    this.id = id
    this.peer = peer
  }

  /** Whether this node has sent its version vector to request deltas, and is still waiting for them. */
  get isRequesting(): boolean {
    return this.#isRequestPending
  }

  set isRequesting(isPending: boolean) {
    this.#isRequestPending = isPending
    this.#updateActiveSet()
  }

  /**
   * The version vector that the peer will have once the chunks in flight arrive. Undefined if there is nothing more to
   * send to the peer.
   */
  get #theirs(): Vector | undefined {
    return this.#theirVector
  }

  set #theirs(vector: Vector | undefined) {
    this.#theirVector = vector
    this.#updateActiveSet()
  }

  #updateActiveSet(): void {
    const { activeExchanges } = this.#context
    if (this.busy) activeExchanges.add(this)
    else activeExchanges.delete(this)
  }

  /** Requests deltas from a peer whose digest showed a causal context different from the local one. */
  start(theirContext: Uint8Array, nowMs: number): void {
    const mine = this.space.history.contextDigest()
    const before = this.#lastContexts
    const same = before !== undefined && equalBytes(before.mine, mine) && equalBytes(before.theirs, theirContext)
    // If neither causal context has changed since the last exchange, that exchange achieved nothing. Escalate the
    // comparison from `short` vectors to `full` vectors to hash `chains`, and then start over with `short`.
    const isSuspect = this.#forks.hasSuspects(this.space)
    if (this.#form === 'chains') this.#form = 'short'
    else if (isSuspect) this.#form = 'chains'
    else this.#form = !same ? 'short' : this.#form === 'short' ? 'full' : 'chains'
    this.#lastContexts = { mine, theirs: theirContext }
    this.#stats = new SessionStats(nowMs)
    this.startedMs = nowMs
    this.progressMs = this.#respondedMs = nowMs
    this.isRequesting = true
    this.#isAbandoned = false
    this.#hasProgressed = false
    this.#uselessBytes = 0
    if (this.#form === 'chains') this.#sendChains(true)
    else this.#sendVector(true)
  }

  /**
   * Starts comparing hash chains with the peer to locate a fork. Called after the peer sent data that does not extend
   * the local hash chain.
   */
  startChains(nowMs: number): void {
    if (nowMs - this.#comparedMs < this.#context.limits.exchangeIntervalMs) return
    this.#form = 'chains'
    this.isRequesting = true
    this.startedMs = nowMs
    this.progressMs = this.#respondedMs = nowMs
    this.#sendChains(true)
    this.#comparedMs = nowMs
  }

  /**
   * Ends the exchange early; the next digest starts a new one. There is one exception: if this node's own request has
   * timed out while it is still sending deltas to the peer, only the request ends.
   */
  end(outcome: 'lost' | 'timeout' | 'rejected', nowMs: number): void {
    const wasBusy = this.busy
    if (outcome === 'timeout' && this.isRequesting) {
      this.#isAbandoned = true
      this.#context.backoff.failed(this.peer, this.id, nowMs - this.#respondedMs, nowMs)
      // Only this node's request has timed out. Keep the exchange open if this node is still sending deltas that the
      // peer requested.
      this.isRequesting = false
      if (this.#theirs !== undefined && !this.hasTimedOut(nowMs)) return
    }
    if (wasBusy && !this.#stats.idle) this.#report(outcome, nowMs)
    this.#close()
  }

  /**
   * Reinstates a request for deltas that this node had given up on. Called when the response arrives late and announces
   * more chunks, because the peer is then waiting for flow-control credit.
   */
  resume(): void {
    this.isRequesting ||= this.#isAbandoned
    this.#isAbandoned = false
  }

  /**
   * Reports whether the exchange has timed out. No other peer is asked while a request is pending, so the first timeout
   * is short. The timeout doubles after each failure to accommodate slow peers.
   */
  hasTimedOut(nowMs: number): boolean {
    const { requestTimeoutMs, sessionTimeoutMs } = this.#context.limits
    if (this.#creditOwedMs !== undefined) return false
    if (this.isRequesting)
      return (
        nowMs - this.#respondedMs >
        Math.min(sessionTimeoutMs, requestTimeoutMs * 2 ** this.#context.backoff.failures(this.peer, this.id))
      )
    return this.busy && nowMs - this.progressMs > sessionTimeoutMs
  }

  get busy(): boolean {
    return this.isRequesting || this.isSending
  }

  /** Whether the peer is missing deltas that have not been sent yet. */
  get isSending(): boolean {
    return this.#theirs !== undefined
  }

  /** Whether credit for the peer is withheld until the deltas received so far are stored. */
  get awaitsStore(): boolean {
    return this.#creditOwedMs !== undefined
  }

  #close(): void {
    this.#hasAnnouncedMore = false
    this.#hasSentAll = false
    this.#creditOwedMs = undefined
    this.isRequesting = false
    this.#theirs = undefined
    this.#inFlight = []
    this.#bytesInFlight = 0
  }

  /**
   * Handles the peer's vector. Sends the deltas that the peer is missing, and also our vector if we are missing deltas
   * and have no request outstanding with another peer.
   */
  vector(frame: VectorFrame, nowMs: number, hasOtherRequest: boolean): void {
    // Serving a request may cost a full flow-control window of deltas, so ignore a request that follows the previous
    // one too soon.
    if (
      frame.wantsReply &&
      this.#inFlight.length > 0 &&
      nowMs - this.#servedMs < this.#context.limits.exchangeIntervalMs
    )
      return
    const { theirs, ahead } = this.#resolve(frame)
    if (frame.wantsReply && !this.busy) {
      this.#stats = new SessionStats(nowMs)
      this.startedMs = nowMs
    }
    this.progressMs = nowMs
    const isLateCredit = !frame.wantsReply && this.#hasSentAll
    // Restart the timeout of this node's request only if the frame is a response to that request. Flow-control credit
    // that arrives after all deltas were sent is no such response. If it restarted the timeout, a slow peer could keep
    // this node from asking other peers.
    if (!frame.wantsReply && !isLateCredit) this.#respondedMs = nowMs
    if (frame.wantsReply) {
      this.#hasSentAll = false
      this.#servedMs = nowMs
    }
    // A new request means that no earlier chunk is still in flight: links preserve order, so each chunk has either
    // arrived or been lost. A vector in the `full` form resets the tracking too, because the peer sends that form only
    // when it is making no progress.
    if (frame.wantsReply || frame.form === 'full') {
      this.#inFlight = []
      this.#bytesInFlight = 0
    }
    while (this.#inFlight[0]?.ends.every((end) => covers(theirs, end)) === true) {
      this.#bytesInFlight -= (this.#inFlight.shift() as ChunkInFlight).sizeBytes
    }
    for (const { ends } of this.#inFlight) {
      for (const { origin, seq } of ends) if (seq > (theirs.get(origin) ?? 0)) theirs.set(origin, seq)
    }
    if (!isLateCredit) this.#theirs = theirs
    const behind = this.#hasBeyond(theirs)
    // Respond to a request even if the version vectors are equal, so that the requester knows that no deltas will
    // follow.
    if (frame.wantsReply && !this.isRequesting && ahead && hasOtherRequest) {
      // Another peer has already been asked for deltas. A later digest will reveal any deltas that only this peer has.
      if (!behind) this.#sendDeltas([], false)
    } else if (frame.wantsReply && !this.isRequesting && (ahead || !behind)) {
      this.isRequesting = ahead
      this.#respondedMs = nowMs
      this.#sendVector(false, frame.form)
    } else if (!ahead) {
      // The peer's vector shows no deltas that this node lacks, so stop waiting. The peer may still write new deltas
      // before it responds. Marking the request as abandoned lets `resume` reinstate it in that case.
      this.#isAbandoned ||= this.isRequesting
      this.isRequesting = false
    }
    if (!isLateCredit) this.#pump(nowMs)
  }

  /** Reports whether this node has sendable deltas beyond the given vector. */
  #hasBeyond(theirs: ReadonlyVector): boolean {
    const { unpersistedFrom, vector } = this.space.history
    for (const [origin, seq] of vector) {
      const next = (theirs.get(origin) ?? 0) + 1
      if (seq >= next && next < (unpersistedFrom.get(origin) ?? Infinity)) return true
    }
    return false
  }

  /** Resumes sending after the link has drained. */
  drained(nowMs: number): void {
    if (!this.isSending || this.#bytesInFlight >= this.#context.limits.windowBytes) return
    this.progressMs = nowMs
    this.#pump(nowMs)
  }

  #pump(nowMs: number): void {
    const { limits, undrained } = this.#context
    const { windowBytes, chunkBytes, undrainedBytes, bootstrapLogBytes } = limits
    while (this.#theirs !== undefined && this.#bytesInFlight < windowBytes) {
      const before = undrained.get(this.peer) ?? 0
      if (before >= undrainedBytes) return
      const { runs, sizeBytes, more, below } = missingDeltas(this.space, this.#theirs, chunkBytes)
      const isNew = this.#theirs.size === 0 && this.space.history.logBytes > bootstrapLogBytes
      if (below || isNew) {
        this.#sendDeltas([], true)
        this.#theirs = undefined
        return
      }
      if (runs.length === 0) {
        // The peer has received the remaining deltas from another node, but this node's last chunk announced that more
        // would follow. Send an empty final chunk so that the peer stops waiting.
        if (this.#hasAnnouncedMore) this.#sendDeltas([], false)
        return this.#allSent(nowMs)
      }
      const ends = new Map<OriginId, Dot>()
      for (const { origin, seq, bodies } of runs) {
        ends.set(origin, { origin, seq: seq + bodies.length - 1 })
        this.#stats.deltasOut += bodies.length
      }
      for (const { origin, seq } of ends.values()) this.#theirs.set(origin, seq)
      this.#inFlight.push({ ends: [...ends.values()], sizeBytes })
      this.#bytesInFlight += sizeBytes
      this.#stats.bytesOut += sizeBytes
      undrained.set(this.peer, before + sizeBytes)
      this.#sendDeltas(runs, more)
      if (!more) return this.#allSent(nowMs)
    }
  }

  /** Called once everything that the peer was missing is in flight. */
  #allSent(nowMs: number): void {
    this.#hasSentAll = true
    this.#theirs = undefined
    if (!this.isRequesting) this.#done(nowMs)
  }

  #done(nowMs: number): void {
    if (!this.#stats.idle) this.#report('done', nowMs)
    // Keep tracking the chunks in flight: their acknowledgements are still to come.
    this.isRequesting = false
    this.#theirs = undefined
  }

  #report(outcome: 'done' | 'lost' | 'timeout' | 'rejected', nowMs: number): void {
    this.#context.outputs.push(this.#stats.report(this.space, this.peer, 'deltas', outcome, nowMs))
    this.#stats = new SessionStats(nowMs)
  }

  /** Applies deltas. Throws `malformed` if their bytes are invalid. */
  deltas(frame: Deltas, nowMs: number): Arrival {
    const { replica } = this.#context
    const wallMs = this.#context.wall(nowMs)
    const source = { from: this.peer, cause: 'catch-up' } as const
    const wasRequested = this.isRequesting
    let applied = 0
    let sizeBytes = 0
    let isForked = false
    let isRejected = false
    for (const { origin, seq, bodies } of frame.runs) {
      for (const [at, body] of bodies.entries()) {
        const dot = { origin, seq: seq + at }
        const outcome = replica.receive(this.space, dot, body, wallMs, source)
        sizeBytes += body.length
        this.#stats.deltasIn++
        if (outcome === 'applied') applied++
        isRejected ||= outcome === 'full' || outcome === 'awaited'
        if (showsFork(outcome)) {
          this.#forks.suspect(this.space, origin)
          isForked = true
        }
      }
    }
    this.#stats.bytesIn += sizeBytes
    // Count the bytes received without progress. A chunk counts as at least full size, because a peer that sets `more`
    // should have filled it.
    this.#uselessBytes = applied > 0 ? 0 : this.#uselessBytes + Math.max(sizeBytes, this.#context.limits.chunkBytes)
    this.#hasProgressed ||= applied > 0
    this.progressMs = this.#respondedMs = nowMs
    if (isForked) {
      this.isRequesting = false
      this.#lastContexts = undefined
      return 'forked'
    }
    if (!wasRequested) return applied > 0 ? 'progress' : 'nothing'
    this.#stats.roundTrips++
    if (frame.more) {
      if (frame.runs.length === 0) {
        this.isRequesting = false
        this.#lastContexts = undefined
        return 'pruned'
      }
      // Ask for the next chunk if this one contained a new delta. Also ask after a few chunks without one, because
      // another peer may simply have delivered the same deltas first. Stop if the replica rejected the deltas or too
      // many chunks were useless, because the peer would only send the same deltas again.
      if (applied > 0 || (!isRejected && this.#uselessBytes <= 2 * this.#context.limits.windowBytes)) {
        this.#creditOwedMs ??= nowMs
        this.stored(nowMs)
        return 'progress'
      }
    }
    this.isRequesting = false
    this.#context.backoff.responded(this.peer, this.id)
    if (this.#theirs === undefined) this.#done(nowMs)
    return this.#hasProgressed ? 'done' : 'nothing'
  }

  /**
   * Lets the peer send more deltas (grants it flow-control credit) once the local disk has caught up, that is, once at
   * most `unstoredBytes` are waiting to be written. All waiting bytes are written as one batch, and a large batch costs
   * several times its size in memory.
   *
   * Other writers could keep the disk busy and so starve the peer. After the peer has waited for `unstoredMs`, the
   * higher limit `uncommittedBytes` therefore applies.
   */
  stored(nowMs: number): void {
    const { replica, limits: bounds } = this.#context
    if (this.#creditOwedMs === undefined) return
    const maxBytes = nowMs - this.#creditOwedMs < bounds.unstoredMs ? bounds.unstoredBytes : limits.uncommittedBytes
    if (replica.waitingBytes > maxBytes) return
    this.#creditOwedMs = undefined
    this.#respondedMs = nowMs
    this.#sendVector(false, 'short')
  }

  /**
   * Handles the peer's hash chains. They show where two histories of an origin diverge, in the case that the version
   * vectors are equal but the causal context hashes are not.
   */
  chains(frame: Chains, nowMs: number): ChainComparison {
    const wasAsked = this.isRequesting && !frame.wantsReply
    this.progressMs = this.#respondedMs = nowMs
    this.isRequesting = false
    const compared = this.#forks.compare(this.space, this.peer, frame, wasAsked, nowMs)
    if (compared.reply !== undefined) {
      this.isRequesting = compared.reply === 'request'
      this.#send(this.#forks.frame(this.space, this.id, this.isRequesting, frame))
    }
    return compared
  }

  #resolve(frame: VectorFrame): { theirs: Vector; ahead: boolean } {
    const { vector } = this.space
    const theirs: Vector = new Map()
    let ahead = false
    if (frame.form === 'full') {
      for (const { origin, seq } of frame.entries) {
        theirs.set(origin as OriginId, seq)
        ahead ||= seq > (vector.get(origin as OriginId) ?? 0)
      }
      return { theirs, ahead }
    }
    const byShortName = new Map<string, OriginId>()
    for (const [origin, seq] of vector) {
      const name = originHashHex(origin)
      // This origin has the same short hash as an earlier one, so a `short` vector cannot tell the two apart. Assume
      // for now that the peer has all deltas of this origin. If it does not, a later exchange of `full` vectors reveals
      // that.
      if (byShortName.has(name)) theirs.set(origin, seq)
      else byShortName.set(name, origin)
    }
    for (const { origin: name, seq } of frame.entries) {
      const origin = byShortName.get(name)
      if (origin !== undefined) theirs.set(origin, seq)
      ahead ||= origin === undefined || seq > (vector.get(origin) ?? 0)
    }
    return { theirs, ahead }
  }

  #sendVector(wantsReply: boolean, form: 'short' | 'full' = this.#form === 'short' ? 'short' : 'full'): void {
    if (wantsReply) this.#hasSentAll = false
    const entries: VectorEntry[] = []
    for (const [origin, seq] of this.space.vector) {
      entries.push({ origin: form === 'full' ? origin : originHashHex(origin), seq })
    }
    this.#send({ kind: 'vector', space: this.id, entries, form, wantsReply })
  }

  #sendChains(wantsReply: boolean): void {
    this.#send(this.#forks.frame(this.space, this.id, wantsReply))
  }

  #sendDeltas(runs: Deltas['runs'], more: boolean): void {
    this.#hasAnnouncedMore = more && runs.length > 0
    this.#send({ kind: 'deltas', space: this.id, runs, cause: 'catch-up', more, hops: 0 })
  }

  #send(frame: VectorFrame | Chains | Deltas): void {
    this.#context.outputs.push({ kind: 'send', to: this.peer, frame })
  }
}

/**
 * Reports whether the result of receiving a delta reveals a fork, that is, two different histories of the delta's
 * origin.
 */
export function showsFork(received: ReceiveOutcome): boolean {
  return received === 'forked' || received === 'closed' || received === 'copied'
}
