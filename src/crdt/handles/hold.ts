/**
 * Runs work under a claim: acquires the claim, renews it during the work, aborts the work as soon as the claim is lost,
 * and releases it at the end. A claim is lost if another agent holds it, or if it could not be renewed in time. Time is
 * measured on a monotonic clock, from just before each renewal was requested. Timers fire late if the process was
 * stopped or its host suspended, so the clock is checked again before each renewal and when the work returns.
 *
 * An expired claim may be taken while its former holder is still working. The work must therefore stop when its signal
 * aborts, and every resource that it changes should reject a fence below the highest one it has seen.
 */
import { SkeinError } from '../../base/errors.ts'
import { renewAfter, retryAfter, defaultLeaseMs } from '../../base/lease.ts'
import { checkOptions } from '../../base/options.ts'
import { maxTimerMs } from '../../base/waiting/safe-within.ts'
import type { Timer } from '../../base/waiting/timers.ts'

export interface Held {
  readonly holder: string
  readonly fence: number
  readonly until: number
}

/** A claim on an embedded or remote node. Each promise resolves when the change is durable. */
interface Holdable {
  readonly key: string
  /** Returns a monotonic time in milliseconds that also advances while the host is suspended. */
  nowMs(): number
  acquire(ttlMs: number): Promise<Held>
  renew(fence: number, ttlMs: number, signal: AbortSignal): Promise<Held>
  release(fence: number): Promise<void>
  /** Reads the current holder, if any, and the current fence. */
  read(): Promise<{ readonly holder: string | null; readonly fence: number }>
  /** Yields whenever the claim may have changed. */
  changes(signal: AbortSignal): AsyncIterable<unknown>
}

export interface HoldOptions {
  /**
   * How long the claim outlives a crashed holder. Defaults to 30 s. The claim is renewed after a third of this time.
   */
  readonly ttlMs?: number
  /** Tells the work to stop. The claim is released when the work has ended. */
  readonly signal?: AbortSignal
}

export type Work<T> = (signal: AbortSignal, fence: number) => T | Promise<T>

/**
 * Resolves with the work's result once the claim is released. Rejects with `claim_held` if another agent holds the claim, and
 * with any error that the work throws. If the claim was lost, it rejects with `stale_fence`, whatever the work returned.
 */
export async function hold<T>(claim: Holdable, work: Work<T>, options: HoldOptions = {}): Promise<T> {
  const { ttlMs = defaultLeaseMs, signal } = checkOptions(options, ['ttlMs', 'signal'])
  signal?.throwIfAborted()
  let requestedMs = 0
  const acquire = (): Promise<Held> => {
    requestedMs = claim.nowMs()
    return acquireUnlessAborted(claim, ttlMs, signal)
  }
  const first = await acquire()
  // If the node was unreachable for the whole TTL, the claim's remaining time is unknown, so acquire it again.
  const { holder, fence } = claim.nowMs() < requestedMs + ttlMs ? first : await acquire()
  const end = new AbortController()
  const stop = new AbortController()
  let lost: SkeinError | undefined
  const lose = (reason: string): void => {
    if (end.signal.aborted) return
    lost = new SkeinError('stale_fence', `fence ${fence} of ${claim.key} was lost: ${reason}`, { fence })
    end.abort()
    stop.abort(lost)
  }
  const onAbort = (): void => stop.abort(signal?.reason)
  signal?.addEventListener('abort', onAbort, { once: true })
  if (signal?.aborted === true) onAbort()
  let renewal: Timer | undefined
  let expiry: Timer | undefined
  let untilMs = 0
  const expire = (): void => lose('it could not be renewed in time')
  const checkTime = (): void => {
    if (claim.nowMs() >= untilMs) expire()
  }
  const at = (atMs: number, run: () => void): Timer =>
    setTimeout(run, Math.min(Math.max(1, atMs - claim.nowMs()), maxTimerMs))
  const armExpiry = (sinceMs: number): void => {
    clearTimeout(expiry)
    untilMs = sinceMs + ttlMs
    expiry = at(untilMs, expire)
  }
  const scheduleRenewal = (atMs: number): void => {
    renewal = at(atMs, () => void renew())
  }
  const renew = async (): Promise<void> => {
    checkTime()
    if (end.signal.aborted) return
    requestedMs = claim.nowMs()
    try {
      await claim.renew(fence, ttlMs, end.signal)
      if (end.signal.aborted) return
      armExpiry(requestedMs)
      scheduleRenewal(requestedMs + ttlMs * renewAfter)
    } catch (error) {
      if (end.signal.aborted) return
      if (error instanceof SkeinError && error.code === 'stale_fence') lose('another acquired it')
      // The disk is full or the node is unreachable. There is still time to retry.
      else scheduleRenewal(claim.nowMs() + ttlMs * retryAfter)
    }
  }
  const watchClaim = async (): Promise<void> => {
    const check = async (): Promise<void> => {
      const now = await claim.read()
      if (now.fence !== fence) lose(`the live one is ${now.fence}`)
      else if (now.holder === null) lose('it was released')
      // Agents that acquire at different nodes at the same moment get the same fence.
      else if (now.holder !== holder) lose(`${now.holder} holds it`)
    }
    try {
      const changes = claim.changes(end.signal)
      // Changes from before the watch began show in the claim itself.
      await check()
      for await (const _change of changes) await check()
      lose('its node was closed, or its space deleted')
    } catch {
      // Without a watch, renewals still detect the loss.
    }
  }
  armExpiry(requestedMs)
  scheduleRenewal(requestedMs + ttlMs * renewAfter)
  void watchClaim()
  try {
    const result = await work(stop.signal, fence)
    checkTime()
    if (lost !== undefined) throw lost
    return result
  } finally {
    end.abort()
    clearTimeout(renewal)
    clearTimeout(expiry)
    signal?.removeEventListener('abort', onAbort)
    const released = claim.release(fence).catch((error: unknown) => {
      // Ignore other errors: the claim then expires by itself.
      if (lost === undefined && error instanceof SkeinError && error.code === 'stale_fence') throw error
    })
    if (lost === undefined) await released
    else released.catch(() => undefined)
  }
}

/**
 * Acquires the claim, but stops waiting if the signal aborts while the node is unreachable. A claim that is acquired
 * after that is released.
 */
async function acquireUnlessAborted(claim: Holdable, ttlMs: number, signal: AbortSignal | undefined): Promise<Held> {
  const acquisition = claim.acquire(ttlMs)
  const aborted = Promise.withResolvers<never>()
  const onAbort = (): void => {
    aborted.reject(signal?.reason)
    acquisition.then(({ fence }) => claim.release(fence)).catch(() => undefined)
  }
  signal?.addEventListener('abort', onAbort, { once: true })
  try {
    return await Promise.race([acquisition, aborted.promise])
  } finally {
    signal?.removeEventListener('abort', onAbort)
  }
}
