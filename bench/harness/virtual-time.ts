/**
 * Importing this module, before any other, replaces the clocks, timers and random numbers of the process. Time moves
 * only in `fireNextTimer`, and random numbers come from the seed in BENCH_SEED, which is 1 by default.
 */
import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import timerPromises from 'node:timers/promises'
import { prng } from '../../src/base/prng.ts'

// --- time -----------------------------------------------------------------------------------------------------------

const startMs = Date.UTC(2026, 0, 1)
let nowMs = 0
/** The timers by the millisecond in which they are due. */
const pendingTimers = new Map<number, Set<VirtualTimer>>()

class VirtualTimer {
  dueMs = 0
  readonly #run: () => void
  readonly #delayMs: number
  readonly #repeats: boolean

  constructor(run: () => void, delayMs: number, repeats: boolean) {
    this.#run = run
    this.#delayMs = Math.max(1, Math.trunc(delayMs))
    this.#repeats = repeats
    this.refresh()
  }

  fire(): void {
    if (this.#repeats) this.refresh()
    else clearTimer(this)
    this.#run()
  }

  refresh(): this {
    clearTimer(this)
    this.dueMs = nowMs + this.#delayMs
    pendingTimers.set(this.dueMs, (pendingTimers.get(this.dueMs) ?? new Set<VirtualTimer>()).add(this))
    return this
  }

  ref(): this {
    return this
  }

  unref(): this {
    return this
  }
}

function timerFactory(repeats: boolean) {
  return (run: (...args: unknown[]) => void, delayMs = 0, ...args: unknown[]) =>
    new VirtualTimer(() => run(...args), delayMs, repeats)
}

function clearTimer(timer: VirtualTimer | null | undefined): void {
  if (timer) pendingTimers.get(timer.dueMs)?.delete(timer)
}

/** Moves the clocks to the next timer, and fires it. If none is due by `endMs`, moves them there and returns false. */
export function fireNextTimer(endMs: number): boolean {
  for (; ; nowMs++) {
    const next = pendingTimers.get(nowMs)?.values().next().value
    if (next !== undefined) {
      next.fire()
      return true
    }
    pendingTimers.delete(nowMs)
    if (nowMs >= endMs) return false
  }
}

function virtualSleep(delayMs = 0, value?: unknown, { signal }: { signal?: AbortSignal } = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted()
    const abort = (): void => reject(signal?.reason as Error)
    signal?.addEventListener('abort', abort)
    timerFactory(false)(() => {
      signal?.removeEventListener('abort', abort)
      resolve(value)
    }, delayMs)
  })
}

const virtualTimers = {
  setTimeout: timerFactory(false),
  setInterval: timerFactory(true),
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
}
Object.assign(globalThis, virtualTimers)
Object.assign(timerPromises, { setTimeout: virtualSleep })
Date.now = () => startMs + nowMs
performance.now = () => nowMs
os.uptime = () => nowMs / 1000

// --- random numbers -------------------------------------------------------------------------------------------------

const random = prng(Number(process.env['BENCH_SEED'] ?? 1))

function fillRandom<View extends ArrayBufferView>(view: View): View {
  const bytes = new Uint8Array(view.buffer, view.byteOffset, view.byteLength)
  for (const at of bytes.keys()) bytes[at] = random.below(256)
  return view
}

Math.random = () => random.uint32() / 2 ** 32
Object.assign(crypto, { randomBytes: (size: number) => fillRandom(Buffer.alloc(size)) })
Object.assign(globalThis.crypto, { getRandomValues: fillRandom })

syncBuiltinESMExports()
