/**
 * Cleans up after a cluster, even if the process that owns the cluster is killed. No handler runs on SIGKILL, so the
 * cleanup is done by a small process of its own, which notices that the owner's end of a pipe has closed.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { fileURLToPath } from 'node:url'

/** The part of `ChildProcess` that is needed. The published types of `skein/testing` must compile without `@types/node`. */
interface Child {
  readonly pid?: number | undefined
  once(event: 'exit', listener: () => void): unknown
}

export class Reaper {
  readonly #process: ChildProcess
  readonly #exited: Promise<unknown>

  /** `dir` is the directory to remove in the end, if any. */
  constructor(dir: string | undefined) {
    const script = fileURLToPath(import.meta.resolve('@skein/testing/reaper-process'))
    this.#process = spawn(process.execPath, [script, ...(dir === undefined ? [] : [dir])], {
      // A signal to the owner's process group must not reach it.
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
      windowsHide: true,
      // Do not load the debugger or the instrumentation of the test runner.
      env: { ...process.env, NODE_OPTIONS: '' },
    })
    this.#process.stdin?.on('error', () => undefined)
    this.#exited = new Promise((resolve) => this.#process.once('exit', resolve).once('error', resolve))
  }

  /** Ensures that the child is killed in the end. */
  watch(child: Child): void {
    const { pid } = child
    if (pid === undefined) return
    this.#process.stdin?.write(`+${pid}\n`)
    child.once('exit', () => this.#process.stdin?.write(`-${pid}\n`))
  }

  /** Cleans up now. */
  async close(): Promise<void> {
    this.#process.stdin?.end()
    await this.#exited
  }
}
