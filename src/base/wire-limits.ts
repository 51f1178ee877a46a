/**
 * The limits on frames, which every implementation of the protocol must observe. The table in
 * docs/internals/protocol.md is generated from this one.
 */
export const wireLimits = {
  /** UTF-8 bytes of a channel's name. */
  channelNameBytes: 64,
  /** Bytes of one message on a channel. */
  channelBodyBytes: 65_536,
  /** Spaces that were written under one writer name. A name that is in more spaces is not lent again. */
  nameSpaces: 1024,
  /** Budgets in which one writer name holds rights. A name with more is not taken from a killed holder. */
  nameBudgets: 64,
  /** Spaces that one frame lists. */
  frameSpaces: 1000,
  /**
   * Members whose retirement the fleet remembers, for nodes that were down at the time. Beyond this, the oldest
   * retirement is dropped.
   */
  retiredMembers: 256,
  /** Dots in one Plumtree lazy-push announcement or pull request, and writers in one Plumtree prune message. */
  ihaveDots: 1024,
  /**
   * Chain hashes sent with one snapshot, across all its origins. They take 64 KiB. Each hash needs one read of the log,
   * and all reads happen in one synchronous step.
   */
  snapshotChainHashes: 8192,
  /** Blocks that the requester of a snapshot lists, over all its frames. Their fingerprints take 6 MiB. */
  snapshotBlocks: 1_048_576,
  /** Frames in one packet. A sender typically batches a few dozen. */
  packetFrames: 4096,
  /** Maximum compression ratio of a packet, so that a few bytes cannot expand into a large allocation. */
  compressionRatio: 64,
  /** Deltas in one frame: a full packet at 64 bytes each. */
  frameDeltas: 16_384,
  /** Dots in all causal contexts of one frame. */
  frameDots: 262_144,
  /** Membership updates in one frame: a full packet at 100 bytes each. */
  frameMembers: 10_000,
  /** UTF-8 bytes of a node's address: 256 characters of any script. */
  addressBytes: 768,
  /** UTF-8 bytes of the reason for a rejection. */
  rejectReasonBytes: 1024,
  /** Bytes of Merkle tree leaf hashes in one frame: 8 for each of 65,536 leaves. */
  leafSumBytes: 524_288,
  /** Rotations of the join token that a node keeps, including concurrent ones. */
  rotations: 128,
  /** Keys of members in one frame: a full packet at 140 bytes each, beside the rotations. */
  memberKeys: 5_000,
  /** Presence updates in one frame. */
  framePresences: 1024,
} as const
