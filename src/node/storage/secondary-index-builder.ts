/** Runs the range scans for the secondary indexes of a space in the background; see `replica/indexes/space-indexes.ts`. */
import { retryWhileBusy } from '../../base/async/timers.ts'
import type { RowScanner } from '../../base/row-interfaces.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'

export interface IndexHost {
  readonly replica: Replica
  readonly store: RowScanner
  /** The keys under a prefix that follow `after`, in order. It waits while a snapshot is being merged. */
  keys(space: Space, prefix: string, after: string): AsyncIterable<string>
  /** Wakes the state machine, and resolves when everything that has changed so far is stored. */
  flush(): Promise<void>
}

/**
 * Entries indexed before waiting for the store. The limit bounds the memory used by index rows that are not yet on
 * disk.
 */
const entriesPerBatch = 1_000

export class IndexBuilder {
  readonly #host: IndexHost
  readonly #running = new Set<Space>()

  constructor(host: IndexHost) {
    this.#host = host
  }

  /**
   * Builds the space's indexes. Does nothing if a run is already active, since that run continues until no work is
   * left.
   */
  async run(space: Space): Promise<void> {
    if (this.#running.has(space)) return
    this.#running.add(space)
    try {
      while (!space.deleted) {
        if (space.indexes.nextScan() !== undefined) await retryWhileBusy(() => this.#scan(space))
        else if (space.indexes.obsolete() === undefined) return
        else await retryWhileBusy(() => removeDroppedIndexes(this.#host, space))
        await this.#host.flush()
      }
    } catch (error) {
      // The node is closing, its store has failed, or the space was deleted. The next start resumes the work.
      if (!(error instanceof SkeinError)) throw error
    } finally {
      this.#running.delete(space)
    }
  }

  async #scan(space: Space): Promise<void> {
    const scan = space.indexes.nextScan()
    if (scan === undefined) return
    let count = 0
    for await (const key of this.#host.keys(space, scan.prefix, scan.after)) {
      this.#host.replica.read(space)
      if (!scan.visit(key)) return
      if (++count % entriesPerBatch === 0) await this.#host.flush()
    }
    scan.finish()
  }
}

/** Removes the rows of all indexes that the space has dropped. Several calls may run at once. */
export async function removeDroppedIndexes(host: Omit<IndexHost, 'keys'>, space: Space): Promise<void> {
  while (!space.deleted) {
    const obsolete = space.indexes.obsolete()
    if (obsolete === undefined) return
    await host.flush()
    for await (const page of host.store.range({ ...obsolete.rows, isLenient: true })) {
      for (const [key] of page) host.replica.remove(key)
      await host.flush()
    }
    obsolete.removed()
  }
}
