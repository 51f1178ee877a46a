/**
 * Merges a snapshot that was received from a peer, and is already stored, into the entries of its space. The merge
 * proceeds in steps of bounded size, one after each batch of rows is stored. A scan of the store supplies the keys of
 * the local entries, unless the comparison before the snapshot has found them.
 */
import { compareUtf8 } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import type { SnapshotMerge } from '../replica/snapshots/snapshot-merge.ts'
import type { Space } from '../replica/space.ts'
import type { StoredStates } from './await-stored-state.ts'
import type { SyncContext } from './outputs-and-limits.ts'
import type { Scans } from './row-scan.ts'

export class SnapshotApplier {
  readonly space: Space
  done: boolean = false
  readonly #context: SyncContext
  readonly #scans: Scans
  readonly #merge: SnapshotMerge
  readonly #storedStates: StoredStates
  #state: 'starting' | 'running' | 'interrupted' = 'starting'
  /** The last key that a scan has supplied. After an interruption, the next scan continues behind it. */
  #lastKey = ''
  #scan = 0
  /** The batch that has the entries of the previous step. */
  #batch = 0
  #isPageRequested = false

  constructor(
    shared: SyncContext,
    scans: Scans,
    storedStates: StoredStates,
    space: Space,
    snapshotMerge: SnapshotMerge,
  ) {
    this.#context = shared
    this.#scans = scans
    this.#storedStates = storedStates
    this.space = space
    this.#merge = snapshotMerge
  }

  start(): void {
    this.#state = 'starting'
    const { ranges, stale } = this.#merge.scope
    if (stale !== undefined) {
      this.#merge.feed(stale.keys(), true)
      this.#state = 'running'
      this.#batch = this.#context.replica.requestBatch()
      return
    }
    this.#storedStates.next(this.space, () => {
      this.#state = 'running'
      this.#scan = this.#scans.start(this.space, {
        // Request pages one at a time. Two concurrent requests would return the same page and skip the next one.
        isPaced: true,
        wants: (leaf) => ranges.has(leaf),
        entry: ({ key }) => this.#feed(key),
        unreadable: (key) => this.#feed(key),
        page: (done, nowMs) => {
          this.#isPageRequested = false
          this.#merge.feed([], done)
          this.step(nowMs)
        },
        interrupted: () => {
          this.#state = 'interrupted'
          this.#isPageRequested = false
        },
        // The store cannot list the rows. The merge can be neither finished nor undone, and no repair can begin before it has ended.
        failed: (reason) => {
          const message = `cannot merge a snapshot into space ${this.space.name}: ${reason}`
          this.#context.replica.fail(new SkeinError('store_corrupt', message, { space: this.space.name }))
        },
      })
      this.#requestPage()
    })
  }

  #feed(key: string): void {
    if (compareUtf8(key, this.#lastKey) <= 0) return
    this.#lastKey = key
    this.#merge.feed([key], false)
  }

  /**
   * Applies the next entries once the previous ones are stored, so that memory use is bounded by the step size rather
   * than the snapshot size. It must not wait until the whole space is stored, which under steady writes it never is.
   */
  step(nowMs: number): void {
    const { replica, limits } = this.#context
    const { space } = this
    if (space.deleted) {
      this.#scans.end(this.#scan)
      this.done = true
    }
    if (this.done || this.#state === 'starting' || replica.storedBatch < this.#batch) return
    if (this.#state === 'interrupted') return this.start()
    if (this.#merge.wantsKeys) return this.#requestPage()
    const isComplete = this.#merge.advance(limits.stepCells)
    // Deltas may have been waiting for an entry that is now merged.
    replica.vectorMoved(space, this.#context.wall(nowMs))
    replica.read(space)
    this.#context.progress.advanced(space)
    if (!isComplete) {
      if (replica.isStored(space)) this.step(nowMs)
      else this.#batch = replica.requestBatch()
      return
    }
    this.done = true
    if (this.#merge.hasRootMismatch) {
      space.damage.suspect()
      const message = 'the merged snapshot does not match the announced Merkle root'
      this.#context.outputs.push({
        kind: 'event',
        event: { kind: 'integrity', space, peer: undefined, message, keys: [] },
      })
    }
    space.finishSnapshotMerge()
  }

  #requestPage(): void {
    if (!this.#isPageRequested) this.#scans.more(this.#scan)
    this.#isPageRequested = true
  }
}
