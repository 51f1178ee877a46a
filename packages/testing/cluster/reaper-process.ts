/**
 * The process behind `Reaper`. Each line on its standard input is `+PID` or `-PID`, which registers or unregisters a
 * node process. When the input ends, for whatever reason, it kills the registered processes and removes the directory
 * in its argument, if there is one.
 */
import { rmSync } from 'node:fs'
import { createInterface } from 'node:readline'

const [, , dir] = process.argv
const pids = new Set<number>()

// Test runners signal all descendants of an interrupted test. This process must outlive them, and exits by itself.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined)

for await (const line of createInterface({ input: process.stdin })) {
  const pid = Number(line.slice(1))
  if (line.startsWith('+')) pids.add(pid)
  else pids.delete(pid)
}
for (const pid of pids) {
  try {
    process.kill(pid, 'SIGKILL')
  } catch {
    // The process has already exited.
  }
}
// A dying process may still create a file, or on Windows keep one open, so the removal is retried.
if (dir !== undefined) rmSync(dir, { recursive: true, force: true, maxRetries: 10 })
