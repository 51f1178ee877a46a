/** Outputs, reports and limits of anti-entropy. */
import type { Prng } from '../base/prng.ts'
import { wireLimits } from '../base/wire-limits.ts'
import type { Dot, OriginId, ReadonlyVector } from '../crdt/version-vector.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import type { Frame, NodeId, Run, SpaceId } from '../wire/frame-types.ts'
import type { CatchUpProgress } from './catch-up-progress.ts'
import type { PeerBackoff } from './peer-backoff.ts'

/**
 * The result of comparing digests:
 * - `equal`: same context and same root, proven at this moment.
 * - `lagging`: different contexts, so some deltas are still in flight.
 * - `unequal`: same context but different roots, which must not happen.
 * - `catching-up`: one side is receiving a snapshot, so the two cannot be compared.
 */
export type Comparison = 'equal' | 'lagging' | 'unequal' | 'catching-up'

export type AntiEntropyReport =
  /**
   * A digest arrived and was compared with the local state. `durable` means that the peer has everything that its
   * digest covers on disk.
   */
  | {
      readonly kind: 'compared'
      readonly space: Space
      readonly peer: NodeId
      readonly found: Comparison
      readonly durable: boolean
      /** The first 8 bytes of the peer's Merkle root. */
      readonly root: Uint8Array
    }
  /**
   * The peer reported which deltas it has on disk; this advances the stable frontier (replica/pruning/stable-frontier.ts).
   * `vector` accumulates all of the peer's reports. `updates` holds only the dots in the latest report.
   */
  | {
      readonly kind: 'stored'
      readonly space: Space
      readonly peer: NodeId
      readonly vector: ReadonlyVector
      readonly updates: readonly Dot[]
      /**
       * What the peer had beyond its disk, when it last answered a request for its whole vector. Undefined if it has
       * answered none on this link, so that `vector` may lack origins.
       */
      readonly unstored: readonly Dot[] | undefined
      /** Whether this report is that answer, so that `vector` and `unstored` are of one moment. */
      readonly isAnswer: boolean
    }
  | SessionReport

export interface SessionReport {
  readonly kind: 'session'
  readonly space: Space
  readonly peer: NodeId
  /** The kind of session: a delta exchange (`deltas`), or the receiving or sending side of a snapshot transfer. */
  readonly step: 'deltas' | 'snapshot-receive' | 'snapshot-send'
  /** `done`, or why it ended early. */
  readonly outcome: 'done' | 'lost' | 'timeout' | 'stopped' | 'rejected'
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
      readonly message: string
      readonly keys: readonly string[]
    }
  /** The space's rows were damaged, and are intact again. */
  | { readonly kind: 'repaired'; readonly space: Space }
  /**
   * A fork: one origin has two histories. The event is emitted when this node detects the fork, and again when it
   * resolves the fork. If both happen at once, there is only one event.
   */
  | {
      readonly kind: 'fork'
      readonly space: Space
      readonly peer: NodeId
      readonly origin: OriginId
      /**
       * The first sequence number at which the two histories may differ. Until the fork is resolved, this is only the
       * point at which it was detected, and the histories may diverge earlier.
       */
      readonly seq: number
      /** The last chain hashes of the two histories. `loser` is undefined if this node never saw the losing history. */
      readonly winner: Uint8Array
      readonly loser: Uint8Array | undefined
      readonly settled: boolean
    }

export type ScannedTable = 'entry' | 'leaf' | 'chunk' | 'branch'

export type SyncOutput =
  | { readonly kind: 'send'; readonly to: NodeId; readonly frame: Frame }
  /**
   * Take a snapshot of the store now, to scan a table of a space. `space` is the space's numeric id on this
   * node. Each `more` output then requests one page of rows, or only a pause if it is `withoutRows`. A row whose checksum is
   * wrong must be passed on with an empty value.
   */
  | { readonly kind: 'scan'; readonly scan: number; readonly space: number; readonly rows: ScannedTable }
  | { readonly kind: 'more'; readonly scan: number; readonly withoutRows?: true; readonly pauseMs?: number }
  | { readonly kind: 'end-scan'; readonly scan: number }
  | { readonly kind: 'report'; readonly report: AntiEntropyReport }
  | { readonly kind: 'event'; readonly event: SyncEvent }
  | { readonly kind: 'fault'; readonly from: NodeId; readonly code: string; readonly message: string }

