/** Verifies that a storage backend enforces conditional writes. Some S3 servers ignore the conditions. */
import { randomUUID } from 'node:crypto'
import { number, object, string, type ValueOf } from '../../base/schema.ts'
import type { Arbiter } from './arbiter.ts'

/**
 * A write from an earlier check may still have been in flight and changed the version, so a rejected valid write is
 * retried.
 */
const maxAttempts = 3
const rejectsValidWrite = 'it refuses a write that names the present version'

/**
 * Returns a description of the backend's fault, or undefined if it passes. Throws if there is no response. Makes five
 * sequential requests on the object at `key`, which is reserved for this check.
 */
export async function findArbiterFault(arbiter: Arbiter, key: string): Promise<string | undefined> {
  let fault: string | undefined
  for (let at = 0; at < maxAttempts && (at === 0 || fault === rejectsValidWrite); at++)
    fault = await probeOnce(arbiter, key)
  return fault
}

async function probeOnce(arbiter: Arbiter, key: string): Promise<string | undefined> {
  const before = await arbiter.read(key)
  const first = await arbiter.write(key, randomUUID(), before?.version)
  if (first === undefined) return rejectsValidWrite
  if ((await arbiter.write(key, randomUUID())) !== undefined) return 'it overwrites an object that may only be created'
  const second = await arbiter.write(key, randomUUID(), first)
  if (second === undefined) return rejectsValidWrite
  const stale = await arbiter.write(key, randomUUID(), first)
  return stale === undefined ? undefined : 'it replaces an object whose version has changed'
}

export const examined = {
  medianMs: { ...number, description: 'Of single writes.' },
  slowestMs: number,
  'fault?': { ...string, description: 'Why the storage cannot be an arbiter.' },
}
const examination = object(examined)
export type Examination = ValueOf<typeof examination>

const rounds = 3
const writers = 4
const measuredWrites = 20
/** Time limit, so that slow storage gets fewer writes. */
const timeLimitMs = 20_000

/** Runs `findArbiterFault`, then races several writers on one object and measures the latency of single writes. */
export async function examine(arbiter: Arbiter, key: string): Promise<Examination> {
  const fault = await findArbiterFault(arbiter, key)
  if (fault !== undefined) return { fault, medianMs: 0, slowestMs: 0 }
  const untilMs = performance.now() + timeLimitMs
  let multiWinnerRounds = 0
  for (let round = 0; round === 0 || (round < rounds && performance.now() < untilMs); round++) {
    const version = (await arbiter.read(key))?.version
    const writes = Array.from({ length: writers }, () => arbiter.write(key, randomUUID(), version))
    const outcomes = await Promise.allSettled(writes)
    if (outcomes.filter((outcome) => outcome.status === 'fulfilled' && outcome.value !== undefined).length > 1)
      multiWinnerRounds++
  }
  const tookMs: number[] = []
  let version = (await arbiter.read(key))?.version
  for (let at = 0; at === 0 || (at < measuredWrites && performance.now() < untilMs); at++) {
    const startedMs = performance.now()
    version = await arbiter.write(key, randomUUID(), version)
    tookMs.push(performance.now() - startedMs)
  }
  tookMs.sort((a, b) => a - b)
  return {
    ...(multiWinnerRounds > 0 && {
      fault: `several writers won at the same time, in ${multiWinnerRounds} of ${rounds} rounds`,
    }),
    medianMs: tookMs[tookMs.length >> 1] ?? 0,
    slowestMs: tookMs.at(-1) ?? 0,
  }
}
