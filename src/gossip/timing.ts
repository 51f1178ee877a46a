/** Membership timing. For slow networks, scale all values together. */
export const lanTiming = {
  /** SWIM's protocol period. memberlist's LAN default. */
  periodMs: 1000,
  /** The ack timeout, after which helpers are asked to ping the target indirectly. memberlist's LAN default. */
  ackMs: 500,
  /** The time after which a helper sends a nack. Untuned; Lifeguard uses 80% of the ack timeout. */
  nackMs: 300,
  /** Number of members asked to ping a target indirectly. memberlist's default. */
  helpers: 3,
  /**
   * The minimum suspicion timeout in periods, for up to 100 members; beyond that it grows with log10. A longer stall
   * may count as a death.
   */
  suspicionPeriods: 6,
  /**
   * The maximum suspicion timeout, with a single reporter, as a multiple of the minimum. memberlist uses 6. Less
   * suffices because three reporters usually agree within seconds.
   */
  suspicionStretch: 2,
  /** Independent confirmations that reduce a suspicion to the minimum timeout. From Lifeguard. */
  confirmations: 3,
  /**
   * A reported death is accepted only for a member that has been suspect for this many periods. Untuned: half a
   * suspicion timeout.
   */
  deathPeriods: 3,
  /** How long a new update waits to be batched with others. Untuned. */
  newsMs: 10,
  /** The gossip interval. memberlist's LAN default. */
  gossipMs: 200,
  /** The gossip fanout. memberlist's LAN default. */
  gossipNodes: 3,
  /** The interval between exchanges of full lists. It grows with log2 of the fleet size above 32. memberlist's default. */
  exchangeMs: 30_000,
  /** How long full lists include departed members. Untuned: ten exchanges, after which every member knows. */
  tellGoneMs: 300_000,
  /** The interval for pinging a dead member, which reconnects the sides of a healed partition. Untuned. */
  revisitMs: 5000,
  /**
   * Dead members are forgotten after this time. Untuned: longer than most partitions. After longer ones, the seeds
   * reconnect the sides.
   */
  forgetMs: 86_400_000,
  /** A timer later than this indicates an event loop stall. Untuned: longer than a garbage collection pause. */
  lateMs: 100,
}

export type MembershipTiming = Readonly<typeof lanTiming>
