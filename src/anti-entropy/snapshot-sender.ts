/**
 * Sends a peer one snapshot of a space, with its version vector (anti-entropy step 3). It first finds the leaf ranges
 * that differ from the peer's. One pass over the rows then sends the cells in those ranges, as fast as the peer's
 * flow-control credit allows. If the request `compares`, the cells that the peer has are left out (see `BlockMatcher`).
 *
 * The digest of the sent cells must match the Merkle tree. A mismatch means that the local data is corrupt, and aborts
 * the transfer.
 */
import { concatBytes, equalBytes } from '../base/encoding/bytes.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { isBusy, SkeinError } from '../base/errors.ts'
import { chainHashBytes } from '../crdt/delta.ts'
import type { EncodedSibling } from '../crdt/encoded-sibling.ts'
import { covers, type ReadonlyVector } from '../crdt/version-vector.ts'
import { LeafRanges, type SpaceState } from '../replica/snapshots/snapshot-merge.ts'
import { addDigest, digestEncoded, leafCount, type Sum } from '../replica/merkle-tree.ts'
import { maxForkChainHashes, chainHashesOf } from '../replica/forks/fork-detection.ts'
import type { Position } from '../replica/log/origin-delta-log.ts'
import type { Space } from '../replica/space.ts'
import { headOf } from '../replica/log/origin-position-codec.ts'
import { encodeFrame } from '../wire/codec.ts'
import type { NodeId, SnapshotAck, SnapshotBlocks, SnapshotRequest, SnapshotBegin } from '../wire/frame-types.ts'
import { BlockMatcher } from './block-matcher.ts'
import { narrowRanges, subrangeFingerprints, subrangesPerRange } from './leaf-comparison.ts'
import { rootBytes, sameSum } from './merkle-digest-arithmetic.ts'
import { SessionStats, type SessionReport, type SyncContext } from './outputs-and-limits.ts'
import { CellPacker, MerkleSums, differingRanges, type Scans } from './row-scan.ts'
import { limits } from '../base/limits.ts'
import { wireLimits } from '../base/wire-limits.ts'

function fitsInPacket(frame: SnapshotBegin): boolean {
  if (frame.heads.reduce((sum, { context }) => sum + context.length, 0) > wireLimits.frameDots) return false
  const writer = new Writer()
  encodeFrame(writer, frame)
  return writer.finish().length <= limits.packetBytes
}

/** The deltas of one origin that a step reads for their chain hashes: a few milliseconds. */
const stepLogBytes = 2_097_152

interface SentChunk {
  readonly seq: number
  readonly cells: Uint8Array
  readonly last: boolean
}

export class SnapshotSender {
  readonly space: Space
  readonly peer: NodeId
  readonly session: number
  progressMs: number
  ended: boolean = false
  /** The link to the peer is down. Nothing is sent until the peer repeats its request. */
  paused: boolean = false
  readonly #context: SyncContext
  readonly #scans: Scans
  readonly #request: SnapshotRequest
  readonly #stats: SessionStats
  readonly #openScans: number[] = []
  #cellScan = 0
  /** The ranges of the request that differ. */
  #ranges = new LeafRanges(new Uint8Array(0))
  /** The leaves whose cells are sent: `#ranges`, or those of their subranges that differ. Undefined until the offer. */
  #leaves: LeafRanges | undefined
  /** What the offer needs, while the peer lists its blocks. */
  #awaited: { readonly stored: SpaceState; readonly sums: MerkleSums } | undefined
  /** The remaining steps of the offer. */
  #offering: Generator<void, void, void> | undefined
  #matcher: BlockMatcher | undefined
  #packer: CellPacker | undefined
  #pin: ReadonlyVector | undefined
  /** The Merkle digest that the sent cells must have at the end. `#sentSum` is the digest of the cells sent so far. */
  #expected: Uint32Array = new Uint32Array(5)
  readonly #sentSum = new Uint32Array(5)
  #isPageRequested = false
  #scanned = false
  #seq = 0
  /** Unacknowledged chunks, retained so that the transfer can resume on a new link. */
  #unacked: SentChunk[] = []
  #unackedBytes = 0
  /** When the peer was last sent anything. */
  #sentMs: number

  constructor(shared: SyncContext, scans: Scans, space: Space, peer: NodeId, request: SnapshotRequest, nowMs: number) {
    this.#context = shared
    this.#scans = scans
    this.space = space
    this.peer = peer
    this.session = request.session
    this.#request = request
    this.#stats = new SessionStats(nowMs)
    this.progressMs = nowMs
    this.#sentMs = nowMs
  }

