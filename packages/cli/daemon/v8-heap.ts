/**
 * Reduces the node's memory use by limiting the growth of V8's heap. On a machine with ample memory, the young
 * generation grows to 130 MB under load, and the old one to four times its live data. A node is just as fast with less.
 *
 * The usual limit, `--max-semi-space-size`, can be set only when the process starts. An application that embeds a node
 * can pass that option. This module works at run time instead: after each garbage collection, it sets V8's growth
 * factor to 1 if the young generation has reached the target size, and back to 2 otherwise.
 */
import { flushCompileCache } from 'node:module'
import { constants, PerformanceObserver, type NodeGCPerformanceDetail, type PerformanceEntry } from 'node:perf_hooks'
import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/**
 * The young generation stops growing once its two semi-spaces together reach this size. The size is checked
 * asynchronously after garbage collections, so long synchronous work may double it once more first. V8 also exceeds
 * the size for as long as it is marking the old generation.
 */
const targetBytes = 16 * 2 ** 20

/** How far the old generation may grow beyond its live data before the next collection. */
const oldGrowthPercent = 30

/** Sets no flag until the node is under load, because V8 rejects cached code that was compiled with other flags. */
export function limitHeapGrowth(compactionIntervalMs = 30_000): void {
  let grows = true
  let compactor: PerformanceObserver | undefined
  const gcObserver = new PerformanceObserver(() => {
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space')
    const mayGrow = (young?.space_size ?? 0) < targetBytes
    if (mayGrow === grows) return
    grows = mayGrow
    setFlagsFromString(`--semi-space-growth-factor=${grows ? 2 : 1}`)
    setFlagsFromString(`--heap-growing-percent=${oldGrowthPercent}`)
    // V8's compiler threads free finished jobs only while no new one is waiting. On a host that is short of processor
    // time, a burst of optimizations otherwise holds over 100 MB.
    setFlagsFromString('--no-maglev-destroy-on-background')
    compactor ??= compactEvery(compactionIntervalMs)
  })
  gcObserver.observe({ entryTypes: ['gc'] })
}

/** A compacting collection may mark the whole heap in one pause, of about 1 ms per MB. */
const maxCompactedBytes = 128 * 2 ** 20

/**
 * V8 compacts its heap and returns free pages only when the process is idle, so a node that never rests would keep the
 * memory of every burst. This makes one full collection per interval do both. Doing so always costs a tenth more
 * processor time. The flag is set at the end of one full collection and cleared at the end of the next.
 */
function compactEvery(intervalMs: number): PerformanceObserver {
  let compacts = false
  let dueMs = performance.now() + intervalMs
  const gcObserver = new PerformanceObserver((list) => {
    if (!list.getEntries().some(isFullCollection)) return
    if (compacts) dueMs = performance.now() + intervalMs
    const isDue = !compacts && performance.now() > dueMs && getHeapStatistics().used_heap_size < maxCompactedBytes
    if (isDue === compacts) return
    compacts = isDue
    setFlagsFromString(compacts ? '--optimize-for-size' : '--no-optimize-for-size')
  })
  gcObserver.observe({ entryTypes: ['gc'] })
  return gcObserver
}

function isFullCollection(entry: PerformanceEntry): boolean {
  const { detail } = entry as PerformanceEntry & { readonly detail: NodeGCPerformanceDetail }
  return detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR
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
