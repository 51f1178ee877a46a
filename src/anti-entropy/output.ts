/** Outputs, reports and limits of anti-entropy. */
import type { Prng } from '../base/prng.ts'
import type { Dot, OriginId, ReadonlyVector } from '../crdt/dot.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import type { Frame, NodeId } from '../wire/frame.ts'
import type { PeerBackoff } from './peer-backoff.ts'

/**
 * The result of comparing digests:
 * - `equal`: same context and same root, proven at this moment.
 * - `apart`: different contexts, so some deltas are still in flight.
 * - `unequal`: same context but different roots, which must not happen.
 * - `catching-up`: one side is receiving a snapshot, so the two cannot be compared.
 */
export type Comparison = 'equal' | 'apart' | 'unequal' | 'catching-up'

export type Report =
  /** A digest arrived. `durable`: everything that the digest covers is durable on the peer. */
  | {
      readonly kind: 'compared'
      readonly space: Space
      readonly peer: NodeId
      readonly found: Comparison
      readonly durable: boolean
    }
  /**
   * The peer's durable vector, which advances the stable frontier (replica/cut.ts). `news`: the dots that this report
   * added.
   */
  | {
      readonly kind: 'stored'
      readonly space: Space
      readonly peer: NodeId
      readonly vector: ReadonlyVector
      readonly news: readonly Dot[]
    }
  | SessionReport

export interface SessionReport {
  readonly kind: 'session'
  readonly space: Space
  readonly peer: NodeId
  /** `deltas`: step 2. `adopting` and `offering`: the receiving and the sending side of steps 3 and 4. */
  readonly step: 'deltas' | 'adopting' | 'offering'
  /** `done`, or why it ended early. */
  readonly outcome: 'done' | 'lost' | 'late' | 'stopped' | 'refused'
  readonly deltasIn: number
  readonly deltasOut: number
  readonly cellsIn: number
  readonly cellsOut: number
  /** Bytes of deltas and cells, excluding framing. */
  readonly bytesIn: number
  readonly bytesOut: number
  /** How many times this side waited for a response. */
  readonly roundTrips: number
  readonly tookMs: number
}

export type SyncEvent =
  | {
      readonly kind: 'integrity'
      readonly space: Space
      readonly peer: NodeId | undefined
      readonly what: string
      readonly keys: readonly string[]
    }
  /**
   * One origin has two histories. Reported on detection, unless it is resolved immediately, and when it is resolved on
   * this node.
   */
  | {
      readonly kind: 'fork'
      readonly space: Space
      readonly peer: NodeId
      readonly origin: OriginId
      /**
       * The histories are equal below this sequence number, as far as is known. Until the fork is resolved, this is
       * only where it was detected.
       */
      readonly seq: number
      /** The last chain hashes of the two histories. `loser` is undefined if this node never saw the losing history. */
      readonly winner: Uint8Array
      readonly loser: Uint8Array | undefined
      readonly settled: boolean
    }

export type SyncOutput =
  | { readonly kind: 'send'; readonly to: NodeId; readonly frame: Frame }
  /** Take a snapshot of the store now. The entry rows of this local space number will be requested. */
  | { readonly kind: 'scan'; readonly scan: number; readonly space: number; readonly rows: 'entry' }
  | { readonly kind: 'more'; readonly scan: number }
  | { readonly kind: 'end-scan'; readonly scan: number }
  | { readonly kind: 'report'; readonly report: Report }
  | { readonly kind: 'event'; readonly event: SyncEvent }
  | { readonly kind: 'fault'; readonly from: NodeId; readonly code: string; readonly what: string }

export interface SyncContext {
  readonly node: NodeId
  readonly replica: Replica
  readonly random: Prng
  readonly bounds: SyncLimits
  readonly backoff: PeerBackoff
  readonly outputs: SyncOutput[]
  /** The active exchanges with all peers. They advance when a batch is stored. */
  readonly underWay: Set<{ readonly isSending: boolean; readonly awaitsStore: boolean; stored(nowMs: number): void }>
  /** Bytes of deltas sent to each peer since its link last drained, over all spaces. */
  readonly undrained: Map<NodeId, number>
  /** Returns the wall-clock time, which is used to timestamp and merge writes. The timer clock may run ahead of it. */
  wall(nowMs: number): number
}

