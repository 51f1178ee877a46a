/**
 * Says when a node may act on a conflict of its own accord. A conflict is derived from the node's replica, so a replica
 * that lacks something shows conflicts that have ended, and hides rivals and reasons. A policy decides, and a resolver is
 * called, only on a complete view, which has three parts:
 *
 * 1. The node has joined its fleet. It is not fetching the space for the first time, as after a restore, nor merging a
 *    snapshot. If the conflict is older than the node's start, the node has caught up since (`hasRejoined`).
 * 2. No index that the conflict needs is being built.
 * 3. The node has received what its reachable peers had when the decision became due (`hasCaughtUp`).
 *
 * A notification changes no data, and needs only the first two.
 *
 * To catch up, the node asks the peers that it reaches for their version vectors, once, and waits until it has those
 * deltas. Later writes therefore do not prolong the wait, and a peer that becomes unreachable no longer counts. One such
 * round serves all conflicts of the space that were due when it began.
 */
import { countMissing, type ReadonlyVector } from '../../crdt/version-vector.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { ConflictIndex } from '../detect/conflict-index.ts'

export interface ViewSources {
  /** Reports whether this node has yet to fetch the space from its fleet for the first time. */
  isJoining(space: Space): boolean
  /** Returns the peers from which this node can receive deltas of the space, each with its link once that is in use. */
  reachablePeers(space: Space): ReadonlyMap<string, number | undefined>
  /** Asks a peer for its version vector. The response goes to `CompleteView.reported`. */
  requestVector(space: Space, peer: string): void
  /** Returns a count that grows whenever a bulk transfer into this node advances. */
  catchUpSteps(): number
}

interface Round {
  readonly startMs: number
  /** The peers that were reachable at the start, each with its vector once that has arrived. */
  readonly vectors: Map<string, ReadonlyVector | undefined>
  /** The link on which each has been asked. A second request would leave a second answer, for the next round to take. */
  readonly asked: Map<string, number | undefined>
  /** What was left to wait for at the last step, and since when that has been the same. */
  progress: { readonly state: string; readonly sinceMs: number }
}

/**
 * How long a round waits while nothing arrives, and how long a node that has just started waits for a first peer. The
 * failure detector reports a silent peer much sooner.
 */
const maxStallMs = 60_000

/** Belongs to one space. All times are monotonic. */
export class CompleteView {
  readonly #space: Space
  readonly #frontier: Replica['frontier']
  readonly #index: Pick<ConflictIndex, 'isProvisional'>
  readonly #sources: ViewSources
  #round: Round | undefined
  /** When the last round that has ended began. Undefined until one has ended since the node started or resumed. */
  #completeAsOfMs: number | undefined
  /** When this node first looked for peers after it started or resumed. */
  #searchingSinceMs: number | undefined
  /** A storm asks thousands of times in one step, and gets one answer. */
  #steppedMs: number | undefined

  constructor(
    space: Space,
    frontier: Replica['frontier'],
    index: Pick<ConflictIndex, 'isProvisional'>,
    sources: ViewSources,
  ) {
    this.#space = space
    this.#frontier = frontier
    this.#index = index
    this.#sources = sources
  }

  /** Parts 1 and 2, apart from `hasRejoined`. */
  isReady(id: string): boolean {
    const space = this.#space
    return space.snapshotMerge === undefined && !this.#sources.isJoining(space) && !this.#index.isProvisional(id)
  }

  /** Reports whether the node has caught up once since it started or resumed, and begins to if it has not. */
  hasRejoined(nowMs: number): boolean {
    return this.hasCaughtUp(-Infinity, nowMs)
  }

  /** Reports whether the node has what its reachable peers had at `sinceMs`. If not, ask again until it has. */
  hasCaughtUp(sinceMs: number, nowMs: number): boolean {
    const isComplete = (): boolean => this.#completeAsOfMs !== undefined && this.#completeAsOfMs >= sinceMs
    if (isComplete() || this.#steppedMs === nowMs) return isComplete()
    this.#steppedMs = nowMs
    if (this.#round !== undefined) this.#advance(this.#round, nowMs)
    if (this.#round === undefined && !isComplete()) this.#begin(nowMs)
    return isComplete()
  }

  reported(peer: string, vector: ReadonlyVector): void {
    const vectors = this.#round?.vectors
    if (vectors?.has(peer) === true) vectors.set(peer, vectors.get(peer) ?? vector)
  }

  /** Call this when the node resumes after being suspended. It must then rejoin, as after a restart. */
  resumed(): void {
    this.#round = undefined
    this.#completeAsOfMs = undefined
    this.#searchingSinceMs = undefined
  }

  #begin(nowMs: number): void {
    const peers = this.#sources.reachablePeers(this.#space)
    if (peers.size === 0 && this.#expectsPeers(nowMs)) return
    const vectors = new Map(Array.from(peers.keys(), (peer) => [peer, undefined]))
    this.#round = { startMs: nowMs, vectors, asked: new Map(), progress: { state: '', sinceMs: nowMs } }
    this.#advance(this.#round, nowMs)
  }

  /** A node that has just started has no links yet, which does not make it the only one of its fleet. */
  #expectsPeers(nowMs: number): boolean {
    if (this.#completeAsOfMs !== undefined || nowMs >= (this.#searchingSinceMs ??= nowMs) + maxStallMs) return false
    return this.#frontier.waitedFor(this.#space.id).some((node) => !this.#frontier.isDistant(node))
  }

  #advance(round: Round, nowMs: number): void {
    const space = this.#space
    const { vectors, asked } = round
    const links = this.#sources.reachablePeers(space)
    const awaited = [...links.keys()].filter((peer) => vectors.has(peer))
    const silent = awaited.filter((peer) => vectors.get(peer) === undefined)
    const missing = awaited.reduce((sum, peer) => sum + countMissing(vectors.get(peer) ?? [], space.vector), 0)
    const state = `${silent.length} ${missing} ${this.#sources.catchUpSteps()}`
    if (state !== round.progress.state) round.progress = { state, sinceMs: nowMs }
    if (silent.length + missing === 0 || nowMs >= round.progress.sinceMs + maxStallMs) {
      this.#round = undefined
      // If all its peers have gone, a starting node is back where it began.
      if (awaited.length > 0 || !this.#expectsPeers(nowMs)) this.#completeAsOfMs = round.startMs
      return
    }
    for (const peer of silent.filter((each) => asked.get(each) !== links.get(each))) {
      asked.set(peer, links.get(peer))
      if (links.get(peer) !== undefined) this.#sources.requestVector(space, peer)
    }
  }
}
