/** The bucket peer's intervals, in milliseconds, and its snapshot thresholds. Untuned, but tested with 40 members. */
export const usualTiming = {
  /** New deltas are batched for this long, so that a burst becomes one object. */
  gatherMs: 100,
  /**
   * The batching delay while the bucket is only a backup, because the other members have direct links or are
   * unreachable.
   */
  backupMs: 100,
  /** Whether a write is uploaded at once when the node asks whether it is stored. */
  storesAsked: true,
  /** Maximum extra delay for other members' deltas. Members with access to the bucket usually upload their own. */
  foreignMs: 1_000,
  /**
   * The polling interval after a change. It grows by half on each poll, up to `quietMs`, or up to `silentMs` after five
   * minutes without changes.
   */
  pollMs: 500,
  quietMs: 8_000,
  silentMs: 30_000,
  /** Minimum interval between checks for an emptied bucket. Each check costs two requests. */
  markMs: 10_000,
  /**
   * A host takes a snapshot after `snapshotMs` if anything has changed, or after `hostSnapshotAfter` log objects. Other
   * members take one after `snapshotAfter` objects, if no host has.
   */
  snapshotMs: 3_600_000,
  hostSnapshotAfter: 200,
  snapshotAfter: 1_000,
  /** Minimum retention of log objects that two snapshots cover. */
  keepMs: 86_400_000,
  /**
   * After a purge, the log is retained this long so that all members can read past it. Running members poll at least
   * every 30 s.
   */
  purgeMs: 300_000,
}

export type BucketTiming = Readonly<typeof usualTiming>

/** Timing for a git remote, which tolerates few pushes. Each push carries the names of all files. */
export const remoteTiming: BucketTiming = {
  ...usualTiming,
  gatherMs: 30_000,
  backupMs: 600_000,
  // Nodes ask about every write, to show operators how far their peers have got.
  storesAsked: false,
  foreignMs: 20_000,
  pollMs: 5_000,
  quietMs: 30_000,
  silentMs: 60_000,
  snapshotMs: Infinity,
  hostSnapshotAfter: 30,
  snapshotAfter: 100,
  keepMs: 600_000,
}
