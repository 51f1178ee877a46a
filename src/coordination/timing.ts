/** The times of the protocol. None needs to hold for the replicas to converge. */

/** The longest round trip to a home for which one winner is promised. At 400 ms, restarts made tasks start twice. */
export const maxRoundTripMs = 250
/** How long a node waits for a peer before it checks that the peer answers at all. */
export const probeAfterMs = 100
/** How long the peer then has to answer. One that takes longer counts as unreachable. */
export const probeTimeoutMs = 400
/** The same for a home that must be dialled, in a large space. It has the handshakes of dozens of hosts to answer. */
export const homeDialTimeoutMs = 1_000
/** The same on a node that has just started, and has had no link yet. Its first takes several round trips. */
export const firstLinkTimeoutMs = 1_500
/** The longest wait for a peer that has failed, or for a write that does not arrive. */
export const silenceMs: number = probeAfterMs + probeTimeoutMs
/** How long a node that has a turn waits for the writes before it, until it fetches them from the home. */
export const pullAfterMs = 50
/** How long a node keeps its place after a call was rejected, so that the caller's retry need not queue again. */
export const lingerMs = 50
/** How long a node keeps a turn for calls that it has woken, and a place for a caller that keeps retrying. */
export const maxHoldMs = 250
/** For how long a turn passes from one transaction to the next of its caller. */
export const maxShareMs = 100
/** For how long a token's requests keep their places behind its own turns. A report of progress must fit in. */
export const giveWayAfterMs = 750
/** How long a turn lasts whose relay has failed. Its holder needs the time to pass its write to another host. */
export const orphanedTurnMs = 900
/** Ends any turn, and any wait for peers during which the queue does not advance. */
export const maxWaitMs = 2_000
/** Ends the wait of a call on a node that is too busy to use its turns. It is also the default timeout of a write. */
export const maxCallMs = 30_000
/** Ends the wait of a read for writes that keep arriving. With `maxWaitMs`, it is below the default timeout of clients. */
export const maxCatchUpMs = 7_000
/** A transfer of missed writes that pauses for this long has stopped. A peer that scans reports every second. */
export const maxTransferGapMs = 1_500
/** How long the home remembers by key the writes that an entry does not show: several rounds of anti-entropy. */
export const rememberMs = 5_000
/** How often the timeouts are checked while any is pending. */
export const tickMs = 10
