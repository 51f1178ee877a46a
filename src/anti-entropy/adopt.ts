/**
 * Snapshot transfer, receiving side (anti-entropy step 3). Requests a peer's cells for the Merkle leaf ranges that
 * differ, and merges that snapshot together with its version vector W. During the transfer, deltas that W covers are
 * held back, other deltas are applied, and the space does not report itself as equal to any replica.
 *
 * The main states are:
 * - `sum`: recompute the local Merkle tree from the stored rows, unless the space is empty.
 * - `ask`: send the range sums. The peer's offer names W and the ranges that differ.
 * - `take`: validate chunks as they arrive, and stage them as rows.
 * - `store`: commit the snapshot once all rows are stored. It is then applied incrementally (see `SnapshotMerge`).
 *
 * The peer is not trusted. The receiver validates cell order, ranges and dots, and also the resulting root if W covers
 * the local vector.
 *
 * Step 4 uses the same protocol for two replicas with equal vectors but different cells, which only corruption or a bug
 * can cause. The sums reveal corruption. If both sides are intact, a deterministic rule gives both the same cells
 * (`settling`).
 */
import { compareUtf8 } from '../base/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { lanes } from '../base/hash.ts'
import { limits } from '../base/limits.ts'
import { cellKey } from '../crdt/change.ts'
import { compareSiblings, type Sibling } from '../crdt/merge-cell.ts'
import { decodeDelta, linkBytes } from '../crdt/delta.ts'
import { covers, type OriginId, type ReadonlyVector, type Vector } from '../crdt/dot.ts'
import { decodeSnapshot } from '../crdt/snapshot.ts'
import { LeafRanges, SnapshotStaging, noCells, type SnapshotMerge, type SpaceState } from '../replica/adoption.ts'
import { compareHeads, chainHashesBefore } from '../replica/forks.ts'
import { isTooBusy, mayBeLost, recoverFromFork } from '../replica/readopt.ts'
import type { LeafCorrection, Space } from '../replica/space.ts'
import { positionsOf } from '../replica/positions.ts'
import { digestSibling, leafOf, type Sum } from '../replica/tree.ts'
import type { Head, NodeId, SnapshotAck, SnapshotRequest, SnapshotChunk, SnapshotBegin } from '../wire/frame.ts'
import { replaceInSum, sameSum, decodeSum } from './digests.ts'
import type { Forks } from './forks.ts'
import type { StoredStates } from './stored-states.ts'
import { SessionStats, type SessionReport, type SyncContext } from './output.ts'
import { MerkleSums, leafRangeCount, eachSibling, type Scans } from './scan.ts'

/**
 * Maximum number of dots in the causal contexts of an offer, across all its frames. Enough for two thousand origins
 * that have all seen each other.
 */
const maxDots = 16 * limits.frameDots

type State = 'sum' | 'ask' | 'take' | 'store' | 'keys' | 'renew' | 'done'

/**
 * The reason for a snapshot transfer: this node is far behind, it is on the losing side of a fork, or its cells differ
 * from a peer's although their vectors are equal.
 */
export type SnapshotCause = 'behind' | 'fork' | 'dispute'

export class SnapshotReceiver {
  readonly space: Space
  readonly peer: NodeId
  readonly session: number
  movedMs: number
  /** The link to the peer is down. The peer may still have the snapshot. */
  paused: boolean = false
  outcome: SessionReport['outcome'] | 'sealed' | undefined
  /**
   * The peer has closed an origin for which this node has a different history, so the peer's snapshot must replace the
   * local state.
   */
  isOnLosingSide: boolean = false
  /** The snapshot comes from the winning side of a fork and replaces all local state. */
  readonly isFromWinner: boolean
  readonly #shared: SyncContext
  readonly #scans: Scans
  readonly #forks: Forks
  readonly #tally: SessionStats
  /** When the peer last sent anything about this session, even if only a keepalive. */
  #lastReceivedMs: number
  readonly #timeoutMs: number
  #state: State = 'sum'
  #scan = 0
  #local:
    | { readonly vector: ReadonlyVector; readonly root: Sum; readonly sums: MerkleSums; readonly width: number }
    | undefined
  /** The local cells do not add up to their root, so the peer's cells replace them. */
  #isCorrupt = false
  readonly #cause: SnapshotCause
  /** Remaining attempts to scan the local rows until their sum matches the in-memory root. Untuned. */
  #attemptsLeft = 5
  #corrections: readonly LeafCorrection[] = []
  /** The number of entries found in the rows, minus the number that the space had counted. */
  #uncountedEntries = 0
  readonly #heads: Head[] = []
  /** The heads of the offer, frame by frame: within a frame, a context is encoded as its difference from the previous one. */
  readonly #headsByFrame: Head[][] = []
  /** The number of dots in the contexts of the heads. */
  #contextDots = 0
  /** The number of chain hashes that came with the heads. */
  #chainHashCount = 0
  /** The sum over the peer's whole snapshot. */
  #root: Sum | undefined
  #vector: Vector = new Map()
  #ranges = new LeafRanges(new Uint8Array(0))
  #received = 0
  #last: { readonly key: string; readonly name: string; readonly sibling: Sibling } | undefined
  readonly #sum: Sum = new Uint32Array(5)
  readonly #lastKeys: string[] = []
  #staging: SnapshotStaging | undefined
  #merge: SnapshotMerge | undefined
  #acknowledged = 0
  readonly #keys: string[] = []

