/** Measures and rations the processor time of other processes. It needs Linux's /proc, but no privilege. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

/** The unit of times in /proc: USER_HZ is 100 on every architecture that Node runs on. */
const tickMs = 10
/** How long a starved process runs at a time. Shorter slices would mostly go into being stopped and continued. */
const sliceMs = 3

/** The processor time that the processes have used so far, in all their threads. */
function processorMs(pids: readonly number[]): number {
  let ticks = 0
  for (const pid of pids) {
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
    // The fields after the command's name, which may contain spaces. utime and stime are the 14th and 15th of all.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    ticks += Number(fields[11]) + Number(fields[12])
  }
  return ticks * tickMs
}

/** Returns how many cores the processes use on average while `during` runs. */
export async function coresUsed(pids: readonly number[], during: () => Promise<unknown>): Promise<number> {
  const usedBeforeMs = processorMs(pids)
  const startMs = performance.now()
  await during()
  return (processorMs(pids) - usedBeforeMs) / (performance.now() - startMs)
}

/**
 * Limits the processes to `cores` in all, in equal shares. They are stopped, and take turns to run for a slice whenever
 * they are within their share. Unlike competing with busy loops, this leaves the machine idle.
 */
export async function starve(pids: readonly number[], cores: number, durationMs: number): Promise<void> {
  const starved = pids.map((pid) => ({ pid, usedBeforeMs: processorMs([pid]) }))
  const startMs = performance.now()
  const elapsedMs = (): number => performance.now() - startMs
  try {
    for (const pid of pids) process.kill(pid, 'SIGSTOP')
    while (elapsedMs() < durationMs) {
      for (const { pid, usedBeforeMs } of starved) {
        // Count one tick ahead, because /proc rounds down, and a slice may overrun.
        const usedMs = processorMs([pid]) - usedBeforeMs + tickMs
        const isDue = usedMs < (elapsedMs() * cores) / pids.length
        if (isDue) process.kill(pid, 'SIGCONT')
        await sleep(sliceMs)
        if (isDue) process.kill(pid, 'SIGSTOP')
      }
    }
  } finally {
    for (const pid of pids) process.kill(pid, 'SIGCONT')
  }
}
