/**
 * Limits the size of V8's young generation. On a machine with ample memory it grows to 130 MB under load; a node is
 * just as fast with a quarter of that, and other processes on the host need the rest. V8 reads `--max-semi-space-size`
 * only at startup, so this code toggles growth at run time instead. Applications that embed a node can pass that
 * option.
 */
import { PerformanceObserver } from 'node:perf_hooks'
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8'

/**
 * Combined size of both semi-spaces at which growth stops. A long step may double it once more before the next check.
 */
const targetBytes = 16 * 2 ** 20

export function boundYoungObjects(): void {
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
