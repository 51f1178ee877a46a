/** Timer functions that work in every JavaScript runtime. Only Node.js timers can keep a process alive. */
import { isBusy } from '../errors.ts'

const { process, setImmediate } = globalThis as Partial<typeof globalThis>

/** Calls `run` after the current event-loop tick. */
export const afterTick: (run: () => void) => void = setImmediate ?? ((run) => setTimeout(run))
/** Calls `run` after the handlers of all already settled promises have run. */
export const afterPromises: (run: () => void) => void =
  process === undefined ? afterTick : (run) => process.nextTick(run)

export type Timer = ReturnType<typeof setTimeout>

/** Sets whether the timer keeps the process alive. */
export function keepAlive(timer: Timer | undefined, enabled: boolean): void {
  const { ref, unref } = (timer ?? {}) as Partial<NodeJS.Timeout>
  ;(enabled ? ref : unref)?.call(timer)
}

/** Resolves after `ms` milliseconds. If the signal aborts first, rejects with the signal's reason. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const end = (): void => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', end)
      if (signal?.aborted === true) reject(signal.reason as Error)
      else resolve()
    }
    const timer = setTimeout(end, ms)
    signal?.addEventListener('abort', end)
    if (signal?.aborted === true) end()
  })
}

/** The pause before a read is repeated that the store has rejected with `busy`. */
export const busyPauseMs = 50

/**
 * Runs `work` again for as long as it fails with `busy`. A store that is reopened after a failed write rejects reads
 * with that code meanwhile, and ends its open scans with it. `work` must be safe to repeat after any of its reads.
 */
export async function retryWhileBusy<T>(work: () => Promise<T> | T): Promise<T> {
  for (;;) {
    try {
      return await work()
    } catch (error) {
      if (!isBusy(error)) throw error
    }
    await sleep(busyPauseMs)
  }
}

/** Awaits `work`, but rejects as soon as the signal aborts. The work itself may continue. */
export async function unlessAborted<T>(work: Promise<T> | T, signal: AbortSignal): Promise<T> {
  const { promise, reject } = Promise.withResolvers<never>()
  const abort = (): void => reject(signal.reason as Error)
  if (signal.aborted) abort()
  signal.addEventListener('abort', abort, { once: true })
  try {
    // `Promise.race` also attaches a handler to `work`, so a rejection after the abort does not crash the process as an
    // unhandled rejection.
    return await Promise.race([promise, work])
  } finally {
    signal.removeEventListener('abort', abort)
  }
}
