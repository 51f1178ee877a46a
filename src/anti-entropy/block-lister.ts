/**
 * The requester's part of the comparison that precedes a snapshot. It finds the leaves that differ, and lists the
 * fingerprints of its blocks in them (see cell-blocks.ts). The sender omits the blocks that match, and reports which
 * these were. The other blocks are *stale*: the snapshot holds all that remains of them.
 */
import { binaryString } from '../base/encoding/bytes.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { SkeinError } from '../base/errors.ts'
import { cellKey } from '../crdt/change-set.ts'
import type { EncodedSibling } from '../crdt/encoded-sibling.ts'
import { covers, type Dot, type ReadonlyVector } from '../crdt/version-vector.ts'
import type { Sum } from '../replica/merkle-tree.ts'
import { LeafRanges, type SpaceState } from '../replica/snapshots/snapshot-merge.ts'
import type { Space } from '../replica/space.ts'
import { StaleCells } from '../replica/snapshots/stale-cells.ts'
import type { SnapshotBlocks, SnapshotSums } from '../wire/frame-types.ts'
import { BlockCutter, blockFingerprintBytes, omittedHeaderBytes, writeFingerprint } from './cell-blocks.ts'
import { differingSubranges, narrowRanges, shareOfLeaves, subrangeFingerprints } from './leaf-comparison.ts'
import { decodeSum, sameSum } from './merkle-digest-arithmetic.ts'
import type { SyncLimits } from './outputs-and-limits.ts'
import type { MerkleSums, Scans } from './row-scan.ts'

/**
 * If more of the leaves than this differ, no blocks are listed: so much has changed that the list would save little,
 * and both sides would hold it in memory.
 */
const maxDifferingShare = 0.98

/** What the lister needs from its session. */
interface Session {
  readonly id: number
  send(part: Omit<SnapshotBlocks, 'space' | 'session'>): void
  progressed(nowMs: number): void
  /** The local rows are corrupt. */
  failed(reason: string): void
  interrupted(): void
}

/** The listed blocks, in order, as one column for each property. */
class BlockTable {
  readonly keys: string[] = []
  /** The name of the block's first cell. Empty for the first block of an entry. */
  readonly firstNames: string[] = []
  /** Five numbers for each block. */
  #sums = new Uint32Array(5 * 64)

