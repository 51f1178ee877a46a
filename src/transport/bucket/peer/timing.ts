/** The bucket peer's intervals, in milliseconds, and its snapshot thresholds. Untuned, but tested with 40 members. */
export const defaultBucketTiming = {
  /** New deltas are batched for this long, so that a burst becomes one object. */
  gatherMs: 100,
  /**
   * How long new deltas are batched, instead of `gatherMs`, while the bucket serves only as a backup. That is assumed
   * when no changes arrive through the bucket, because the other members then either have direct links or are offline.
   */
  backupMs: 100,
  /** Whether a pending write is uploaded at once when the node asks the bucket to confirm that the write is stored. */
  storesAsked: true,
  /**
   * The maximum extra delay before this member uploads deltas that other members wrote. Those members usually upload
   * their own deltas first, which makes this upload unnecessary.
   */
  foreignMs: 1_000,
  /**
   * The polling interval right after a change. Each poll that finds nothing multiplies the interval by 1.5, up to
   * `quietMs`. After five minutes without changes, the cap rises to `silentMs`.
   */
  pollMs: 500,
  quietMs: 8_000,
  silentMs: 30_000,
  /** Minimum interval between checks for an emptied bucket. Each check costs two requests. */
  markMs: 10_000,
  /**
   * A host (a long-lived node) takes a snapshot after `snapshotMs` if anything has changed, or after
   * `hostSnapshotAfter` log objects. Other members take a snapshot after `snapshotAfter` log objects, if no host has
   * taken one.
   */
  snapshotMs: 3_600_000,
  hostSnapshotAfter: 200,
  snapshotAfter: 1_000,
  /**
   * The minimum age at which a host deletes a log object. The object must also be covered by the last two snapshots.
   */
  retentionMs: 86_400_000,
  /**
   * After a purge, the log is retained this long so that all members can read past it. Running members poll at least
   * every 30 s.
   */
  purgeMs: 300_000,
}

export type BucketTiming = Readonly<typeof defaultBucketTiming>

/** Timing for a git remote. Pushes must be infrequent, because each push carries the names of all files. */
export const remoteTiming: BucketTiming = {
  ...defaultBucketTiming,
  gatherMs: 30_000,
  backupMs: 600_000,
  // Do not upload early when the node asks for a write to be confirmed. A node asks that for every write, to show
  // progress to operators, and a git remote cannot sustain one push per write.
  storesAsked: false,
  foreignMs: 20_000,
  pollMs: 5_000,
  quietMs: 30_000,
  silentMs: 60_000,
  snapshotMs: Infinity,
  hostSnapshotAfter: 30,
  snapshotAfter: 100,
  retentionMs: 600_000,
}
