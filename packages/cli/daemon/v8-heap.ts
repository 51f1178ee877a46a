/**
 * Reduces the node's memory use by limiting the growth of V8's heap. On a machine with ample memory, the young
 * generation grows to 130 MB under load, and the old one to four times its live data. A node is just as fast with less.
 *
 * The usual limit, `--max-semi-space-size`, can be set only when the process starts. An application that embeds a node
 * can pass that option. This module works at run time instead: once the young generation has reached the target size,
 * it sets V8's growth factor to 1.
 */
import { flushCompileCache } from 'node:module'
import { constants, PerformanceObserver, type NodeGCPerformanceDetail, type PerformanceEntry } from 'node:perf_hooks'
import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/**
 * The young generation stops growing once its two semi-spaces together reach this size. The size is checked
 * asynchronously, so the first time, long synchronous work may exceed it until the next compaction. V8 also exceeds the
 * size for as long as it is marking the old generation.
 */
const targetBytes = 16 * 2 ** 20

/** How far the old generation may grow beyond its live data before the next collection. */
const oldGrowthPercent = 30

/** Sets no flag until the node is under load, because V8 rejects cached code that was compiled with other flags. */
export function limitHeapGrowth(compactionIntervalMs = 30_000): void {
  const gcObserver = new PerformanceObserver(() => {
    if (youngBytes() < targetBytes) return
    gcObserver.disconnect()
    setFlagsFromString('--semi-space-growth-factor=1')
    setFlagsFromString(`--heap-growing-percent=${oldGrowthPercent}`)
    // V8's compiler threads free finished jobs only while no new one is waiting. On a host that is short of processor
    // time, a burst of optimizations otherwise holds over 100 MB.
    setFlagsFromString('--no-maglev-destroy-on-background')
    compactEvery(compactionIntervalMs)
    regrowWhenBusy()
  })
  gcObserver.observe({ entryTypes: ['gc'] })
}

function youngBytes(): number {
  return getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space')?.space_size ?? 0
}

/** Collections of the young generation that follow each other this closely show that it is too small. Untuned. */
const busyIntervalMs = 100
/** The pause after a failure to grow it, whose own collections would otherwise cause the next attempt. Untuned. */
const regrowRetryMs = 60_000
/** The size of one of the arrays that make V8 grow the young generation. A large one would be allocated elsewhere. */
const survivorBytes = 64 * 1024

/**
 * V8 shrinks the young generation when the process is idle, and when it compacts. It grows it when enough objects have
 * survived. Left to the node's own objects, that could happen three times within one long call, such as the loading of
 * a document, and take 50 MB too much. So growth is allowed only while this function supplies the survivors.
 */
function regrowWhenBusy(): void {
  let lastMs = -Infinity
  let retryAtMs = 0
  new PerformanceObserver((list) => {
    let isBusy = false
    for (const entry of list.getEntries()) {
      const isYoung = kindOf(entry) === constants.NODE_PERFORMANCE_GC_MINOR
      isBusy = isYoung && entry.startTime - lastMs < busyIntervalMs
      if (isYoung) lastMs = entry.startTime
    }
    if (!isBusy || lastMs < retryAtMs || youngBytes() >= targetBytes) return
    setFlagsFromString('--semi-space-growth-factor=2')
    const survivors: unknown[] = []
    while (youngBytes() < targetBytes && survivors.length * survivorBytes < targetBytes)
      survivors.push(Array(survivorBytes / 8))
    setFlagsFromString('--semi-space-growth-factor=1')
    // With little memory, V8's own maximum is below the target.
    if (youngBytes() < targetBytes) retryAtMs = performance.now() + regrowRetryMs
  }).observe({ entryTypes: ['gc'] })
}

/** A compacting collection may mark the whole heap in one pause, of about 1 ms per MB. */
const maxCompactedBytes = 128 * 2 ** 20

/**
 * V8 compacts its heap and returns free pages only when the process is idle, so a node that never rests would keep the
 * memory of every burst. This makes one full collection per interval do both. Doing so always costs a tenth more
 * processor time. The flag is set at the end of one full collection and cleared at the end of the next.
 */
function compactEvery(intervalMs: number): void {
  let compacts = false
  let dueMs = performance.now() + intervalMs
  const gcObserver = new PerformanceObserver((list) => {
    if (!list.getEntries().some((entry) => kindOf(entry) === constants.NODE_PERFORMANCE_GC_MAJOR)) return
    if (compacts) dueMs = performance.now() + intervalMs
    const isDue = !compacts && performance.now() > dueMs && getHeapStatistics().used_heap_size < maxCompactedBytes
    if (isDue === compacts) return
    compacts = isDue
    setFlagsFromString(compacts ? '--optimize-for-size' : '--no-optimize-for-size')
  })
  gcObserver.observe({ entryTypes: ['gc'] })
}

function kindOf(entry: PerformanceEntry): number {
  return (entry as PerformanceEntry & { readonly detail: NodeGCPerformanceDetail }).detail.kind
}

/** The collection blocks the node, for about 1 ms per MB. With a larger heap, the pause is not worth the 15 MB. */
const maxCollectedBytes = 48 * 2 ** 20

/**
 * Returns the garbage of the start to the operating system. An idle node allocates too little to cause a collection, and
 * would otherwise keep that memory. Call it once, after the node has reported that it is ready.
 */
export function releaseStartupMemory(): void {
  // Node.js otherwise holds the cached code of every module until the process exits.
  flushCompileCache()
  if (getHeapStatistics().used_heap_size > maxCollectedBytes) return
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as (options: object) => void
  setFlagsFromString('--no-expose-gc')
  // Only this flavor also shrinks the young generation.
  collect({ type: 'major', execution: 'sync', flavor: 'last-resort' })
}
