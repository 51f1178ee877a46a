/** Applies a committed snapshot to its space, one bounded step per batch, over the keys that a scan yields. */
import type { SnapshotMerge } from '../replica/adoption.ts'
import type { Space } from '../replica/space.ts'
import type { StoredStates } from './stored-states.ts'
import type { SyncContext } from './output.ts'
import type { Scans } from './scan.ts'

export class SnapshotApplier {
  readonly space: Space
  done: boolean = false
  readonly #shared: SyncContext
  readonly #scans: Scans
  readonly #merge: SnapshotMerge
  #scan = 0
  #isPageRequested = false

  constructor(shared: SyncContext, scans: Scans, space: Space, adoption: SnapshotMerge) {
    this.#shared = shared
    this.#scans = scans
    this.space = space
    this.#merge = adoption
  }

  start(storedStates: StoredStates): void {
    storedStates.next(this.space, () => {
      this.#scan = this.#scans.start(this.space, {
        // Two concurrent requests would get the same page and miss the next one.
        isPaced: true,
        entry: ({ key }) => this.#merge.feed([key], false),
        page: (done) => {
          this.#isPageRequested = false
          this.#merge.feed([], done)
          this.step()
        },
        failed: (what) => {
          const event = { kind: 'integrity', space: this.space, peer: undefined, what, keys: [] } as const
          this.#shared.outputs.push({ kind: 'event', event })
        },
      })
      this.step()
    })
  }

  /**
   * Applies the next entries once the previous ones are stored, so that memory use is bounded by the step size rather
   * than the snapshot size.
   */
  step(): void {
    const { replica, bounds } = this.#shared
    const { space } = this
    if (space.deleted) {
      this.#scans.end(this.#scan)
      this.done = true
    }
    if (this.done || this.#scan === 0 || !replica.isStored(space)) return
    if (this.#merge.wantsKeys) {
      if (!this.#isPageRequested) this.#scans.more(this.#scan)
      this.#isPageRequested = true
      return
    }
    const isComplete = this.#merge.fold(bounds.foldEntries)
    replica.read(space)
    if (!isComplete) {
      if (replica.isStored(space)) this.step()
      return
    }
    this.done = true
    if (this.#merge.isShort) {
      const what = 'the adopted snapshot does not add up to the root that was announced'
      this.#shared.outputs.push({ kind: 'event', event: { kind: 'integrity', space, peer: undefined, what, keys: [] } })
    }
    space.finishAdoption()
  }
}
