/** Measures bulk transfers into this node, so that a caller can tell a slow catch-up from one that has stalled. */
import type { Space } from '../replica/space.ts'

/**
 * After this many consecutive snapshots of a space have failed, further attempts no longer count as progress. A
 * transfer that starts over for ever would otherwise never time out. Untuned.
 */
const maxFailedSnapshots = 3

export class CatchUpProgress {
  /** Grows whenever a catch-up advances: by a scan on either side, a chunk of cells or deltas, or a step of a merge. */
  steps = 0
  readonly #failures = new WeakMap<Space, number>()

  advanced(space: Space): void {
    if ((this.#failures.get(space) ?? 0) < maxFailedSnapshots) this.steps++
  }

  /** A snapshot was dropped after a part of it had arrived. */
  failed(space: Space): void {
    this.#failures.set(space, (this.#failures.get(space) ?? 0) + 1)
  }

  /** A snapshot was received completely. */
  committed(space: Space): void {
    this.#failures.delete(space)
  }
}
