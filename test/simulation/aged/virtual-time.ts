/**
 * Replaces the clocks, timers and random sources of this process for good, so that complete nodes run in virtual time
 * and a seed determines all that they do. Work takes no time: the clock moves only when nothing else can happen.
 */
import crypto from 'node:crypto'
import files from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import timers from 'node:timers/promises'
import type { Prng } from '../../../src/base/prng.ts'

type Callback = (...args: unknown[]) => void

const startOfTimeMs = Date.UTC(2026, 0, 1)
const realImmediate = setImmediate

let nowMs = 0
let fired = 0
let wholeFileCalls = 0
/** The timers by the time at which they are due. An immediate is a timer without a delay. */
const due = new Map<number, Set<Timer>>()

class Timer {
  readonly #run: () => void
  readonly #delayMs: number
  readonly #repeats: boolean
  #atMs: number | undefined

  constructor(run: () => void, delayMs: number, repeats: boolean) {
    this.#run = run
    this.#delayMs = delayMs
    this.#repeats = repeats
    this.refresh()
  }

  refresh(): this {
    this.clear()
    this.#atMs = nowMs + this.#delayMs
    due.set(this.#atMs, (due.get(this.#atMs) ?? new Set<Timer>()).add(this))
    return this
  }

  clear(): void {
    if (this.#atMs !== undefined) due.get(this.#atMs)?.delete(this)
    this.#atMs = undefined
  }

  /** Does nothing if an earlier timer of the same millisecond has cleared or refreshed this one. */
  fire(): void {
    if (this.#atMs !== nowMs) return
    if (this.#repeats) this.refresh()
    else this.clear()
    fired++
    this.#run()
  }

  ref(): this {
    return this
  }

  unref(): this {
    return this
  }
}

export function firedTimers(): number {
  return fired
}

/** Call it before the code of a node is loaded, which keeps references to some of these functions. */
export function enterVirtualTime(random: Prng): void {
  const schedule =
    (repeats: boolean) =>
    (run: Callback, delayMs: number = 1, ...args: unknown[]): Timer =>
      new Timer(() => run(...args), Math.max(1, Math.ceil(delayMs)), repeats)
  const clear = (timer: Timer | undefined): void => timer?.clear()
  Object.assign(globalThis, {
    setTimeout: schedule(false),
    setInterval: schedule(true),
    setImmediate: (run: Callback, ...args: unknown[]) => new Timer(() => run(...args), 0, false),
    clearTimeout: clear,
    clearInterval: clear,
    clearImmediate: clear,
  })
  Object.assign(timers, { setTimeout: sleep, setImmediate: () => new Promise((resolve) => setImmediate(resolve)) })
  performance.now = () => nowMs
  Date.now = () => startOfTimeMs + nowMs
  os.uptime = () => nowMs / 1000
  process.cpuUsage = () => ({ user: 0, system: 0 })
  seedRandomSources(random)
  countWholeFileCalls()
  syncBuiltinESMExports()
  realImmediate(step)
}

function seedRandomSources(random: Prng): void {
  const randomBytes = (size: number): Buffer => Buffer.from(Array.from({ length: size }, () => random.below(256)))
  const randomUUID = (): string => [4, 2, 2, 2, 6].map((size) => randomBytes(size).toString('hex')).join('-')
  const getRandomValues = (bytes: Uint8Array): Uint8Array => {
    bytes.set(randomBytes(bytes.length))
    return bytes
  }
  Math.random = () => random.uint32() / 2 ** 32
  Object.assign(crypto, { randomBytes, randomUUID })
  Object.assign(globalThis.crypto, { getRandomValues, randomUUID })
}

/** Unlike other calls of the file system, these are not among the active resources of the process. */
function countWholeFileCalls(): void {
  for (const name of ['readFile', 'writeFile', 'appendFile'] as const) {
    const call = files[name] as (...args: unknown[]) => Promise<unknown>
    const counted = (...args: unknown[]): Promise<unknown> => {
      wholeFileCalls++
      return call(...args).finally(() => wholeFileCalls--)
    }
    Object.assign(files, { [name]: counted })
  }
}

function sleep(delayMs: number, value: unknown, { signal }: { signal?: AbortSignal } = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new DOMException('The operation was aborted', 'AbortError'))
    if (signal?.aborted) return abort()
    signal?.addEventListener('abort', abort)
    setTimeout(() => {
      signal?.removeEventListener('abort', abort)
      resolve(value)
    }, delayMs)
  })
}

/** Fires the next timers, unless a file or a module is being read, whose speed must not affect the run. */
function step(): void {
  const isOfFiles = (name: string): boolean => name.startsWith('FSReq') || name === 'CloseReq'
  if (wholeFileCalls === 0 && !process.getActiveResourcesInfo().some(isOfFiles)) {
    while ((due.get(nowMs)?.size ?? 0) === 0) {
      due.delete(nowMs++)
      if (due.size === 0) throw new Error('the run waits for something, and no timer is left')
    }
    // As with real timers, the promises that one resolves continue before the next fires.
    for (const timer of due.get(nowMs) ?? []) realImmediate(() => timer.fire())
  }
  realImmediate(step)
}
