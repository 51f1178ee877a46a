/** A node-hosted arbiter: it is stored on one node's disk, and the other nodes call it over fleet links. */
import type { Stored } from '../../tasks/fleet-arbiter.ts'
import { randomUUID } from 'node:crypto'
import type { Arbiter } from './arbiter.ts'

export interface ArbiterRows {
  get(key: string): Stored | undefined
  /** Resolves when the row would survive a power failure. */
  put(key: string, stored: Stored): Promise<void>
}

export function nodeHostedArbiter(rows: ArbiterRows): Arbiter {
  /**
   * The latest operation on each object. Operations are serialized so that none observes a value that is not yet
   * durable, which a crash would roll back.
   */
  const last = new Map<string, Promise<unknown>>()

  async function serialized<T>(key: string, run: () => Promise<T> | T): Promise<T> {
    const before = last.get(key)
    const result = (async () => {
      await before?.catch(() => undefined)
      return run()
    })()
    last.set(key, result)
    try {
      return await result
    } finally {
      if (last.get(key) === result) last.delete(key)
    }
  }

  return {
    read: (key) => serialized(key, () => rows.get(key)),
    write: (key, value, version) =>
      serialized(key, async () => {
        if (rows.get(key)?.version !== version) return undefined
        const next = randomUUID()
        await rows.put(key, { value, version: next })
        return next
      }),
  }
}
