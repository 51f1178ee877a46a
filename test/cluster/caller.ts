/** What an activity needs of the agent that does it. */
import type { SkeinClient } from '../../packages/client/index.ts'
import { SkeinError } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/prng.ts'
import type { Result, Work } from './history.ts'

export type Space = ReturnType<SkeinClient['space']>

export interface Caller {
  readonly client: SkeinClient
  /** The name of the space in which it works. */
  readonly space: string
  readonly random: Prng
  readonly nowMs: number
  /** Returns a name that no agent has used before. */
  unique(): string
  /** Pauses briefly. Returns false if the run is over. */
  think(): Promise<boolean>
  /** Makes the call at once, and records it with its answer. Resolves with its result if it succeeded. */
  do(work: Work, call: (space: Space) => PromiseLike<Result | undefined>): Promise<Result | undefined>
}

export type Activity = (caller: Caller) => Promise<unknown>

export async function noResult(write: PromiseLike<unknown>): Promise<undefined> {
  await write
}

/** Resolves with undefined if a read that no check judges fails. */
export async function ifAnswered<T>(read: Promise<T>): Promise<T | undefined> {
  try {
    return await read
  } catch (error) {
    if (error instanceof SkeinError) return undefined
    throw error
  }
}
