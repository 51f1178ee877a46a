/**
 * Preloaded into a node. Reports the longest step of the main thread between the messages `begin` and `end`: the
 * processor time of one event-loop iteration. Time spent waiting for a core does not count.
 */
const cpuMs = (): number => {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/** The duration of `fixedLoop` on the reference machine, to which all times are scaled. */
const referenceMs = 10

/** A thread's processor time advances in ticks of up to 4 ms, so the time of a single loop can be half its true value. */
const loopsPerSample = 10

/** Holds the loop's result, so that the compiler cannot eliminate the loop. */
let text = ''

function fixedLoop(): number {
  const fromMs = cpuMs()
  for (let loop = 0; loop < loopsPerSample; loop++)
    for (let at = 0; at < 24_000; at++) text = JSON.stringify({ at, text: text.slice(-40) })
  return (cpuMs() - fromMs) / loopsPerSample
}

/** Fires in every iteration that is longer than its period. Unlike `setImmediate`, it lets an idle node sleep. */
let sampler: NodeJS.Timeout | undefined
let [longestMs, lastMs, loopMs] = [0, 0, Infinity]

function sample(): void {
  const nowMs = cpuMs()
  longestMs = Math.max(longestMs, nowMs - lastMs)
  lastMs = nowMs
}

process.on('message', (asked) => {
  if (asked === 'calibrate') {
    loopMs = Math.min(loopMs, ...Array.from({ length: 2 }, fixedLoop))
    process.send?.({ loopMs })
  } else if (asked === 'begin') {
    longestMs = 0
    lastMs = cpuMs()
    sampler = setInterval(sample, 1)
    process.send?.({})
  } else {
    clearInterval(sampler)
    // Include the step in progress.
    setImmediate(() => {
      sample()
      process.send?.({ longestMs: (longestMs * referenceMs) / loopMs })
    })
  }
})
process.channel?.unref()