  constructor(
    shared: SyncContext,
    scans: Scans,
    forks: Forks,
    space: Space,
    peer: NodeId,
    nowMs: number,
    cause: SnapshotCause,
  ) {
    this.#shared = shared
    this.#scans = scans
    this.#forks = forks
    this.#cause = cause
    this.isFromWinner = cause === 'fork'
    this.space = space
    this.peer = peer
    this.session = shared.random.uint32()
    this.movedMs = nowMs
    this.#lastReceivedMs = nowMs
    const { silentMs, maxSilentMs } = shared.bounds
    this.#timeoutMs = Math.min(maxSilentMs, silentMs * 2 ** shared.backoff.failures(peer, space.id))
    this.#tally = new SessionStats(nowMs)
  }

  /** The peer sent a keepalive: it is still working on the snapshot. */
  heard(nowMs: number): void {
    this.#lastReceivedMs = nowMs
  }

  /**
   * Reports whether the peer has timed out: it sent no keepalive, made no progress for a long time, or did not
   * reconnect.
   */
  isLate(nowMs: number): boolean {
    if (!this.isWaiting) return false
    const { lateMs, readMs } = this.#shared.bounds
    if (nowMs - this.movedMs > readMs) return true
    if (this.paused) return nowMs - Math.max(this.movedMs, this.#lastReceivedMs) > lateMs
    // While chunks are unacknowledged, the peer may be blocked by flow control.
    const isChunkDue = this.#state === 'ask' || this.#acknowledged === this.#received
    return isChunkDue && nowMs - this.#lastReceivedMs > this.#timeoutMs
  }

  start(storedStates: StoredStates): void {
    const isNew = this.space.tree.root[4] === 0 && this.#cause === 'behind'
    if (this.isFromWinner || isNew) return this.#requestSnapshot(new Uint8Array(0))
    // The sums describe the cells as they are now, so hold back all remote deltas until the snapshot's vector is known.
    this.space.target = allDots
    storedStates.next(this.space, (stored) => {
      if (this.outcome !== undefined) return
      const sums = new MerkleSums()
      let entries = 0
      this.#scan = this.#scans.start(this.space, {
        entry: (entry) => {
          entries++
          eachSibling(entry, () => sums.add(entry.leaf))
        },
        page: (done, nowMs) => {
          this.movedMs = nowMs
          if (done) this.#onSummed(stored, sums, entries, storedStates)
        },
        failed: (why) => this.#failCorrupt(why),
      })
    })
  }

  #onSummed(stored: SpaceState, sums: MerkleSums, entries: number, storedStates: StoredStates): void {
    const { space } = this
    if (!sameSum(sums.root, stored.root)) {
      // The tree can only be corrected from rows that match memory.
      if (!this.#shared.replica.isStored(space) || !sameSum(space.tree.root, stored.root)) {
        if (--this.#attemptsLeft === 0) return this.end('late', this.movedMs)
        return this.start(storedStates)
      }
      if (!this.#isCorrupt) this.#reportIntegrity('the cells on the disk do not add up to the root')
      this.#isCorrupt = true
      this.#corrections = space.corrections((leaf) => sums.leaf(leaf))
      this.#uncountedEntries = entries - space.entries.count
    }
    const width = leafRangeCount(sums.root[4] as number)
    this.#local = { vector: stored.vector, root: sums.root.slice(), sums, width }
    this.#requestSnapshot(sums.folded(width))
  }

  /** Whether both replicas are intact and have equal vectors, but their cells differ. */
  get #isDispute(): boolean {
    return this.#cause === 'dispute' && !this.#isCorrupt
  }

  #failCorrupt(reason: string): void {
    this.#reportIntegrity(reason)
    this.end('refused', this.movedMs)
  }

  #requestSnapshot(sums: Uint8Array): void {
    this.#state = 'ask'
    this.#lastReceivedMs = this.movedMs
    this.#tally.roundTrips++
    this.#send({ kind: 'tree-ask', vector: this.space.history.chainHeads(), sums, after: '' })
  }

  #send(part: Omit<SnapshotRequest, 'space' | 'session'> | Omit<SnapshotAck, 'space' | 'session'>): void {
    const frame = { ...part, space: this.space.id, session: this.session }
    this.#shared.outputs.push({ kind: 'send', to: this.peer, frame })
  }

  /**
   * Resumes the transfer after the link to the peer is restored, or ends the session if no snapshot was offered yet.
   */
  resume(nowMs: number): void {
    this.paused = false
    this.#lastReceivedMs = nowMs
    // The request may have been lost. Starting again is cheap.
    if (this.#state === 'ask') return this.end('lost', nowMs)
    if (this.#state !== 'take') return
    // The last acknowledgement may have been lost with the link, and the peer may send nothing more without it.
    if (this.#acknowledged > 0) this.#send({ kind: 'tree-ack', seq: this.#acknowledged, stop: false })
    const after = this.#last?.key ?? ' '
    this.#send({ kind: 'tree-ask', vector: [], sums: new Uint8Array(0), after })
  }

  /** Handles an offer. Throws `malformed`. */
  offered(offer: SnapshotBegin, nowMs: number): void {
    // An offer with many heads comes in several frames, all of them before the first cell.
    const isFirst = this.#state === 'ask'
    if (!isFirst && (this.#state !== 'take' || this.#received > 0)) return
    const { space } = this
    this.movedMs = this.#lastReceivedMs = nowMs
    const width = this.#local?.width ?? 0
    if (offer.buckets.length !== width / 8 && offer.buckets.length > 0) malformed('buckets that were not asked for')
    if (!this.#checkForks(offer, nowMs)) return
    const heads: Head[] = []
    for (const head of offer.heads) {
      const { origin, seq, chain, fork, links } = head
      if (this.#vector.has(origin)) malformed('one origin has two heads')
      this.#vector.set(origin, seq)
      // Byte fields are views of the packet, which does not outlive this call.
      const forkCopy = fork && { fork: { ...fork, link: fork.link.slice() } }
      heads.push({ ...head, chain: chain.slice(), ...forkCopy, ...(links && { links: links.slice() }) })
      this.#contextDots += head.context.length
      this.#chainHashCount += (links?.length ?? 0) / linkBytes
    }
    this.#heads.push(...heads)
    this.#headsByFrame.push(heads)
    if (this.#contextDots > maxDots) malformed('more context than is held')
    if (this.#chainHashCount > limits.offerLinks) malformed('more links than are kept')
    if (this.#heads.length > limits.frameOrigins) malformed('more origins than a vector may have')
    if (!isFirst) return
    this.#root = decodeSum(offer.root, offer.count)
    this.#ranges = new LeafRanges(offer.buckets.slice())
    this.#state = 'take'
    this.#staging = space.staging = new SnapshotStaging(space.number)
    // A snapshot that replaces everything need not hold back any delta. A repair holds back all remote deltas,
    // including those beyond the snapshot.
    if (this.#cause === 'behind' && !this.#isCorrupt) space.target = this.#vector
  }

  /**
   * Checks that the snapshot is causally closed: it covers everything that its origins had seen. For a closed origin,
   * any sequence number counts as covered.
   */
  #checkContexts(): void {
    const closed = new Set<OriginId>()
    for (const { origin, fork } of this.#heads) if (fork !== undefined) closed.add(origin)
    for (const { context } of this.#heads) {
      for (const dot of context) {
        const last = this.#vector.get(dot.origin)
        if (last === undefined || (dot.seq > last && !closed.has(dot.origin))) malformed('a context beyond the vector')
      }
    }
  }

  /**
   * Checks the offer for forks. If there is one, ends the session and returns false, because state is never merged
   * across a fork.
   */
  #checkForks(offer: SnapshotBegin, nowMs: number): boolean {
    const { space, peer } = this
    const { replica } = this.#shared
    let isMergeable = true
    let mustNotify = false
    for (const head of offer.heads) {
      // If the peer has more deltas of this node's origin than the node itself, a clone of this node has written them.
      const isCopied = head.origin === replica.origin && head.seq > (space.vector.get(head.origin) ?? 0)
      if (isCopied) replica.renewSoon()
      const action = compareHeads(space, head, chainHashesBefore(head))
      const { kind } = action
      // Close the origin now. Deltas in the snapshot may have seen dots beyond its end, and no new delta may reuse those dots.
      if (kind === 'take' && !this.isFromWinner) this.#forks.close(space, peer, head, action.fork, nowMs)
      if (kind === 'astray') this.isOnLosingSide = true
      if (kind !== 'none' && kind !== 'take' && kind !== 'tell') this.#forks.found(space, peer, head)
      mustNotify ||= kind === 'tell'
      if (isCopied || (kind !== 'none' && kind !== 'take')) isMergeable = false
    }
    // A snapshot from the winning side of a fork is accepted unconditionally.
    if (this.isFromWinner) return true
    // The peer does not know that an origin is closed here. Without this notification, two nodes that cannot catch up
    // from each other's logs would reject each other's snapshots forever.
    if (mustNotify) {
      this.#shared.outputs.push({ kind: 'send', to: peer, frame: this.#forks.frame(space, space.id, false) })
    }
    if (!isMergeable) this.end('refused', nowMs)
    return isMergeable
  }

  /** Handles a chunk of cells. Throws `malformed`. */
  cells({ seq, cells, last }: SnapshotChunk, nowMs: number): void {
    if (this.#state !== 'take' || seq <= this.#received) return
    if (seq !== this.#received + 1) malformed('a chunk out of order')
    if (seq === 1) {
      this.#checkContexts()
      // One side has advanced in the meantime. A later digest will show whether the replicas still differ.
      if (this.#isDispute && !isEqual(this.#local?.vector ?? this.space.vector, this.#vector))
        return this.end('late', nowMs)
    }
    this.#received = seq
    this.#lastReceivedMs = nowMs
    if (cells.length > 0 || last) this.movedMs = nowMs
    if (cells.length > 0) this.#stageCells(cells.slice())
    if (last) this.#complete(nowMs)
    else this.#acknowledge()
  }

  #stageCells(cells: Uint8Array): void {
    let { key: lastKey = '' } = this.#last ?? {}
    decodeSnapshot(cells, new Map(), (key, type, path, sibling) => {
      const name = cellKey(type, path)
      if (!isAfter(this.#last, key, name, sibling)) malformed('cells out of order')
      this.#last = { key, name, sibling }
      const leaf = key === lastKey ? -1 : leafOf(key)
      if (leaf >= 0 && !this.#ranges.has(leaf)) malformed('cells of a bucket that was not asked for')
      lastKey = key
      if (!covers(this.#vector, sibling)) malformed('a dot beyond the vector')
      digestSibling(key, cellKey(type, path), sibling)
      for (let i = 0; i < 4; i++) this.#sum[i] = (this.#sum[i] as number) + (lanes[i] as number)
      this.#sum[4] = (this.#sum[4] as number) + 1
    })
    if ((this.#sum[4] as number) > (this.#root?.[4] ?? 0)) malformed('more cells than the snapshot has')
    this.#tally.bytesIn += cells.length
    this.#lastKeys.push(lastKey)
    this.#staging?.add(cells)
    this.space.touch()
  }

  /** Acknowledges the chunks that have been stored, which lets the peer send more. */
  #acknowledge(): boolean {
    const seq = Math.min(this.#received, this.#staging?.storedCount ?? 0)
    if (seq <= this.#acknowledged || this.paused) return false
    this.#acknowledged = seq
    this.#send({ kind: 'tree-ack', seq, stop: false })
    return true
  }

  stored(nowMs: number): void {
    if (this.#staging === undefined) return
    if (this.#state === 'take') {
      // The peer's timeout starts with the acknowledgement. While the link is down, none is sent and nothing is expected.
      if (this.#acknowledge()) this.#lastReceivedMs = nowMs
    } else if (this.#state === 'store' && this.#staging.storedCount === this.#lastKeys.length) {
      if (this.isFromWinner) this.#findAtRisk(nowMs)
      else this.#finalize(nowMs)
    }
  }

  /** Finds the entries with cells that may be lost when the snapshot replaces them, then requests a new epoch. */
  #findAtRisk(nowMs: number): void {
    const { space } = this
    // Unless a head of the offer closes an origin, the snapshot does not resolve the fork.
    if (!this.isOnLosingSide) return this.end('refused', nowMs)
    this.isOnLosingSide = false
    this.#state = 'keys'
    const isLost = mayBeLost(space, this.#heads)
    this.#keys.push(...space.entries.unstored(''))
    this.#scan = this.#scans.start(space, {
      entry: (entry) => {
        let isAtRisk = false
        eachSibling(entry, (_, __, sibling) => {
          isAtRisk ||= isLost(sibling)
        })
        if (isAtRisk) this.#keys.push(entry.key)
      },
      page: (done) => {
        if (!done) return
        // The version vector may regress, so later writes need a new epoch.
        this.#state = 'renew'
        this.#shared.replica.renewSoon()
      },
      failed: (why) => this.#failCorrupt(why),
    })
  }

  /** Replaces the local state with the snapshot. Called when a new epoch has started and has no writes yet. */
  renewed(nowMs: number): void {
    if (this.#state !== 'renew') return
    const { space } = this
    const { replica } = this.#shared
    if (isTooBusy(replica) || this.#isTooWide) return this.end('late', nowMs)
    const snapshot = {
      positions: positionsOf(space, this.#headsByFrame),
      buckets: this.#ranges,
      lastKeys: this.#lastKeys,
      keys: new Set(this.#keys),
    }
    try {
      this.#forks.settled(space, this.peer, recoverFromFork(replica, space, snapshot, this.#shared.wall(nowMs)))
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      return this.#failCorrupt(error.message)
    }
    this.#staging = undefined
    this.#state = 'done'
    this.outcome = 'sealed'
  }

  #complete(nowMs: number): void {
    const local = this.#local
    // If the snapshot covers the local vector, the merged state equals the snapshot, so its root is known.
    if (local === undefined || isCovered(local.vector, this.#vector)) {
      const zero = new Uint32Array(5)
      const root = replaceInSum(local?.root ?? zero, local?.sums.within(this.#ranges) ?? zero, this.#sum)
      if (this.#root === undefined || !sameSum(root, this.#root))
        malformed('cells that do not come to the root that was offered')
    }
    this.#send({ kind: 'tree-ack', seq: this.#received, stop: false })
    this.#state = 'store'
    this.stored(nowMs)
  }

  /** Whether the merged vector would have more origins than fit in a frame. */
  get #isTooWide(): boolean {
    let count = this.#vector.size
    for (const origin of this.space.vector.keys()) if (!this.#vector.has(origin)) count++
    return count > limits.frameOrigins
  }

  #finalize(nowMs: number): void {
    const { space } = this
    if (this.#isTooWide) return this.end('refused', nowMs)
    const mine = new Map(space.vector)
    const coversLocal = isCovered(mine, this.#vector)
    const rule = this.#isCorrupt ? 'replace' : this.#isDispute ? 'settle' : 'join'
    // Only a snapshot that covers all local deltas may repair cells. Otherwise every dot superseded before the merge
    // completes would have to be tracked.
    if (rule !== 'join' && !coversLocal) return this.end('late', nowMs)
    const superseded = this.#supersededKeys()
    if (superseded === undefined || !this.#canRead(superseded)) return
    space.target = undefined
    this.#shared.replica.merge(space, this.#shared.wall(nowMs), this.#heads, () => {
      space.correct(this.#corrections, this.#uncountedEntries)
      this.#removeSuperseded(superseded)
      const owed =
        rule !== 'settle' && coversLocal && this.#root !== undefined
          ? replaceInSum(this.#root, space.tree.root, new Uint32Array(5))
          : undefined
      const [theirs, buckets, lastKeys] = [this.#vector, this.#ranges, this.#lastKeys]
      space.seal({ mine, theirs, buckets, lastKeys, owed, rule }, positionsOf(space, this.#headsByFrame))
    })
    this.#merge = space.adoption
    this.#staging = undefined
    this.#state = 'done'
    this.outcome = 'sealed'
  }

  /**
   * Returns the keys of entries with local cells that the peer has already superseded. These entries lie outside the
   * differing ranges and were written here after the local sums were computed, by deltas that the snapshot covers.
   * Their ranges were equal, so the snapshot contains none of those writes. If the log no longer has one of the deltas,
   * ends the session and returns undefined.
   */
  #supersededKeys(): Set<string> | undefined {
    const keys = new Set<string>()
    const local = this.#local
    if (local === undefined) return keys
    for (const log of this.space.logs.values()) {
      const last = Math.min(log.seq, this.#vector.get(log.origin) ?? 0)
      for (let seq = (local.vector.get(log.origin) ?? 0) + 1; seq <= last; seq++) {
        const entry = log.entry(seq)
        if (entry === undefined) {
          this.end('late', this.movedMs)
          return undefined
        }
        const { writes } = decodeDelta(log.origin, seq, entry.body)
        for (const { key } of writes) if (!this.#ranges.has(leafOf(key))) keys.add(key)
      }
    }
    return keys
  }

  #removeSuperseded(superseded: ReadonlySet<string>): void {
    const { vector } = this.#local ?? { vector: this.#vector }
    for (const key of superseded) {
      this.space.mergeEntry(this.space.entry(key), noCells, (mine) =>
        mine.filter((sibling) => covers(vector, sibling) || !covers(this.#vector, sibling)),
      )
    }
  }

  /**
   * Loads everything that the merge needs. If a row is corrupt, ends the session before anything has changed and
   * returns false.
   */
  #canRead(keys: Iterable<string>): boolean {
    const { space } = this
    try {
      for (const key of keys) {
        const entry = space.entry(key)
        entry.siblings()
        space.tree.touch(entry.leaf)
      }
      return true
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#failCorrupt(error.message)
      return false
    }
  }

  #reportIntegrity(what: string, keys?: readonly string[]): void {
    const { space } = this
    const peer = keys && this.peer
    this.#shared.outputs.push({ kind: 'event', event: { kind: 'integrity', space, peer, what, keys: keys ?? [] } })
  }

  /** Whether the peer has offered a snapshot. */
  get hasTarget(): boolean {
    return this.#root !== undefined
  }

  get isWaiting(): boolean {
    return this.#state === 'ask' || this.#state === 'take'
  }

  end(outcome: SessionReport['outcome'], nowMs: number): void {
    if (this.isFromWinner) this.isOnLosingSide = false
    if (this.outcome !== undefined && this.outcome !== 'sealed') return
    if (this.outcome === undefined) {
      this.space.target = undefined
      this.#scans.end(this.#scan)
      if (this.#staging !== undefined) this.space.abandonStaging()
      const isExpected = outcome === 'done' || outcome === 'lost' || outcome === 'stopped'
      if (!isExpected) this.#send({ kind: 'tree-ack', seq: 0, stop: true })
    }
    const { settled = [] } = this.#merge ?? {}
    if (settled.length > 0) this.#reportIntegrity('cells differ from those of a peer that has seen the same', settled)
    this.outcome = outcome
    this.#state = 'done'
    this.#tally.cellsIn = this.#sum[4] as number
    this.#shared.outputs.push(this.#tally.report(this.space, this.peer, 'adopting', outcome, nowMs))
  }
}

class AllDots extends Map<OriginId, number> {
  override get(): number {
    return Infinity
  }
}

const allDots: ReadonlyVector = new AllDots()

function malformed(message: string): never {
  throw new SkeinError('malformed', message)
}

function isCovered(vector: ReadonlyVector, by: ReadonlyVector): boolean {
  for (const [origin, seq] of vector) if (seq > (by.get(origin) ?? 0)) return false
  return true
}

function isEqual(vector: ReadonlyVector, other: ReadonlyVector): boolean {
  return vector.size === other.size && isCovered(vector, other) && isCovered(other, vector)
}

function isAfter(
  last: { readonly key: string; readonly name: string; readonly sibling: Sibling } | undefined,
  key: string,
  name: string,
  sibling: Sibling,
): boolean {
  if (last === undefined) return true
  if (key !== last.key) return compareUtf8(key, last.key) > 0
  if (name !== last.name) return name > last.name
  return compareSiblings(sibling, last.sibling) > 0
}
