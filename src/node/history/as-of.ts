/** Builds the point-in-time node that `SkeinNode.asOf` returns. */
import type { NodeCore } from '../node-core-interface.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Store, StoreSnapshot } from '../../store/store-interface.ts'
import { rewindTo, type MaybeYield } from './rewind.ts'
import type { Journal } from './journal.ts'

interface PointInTimeNode extends Pick<NodeCore, 'replica'> {
  readonly journal: Journal
  readonly omittedEntries: (readonly [space: string, key: string])[]
  readonly omittedSpaces: Map<string, SkeinError>
}

/** Rewinds the spaces and the journal of a node that was loaded from a snapshot to their state at `atMs`. */
export async function rewindNode(
  node: PointInTimeNode,
  liveJournal: Journal,
  atMs: number,
  pause: MaybeYield,
): Promise<void> {
  const { spaces } = node.replica
  for (const space of spaces) {
    try {
      for (const key of await rewindTo(space, atMs, pause)) node.omittedEntries.push([space.name, key])
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'history_pruned') throw error
      node.omittedSpaces.set(space.name, error)
      // The space's log does not reach back to `atMs`, so the space is omitted. Fail only if that is true of every
      // space.
      if (node.omittedSpaces.size === spaces.length) throw error
      node.replica.deleteSpace(space.name, false)
    }
  }
  const { past } = await liveJournal.read(atMs, atMs)
  for (const [name, values] of past) node.journal.set(name, values.at(-1)?.[1] ?? null)
}

/** Returns a read-only store over the rows of a snapshot. */
export function snapshotStore(rows: StoreSnapshot): Store {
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
    // Disposing of this nested snapshot does nothing, because `close` disposes of the underlying `rows`.
    snapshot: () => ({
      get: (key) => rows.get(key),
      range: (range) => rows.range(range),
      [Symbol.dispose]: () => undefined,
    }),
    batch: rejectWrite,
    write: rejectWrite,
    scrub: rejectWrite,
    compact: rejectWrite,
    sizeOf: rejectWrite,
    reclaim: rejectWrite,
    close,
    [Symbol.asyncDispose]: close,
  }
}
