/** Claims, presence and task attempts are leases: they expire unless their holder renews them in time. */

/** The default lease duration. A third of it is well above the pauses of a busy host or browser. Untuned. */
export const defaultLeaseMs = 30_000
/** The fractions of its duration after which a lease is renewed, and after which a failed renewal is retried. */
export const renewAfter: number = 1 / 3
export const retryAfter: number = 1 / 12
