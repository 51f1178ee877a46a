/** The bucket peer's intervals, in milliseconds, and its snapshot thresholds. Untuned, but tested with 40 members. */
export const defaultBucketTiming = {
  /** New deltas are batched for this long, so that a burst becomes one object. */
  gatherMs: 100,
  /**
   * How long new deltas are batched while the bucket serves only as a backup, instead of `gatherMs`. The bucket is
   * considered a backup when no changes arrive through it, which means that the other members have direct links or are
   * unreachable.
   */
  backupMs: 100,
  /** Whether a pending write is uploaded at once when the node asks the bucket to confirm that the write is stored. */
  storesAsked: true,
  /**
   * Maximum extra delay before uploading deltas that other members wrote. The delay lets those members go first,
   * because members with access to the bucket usually upload their own deltas.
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
  // A node asks its peers to confirm every write, so that it can show operators their progress. These requests must not
  // trigger an upload here, because a git remote cannot sustain one push per write.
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
