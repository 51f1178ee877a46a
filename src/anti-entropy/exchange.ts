/**
 * Delta exchange with one peer for one space (anti-entropy step 2). The peers exchange version vectors, then send each
 * other the missing deltas, whole and in causal order. Every chunk advances the receiver's vector, so a lost link costs
 * only what was in flight.
 *
 *   requester                                responder
 *   vector {answer: true}            →
 *                                    ←       deltas, as many as the window allows
 *                                    ←       vector {answer: false}, if it is missing deltas too
 *   vector {answer: false}           →       after every chunk with `more`: credit for the next
 *   deltas                           →
 *
 * A catch-up frame with `more` but no deltas means that the log no longer has what the receiver is missing. A snapshot
 * transfer (step 3) follows.
 */
import { equalBytes } from '../base/bytes.ts'
import { limits } from '../base/limits.ts'
import { covers, type Dot, type OriginId, type ReadonlyVector, type Vector } from '../crdt/dot.ts'
import { missingDeltas } from '../replica/catch-up.ts'
import type { ReceiveOutcome } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { originHashHex } from '../wire/names.ts'
import type { Chains, Deltas, NodeId, SpaceId, VectorEntry, VectorFrame } from '../wire/frame.ts'
import type { ChainComparison, Forks } from './forks.ts'
import { SessionStats, type SyncContext } from './output.ts'

/** What the two sides compare, from cheapest to most thorough. */
type Form = 'short' | 'full' | 'chains'

interface ChunkInFlight {
  /** The last dot of each origin in the chunk. */
  readonly ends: readonly Dot[]
  readonly sizeBytes: number
}

type Arrival = 'moved' | 'done' | 'below' | 'nothing' | 'forked'

export class Exchange {
  readonly space: Space
  readonly id: SpaceId
  readonly peer: NodeId
  movedMs: number = -Infinity
  /** When the peer last responded to a request from this node. The peer's own requests do not count. */
  #respondedMs = -Infinity
  startedMs: number = -Infinity
  readonly #shared: SyncContext
  readonly #forks: Forks
  #tally = new SessionStats(0)
  #form: Form = 'short'
  /** The context digests of this node and of the peer when the last exchange began. */
  #lastContexts: { readonly mine: Uint8Array; readonly theirs: Uint8Array } | undefined
  #isRequestPending = false
  #theirVector: Vector | undefined
  #inFlight: ChunkInFlight[] = []
  #bytesInFlight = 0
  /** The last chunk sent to the peer announced that more would follow. */
  #hasAnnouncedMore = false
  /**
   * The peer has been sent everything that it was missing at its last request. Credit that arrives later is ignored:
   * newer deltas are pushed anyway, and the peer would not request the rest of them.
   */
  #hasSentAll = false
  #comparedMs = -Infinity
  #servedMs = -Infinity
  /** This node's last request timed out or found the peer with nothing to send, and no request has followed. */
  #isAbandoned = false
  /**
   * Since our vector was sent: whether any delta was applied, and how many consecutive bytes were received without
   * progress.
   */
  #hasProgressed = false
  #uselessBytes = 0
  /**
   * Since when the peer has been waiting for flow-control credit, which it gets once this node's disk has caught up.
   */
  #creditOwedMs: number | undefined

  constructor(shared: SyncContext, forks: Forks, space: Space, id: SpaceId, peer: NodeId) {
    this.#shared = shared
    this.#forks = forks
    this.space = space
    this.id = id
    this.peer = peer
  }

  /** Our vector was sent, and the peer's deltas are still to come. */
  get asked(): boolean {
    return this.#isRequestPending
  }

  set asked(isPending: boolean) {
    this.#isRequestPending = isPending
    this.#updateActiveSet()
  }

