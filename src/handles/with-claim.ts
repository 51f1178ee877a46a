/**
 * Runs work under a claim: acquires the claim, renews it during the work, and releases it at the end. The work's signal
 * aborts as soon as the claim is lost, either because another agent holds it or because it was not renewed in time.
 *
 * The claim's time to live is measured on a monotonic clock, starting just before each renewal request. Timers alone
 * are not enough, because they fire late if the process was stopped or its host suspended. The clock is therefore also
 * checked before each renewal and when the work returns.
 *
 * Another agent may acquire an expired claim while the former holder is still working. The work must therefore stop
 * when its signal aborts. Every resource that the work changes should also reject a fencing token below the highest one
 * it has seen.
 */
import { SkeinError } from '../base/errors.ts'
import { renewAfter, retryAfter, defaultLeaseMs } from '../base/lease-timing.ts'
import { checkOptions } from '../base/check-options.ts'
import { maxTimerMs } from '../base/async/awaitable-write.ts'
import { sleep, type Timer } from '../base/async/timers.ts'
import type { ClaimState } from '../crdt/types/claim.ts'
import type { Read } from './access-interface.ts'

/** The pause between attempts to acquire a claim that is held. */
const heldRetryMs = 100

export interface Held {
  readonly holder: string
  readonly fence: number
  readonly until: number
}

interface Acquired extends Held {
  readonly withoutTurn: boolean
}

/** A claim on an embedded or remote node. Each promise resolves when the change is durable. */
interface Holdable {
  readonly key: string
  /** Returns a monotonic time in milliseconds that also advances while the host is suspended. */
  nowMs(): number
  acquire(ttlMs: number): Promise<Acquired>
  renew(fence: number, ttlMs: number, signal?: AbortSignal): Promise<Acquired>
  release(fence: number): Promise<void>
  check(fence: number): Promise<void>
  read(): Promise<Read<ClaimState>>
  /** Yields whenever the claim may have changed. */
  changes(signal: AbortSignal): AsyncIterable<unknown>
}

export interface HoldOptions {
  /**
   * How long the claim remains held after its holder crashes. Defaults to 30 s. The claim is renewed after a third of
   * this time.
   */
  readonly ttlMs?: number
  /** How long to wait while the claim is held. Defaults to 0. Waiting callers get it in no particular order. */
  readonly waitMs?: number
  /** Tells the work to stop. The claim is released when the work has ended. */
  readonly signal?: AbortSignal
}

/** `withoutTurn` is true if the claim was acquired without its turn. False does not rule out a second holder. */
export type Work<T> = (signal: AbortSignal, fence: number, withoutTurn: boolean) => T | Promise<T>

/**
 * Resolves with the work's result once the claim is released. Rejects with `claim_held` if the claim is held, under
 * whatever name, and with any error that the work throws. If the claim was lost, it rejects with `stale_fence`,
 * whatever the work returned.
 */
