/**
 * Preloaded into each daemon (`--import`), and reports its `Usage` on request. It counts processor time, which a busy
 * machine distorts less than elapsed time.
 */

/** What a daemon has used since the previous report. */
export interface Usage {
  /** The processor time of the main thread. */
  readonly cpuMs: number
  /** The most processor time that the main thread spent without letting a timer fire. */
  readonly stallMs: number
  /** The highest resident memory at any of those timers. */
  readonly peakMb: number
}

const tickMs = 5

function threadMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

let reportedMs = threadMs()
let tickedMs = reportedMs
let stallMs = 0
let peakBytes = 0

function tick(): void {
  const nowMs = threadMs()
  stallMs = Math.max(stallMs, nowMs - tickedMs)
  tickedMs = nowMs
  peakBytes = Math.max(peakBytes, process.memoryUsage.rss())
}

setInterval(tick, tickMs).unref()
process.on('message', () => {
  tick()
  process.send?.({ cpuMs: tickedMs - reportedMs, stallMs, peakMb: peakBytes / 1e6 } satisfies Usage)
  reportedMs = tickedMs
  stallMs = peakBytes = 0
})
// The benchmark is gone, so nothing else would end this daemon.
process.on('disconnect', () => process.exit(1))
process.channel?.unref()
