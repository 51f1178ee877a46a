/** Membership timing. For slow networks, scale all values together. */
export const lanTiming = {
  /** SWIM's protocol period. memberlist's LAN default. */
  periodMs: 1000,
  /** The ack timeout, after which helpers are asked to ping the target indirectly. memberlist's LAN default. */
  ackMs: 500,
  /**
   * How long a member that was asked to ping a target indirectly waits for the ack before it replies with a nack.
   * Lifeguard uses 80% of the ack timeout.
   */
  nackMs: 300,
  /** Number of members asked to ping a target indirectly. memberlist's default. */
  helpers: 3,
  /**
   * The minimum suspicion timeout, in protocol periods. Above 100 members, the timeout grows with log10 of the fleet
   * size. A member that stalls for longer than the timeout may be declared dead.
   */
  suspicionPeriods: 6,
  /**
   * The maximum suspicion timeout, as a multiple of the minimum. The maximum applies while only one member suspects the
   * target. memberlist uses 6, but less suffices here because three members usually confirm a suspicion within seconds.
   */
  suspicionStretch: 2,
  /** Independent confirmations that reduce a suspicion to the minimum timeout. From Lifeguard. */
  confirmations: 3,
  /**
   * If another member reports a death, this node accepts the report only after it has itself listed the member as
   * suspect for this many periods. That is half a suspicion timeout.
   */
  deathPeriods: 3,
  /** How long a new update waits to be batched with others. */
  coalesceMs: 10,
  /** The gossip interval. memberlist's LAN default. */
  gossipMs: 200,
  /** The gossip fanout. memberlist's LAN default. */
  gossipNodes: 3,
  /**
   * The interval between exchanges of full member lists. It grows with log2 of the fleet size above 32 members.
   * memberlist's default.
   */
  exchangeMs: 30_000,
  /**
   * How long full member lists still include a departed member. This allows for ten list exchanges, after which every
   * member knows of the departure.
   */
  departedListedMs: 300_000,
  /** The interval for pinging a dead member, which reconnects the sides of a healed partition. */
  reconnectMs: 5000,
  /**
   * Dead members are forgotten after this time. The value is longer than most partitions. After a longer partition, the
   * seed nodes reconnect the two sides.
   */
  forgetMs: 86_400_000,
  /**
   * A diskless member is dropped once it has been dead for this long. It outlasts a brief partition, during which
   * `synced` should still name the member.
   */
  dropDisklessMs: 30_000,
  /** A timer later than this indicates an event loop stall. The value is longer than a garbage collection pause. */
  stallMs: 100,
}

export type MembershipTiming = Readonly<typeof lanTiming>
