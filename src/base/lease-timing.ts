/** Claims, presence and task attempts are leases: they expire unless their holder renews them in time. */

/**
 * The default lease duration. Leases are renewed after a third of this time, which is much longer than the pauses of a
 * busy host or browser.
 */
export const defaultLeaseMs = 30_000
/**
 * A lease is renewed after the fraction `renewAfter` of its duration. A failed renewal is retried after the fraction
 * `retryAfter`.
 */
export const renewAfter: number = 1 / 3
export const retryAfter: number = 1 / 12

/**
 * How often a stream or a waiting request checks that its token is still valid, and has the same grants. A change takes
 * effect within a second, which leaves the rest for the node to notice it in the token file.
 */
export const recheckIntervalMs = 750
