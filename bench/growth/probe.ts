/**
 * Preloaded into each daemon (`--import`), and reports its `Usage` on request. It counts processor time, which a busy
 * machine distorts less than elapsed time.
 */
import { readFileSync } from 'node:fs'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/** What a daemon has used since the previous report. */
export interface Usage {
  /** The processor time of the main thread. */
  readonly cpuMs: number
  /** The most processor time that the main thread spent without letting a timer fire. */
  readonly stallMs: number
  /** The highest resident memory at any of those timers. */
  readonly peakMb: number
  /**
   * The same without the pages of mapped files, such as the program and LevelDB's tables, which the kernel can reclaim.
   * It is sampled less often, and 0 except on Linux.
   */
  readonly peakAnonymousMb: number
  /** The most that the heap and its buffers held after a full garbage collection. 0 without `watch live memory`. */
  readonly peakLiveMb: number
}

/** Watching the live memory forces collections, which distort all other figures. */
export type ProbeRequest = 'usage' | 'watch live memory'

const tickMs = 5
const anonymousEveryMs = 100
const collectEveryMs = 1000

function threadMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

let reportedMs = threadMs()
let tickedMs = reportedMs
let stallMs = 0
let peakBytes = 0
let peakAnonymousBytes = 0
let peakLiveBytes = 0

function tick(): void {
  const nowMs = threadMs()
  stallMs = Math.max(stallMs, nowMs - tickedMs)
  tickedMs = nowMs
  peakBytes = Math.max(peakBytes, process.memoryUsage.rss())
}

function sampleAnonymous(): void {
  const kibibytes = Number(/RssAnon:\s+(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))?.[1])
  peakAnonymousBytes = Math.max(peakAnonymousBytes, 1024 * kibibytes)
}

function watchLiveMemory(): void {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const sample = (): void => {
    // The buffers that one collection frees are counted until the next.
    collect()
    collect()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    peakLiveBytes = Math.max(peakLiveBytes, heapUsed + arrayBuffers)
  }
  sample()
  setInterval(sample, collectEveryMs).unref()
}

setInterval(tick, tickMs).unref()
if (process.platform === 'linux') setInterval(sampleAnonymous, anonymousEveryMs).unref()
process.on('message', (request: ProbeRequest) => {
  if (request === 'watch live memory') {
    watchLiveMemory()
    process.send?.({})
    return
  }
  tick()
  process.send?.({
    cpuMs: tickedMs - reportedMs,
    stallMs,
    peakMb: peakBytes / 1e6,
    peakAnonymousMb: peakAnonymousBytes / 1e6,
    peakLiveMb: peakLiveBytes / 1e6,
  } satisfies Usage)
  reportedMs = tickedMs
  stallMs = peakBytes = peakAnonymousBytes = peakLiveBytes = 0
})
process.channel?.unref()
