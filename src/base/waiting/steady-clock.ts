/** A smaller difference between the two clocks is drift or a gradual wall-clock correction. */
const jumpThresholdMs = 100

/**
 * Returns a monotonic clock, in milliseconds, that includes time during which the host was suspended. The process clock
 * stops during suspension, but `externalMs` does not. Reading it may be slow, so it is consulted only when the wall
 * clock and the process clock have diverged.
 */
export function monotonicClock(externalMs: () => number): () => number {
  // The order of the two readings matters: a process pause between them must not count as host suspension.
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
