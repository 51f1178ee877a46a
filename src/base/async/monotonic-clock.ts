/**
 * The wall clock must jump by more than this, relative to `performance.now()`, to suggest that the host was suspended.
 * Smaller differences come from drift or gradual clock corrections.
 */
const jumpThresholdMs = 100

/**
 * Returns a monotonic clock, in milliseconds, that keeps counting while the host is suspended. `performance.now()`
 * stops during a suspension, so the missing time is taken from `externalMs`, a clock that does not stop. Calling
 * `externalMs` may be slow. It is therefore called again only when `Date.now()` has jumped relative to
 * `performance.now()`, which suggests a suspension.
 */
export function monotonicClock(externalMs: () => number): () => number {
  // Read `performance.now()` before `externalMs()`. In the opposite order, a process pause between the two readings
  // would later be counted as a host suspension.
  const startMs = -performance.now() + externalMs()
  let sleptMs = 0
  let aheadMs = Date.now() - performance.now()
  return () => {
    const nowAheadMs = Date.now() - performance.now()
    if (Math.abs(nowAheadMs - aheadMs) > jumpThresholdMs) {
      aheadMs = nowAheadMs
      sleptMs = Math.max(sleptMs, externalMs() - performance.now() - startMs)
    }
    return performance.now() + sleptMs
  }
}