export interface SyncContext {
  readonly node: NodeId
  readonly replica: Replica
  readonly random: Prng
  readonly limits: SyncLimits
  readonly backoff: PeerBackoff
  readonly progress: CatchUpProgress
  readonly outputs: SyncOutput[]
  /** The delta exchanges in progress, with all peers. They are notified whenever a batch of rows is stored. */
  readonly activeExchanges: Set<{
    readonly peer: NodeId
    readonly isSending: boolean
    readonly awaitsStore: boolean
    stored(nowMs: number): void
    drained(nowMs: number): void
    hasTimedOut(nowMs: number): boolean
    end(outcome: 'timeout', nowMs: number): void
  }>
  /** Bytes of deltas sent to each peer since its link last drained, over all spaces. */
  readonly undrained: Map<NodeId, number>
  /**
   * Converts the time of the timer clock to wall-clock time, which is used to timestamp and merge writes. The two can
   * differ, because the timer clock may run ahead.
   */
  wall(nowMs: number): number
  /** Reports whether this node is a host and the peer is diskless. */
  isHostOf(peer: NodeId): boolean
  /** Returns pushed deltas that will reach the peer before anything about the space that is sent now. */
  inTransit(peer: NodeId, space: SpaceId): readonly Run[]
}

/** Default sizes and intervals; tests shrink them. */
export const defaultSyncLimits = {
  /** Interval between digest rounds. About a second, by design. */
  roundMs: 1000,
  /**
   * Interval between digests to a peer for a space that is unchanged and known to be equal on both nodes. With a
   * thousand spaces, a shorter interval is a noticeable load.
   */
  quiescentMs: 120_000,
  /** Beyond this many spaces, `quiescentMs` grows in proportion, so that an idle node's traffic does not. */
  quiescentSpaces: 1000,
  /**
   * Number of spaces that a round examines in turn, besides those that have changed. At this rate, each space is
   * examined at least three times per `quiescentMs`.
   */
  sweepSpaces: 32,
  /** Maximum number of changed spaces that a round examines. The others wait for later rounds. */
  roundSpaces: 1000,
  /** Number of peers that receive digests in each round. */
  roundPeers: 1,
  /**
   * How long a space must be free of changes before a burst counts as ended and a digest is sent. Ten times the round
   * trip of a busy LAN.
   */
  burstMs: 100,
  /**
   * Approximate number of nodes in the fleet that send a digest after a burst of changes. It is more than 1 because a
   * single sender may be partitioned from the others.
   */
  burstSenders: 2,
  /** Minimum interval between vector exchanges with one peer for one space. */
  exchangeIntervalMs: 300,
  /**
   * Initial timeout of a delta request. It doubles with each consecutive timeout, up to `sessionTimeoutMs`. It is short
   * because only one peer is asked at a time. Measured: with an initial 10 s, one lost response blocked requests to all
   * other peers for ten rounds.
   */
  requestTimeoutMs: 1000,
  /** Timeout of a session that makes no progress: several round trips of the worst link. */
  sessionTimeoutMs: 10_000,
  /**
   * How long both sides keep a snapshot transfer that has stopped halfway. It outlasts a restart of a host. Meanwhile
   * the sender cannot prune its log beyond the snapshot or compact its store, so a purge has to wait.
   */
  interruptedTimeoutMs: 300_000,
  /**
   * How long a peer may scan a space before it responds, provided that it sends keepalives. Sized for ten million
   * cells.
   */
  scanTimeoutMs: 120_000,
  /**
   * Interval between keepalives to a peer that is waiting for this node's scan. Several keepalives fit into one
   * `idleTimeoutMs`.
   */
  keepaliveMs: 1000,
  /**
   * How long a snapshot receiver initially waits for a silent sender. The timeout doubles after each failure, up to
   * `maxIdleTimeoutMs`. It is meant to outlast a process pause, a lost packet, or the transfer of the largest chunk of
   * cells at about 20 kB/s.
   */
  idleTimeoutMs: 5000,
  maxIdleTimeoutMs: 30_000,
  /** Maximum time for which an unresponsive peer is avoided in favour of others. */
  maxBackoffMs: 300_000,
  /** Maximum unacknowledged bytes of deltas or cells in flight. Typical values are 256 KiB to 1 MiB. */
  windowBytes: 262_144,
  /**
   * Maximum bytes of deltas sent to one peer, across all spaces, before waiting for the link's send buffer to drain.
   * Without this limit, a peer that is behind in hundreds of spaces would be sent `windowBytes` for each space at once.
   * Its link would overflow, as if the peer had stopped reading. The value is an eighth of what may be queued on a
   * link.
   */
  undrainedBytes: 1_048_576,
  /**
   * The target size of a frame of deltas. The frame's last delta may take it over this size, but even with the largest
   * possible delta the frame fits in a packet.
   */
  chunkBytes: 32_768,
  /**
   * Peers get no flow-control credit for deltas while more than this many bytes are waiting for the disk. The disk
   * writes this amount in a few tenths of a second.
   */
  unstoredBytes: 2_097_152,
  /**
   * Keeps a busy disk from starving a peer. After the peer has waited this long for flow-control credit, it gets the
   * credit even if more than `unstoredBytes` are waiting for the disk, up to `limits.uncommittedBytes`.
   */
  unstoredMs: 1000,
  /**
   * Bytes of cells in one snapshot chunk. At a quarter of `windowBytes`, several chunks are in flight at once, which
   * keeps the link busy.
   */
  cellBytes: 65_536,
  /**
   * The average size of the blocks in which a large entry is compared. A block costs 6 bytes if it is equal. If it is
   * not, its paths and dots are sent. Nodes with different values find few equal blocks.
   */
  blockBytes: 2048,
  /** A requester that has more blocks than this in the leaves that differ gives up its list. */
  maxBlocks: wireLimits.snapshotBlocks as number,
  /** An empty replica requests a snapshot instead of deltas if the peer has more siblings than this. */
  bootstrapSiblings: 1000,
  /**
   * A replica with less than this share of a peer's siblings fetches a whole snapshot, without a comparison. A new node
   * often has a few, from live writes.
   */
  nearlyEmptyShare: 0.02,
  /**
   * A node sends an empty replica a snapshot instead of deltas if its own delta log is larger than this. With a
   * thousand writers, the log is forty times as large as the cells.
   */
  bootstrapLogBytes: 1_048_576,
  /**
   * The same limit for a host and a diskless replica. Short-lived jobs join all the time, and would each replay the
   * writes of all earlier jobs. A snapshot of a small space with a hundred origins is smaller than this.
   */
  disklessBootstrapLogBytes: 65_536,
  /** Cells that one step of a scan or of a snapshot merge handles, so that steps stay short. See `stepCost`. */
  stepCells: 2048,
  /** The steps of a background check of the rows. Each takes about as long as one write, which may have to wait for it. */
  gentlePace: { stepCells: 96, pauseMs: 1 },
  /** Maximum number of snapshots sent concurrently. */
  maxSnapshotSenders: 4,
  /** Interrupted snapshots that a sender keeps besides those. Each holds a window of chunks and a snapshot of the store. */
  maxInterruptedSenders: 8,
  /** Staged chunks that are validated again per step, after a restart. */
  reloadChunks: 4,
  /** Minimum interval between snapshots of a space for one peer, since each scans the whole space. */
  snapshotIntervalMs: 1000,
  /**
   * Minimum interval between repairs of a space. A repair starts when a peer has the same deltas but different cells,
   * and scans the whole space. One that is called off is repeated once within that time.
   */
  repairIntervalMs: 10_000,
  /** The pause between attempts to repair damaged rows begins at `roundMs`, and doubles up to this. */
  maxRepairPauseMs: 60_000,
  /** Minimum interval between periodic durability reports (`stored` frames) to a peer. */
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
