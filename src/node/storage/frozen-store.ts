/** Returns a read-only store over the rows of a snapshot. */
import { SkeinError } from '../../base/errors.ts'
import type { Store, StoreSnapshot } from '../../store/store.ts'

export function frozenStore(rows: StoreSnapshot): Store {
  const rejectWrite = (): never => {
    throw new SkeinError('invalid_argument', 'a snapshot cannot be written to')
  }
  let isOpen = true
  const close = (): Promise<void> => {
    if (isOpen) rows[Symbol.dispose]()
    isOpen = false
    return Promise.resolve()
  }
  return {
    supports: { durability: 'memory', reason: 'it is a snapshot', persistent: false },
    opening: { found: 'clean', lastBatch: 0, warnings: [] },
    status: 'open',
    lastBatch: 0,
    get: (key) => rows.get(key),
    range: (range) => rows.range(range),
    // Its owner disposes of the snapshot.
    snapshot: () => ({
      get: (key) => rows.get(key),
      range: (range) => rows.range(range),
      [Symbol.dispose]: () => undefined,
    }),
    batch: rejectWrite,
    write: rejectWrite,
    scrub: rejectWrite,
    compact: rejectWrite,
    close,
    [Symbol.asyncDispose]: close,
  }
}
