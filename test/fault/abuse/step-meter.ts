/**
 * Preloaded into a node. Reports the longest step of the main thread between the messages `begin` and `end`: the
 * processor time of one event-loop iteration. Time spent waiting for a core does not count.
 */
const cpuMs = (): number => {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/** What `fixedLoop` took where the limit was set. Times are told as that machine would need them. */
const referenceMs = 10

/** The result of the loop is kept, so that no compiler leaves the loop out. */
let text = ''

function fixedLoop(): number {
  const fromMs = cpuMs()
  for (let at = 0; at < 24_000; at++) text = JSON.stringify({ at, text: text.slice(-40) })
  return cpuMs() - fromMs
}

/** Fires in every iteration that is longer than its period. Unlike `setImmediate`, it lets an idle node sleep. */
let sampler: NodeJS.Timeout | undefined
let [longestMs, lastMs, loopMs] = [0, 0, Infinity]

function look(): void {
  const nowMs = cpuMs()
  longestMs = Math.max(longestMs, nowMs - lastMs)
  lastMs = nowMs
}

process.on('message', (asked) => {
  if (asked === 'calibrate') {
    loopMs = Math.min(loopMs, ...Array.from({ length: 5 }, fixedLoop))
    process.send?.({ loopMs })
  } else if (asked === 'begin') {
    longestMs = 0
    lastMs = cpuMs()
    sampler = setInterval(look, 1)
    process.send?.({})
  } else {
    clearInterval(sampler)
    // The step that is under way counts as well.
    setImmediate(() => {
      look()
      process.send?.({ longestMs: (longestMs * referenceMs) / loopMs })
    })
  }
})
// Do not outlive a runner that was killed.
process.on('disconnect', () => process.exit(1))
process.channel?.unref()