export async function hold<T>(claim: Holdable, work: Work<T>, options: HoldOptions = {}): Promise<T> {
  const { ttlMs = defaultLeaseMs, waitMs = 0, signal } = checkOptions(options, ['ttlMs', 'waitMs', 'signal'])
  if (!(typeof waitMs === 'number' && waitMs >= 0))
    throw new SkeinError('invalid_argument', 'waitMs must be a non-negative number', { argument: 'waitMs' })
  signal?.throwIfAborted()
  let requestedMs = 0
  const request = (send: () => Promise<Acquired>): Promise<Acquired> => {
    requestedMs = claim.nowMs()
    return acquiredUnlessAborted(claim, send(), signal)
  }
  const first = await retryWhileHeld(() => request(() => claim.acquire(ttlMs)), waitMs, signal)
  // If the response took longer than the TTL, for example because the node was unreachable, the claim may already have
  // expired.
  const acquired = claim.nowMs() < requestedMs + ttlMs ? first : await request(() => regain(claim, first, ttlMs))
  const { holder, fence, withoutTurn } = acquired
  let granted: Held = acquired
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
      granted = await claim.renew(fence, ttlMs, end.signal)
      if (end.signal.aborted) return
      armExpiry(requestedMs)
      scheduleRenewal(requestedMs + ttlMs * renewAfter)
    } catch (error) {
      if (end.signal.aborted) return
      if (isStaleFence(error)) lose('another agent acquired it')
      // The renewal failed for another reason, such as a full disk or an unreachable node. Retry until the claim
      // expires.
      else scheduleRenewal(claim.nowMs() + ttlMs * retryAfter)
    }
  }
  const watchClaim = async (): Promise<void> => {
    const check = async (): Promise<void> => {
      const { value: now, concurrent } = await claim.read()
      if (now.fence !== fence) lose(`the current fence is ${now.fence}`)
      else if (now.holder === null) lose('it was released')
      // Compare the holder too, because agents that acquire the claim concurrently on different nodes get the same
      // fencing token.
      else if (now.holder !== holder) lose(`${now.holder} holds it`)
      // They may also have the same name. Only the node knows which of them has prevailed.
      else if (!end.signal.aborted && (concurrent.length > 0 || now.until !== granted.until)) await claim.check(fence)
    }
    try {
      const changes = claim.changes(end.signal)
      // Check once now, to catch changes made before the watch began.
      await check()
      for await (const _change of changes) await check()
      lose('its node was closed, or its space deleted')
    } catch (error) {
      // If the watch has merely failed, the next renewal detects a loss.
      if (isStaleFence(error)) lose(error.message)
    }
  }
  armExpiry(requestedMs)
  scheduleRenewal(requestedMs + ttlMs * renewAfter)
  void watchClaim()
  try {
    const result = await work(stop.signal, fence, withoutTurn)
    checkTime()
    if (lost !== undefined) throw lost
    return result
  } finally {
    end.abort()
    clearTimeout(renewal)
    clearTimeout(expiry)
    signal?.removeEventListener('abort', onAbort)
    const released = claim.release(fence).catch((error: unknown) => {
      // Rethrow only `stale_fence`, which reveals that the claim was lost during the work. If the release fails for
      // another reason, the claim simply expires.
      if (lost === undefined && isStaleFence(error)) throw error
    })
    if (lost === undefined) await released
    else released.catch(() => undefined)
  }
}

async function retryWhileHeld(
  acquire: () => Promise<Acquired>,
  waitMs: number,
  signal: AbortSignal | undefined,
): Promise<Acquired> {
  for (const endMs = performance.now() + waitMs; ; await sleep(heldRetryMs, signal)) {
    try {
      return await acquire()
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'claim_held')) throw error
      if (waitMs === 0)
        throw new SkeinError(
          'claim_held',
          `${error.message}; to wait, call hold(work, { waitMs: 60_000 })`,
          error.details,
        )
      if (performance.now() >= endMs) throw error
    }
  }
}

function isStaleFence(error: unknown): error is SkeinError {
  return error instanceof SkeinError && error.code === 'stale_fence'
}

/** Renews a claim that may have expired, or acquires it again if it has had another holder since. */
async function regain(claim: Holdable, { fence, withoutTurn }: Acquired, ttlMs: number): Promise<Acquired> {
  try {
    const renewed = await claim.renew(fence, ttlMs)
    return { ...renewed, withoutTurn: withoutTurn || renewed.withoutTurn }
  } catch (error) {
    if (isStaleFence(error)) return claim.acquire(ttlMs)
    throw error
  }
}

/** Rejects as soon as the signal aborts. If the acquisition still succeeds, the claim is released again. */
async function acquiredUnlessAborted(
  claim: Holdable,
  acquisition: Promise<Acquired>,
  signal: AbortSignal | undefined,
): Promise<Acquired> {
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