  /** The peer's vector, advanced by the chunks in flight. Defined while the peer is missing deltas. */
  get #theirs(): Vector | undefined {
    return this.#theirVector
  }

  set #theirs(vector: Vector | undefined) {
    this.#theirVector = vector
    this.#updateActiveSet()
  }

  #updateActiveSet(): void {
    const { underWay } = this.#shared
    if (this.busy) underWay.add(this)
    else underWay.delete(this)
  }

  /** Requests deltas from a peer whose digest showed a different context. */
  start(theirContext: Uint8Array, nowMs: number): void {
    const mine = this.space.history.contextDigest()
    const before = this.#lastContexts
    const same = before !== undefined && equalBytes(before.mine, mine) && equalBytes(before.theirs, theirContext)
    // If neither context has changed, escalate to the next more thorough form. After `chains`, start over with `short`.
    const isSuspect = this.#forks.hasSuspects(this.space)
    if (this.#form === 'chains') this.#form = 'short'
    else if (isSuspect) this.#form = 'chains'
    else this.#form = !same ? 'short' : this.#form === 'short' ? 'full' : 'chains'
    this.#lastContexts = { mine, theirs: theirContext }
    this.#tally = new SessionStats(nowMs)
    this.startedMs = nowMs
    this.movedMs = this.#respondedMs = nowMs
    this.asked = true
    this.#isAbandoned = false
    this.#hasProgressed = false
    this.#uselessBytes = 0
    if (this.#form === 'chains') this.#sendChains(true)
    else this.#sendVector(true)
  }

  /** Starts a chain comparison, after the peer sent something that does not extend the local hash chain. */
  startChains(nowMs: number): void {
    if (nowMs - this.#comparedMs < this.#shared.bounds.pauseMs) return
    this.#form = 'chains'
    this.asked = true
    this.startedMs = nowMs
    this.movedMs = this.#respondedMs = nowMs
    this.#sendChains(true)
    this.#comparedMs = nowMs
  }

  /** Abandons the exchange, or after a timeout only this node's request. The next digest starts a new exchange. */
  end(outcome: 'lost' | 'late' | 'refused', nowMs: number): void {
    const wasBusy = this.busy
    if (outcome === 'late' && this.asked) {
      this.#isAbandoned = true
      this.#shared.backoff.failed(this.peer, this.id, nowMs - this.#respondedMs, nowMs)
      // This node is still sending the deltas that the peer requested.
      this.asked = false
      if (this.#theirs !== undefined && !this.isLate(nowMs)) return
    }
    if (wasBusy && !this.#tally.idle) this.#report(outcome, nowMs)
    this.#close()
  }

  /**
   * Reinstates an abandoned request whose response arrived late and announced more, since the peer is now waiting for
   * credit.
   */
  resume(): void {
    this.asked ||= this.#isAbandoned
    this.#isAbandoned = false
  }

  /**
   * Reports whether the exchange has timed out. No other peer is asked in the meantime, so the first timeout is short.
   * It doubles after each failure to accommodate slow peers.
   */
  isLate(nowMs: number): boolean {
    const { answerMs, lateMs } = this.#shared.bounds
    if (this.#creditOwedMs !== undefined) return false
    if (this.asked)
      return (
        nowMs - this.#respondedMs > Math.min(lateMs, answerMs * 2 ** this.#shared.backoff.failures(this.peer, this.id))
      )
    return this.busy && nowMs - this.movedMs > lateMs
  }

  get busy(): boolean {
    return this.asked || this.isSending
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
    this.asked = false
    this.#theirs = undefined
    this.#inFlight = []
    this.#bytesInFlight = 0
  }

  /**
   * Handles the peer's vector. Sends the deltas that the peer is missing, and also our vector if we are missing deltas
   * and have no request outstanding with another peer.
   */
  vector(frame: VectorFrame, nowMs: number, hasOtherRequest: boolean): void {
    // Each request may cost a window of deltas, so limit their rate.
    if (frame.answer && this.#inFlight.length > 0 && nowMs - this.#servedMs < this.#shared.bounds.pauseMs) return
    const { theirs, ahead } = this.#resolve(frame)
    if (frame.answer && !this.busy) {
      this.#tally = new SessionStats(nowMs)
      this.startedMs = nowMs
    }
    this.movedMs = nowMs
    const isLateCredit = !frame.answer && this.#hasSentAll
    // Late credit is not a response to our request. If it counted as one, a slow receiver could keep this node from
    // asking other peers.
    if (!frame.answer && !isLateCredit) this.#respondedMs = nowMs
    if (frame.answer) {
      this.#hasSentAll = false
      this.#servedMs = nowMs
    }
    // Links preserve order, so whatever was sent before this request has either arrived or been lost. The full form is
    // used only when there is no progress, so it implies the same.
    if (frame.answer || frame.form === 'full') {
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
    // Respond even if both sides are equal, so that the requester knows that no deltas will follow.
    if (frame.answer && !this.asked && ahead && hasOtherRequest) {
      // A later digest will reveal whatever this peer has that the other one does not.
      if (!behind) this.#sendDeltas([], false)
    } else if (frame.answer && !this.asked && (ahead || !behind)) {
      this.asked = ahead
      this.#respondedMs = nowMs
      this.#sendVector(false, frame.form)
    } else if (!ahead) {
      // The peer may have written more by the time it responds.
      this.#isAbandoned ||= this.asked
      this.asked = false
    }
    if (!isLateCredit) this.#pump(nowMs)
  }

  /** Reports whether this node has sendable deltas beyond the given vector. */
  #hasBeyond(theirs: ReadonlyVector): boolean {
    const { keptFrom, vector } = this.space.history
    for (const [origin, seq] of vector) {
      const next = (theirs.get(origin) ?? 0) + 1
      if (seq >= next && next < (keptFrom.get(origin) ?? Infinity)) return true
    }
    return false
  }

  /** Resumes sending after the link has drained. */
  drained(nowMs: number): void {
    if (!this.isSending || this.#bytesInFlight >= this.#shared.bounds.windowBytes) return
    this.movedMs = nowMs
    this.#pump(nowMs)
  }

  #pump(nowMs: number): void {
    const { bounds, undrained } = this.#shared
    const { windowBytes, chunkBytes, undrainedBytes, newcomerLogBytes } = bounds
    while (this.#theirs !== undefined && this.#bytesInFlight < windowBytes) {
      const before = undrained.get(this.peer) ?? 0
      if (before >= undrainedBytes) return
      const { runs, sizeBytes, more, below } = missingDeltas(this.space, this.#theirs, chunkBytes)
      const isNew = this.#theirs.size === 0 && this.space.history.logBytes > newcomerLogBytes
      if (below || isNew) {
        this.#sendDeltas([], true)
        this.#theirs = undefined
        return
      }
      if (runs.length === 0) {
        // The peer received the rest from elsewhere, but still waits for the chunk that was announced.
        if (this.#hasAnnouncedMore) this.#sendDeltas([], false)
        return this.#allSent(nowMs)
      }
      const ends = new Map<OriginId, Dot>()
      for (const { origin, seq, bodies } of runs) {
        ends.set(origin, { origin, seq: seq + bodies.length - 1 })
        this.#tally.deltasOut += bodies.length
      }
      for (const { origin, seq } of ends.values()) this.#theirs.set(origin, seq)
      this.#inFlight.push({ ends: [...ends.values()], sizeBytes })
      this.#bytesInFlight += sizeBytes
      this.#tally.bytesOut += sizeBytes
      undrained.set(this.peer, before + sizeBytes)
      this.#sendDeltas(runs, more)
      if (!more) return this.#allSent(nowMs)
    }
  }

  /** Called once everything that the peer was missing is in flight. */
  #allSent(nowMs: number): void {
    this.#hasSentAll = true
    this.#theirs = undefined
    if (!this.asked) this.#done(nowMs)
  }

  #done(nowMs: number): void {
    if (!this.#tally.idle) this.#report('done', nowMs)
    // Keep tracking the chunks in flight: their acknowledgements are still to come.
    this.asked = false
    this.#theirs = undefined
  }

  #report(outcome: 'done' | 'lost' | 'late' | 'refused', nowMs: number): void {
    this.#shared.outputs.push(this.#tally.report(this.space, this.peer, 'deltas', outcome, nowMs))
    this.#tally = new SessionStats(nowMs)
  }

  /** Applies deltas. Throws `malformed` if their bytes are invalid. */
  deltas(frame: Deltas, nowMs: number): Arrival {
    const { replica } = this.#shared
    const wallMs = this.#shared.wall(nowMs)
    const source = { from: this.peer, cause: 'catch-up' } as const
    const wasRequested = this.asked
    let applied = 0
    let sizeBytes = 0
    let isForked = false
    let isRejected = false
    for (const { origin, seq, bodies } of frame.runs) {
      for (const [at, body] of bodies.entries()) {
        const dot = { origin, seq: seq + at }
        const outcome = replica.receive(this.space, dot, body, wallMs, source)
        sizeBytes += body.length
        this.#tally.deltasIn++
        if (outcome === 'applied') applied++
        isRejected ||= outcome === 'full' || outcome === 'awaited'
        if (showsFork(outcome)) {
          this.#forks.suspect(this.space, origin)
          isForked = true
        }
      }
    }
    this.#tally.bytesIn += sizeBytes
    // A peer that sets `more` should have filled the chunk, so smaller chunks count as full ones.
    this.#uselessBytes = applied > 0 ? 0 : this.#uselessBytes + Math.max(sizeBytes, this.#shared.bounds.chunkBytes)
    this.#hasProgressed ||= applied > 0
    this.movedMs = this.#respondedMs = nowMs
    if (isForked) {
      this.asked = false
      this.#lastContexts = undefined
      return 'forked'
    }
    if (!wasRequested) return applied > 0 ? 'moved' : 'nothing'
    this.#tally.roundTrips++
    if (frame.more) {
      if (frame.runs.length === 0) {
        this.asked = false
        this.#lastContexts = undefined
        return 'below'
      }
      // Stop requesting if nothing can be applied, because the peer would only send the same deltas again. A few chunks
      // with nothing new do not prove that, since their deltas may have arrived from elsewhere in the meantime.
      if (applied > 0 || (!isRejected && this.#uselessBytes <= 2 * this.#shared.bounds.windowBytes)) {
        this.#creditOwedMs ??= nowMs
        this.stored(nowMs)
        return 'moved'
      }
    }
    this.asked = false
    this.#shared.backoff.answered(this.peer, this.id)
    if (this.#theirs === undefined) this.#done(nowMs)
    return this.#hasProgressed ? 'done' : 'nothing'
  }

  /**
   * Grants the peer credit unless too many bytes are already waiting for the disk. They all go into one batch, and a
   * large batch costs several times its size in memory. If other writers keep the disk busy, a higher limit applies
   * after a while, so that the peer is not starved.
   */
  stored(nowMs: number): void {
    const { replica, bounds } = this.#shared
    if (this.#creditOwedMs === undefined) return
    const maxBytes = nowMs - this.#creditOwedMs < bounds.unstoredMs ? bounds.unstoredBytes : limits.uncommittedBytes
    if (replica.waitingBytes > maxBytes) return
    this.#creditOwedMs = undefined
    this.#respondedMs = nowMs
    this.#sendVector(false, 'short')
  }

  /**
   * Handles the peer's chain heads, which show where the histories diverge when vectors are equal but contexts are not.
   */
  chains(frame: Chains, nowMs: number): ChainComparison {
    const wasAsked = this.asked && !frame.answer
    this.movedMs = this.#respondedMs = nowMs
    this.asked = false
    const compared = this.#forks.compare(this.space, this.peer, frame, wasAsked, nowMs)
    if (compared.reply !== undefined) {
      this.asked = compared.reply === 'answer'
      this.#send(this.#forks.frame(this.space, this.id, this.asked, frame))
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
      // Two local origins share this short name, and the short form cannot tell them apart. Leave this one to the
      // full form.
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

  #sendVector(answer: boolean, form: 'short' | 'full' = this.#form === 'short' ? 'short' : 'full'): void {
    if (answer) this.#hasSentAll = false
    const entries: VectorEntry[] = []
    for (const [origin, seq] of this.space.vector) {
      entries.push({ origin: form === 'full' ? origin : originHashHex(origin), seq })
    }
    this.#send({ kind: 'vector', space: this.id, entries, form, answer })
  }

  #sendChains(answer: boolean): void {
    this.#send(this.#forks.frame(this.space, this.id, answer))
  }

  #sendDeltas(runs: Deltas['runs'], more: boolean): void {
    this.#hasAnnouncedMore = more && runs.length > 0
    this.#send({ kind: 'deltas', space: this.id, runs, cause: 'catch-up', more, hops: 0 })
  }

  #send(frame: VectorFrame | Chains | Deltas): void {
    this.#shared.outputs.push({ kind: 'send', to: this.peer, frame })
  }
}

/** Whether this outcome shows two histories of the delta's origin. */
export function showsFork(received: ReceiveOutcome): boolean {
  return received === 'forked' || received === 'closed' || received === 'copied'
}