  add({ key, type, bytes, pathFrom, pathTo }: EncodedSibling, sum: Sum): void {
    const at = 5 * this.keys.length
    if (at === this.#sums.length) {
      const grown = new Uint32Array(2 * at)
      grown.set(this.#sums)
      this.#sums = grown
    }
    this.#sums.set(sum, at)
    this.firstNames.push(key === this.keys.at(-1) ? cellKey(type, binaryString(bytes, pathFrom, pathTo)) : '')
    this.keys.push(key)
  }

  addSumTo(total: Sum, block: number): void {
    for (let lane = 0; lane < 5; lane++)
      total[lane] = (total[lane] as number) + (this.#sums[5 * block + lane] as number)
  }
}

export class BlockLister {
  /** The leaf ranges that differ. Undefined until the sender's sums have arrived. */
  ranges: LeafRanges | undefined
  /** Whether the whole list has been sent. */
  isDone = false
  readonly #limits: SyncLimits
  readonly #scans: Scans
  readonly #session: Session
  /** The version vector of the listed cells. */
  readonly #vector: ReadonlyVector
  readonly #scan: number
  readonly #cutter: BlockCutter
  /** Undefined if the list was given up. */
  #table: BlockTable | undefined = new BlockTable()
  /** The digest that the scanned cells must have. */
  #expected: Sum = new Uint32Array(5)
  #subranges: Uint8Array = new Uint8Array(0)
  readonly #unsent = new Writer()
  /** The number of received siblings that `#requested` covers. They come without their values. */
  #seenCount = 0
  /** The version vector of the request, which may be ahead of `#vector`, and may lack origins. */
  #requested: ReadonlyVector = new Map()
  #seq = 0
  /** The sizes of the last frames, which the sender has not acknowledged yet. */
  readonly #unacked: number[] = []
  #sentMs = 0
  #isPageRequested = false

  /** The store must hold exactly the state `stored`. Its rows are read later, as they are now. */
  constructor(limits: SyncLimits, scans: Scans, space: Space, stored: SpaceState, session: Session) {
    this.#limits = limits
    this.#scans = scans
    this.#session = session
    this.#vector = stored.vector
    this.#cutter = new BlockCutter(stored.vector, limits.blockBytes, ([first], sum) =>
      this.#list(first as EncodedSibling, sum),
    )
    this.#scan = scans.start(space, {
      isPaced: true,
      wants: (leaf) => this.ranges?.has(leaf) === true,
      entry: (_, siblings) => {
        for (const sibling of siblings) this.#cutter.add(sibling)
      },
      page: (done, nowMs) => this.#onPage(done, nowMs),
      failed: (reason) => session.failed(reason),
      interrupted: () => session.interrupted(),
    })
  }

  requested(vector: readonly Dot[]): void {
    this.#requested = new Map(vector.map(({ origin, seq }) => [origin, seq]))
  }

  /** Compares the sender's sums with the local ones, of which `width` were sent, and starts the list. Throws `malformed`. */
  start(theirs: SnapshotSums, sums: MerkleSums, width: number, nowMs: number): void {
    const wide = new LeafRanges(theirs.ranges)
    if (wide.width !== width) throw new SkeinError('malformed', 'snapshot has leaf ranges that were not requested')
    const mine = subrangeFingerprints(sums, wide, this.#session.id)
    if (mine.length !== theirs.fingerprints.length)
      throw new SkeinError('malformed', 'snapshot has the wrong number of leaf sums')
    this.#subranges = differingSubranges(mine, theirs.fingerprints)
    this.ranges = narrowRanges(wide, this.#subranges) as LeafRanges
    this.#expected = sums.within(this.ranges)
    if (shareOfLeaves(this.ranges) > maxDifferingShare) this.#table = undefined
    this.#sentMs = nowMs
    this.#requestPage()
  }

  #list(first: EncodedSibling, sum: Sum): void {
    if (this.#table?.keys.length === this.#limits.maxBlocks) this.#table = undefined
    if (this.#table === undefined) return
    this.#table.add(first, sum)
    writeFingerprint(this.#unsent, sum, this.#session.id, blockFingerprintBytes)
  }

  #onPage(done: boolean, nowMs: number): void {
    this.#isPageRequested = false
    this.#session.progressed(nowMs)
    if (done) {
      this.#cutter.flush()
      if (!sameSum(this.#cutter.total, this.#expected))
        return this.#session.failed('the cells on disk do not match the Merkle tree')
      this.isDone = true
    }
    const { cellBytes, keepaliveMs } = this.#limits
    // A frame also tells the sender that this node is still scanning, so it may be empty.
    if (done || this.#unsent.at - this.#unsent.start >= cellBytes || nowMs - this.#sentMs >= keepaliveMs)
      this.#send(nowMs)
    this.#requestPage()
  }

  #send(nowMs: number): void {
    const fingerprints = this.#unsent.finish()
    const last = this.isDone
    const subranges = last ? this.#subranges : new Uint8Array(0)
    const isVoid = this.#table === undefined
    this.#unacked.push(fingerprints.length)
    this.#sentMs = nowMs
    this.#session.send({ kind: 'snapshot-blocks', seq: ++this.#seq, fingerprints, subranges, isVoid, last })
  }

  #requestPage(): void {
    if (this.ranges === undefined || this.isDone || this.#isPageRequested) return
    if (this.#unacked.reduce((sum, bytes) => sum + bytes, 0) >= this.#limits.windowBytes) return
    this.#isPageRequested = true
    this.#scans.more(this.#scan)
  }

  /** The sender has received the frames up to `seq`. */
  acknowledged(seq: number): void {
    this.#unacked.splice(0, Math.max(0, this.#unacked.length - (this.#seq - seq)))
    this.#requestPage()
  }

  /** Call this for each sibling of the snapshot. */
  received(sibling: EncodedSibling): void {
    if (covers(this.#requested, sibling)) this.#seenCount++
  }

  /**
   * Interprets the `omitted` field of the snapshot's last chunk. Returns what the digest of the received cells lacks
   * because of the omissions, and the stale cells. Those are undefined if no list was used, so that all cells in
   * `ranges` are stale. Throws `malformed`.
   */
  resolve(omitted: Uint8Array | undefined): { readonly sum: Sum; readonly stale: StaleCells | undefined } {
    const table = this.#table
    if (omitted?.length !== omittedHeaderBytes + Math.ceil((table?.keys.length ?? 0) / 8))
      throw new SkeinError('malformed', 'snapshot does not say which blocks it omits')
    // Otherwise the merge could take the placeholder of an omitted value for the value.
    if (new DataView(omitted.buffer, omitted.byteOffset).getUint32(16) !== this.#seenCount)
      throw new SkeinError('malformed', 'snapshot omits other values than those that were seen')
    const sum = decodeSum(omitted, 0)
    if (table === undefined) return { sum, stale: undefined }
    const stale = new StaleCells(this.#vector)
    const matched = omitted.subarray(omittedHeaderBytes)
    const { keys, firstNames } = table
    for (const [block, key] of keys.entries()) {
      if (((matched[block >> 3] as number) & (1 << (block & 7))) !== 0) table.addSumTo(sum, block)
      else stale.add(key, firstNames[block] as string, keys[block + 1] === key ? firstNames[block + 1] : undefined)
    }
    return { sum, stale }
  }

  end(): void {
    this.#scans.end(this.#scan)
  }
}
