/**
 * Snapshot transfer, sending side (anti-entropy step 3). Sends one snapshot of a space, with its version vector, to one
 * peer. A first pass over the rows recomputes the Merkle tree and finds the leaf ranges that differ. A second pass
 * sends their cells, subject to the peer's flow-control credit. The cells must sum to the value in the tree; if they do
 * not, this node is not a valid source and aborts the transfer.
 */
import { equalBytes } from '../base/bytes.ts'
import { limits } from '../base/limits.ts'
import { Writer } from '../base/msgpack.ts'
import { linkBytes } from '../crdt/delta.ts'
import { covers, type ReadonlyVector } from '../crdt/dot.ts'
import { LeafRanges, type SpaceState } from '../replica/adoption.ts'
import type { StoredEntry } from '../replica/entry.ts'
import { chainHashesOf } from '../replica/forks.ts'
import type { Position } from '../replica/log.ts'
import type { Space } from '../replica/space.ts'
import { headOf } from '../replica/positions.ts'
import { lanes } from '../base/hash.ts'
import { encodeFrame } from '../wire/codec.ts'
import type { NodeId, SnapshotAck, SnapshotRequest, SnapshotBegin } from '../wire/frame.ts'
import { rootBytes, sameSum } from './digests.ts'
import { SessionStats, type SessionReport, type SyncContext } from './output.ts'
import { CellPacker, MerkleSums, differingRanges, eachSibling, type Scans } from './scan.ts'

function fitsInPacket(frame: SnapshotBegin): boolean {
  if (frame.heads.reduce((sum, { context }) => sum + context.length, 0) > limits.frameDots) return false
  const writer = new Writer()
  encodeFrame(writer, frame)
  return writer.finish().length <= limits.packetBytes
}

interface SentChunk {
  readonly seq: number
  readonly cells: Uint8Array
  readonly last: boolean
}