/** Default sizes and intervals; tests shrink them. Untuned unless a measurement is given. */
export const defaultSyncLimits = {
  /** Interval between digest rounds. About a second, by design. */
  roundMs: 1000,
  /**
   * Interval between digests to a peer for a quiescent space. With a thousand spaces, a shorter interval is a
   * noticeable load.
   */
  settledMs: 120_000,
  /** Number of peers that receive digests in each round. */
  roundPeers: 1,
  /** Quiet period after a burst of changes before a digest is sent: ten times the round trip of a busy LAN. */
  burstMs: 100,
  /**
   * Approximate number of nodes in the fleet that send a digest after a burst. More than one, since one may be
   * partitioned.
   */
  burstGreeters: 2,
  /** Minimum interval between vector exchanges with one peer for one space. */
  pauseMs: 300,
  /**
   * Initial timeout of a delta request. It doubles with each consecutive timeout, up to `lateMs`. Measured: with an
   * initial 10 s, one lost response kept all other peers waiting for ten rounds.
   */
  answerMs: 1000,
  /** Timeout of a session that makes no progress: several round trips of the worst link. */
  lateMs: 10_000,
  /**
   * How long a peer may scan a space before it responds, provided that it sends keepalives. Sized for ten million
   * cells.
   */
  readMs: 120_000,
  /** Interval between keepalives to a peer that is waiting for this node's scan: several per `silentMs`. */
  keepaliveMs: 1000,
  /**
   * Initial timeout for a snapshot sender that sends nothing. It doubles each time, up to `maxSilentMs`. Meant to
   * outlast a process pause, a lost packet, or the largest chunk of cells on a link of about 20 kB/s.
   */
  silentMs: 5000,
  maxSilentMs: 30_000,
  /** Maximum time for which an unresponsive peer is avoided in favour of others. */
  maxBackoffMs: 300_000,
  /** Maximum unacknowledged bytes of deltas or cells in flight. Typical values are 256 KiB to 1 MiB. */
  windowBytes: 262_144,
  /**
   * Maximum bytes of deltas sent to one peer, across all spaces, before its link has drained. Otherwise a peer that is
   * far behind in hundreds of spaces would be sent a full window of each at once, and be mistaken for one that does not
   * read. An eighth of what may be queued on a link.
   */
  undrainedBytes: 1_048_576,
  /**
   * Maximum bytes of deltas in one frame, not counting the last delta. Even with the largest delta, the frame fits in a
   * packet.
   */
  chunkBytes: 32_768,
  /**
   * Peers get no credit for deltas while more than this many bytes are waiting for the disk: a few tenths of a second
   * of writing.
   */
  unstoredBytes: 2_097_152,
  /** After waiting this long, a peer gets credit anyway, provided that the limit on uncommitted bytes allows it. */
  unstoredMs: 1000,
  /** Bytes of cells in one frame. A quarter of the window keeps the link busy. */
  cellBytes: 65_536,
  /** An empty replica requests a snapshot instead of deltas if the peer has more siblings than this. */
  newcomerSiblings: 1000,
  /**
   * An empty replica also gets a snapshot if the peer's log is larger than this. With a thousand writers, the log takes
   * forty times the bytes of the cells.
   */
  newcomerLogBytes: 1_048_576,
  /** Snapshot entries applied per step, so that steps stay short. */
  foldEntries: 1000,
  /** Maximum number of snapshots sent concurrently. */
  offers: 4,
  /** Minimum interval between snapshots of a space for one peer, since each scans the whole space. */
  offerPauseMs: 1000,
  /** Minimum interval between scans of a space triggered by a peer with the same context but different cells. */
  disputeMs: 10_000,
  /** Minimum interval between `stored` frames to a peer. */
  storedMs: 5000,
}

export type SyncLimits = Readonly<typeof defaultSyncLimits>

/** Accumulates the counters for a session's report. */
export class SessionStats {
  deltasIn: number = 0
  deltasOut: number = 0
  cellsIn: number = 0
  cellsOut: number = 0
  bytesIn: number = 0
  bytesOut: number = 0
  roundTrips: number = 0
  readonly startedMs: number

  constructor(startedMs: number) {
    this.startedMs = startedMs
  }

  get idle(): boolean {
    return this.deltasIn + this.deltasOut + this.cellsIn + this.cellsOut === 0
  }

  report(
    space: Space,
    peer: NodeId,
    step: SessionReport['step'],
    outcome: SessionReport['outcome'],
    nowMs: number,
  ): SyncOutput {
    const { startedMs, ...counts } = this
    const report: SessionReport = { kind: 'session', space, peer, step, outcome, ...counts, tookMs: nowMs - startedMs }
    return { kind: 'report', report }
  }
}
