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
import { missingDeltas } from '../replica/log/missing-deltas.ts'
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
  /**
   * The hashes of this node's and the peer's causal context, as they were when the last exchange began. They show
   * whether that exchange made any progress.
   */
  #lastContexts: { readonly mine: Uint8Array; readonly theirs: Uint8Array } | undefined
  #isRequestPending = false
  #theirVector: Vector | undefined
  #inFlight: ChunkInFlight[] = []
  #bytesInFlight = 0
  /** The last chunk sent to the peer announced that more would follow. */
  #hasAnnouncedMore = false
  /**
   * Whether this node has sent the peer every delta that the peer lacked at its last request. If so, late flow-control
   * credit from the peer is ignored. Answering it would send newer deltas that gossip pushes anyway, and that the peer
   * is no longer waiting for.
   */
  #hasSentAll = false
  #comparedMs = -Infinity
  #servedMs = -Infinity
  /**
   * Whether this node gave up on its last request for deltas, because the request timed out or the peer had nothing to
   * send. `resume` can reinstate such a request. The next request resets the flag.
   */
  #isAbandoned = false
  /** Whether any delta from the peer has been applied since this node sent its request. */
  #hasProgressed = false
  #uselessBytes = 0
  /** When the peer last sent a chunk that announced more. Undefined if none has since this node's request. */
  #continuedMs: number | undefined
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
    if (!isPending) this.#continuedMs = undefined
    this.#updateActiveSet()
  }

  /**
   * The version vector that the peer will have once it has received all chunks that are in flight. Undefined if this
   * node has nothing more to send to the peer.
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
    // What was sent before is usually forgotten at the peer's next request, but a damaged replica gets none.
    if (this.space.damage.isPresent) this.#close()
    const mine = this.space.history.contextDigest()
    const before = this.#lastContexts
    const same = before !== undefined && equalBytes(before.mine, mine) && equalBytes(before.theirs, theirContext)
    // Choose what to compare. Normally that is `short` version vectors. If neither causal context has changed since the
    // last exchange, that exchange achieved nothing, so escalate from `short` vectors to `full` vectors to hash
    // `chains`. After `chains`, start over with `short`.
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
   * Ends the exchange early. The next digest can start a new one. If the cause is a timeout of this node's request, and
   * this node is still sending deltas to the peer, the sending continues.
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
   * Reinstates a request for deltas that this node had given up on. Called when the peer's response arrives late and
   * announces more chunks. The peer sends those chunks only if this node grants flow-control credit, which requires a
   * pending request.
   */
  resume(): void {
    this.isRequesting ||= this.#isAbandoned
    this.#isAbandoned = false
  }

  /**
   * Reports whether the exchange has timed out. The timeout of a request starts short, because this node asks no other
   * peer while the request is pending. It doubles after each failure, to accommodate slow peers.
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

  /** Extends the timeout of a request while a large chunk arrives, but not for ever. */
  arriving(nowMs: number): void {
    const sinceMs = this.#continuedMs ?? this.startedMs
    if (this.isRequesting && nowMs - sinceMs < this.#context.limits.maxIdleTimeoutMs) this.#respondedMs = nowMs
  }

  /** Whether the peer is in the middle of a response. */
  get expectsMore(): boolean {
    return this.#continuedMs !== undefined
  }

  get busy(): boolean {
    return this.isRequesting || this.isSending
  }

  /** Whether the peer is missing deltas that have not been sent yet. */
  get isSending(): boolean {
    return this.#theirs !== undefined
  }

  /**
   * Whether this node is withholding flow-control credit from the peer until the deltas received so far are on disk.
   */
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
   * Handles the peer's version vector, which is a request, a response or flow-control credit. Sends the deltas that the
   * peer is missing. If this node is missing deltas too, it sends its own vector to request them, unless
   * `hasOtherRequest` says that it is already asking another peer.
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
    // Restart the timeout of this node's own request, but only if the frame responds to that request. Late flow-control
    // credit for deltas that this node has finished sending does not count. Otherwise a peer could extend the timeout
    // with credit frames alone, and keep this node from asking other peers.
    if (!frame.wantsReply && !isLateCredit) this.#respondedMs = nowMs
    if (frame.wantsReply) {
      this.#hasSentAll = false
      this.#servedMs = nowMs
    }
    // Forget the chunks in flight if the frame is a new request. Links preserve order, so those chunks have either
    // arrived or been lost. Do the same for a vector in the `full` form, which the peer sends only when it is making no
    // progress.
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
    const isAwaitingPushes = this.#addPushesInTransit(theirs)
    // The peer saw in this node's vector that it is behind, and must learn it if no more than those pushes will follow.
    if (isAwaitingPushes && !frame.wantsReply && !isLateCredit) this.#hasAnnouncedMore = true
    if (!isLateCredit) this.#theirs = theirs
    const behind = this.#hasBeyond(theirs)
    // Respond to a request even if the version vectors are equal, so that the requester knows that no deltas will
    // follow.
    if (frame.wantsReply && !this.isRequesting && ahead && hasOtherRequest) {
      // The peer has deltas that this node lacks, but this node is already asking another peer, so do not request them.
      // If this node also has nothing to send, say so with an empty response.
      if (!behind) this.#sendDeltas([], false)
    } else if (frame.wantsReply && !this.isRequesting && (ahead || !behind)) {
      this.isRequesting = ahead
      this.#respondedMs = nowMs
      this.#sendVector(false, frame.form)
    } else if (!ahead) {
      // The peer has no deltas that this node lacks, so stop waiting for a response. Mark the request as abandoned, so
      // that `resume` can reinstate it if the peer gets new deltas and sends them after all.
      this.#isAbandoned ||= this.isRequesting
      this.isRequesting = false
    }
    if (!isLateCredit) this.#pump(nowMs)
  }

  /** Advances the peer's vector by the pushes that it is about to receive. Returns whether there were any. */
  #addPushesInTransit(theirs: Vector): boolean {
    let isAdvanced = false
    for (const { origin, seq, bodies } of this.#context.inTransit(this.peer, this.id)) {
      const known = theirs.get(origin) ?? 0
      const last = seq + bodies.length - 1
      if (seq > known + 1 || last <= known) continue
      theirs.set(origin, last)
      isAdvanced = true
    }
    return isAdvanced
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
    const { windowBytes, chunkBytes, undrainedBytes } = limits
    const bootstrapLogBytes = this.#context.isHostOf(this.peer)
      ? limits.disklessBootstrapLogBytes
      : limits.bootstrapLogBytes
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
    // Count the bytes received since the last new delta. Each chunk counts as at least `chunkBytes`, so that a peer
    // cannot evade the limit on useless bytes by sending tiny chunks.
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
      // Grant credit for the next chunk if this chunk contained a new delta. Also tolerate a few chunks without new
      // deltas, because another peer may have delivered the same deltas first. Stop if the replica rejected the deltas,
      // or after too many useless bytes, because the peer would only send the same deltas again.
      if (applied > 0 || (!isRejected && this.#uselessBytes <= 2 * this.#context.limits.windowBytes)) {
        this.#continuedMs = nowMs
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
   * Grants the peer flow-control credit for more deltas, once at most `unstoredBytes` are waiting for the local disk.
   * This bounds memory: all waiting bytes are written as one batch, which takes several times its size in memory.
   *
   * Other writers could keep the backlog above that limit and so starve the peer. After the peer has waited for
   * `unstoredMs`, the higher limit `uncommittedBytes` therefore applies.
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
   * Handles the peer's hash chains, and compares them with the local chains to find forks. A fork is the likely cause
   * when two replicas have equal version vectors but different causal context hashes.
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
      // Two origins have the same short hash, so the peer's `short` vector is ambiguous. Assume for now that the peer
      // has all deltas of the second origin. If that is wrong, the exchange makes no progress, and the next one uses
      // `full` vectors.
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
