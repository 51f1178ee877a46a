/**
 * Loaded into a node before its own code (`--import`). On SIGUSR2 it collects the garbage, and writes what memory is in
 * use to the file that TEST_MEMORY names.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { Memory } from './member.ts'

const path = process.env['TEST_MEMORY'] ?? ''
delete process.env['TEST_MEMORY']

/** On Linux, `maxRSS` starts at the size of the parent process. */
function peakBytes(): number {
  if (process.platform !== 'linux') return process.resourceUsage().maxRSS * 1024
  return Number(/^VmHWM:\s*(\d+) kB/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1]) * 1024
}

process.on('SIGUSR2', () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  // Buffers are released in the background, and counted until the next collection.
  collect()
  collect()
  const { heapUsed, external } = process.memoryUsage()
  const memory: Memory = { retainedBytes: heapUsed + external, peakBytes: peakBytes() }
  writeFileSync(`${path}.part`, JSON.stringify(memory))
  renameSync(`${path}.part`, path)
})
