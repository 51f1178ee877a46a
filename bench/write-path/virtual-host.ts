/**
 * Makes real nodes in this process run the same way every time, however busy the machine is. They keep their real
 * sockets, files and LevelDB. Importing this module, before any other, replaces the three sources of chance:
 *
 * - Clocks and timers move only in `advance`.
 * - Random numbers come from a fixed seed.
 * - Work in the thread pool completes only when nothing else is left to do, in the order in which it began.
 *
 * The same hooks count what the process asks of LevelDB and of the operating system.
 */
import { fireNextTimer } from '../harness/virtual-time.ts'
import { subscribe } from 'node:diagnostics_channel'
import { createRequire } from 'node:module'
import { Socket } from 'node:net'
import timers from 'node:timers'

type Method = (this: unknown, ...args: unknown[]) => unknown

/** Replaces a method. `around` gets a function that calls the original, the arguments, and the receiver. */
function intercept(
  target: object,
  name: string,
  around: (call: () => unknown, args: unknown[], self: unknown) => unknown,
): void {
  const methods = target as Record<string, Method>
  const original = methods[name]
  if (original === undefined) throw new Error(`cannot intercept ${name}: this version has no such method`)
  methods[name] = function (...args) {
    return around(() => original.apply(this, args), args, this)
  }
}

/** The names of the functions of a native module, without its classes. */
function functionsOf(binding: object): string[] {
  return Object.entries(binding).flatMap(([name, value]) =>
    typeof value === 'function' && /^[a-z]/.test(name) ? [name] : [],
  )
}

// --- the thread pool, and the counters ------------------------------------------------------------------------------

/** Totals since the process began. */
export const counters = { rows: 0, batches: 0, fileCalls: 0, socketWrites: 0 }

/** Work in the thread pool, oldest first. Each promise resolves to the function that tells the caller. */
const heldCompletions: Promise<() => void>[] = []

function holdIfPromise(result: unknown): unknown {
  if (!(result instanceof Promise)) return result
  return new Promise((resolve) => {
    const deliver = (): void => resolve(result)
    heldCompletions.push(
      result.then(
        () => deliver,
        () => deliver,
      ),
    )
  })
}

/** Every function of `node:fs` ends in this binding, whether it is synchronous or takes a callback or a promise. */
const files = (process as unknown as { binding(name: 'fs'): { FileHandle: { prototype: object } } }).binding('fs')
for (const name of functionsOf(files)) {
  intercept(files, name, (call, args) => {
    counters.fileCalls++
    const request = args.at(-1) as { oncomplete?: Method } | undefined
    const complete = request?.oncomplete
    if (request !== undefined && complete !== undefined) {
      const { promise, resolve } = Promise.withResolvers<() => void>()
      request.oncomplete = (...results) => resolve(() => complete.apply(request, results))
      heldCompletions.push(promise)
    }
    return holdIfPromise(call())
  })
}
intercept(files.FileHandle.prototype, 'close', (call) => holdIfPromise(call()))

const requireAsLevel = createRequire(import.meta.resolve('level'))
const level = requireAsLevel('classic-level/binding') as object
for (const name of functionsOf(level)) {
  const isRow = /^(?:batch|db)_(?:put|del)$/.test(name)
  const isBatch = /^(?:batch_write|batch_do|db_put|db_del)$/.test(name)
  intercept(level, name, (call, args) => {
    if (isRow) counters.rows++
    if (name === 'batch_do') counters.rows += (args[1] as readonly unknown[]).length
    if (isBatch) counters.batches++
    return holdIfPromise(call())
  })
}

const sockets = new Set<Socket>()
for (const channel of ['net.client.socket', 'net.server.socket']) {
  subscribe(channel, (message) => sockets.add((message as { readonly socket: Socket }).socket))
}

let sendListener: (() => void) | undefined

/** Calls the listener once, just before the next write to a TCP socket. Clients use Unix sockets, so it goes to a peer. */
export function beforeNextSend(listener: () => void): void {
  sendListener = listener
}

for (const name of ['_write', '_writev']) {
  intercept(Socket.prototype, name, (call, _, socket) => {
    counters.socketWrites++
    if ((socket as Socket).remotePort !== undefined) {
      sendListener?.()
      sendListener = undefined
    }
    return call()
  })
}

// --- running --------------------------------------------------------------------------------------------------------

/** Whether the event loop has work that needs neither a timer nor the thread pool. */
function isBusy(): boolean {
  if (process.getActiveResourcesInfo().some((name) => /Immediate|Connect|GetAddrInfo/.test(name))) return true
  // Both ends of every connection are in this process. A paused socket waits for something else.
  const all = [...sockets]
  const unreadBytes = all.reduce((sum, { bytesWritten, bytesRead }) => sum + bytesWritten - bytesRead, 0)
  return unreadBytes > 0 && !all.some((socket) => socket.isPaused())
}

/** Runs the event loop until only timers are left. */
async function settle(): Promise<void> {
  for (;;) {
    await new Promise((resolve) => timers.setImmediate(resolve))
    if (isBusy()) continue
    const oldest = heldCompletions.shift()
    if (oldest === undefined) return
    // A callback of the thread pool does not run in a microtask, and the order of `nextTick` depends on that.
    timers.setImmediate(await oldest)
  }
}

/** Moves the clocks forward. Each timer fires at its time, and its work completes before the next one fires. */
export async function advance(ms: number): Promise<void> {
  const endMs = performance.now() + ms
  do await settle()
  while (fireNextTimer(endMs))
}

/** Moves the clocks forward until this work has ended. */
export async function complete<T>(work: Promise<T>): Promise<T> {
  const progress = { hasEnded: false }
  const end = (): void => void (progress.hasEnded = true)
  work.then(end, end)
  while (!progress.hasEnded) await advance(1)
  return work
}
