/** Shared by the tests of the client. */
import { SkeinError } from '../../../src/base/errors.ts'
import type { WatchEvent } from '../../../src/node/watch/watch.ts'

/** The code of the error that a promise rejects with. */
export async function errorCode(promise: Promise<unknown>): Promise<string> {
  try {
    await promise
    return 'it did not fail'
  } catch (error) {
    if (error instanceof SkeinError) return error.code
    throw error
  }
}

export async function events(watch: AsyncIterable<WatchEvent>, count: number): Promise<WatchEvent[]> {
  const all: WatchEvent[] = []
  for await (const event of watch) if (all.push(event) >= count) break
  return all
}
