/**
 * Kills the processes that a test has started, if it times out. Such a test is abandoned where it waits, so neither
 * `finally` nor `await using` stops its daemons, and they would slow down every later test.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { spawnSync, type ChildProcess } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { afterAll, aroundEach } from 'vitest'

/** The signal of the test on whose behalf code runs. It aborts at the timeout. */
const signals = new AsyncLocalStorage<AbortSignal>()

/** Returns a process and its descendants. Without the program `ps`, that is only the process. */
function treeOf(root: number): readonly number[] {
  const { stdout } = spawnSync('ps', ['-A', '-o', 'pid=,ppid='], { encoding: 'utf8' })
  const rows = Array.from(String(stdout).matchAll(/(\d+) +(\d+)/g), ([, pid, parent]) => [Number(pid), Number(parent)])
  const tree = [root]
  for (const pid of tree) for (const [child = 0, parent] of rows) if (parent === pid) tree.push(child)
  return tree
}

function kill({ pid: root, exitCode, signalCode }: ChildProcess): void {
  // The number of a process that has ended may belong to another by now.
  if (root === undefined || exitCode !== null || signalCode !== null) return
  for (const pid of treeOf(root)) {
    try {
      process.kill(pid, 'SIGKILL')
    } catch {
      // It has ended meanwhile.
    }
  }
}

function watch(message: unknown): void {
  const { process: child } = message as { readonly process: ChildProcess }
  const signal = signals.getStore()
  if (signal === undefined) return
  const stop = (): void => kill(child)
  // An abandoned test may go on, and start further processes.
  if (signal.aborted) return void child.once('spawn', stop)
  signal.addEventListener('abort', stop)
  child.once('exit', () => signal.removeEventListener('abort', stop))
}

// A shared worker loads this module again for each file.
subscribe('child_process', watch)
afterAll(() => void unsubscribe('child_process', watch))
aroundEach((run, { signal }) => signals.run(signal, run))
