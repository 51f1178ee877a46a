/**
 * Reduces the node's memory use by limiting the size of V8's young generation. On a machine with ample memory, the
 * young generation grows to 130 MB under load, although a node is just as fast with a quarter of that.
 *
 * The usual limit, `--max-semi-space-size`, can be set only when the process starts. An application that embeds a node
 * can pass that option. This module works at run time instead: after each garbage collection, it sets V8's growth
 * factor to 1 if the young generation has reached the target size, and back to 2 otherwise.
 */
import { PerformanceObserver } from 'node:perf_hooks'
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8'

/**
 * The young generation stops growing once its two semi-spaces together reach this size. The size is checked
 * asynchronously after garbage collections, so long synchronous work may double it once more first.
 */
const targetBytes = 16 * 2 ** 20

export function limitYoungGeneration(): void {
  let grows = true
  const gcObserver = new PerformanceObserver(() => {
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space')
    const mayGrow = (young?.space_size ?? 0) < targetBytes
    if (mayGrow === grows) return
    grows = mayGrow
    setFlagsFromString(`--semi-space-growth-factor=${grows ? 2 : 1}`)
  })
  gcObserver.observe({ entryTypes: ['gc'] })
}
