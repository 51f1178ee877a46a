/**
 * Write concern: the `wait=` and `timeout=` parameters, which say what the response to a write waits for, and how long.
 */
import { SkeinError } from '../../base/errors.ts'
import type { FleetView } from '../fleet-view.ts'
import { parseVersion } from './client-versions-and-etags.ts'

export interface WriteConcern {
  readonly for: 'none' | 'durable' | 'all' | 'alive' | { readonly peers: number }
  readonly timeoutMs: number
}

/** The default timeout of a write concern. It is longer than a slow disk needs, and shorter than most clients wait. */
export const defaultTimeoutMs = 10_000
export const waitPattern = '^(none|durable|all|alive|peers:[0-9]{1,4})$'

export function parseWriteConcern(wait: string = 'durable', timeoutMs: number = defaultTimeoutMs): WriteConcern {
  if (wait === 'durable' || wait === 'none' || wait === 'all' || wait === 'alive') return { for: wait, timeoutMs }
  const peers = /^peers:([0-9]{1,4})$/.exec(wait)?.[1]
  if (peers !== undefined) return { for: { peers: Number(peers) }, timeoutMs }
  throw new SkeinError(
    'invalid_argument',
    `invalid wait ${JSON.stringify(wait)}: must be none, durable, peers:N, alive or all`,
    { argument: 'wait' },
  )
}

export interface WriteConcernResult {
  /**
   * True once the write is as durable as requested. False means that it is applied here, but not yet known to be
   * durable.
   */
  readonly durable: boolean
  readonly reached?: { readonly met: boolean; readonly reached: readonly string[]; readonly missing: readonly string[] }
}

export async function awaitWriteConcern(
  fleet: FleetView,
  space: string,
  version: string,
  /**
   * Returns a promise that resolves when the write is durable. This is a function so that the promise is created only
   * if the request waits for it. A promise that is never awaited would cause an unhandled rejection if the write
   * failed.
   */
  whenDurable: () => Promise<void>,
  wait: WriteConcern,
): Promise<WriteConcernResult> {
  if (wait.for === 'none') return { durable: false }
  if (wait.for === 'durable') return { durable: await resolvesWithin(whenDurable(), wait.timeoutMs) }
  const startedMs = performance.now()
  const durable = await resolvesWithin(whenDurable(), wait.timeoutMs)
  const leftMs = Math.max(0, wait.timeoutMs - (performance.now() - startedMs))
  const { dots } = parseVersion(version)
  try {
    return { durable, reached: await fleet.reached(space, dots, wait.for, leftMs) }
  } catch (error) {
    if (!(error instanceof SkeinError && error.code === 'closed')) throw error
    // The node is closing, but the write has been applied. Respond normally, because an error would make the client
    // retry the write.
    return { durable, reached: { met: false, ...fleet.visibility(space, dots) } }
  }
}

interface Race {
  readonly timeoutMs: number
  readonly startedMs: number
  readonly isInTime: Promise<boolean>
}

/**
 * For each durability promise, the latest race between that promise and a timeout. All writes of one commit batch wait
 * for the same promise, so waits that start within `timerSharingMs` of each other can share one timer.
 */
const races = new WeakMap<Promise<void>, Race>()
const timerSharingMs = 10

export function resolvesWithin(promise: Promise<void>, timeoutMs: number): Promise<boolean> {
  const startedMs = performance.now()
  const race = races.get(promise)
  if (race?.timeoutMs === timeoutMs && startedMs - race.startedMs < timerSharingMs) return race.isInTime
  const isInTime = raceTimeout(promise, timeoutMs)
  races.set(promise, { timeoutMs, startedMs, isInTime })
  return isInTime
}

function raceTimeout(promise: Promise<void>, timeoutMs: number): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, timeoutMs, false)
    promise.then(
      () => {
        clearTimeout(timer)
        resolve(true)
      },
      (error: Error) => {
        clearTimeout(timer)
        reject(error)
      },
    )
  })
}