export class SnapshotSender {
  readonly space: Space
  readonly peer: NodeId
  readonly session: number
  movedMs: number
  ended: boolean = false
  /** The cells on disk do not sum to their root, so this node must fetch a snapshot from a peer. */
  isDamaged: boolean = false
  /** The link to the peer is down. Nothing is sent until the peer repeats its request. */
  paused: boolean = false
  readonly #shared: SyncContext
  readonly #scans: Scans
  readonly #request: SnapshotRequest
  readonly #tally: SessionStats
  readonly #openScans: number[] = []
  #cellScan = 0
  #ranges = new LeafRanges(new Uint8Array(0))
  #packer: CellPacker | undefined
  #pin: ReadonlyVector | undefined
  /** The sum that the sent cells must reach, and their sum so far. */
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
    this.#shared = shared
    this.#scans = scans
    this.space = space
    this.peer = peer
    this.session = request.session
    this.#request = request
    this.#tally = new SessionStats(nowMs)
    this.movedMs = nowMs
    this.#sentMs = nowMs
  }

  /** When to send the next keepalive. While this side is only reading, the peer has no other sign of progress. */
  get keepaliveAt(): number {
    const isReading =
      this.#packer === undefined || (!this.#scanned && this.#unackedBytes < this.#shared.bounds.windowBytes)
    return this.ended || this.paused || !isReading ? Infinity : this.#sentMs + this.#shared.bounds.keepaliveMs
  }

  keepalive(nowMs: number): void {
    this.#sentMs = nowMs
    this.#sendAck(false)
  }

  #sendAck(stop: boolean): void {
    const { space, session, peer: to } = this
    const frame = { kind: 'tree-ack', space: space.id, session, seq: 0, stop } as const
    this.#shared.outputs.push({ kind: 'send', to, frame })
  }

  /** Starts reading the space. Called once the store holds it in the given state. */
  begin(stored: SpaceState): void {
    if (this.ended) return
    this.#pin = stored.vector
    this.space.history.pins.add(stored.vector)
    this.#packer = new CellPacker(stored.vector, this.#shared.bounds.cellBytes)
    const { sums: peerSums } = this.#request
    const isAll = peerSums.length === 0
    if (!isAll) this.#compareSums(stored, peerSums)
    this.#cellScan = this.#scans.start(this.space, {
      isPaced: true,
      entry: (entry) => this.#packEntry(entry, stored),
      page: (done, nowMs) => {
        this.movedMs = nowMs
        this.#isPageRequested = false
        if (done) this.#finish()
        this.#pump()
      },
      failed: (reason) => this.#failIntegrity(reason),
    })
    this.#openScans.push(this.#cellScan)
    if (!isAll) return
    this.#expected = stored.root
    this.#offer(stored)
    this.#pump()
  }

  #compareSums(stored: SpaceState, peerSums: Uint8Array): void {
    const sums = new MerkleSums()
    const scan = this.#scans.start(this.space, {
      entry: (entry) => eachSibling(entry, () => sums.add(entry.leaf)),
      page: (done, nowMs) => {
        this.movedMs = nowMs
        if (!done) return
        if (!sameSum(sums.root, stored.root))
          return this.#failIntegrity('the cells on the disk do not add up to the root')
        this.#ranges = new LeafRanges(differingRanges(sums.folded(peerSums.length / 8), peerSums))
        this.#expected = sums.within(this.#ranges)
        this.#offer(stored)
        this.#pump()
      },
      failed: (reason) => this.#failIntegrity(reason),
    })
    this.#openScans.push(scan)
  }

  #offer({ positions, root }: SpaceState): void {
    const maxHashes = Math.min(limits.forkLinks, Math.floor(limits.offerLinks / positions.length))
    const offered = positions.map((position): Position => {
      const links = this.#chainHashesBefore(position, maxHashes)
      return { ...position, ...(links && { links }) }
    })
    this.#sendOffer(offered, { count: root[4] as number, root: rootBytes(root, 16) })
  }

  /**
   * Sends the offer in as many frames as necessary. The first head in each frame carries its origin's full causal
   * context, which may fill half a packet.
   */
  #sendOffer(positions: readonly Position[], proof: Pick<SnapshotBegin, 'count' | 'root'>): void {
    const { space, session, peer: to } = this
    const heads = positions.map((position, at) => headOf(space, position, positions[at - 1]?.context))
    const frame: SnapshotBegin = {
      kind: 'tree-offer',
      space: space.id,
      session,
      heads,
      buckets: this.#ranges.bits,
      ...proof,
    }
    if (positions.length < 2 || fitsInPacket(frame)) return void this.#shared.outputs.push({ kind: 'send', to, frame })
    const half = positions.length >> 1
    this.#sendOffer(positions.slice(0, half), proof)
    this.#sendOffer(positions.slice(half), proof)
  }

  /**
   * Returns the chain hashes that precede a head. The receiver needs them to detect a fork later; with the cells alone
   * it would silently merge across the fork.
   */
  #chainHashesBefore({ origin, seq, chain }: Position, maxHashes: number): Uint8Array | undefined {
    const localHash = this.space.logs.get(origin)?.linkAt(seq)
    // The origin's history may have been replaced since the snapshot was taken.
    if (localHash === undefined || !equalBytes(localHash, chain.subarray(0, linkBytes))) return undefined
    const { links } = chainHashesOf(this.space, origin, seq - 1, maxHashes)
    return links.length === 0 ? undefined : links
  }

  #packEntry(entry: StoredEntry, stored: SpaceState): void {
    if (!this.#ranges.has(entry.leaf)) return
    eachSibling(entry, (type, path, sibling) => {
      if (this.ended) return
      if (!covers(stored.vector, sibling)) return this.#failIntegrity('a cell on the disk has a dot beyond the vector')
      for (let i = 0; i < 4; i++) this.#sentSum[i] = (this.#sentSum[i] as number) + (lanes[i] as number)
      this.#sentSum[4] = (this.#sentSum[4] as number) + 1
      this.#packer?.add(entry.key, type, path, sibling)
    })
  }

  #finish(): void {
    if (!sameSum(this.#sentSum, this.#expected))
      return this.#failIntegrity('the cells on the disk do not add up to the tree')
    this.#packer?.flush()
    this.#scanned = true
  }

  /** Sends as many chunks as the window allows, and requests more rows if the window is not yet full. */
  #pump(): void {
    const chunks = this.#packer?.chunks
    if (this.ended || this.paused || chunks === undefined) return
    const { windowBytes } = this.#shared.bounds
    while (this.#unackedBytes < windowBytes) {
      // The last chunk must be marked as such, so one is held back until the scan is done.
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
    this.#tally.bytesOut += cells.length
    this.#transmit(chunk)
  }

  #transmit({ seq, cells, last }: SentChunk): void {
    this.#sentMs = this.movedMs
    const { session, peer } = this
    const frame = { kind: 'tree-cells', space: this.space.id, session, seq, cells, last } as const
    this.#shared.outputs.push({ kind: 'send', to: peer, frame })
  }

  ack({ seq, stop }: SnapshotAck, nowMs: number): void {
    if (stop) return this.end('stopped', nowMs)
    this.movedMs = nowMs
    this.#tally.roundTrips++
    while (this.#unacked.length > 0 && (this.#unacked[0] as SentChunk).seq <= seq) {
      const { cells, last } = this.#unacked.shift() as SentChunk
      this.#unackedBytes -= cells.length
      if (last) return this.end('done', nowMs)
    }
    this.#pump()
  }

  /** Retransmits all unacknowledged chunks after the peer has reconnected. */
  resume(nowMs: number): void {
    this.movedMs = nowMs
    this.paused = false
    for (const chunk of this.#unacked) this.#transmit(chunk)
    this.#pump()
  }

  #failIntegrity(reason: string): void {
    if (this.ended) return
    this.isDamaged = true
    const { space } = this
    this.#shared.outputs.push({
      kind: 'event',
      event: { kind: 'integrity', space, peer: undefined, what: reason, keys: [] },
    })
    this.end('refused', this.movedMs)
  }

  end(outcome: SessionReport['outcome'], nowMs: number): void {
    if (this.ended) return
    this.ended = true
    // Notify the peer so that it stops waiting.
    if (outcome !== 'done' && outcome !== 'stopped') this.#sendAck(true)
    for (const scan of this.#openScans) this.#scans.end(scan)
    if (this.#pin !== undefined) this.space.history.pins.delete(this.#pin)
    this.#tally.cellsOut = this.#packer?.siblings ?? 0
    this.#packer = undefined
    this.#unacked = []
    this.#shared.outputs.push(this.#tally.report(this.space, this.peer, 'offering', outcome, nowMs))
  }
}