  /**
   * When to send the next keepalive, or Infinity if none is needed. Keepalives are sent while this node is scanning its
   * store, because the peer receives nothing else during that time.
   */
  get keepaliveAt(): number {
    const isReading =
      this.#packer === undefined || (!this.#scanned && this.#unackedBytes < this.#context.limits.windowBytes)
    return this.ended || this.paused || !isReading ? Infinity : this.#sentMs + this.#context.limits.keepaliveMs
  }

  /** Whether the peer is gone or silent. Such a transfer does no work, so it does not count toward `maxSnapshotSenders`. */
  isInterrupted(nowMs: number): boolean {
    return this.paused || nowMs - this.progressMs > this.#context.limits.sessionTimeoutMs
  }

  /** Once the peer may have a part of the snapshot, it gets much longer to return for the rest. */
  hasTimedOut(nowMs: number): boolean {
    const { interruptedTimeoutMs, sessionTimeoutMs, maxIdleTimeoutMs } = this.#context.limits
    // The sums take up to four times as long to arrive as a chunk. Wait as long as the peer may wait for them.
    if (this.#awaited !== undefined) return nowMs - this.progressMs > maxIdleTimeoutMs + sessionTimeoutMs
    return nowMs - this.progressMs > (this.#seq > 0 ? interruptedTimeoutMs : sessionTimeoutMs)
  }

  keepalive(nowMs: number): void {
    this.#sentMs = nowMs
    this.#sendAck(0, false)
  }

  #sendAck(seq: number, stop: boolean): void {
    const { space, session, peer: to } = this
    const frame = { kind: 'snapshot-ack', space: space.id, session, seq, stop } as const
    this.#context.outputs.push({ kind: 'send', to, frame })
  }

  /**
   * Starts scanning the space. `stored` is the space's version vector and Merkle root. Call this once the store holds
   * exactly that state, so that the scan matches it.
   */
  begin(stored: SpaceState): void {
    if (this.ended) return
    this.#pin = stored.vector
    this.space.history.pins.add(stored.vector)
    this.#packer = new CellPacker(stored.vector, this.#context.limits.cellBytes)
    const { sums: peerSums } = this.#request
    const isAll = peerSums.length === 0
    if (!isAll) this.#compareSums(stored, peerSums)
    this.#cellScan = this.#scans.start(this.space, {
      isPaced: true,
      wants: (leaf) => this.#leaves?.has(leaf) === true,
      entry: (_, siblings) => this.#packEntry(siblings, stored),
      page: (done, nowMs) => {
        this.progressMs = nowMs
        this.#isPageRequested = false
        if (done) this.#finish()
        this.#pump()
      },
      failed: (reason) => this.#failIntegrity(reason),
      interrupted: this.#readInterrupted,
    })
    this.#openScans.push(this.#cellScan)
    if (!isAll) return
    this.#offer(stored, this.#ranges, stored.root)
  }

  #offer(stored: SpaceState, leaves: LeafRanges, expected: Sum): void {
    this.#expected = expected
    this.#offering = this.#offerInSteps(stored, leaves)
    this.continueOffer(this.progressMs)
  }

  /** When to call `continueOffer`. */
  get offerAt(): number {
    return this.ended || this.#offering === undefined ? Infinity : this.progressMs + 1
  }

  continueOffer(nowMs: number): void {
    this.progressMs = nowMs
    try {
      if (this.#offering?.next().done === true) this.#offering = undefined
    } catch (error) {
      if (!isBusy(error)) throw error
      this.#readInterrupted()
    }
  }

  *#offerInSteps({ positions, root }: SpaceState, leaves: LeafRanges): Generator<void, void, void> {
    const maxHashes = Math.min(maxForkChainHashes, Math.floor(wireLimits.snapshotChainHashes / positions.length))
    const begin: Position[] = []
    for (const position of positions) {
      const links = yield* this.#chainHashesBefore(position, maxHashes)
      begin.push({ ...position, ...(links && { links }) })
    }
    this.#leaves = leaves
    this.#sendBeginFrame(begin, { count: root[4] as number, root: rootBytes(root, 16) })
    this.#pump()
  }

  #compareSums(stored: SpaceState, peerSums: Uint8Array): void {
    const sums = new MerkleSums()
    const width = peerSums.length / 8
    const compares = this.#request.compares === true && width * subrangesPerRange <= leafCount
    const visitor = {
      row: (key: Uint8Array, row: Uint8Array) => sums.addRow(key, row),
      page: (done: boolean, nowMs: number) => {
        this.progressMs = nowMs
        if (!done) return
        if (!sameSum(sums.root, stored.root))
          return this.#failIntegrity('the Merkle leaves on disk do not match the root')
        this.#ranges = new LeafRanges(differingRanges(sums.rangeSums(width), peerSums))
        if (compares) this.#sendSums(stored, sums)
        else this.#offer(stored, this.#ranges, sums.within(this.#ranges))
      },
      failed: (reason: string) => this.#failIntegrity(reason),
      interrupted: this.#readInterrupted,
    }
    this.#openScans.push(this.#scans.startRows(this.space, 'leaf', visitor))
  }

  #sendSums(stored: SpaceState, sums: MerkleSums): void {
    const { space, session, peer: to } = this
    this.#awaited = { stored, sums }
    this.#matcher = new BlockMatcher(this.#request, this.#context.limits.blockBytes, (sibling) =>
      this.#packer?.add(sibling),
    )
    const fingerprints = subrangeFingerprints(sums, this.#ranges, session)
    const frame = { kind: 'snapshot-sums', space: space.id, session, ranges: this.#ranges.bits, fingerprints } as const
    this.#context.outputs.push({ kind: 'send', to, frame })
  }

  /** Handles a part of the peer's list of blocks, and makes the offer after the last. Throws `malformed`. */
  blocks(frame: SnapshotBlocks, nowMs: number): void {
    if (frame.session !== this.session || this.#awaited === undefined) return
    this.#matcher?.listed(frame)
    this.progressMs = this.#sentMs = nowMs
    if (!frame.last) return this.#sendAck(frame.seq, false)
    const { stored, sums } = this.#awaited
    this.#awaited = undefined
    const leaves = narrowRanges(this.#ranges, frame.subranges)
    if (leaves === undefined) throw new SkeinError('malformed', 'list of blocks has the wrong number of leaf ranges')
    this.#offer(stored, leaves, sums.within(leaves))
  }

  /**
   * Sends the `snapshot-begin` frame, split into as many frames as are needed to fit in packets. The first origin in
   * each frame carries its full causal context, which may fill half a packet.
   */
  #sendBeginFrame(positions: readonly Position[], proof: Pick<SnapshotBegin, 'count' | 'root'>): void {
    const { space, session, peer: to } = this
    const heads = positions.map((position, at) => headOf(space, position, positions[at - 1]?.context))
    const frame: SnapshotBegin = {
      kind: 'snapshot-begin',
      space: space.id,
      session,
      heads,
      ranges: this.#ranges.bits,
      ...proof,
    }
    if (positions.length < 2 || fitsInPacket(frame)) return void this.#context.outputs.push({ kind: 'send', to, frame })
    const half = positions.length >> 1
    this.#sendBeginFrame(positions.slice(0, half), proof)
    this.#sendBeginFrame(positions.slice(half), proof)
  }

  /**
   * Returns the hashes that precede the given position in its origin's hash chain. The receiver stores them so that it
   * can detect a later fork among deltas that it received only through the snapshot. Each hash is read with its delta,
   * so this pauses between large ones.
   */
  *#chainHashesBefore(
    { origin, seq, chain }: Position,
    maxHashes: number,
  ): Generator<void, Uint8Array | undefined, void> {
    const parts: Uint8Array[] = []
    for (let from = seq; ;) {
      const log = this.space.logs.get(origin)
      const localHash = log?.chainHashAt(seq)
      // Send no hashes if the log no longer matches the snapshot's position. That happens if fork recovery has replaced
      // the origin's history since the snapshot was taken.
      if (log === undefined || localHash === undefined || !equalBytes(localHash, chain.subarray(0, chainHashBytes)))
        return undefined
      const deltaBytes = log.bytes / Math.max(1, log.seq - log.floor + 1)
      const count = Math.min(maxHashes - (seq - from), Math.ceil(stepLogBytes / deltaBytes))
      const run = chainHashesOf(this.space, origin, from - 1, count)
      parts.unshift(run.links)
      from -= run.links.length / chainHashBytes
      if (run.links.length < count * chainHashBytes || seq - from >= maxHashes)
        return from === seq ? undefined : concatBytes(parts)
      yield
    }
  }

  #packEntry(siblings: readonly EncodedSibling[], stored: SpaceState): void {
    for (const sibling of siblings) {
      if (!covers(stored.vector, sibling))
        return this.#failIntegrity('a cell on disk has a dot beyond the version vector')
      if (this.#matcher === undefined) this.#pack(sibling)
      else this.#matcher.cutter.add(sibling)
    }
  }

  #pack(sibling: EncodedSibling): void {
    digestEncoded(sibling)
    addDigest(this.#sentSum, 0, 1)
    this.#packer?.add(sibling)
  }

  #finish(): void {
    this.#matcher?.cutter.flush()
    if (!sameSum(this.#matcher?.cutter.total ?? this.#sentSum, this.#expected))
      return this.#failIntegrity('the cells on disk do not match the Merkle tree')
    this.#packer?.flush()
    this.#scanned = true
  }

  /** Sends as many chunks as the window allows, and requests more rows if the window is not yet full. */
  #pump(): void {
    const chunks = this.#packer?.chunks
    if (this.ended || this.paused || chunks === undefined || this.#leaves === undefined) return
    const { windowBytes } = this.#context.limits
    while (this.#unackedBytes < windowBytes) {
      // The final chunk must carry the `last` flag, so keep one chunk unsent until the scan is done.
      if (chunks.length > 1 || (this.#scanned && chunks.length === 1)) {
        this.#send(chunks.shift() as Uint8Array, this.#scanned && chunks.length === 0)
      } else if (this.#scanned) {
        if (this.#seq === 0) this.#send(new Uint8Array(0), true)
        return
      } else {
        if (!this.#isPageRequested) this.#scans.more(this.#cellScan)
        this.#isPageRequested = true
        return
      }
    }
  }

  #send(cells: Uint8Array, last: boolean): void {
    const chunk = { seq: ++this.#seq, cells, last }
    this.#unacked.push(chunk)
    this.#unackedBytes += cells.length
    this.#stats.bytesOut += cells.length
    this.#transmit(chunk)
  }

  #transmit({ seq, cells, last }: SentChunk): void {
    this.#sentMs = this.progressMs
    const { session, peer } = this
    const frame = { kind: 'snapshot-chunk', space: this.space.id, session, seq, cells, last } as const
    const omitted = last ? this.#matcher?.omitted : undefined
    this.#context.outputs.push({ kind: 'send', to: peer, frame: { ...frame, ...(omitted && { omitted }) } })
  }

  ack({ seq, stop }: SnapshotAck, nowMs: number): void {
    if (stop) return this.end('stopped', nowMs)
    this.progressMs = nowMs
    this.#stats.roundTrips++
    while (this.#unacked.length > 0 && (this.#unacked[0] as SentChunk).seq <= seq) {
      const { cells, last } = this.#unacked.shift() as SentChunk
      this.#unackedBytes -= cells.length
      if (last) return this.end('done', nowMs)
    }
    this.#pump()
  }

  /** Retransmits all unacknowledged chunks after the peer has reconnected. */
  resume(nowMs: number): void {
    this.progressMs = nowMs
    this.paused = false
    for (const chunk of this.#unacked) this.#transmit(chunk)
    this.#pump()
  }

  /** Ends the session because the store was reopened, and no longer has the offered state. The peer asks again. */
  readonly #readInterrupted = (): void => this.end('lost', this.progressMs)

  #failIntegrity(reason: string): void {
    if (this.ended) return
    const { space } = this
    space.damage.suspect()
    this.#context.outputs.push({
      kind: 'event',
      event: { kind: 'integrity', space, peer: undefined, message: reason, keys: [] },
    })
    this.end('rejected', this.progressMs)
  }

  end(outcome: SessionReport['outcome'], nowMs: number): void {
    if (this.ended) return
    this.ended = true
    // Notify the peer so that it stops waiting.
    if (outcome !== 'done' && outcome !== 'stopped') this.#sendAck(0, true)
    for (const scan of this.#openScans) this.#scans.end(scan)
    if (this.#pin !== undefined) this.space.history.pins.delete(this.#pin)
    this.#stats.cellsOut = this.#packer?.siblings ?? 0
    this.#packer = undefined
    this.#unacked = []
    this.#context.outputs.push(this.#stats.report(this.space, this.peer, 'snapshot-send', outcome, nowMs))
  }
}
