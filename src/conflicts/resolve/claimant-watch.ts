/**
 * Watches the nodes that have claimed the jobs of conflicts. A poll costs one test for each such node and space, however
 * many conflicts wait for it.
 */
import { graceMs } from '../../base/rendezvous.ts'
import type { Space } from '../../replica/space.ts'

export class ClaimantWatch<Subject extends { readonly space: Space }> {
  readonly #livePeers: (space: Space) => readonly string[]
  /** The waiting conflicts, by their space and claimant. */
  readonly #waiting = new Map<Space, Map<string, Set<Subject>>>()
  #pollAtMs = Infinity

  constructor(livePeers: (space: Space) => readonly string[]) {
    this.#livePeers = livePeers
  }

  get wakeAt(): number {
    return this.#waiting.size === 0 ? Infinity : this.#pollAtMs
  }

  watch(subject: Subject, node: string, nowMs: number): void {
    if (this.#waiting.size === 0) this.#pollAtMs = nowMs + graceMs
    const claimants = this.#waiting.getOrInsertComputed(subject.space, () => new Map())
    claimants.getOrInsertComputed(node, () => new Set()).add(subject)
  }

  forget(subject: Subject): void {
    const claimants = this.#waiting.get(subject.space)
    if (claimants === undefined) return
    for (const [node, subjects] of claimants) {
      subjects.delete(subject)
      if (subjects.size === 0) claimants.delete(node)
    }
    if (claimants.size === 0) this.#waiting.delete(subject.space)
  }

  /** Yields the conflicts whose claimant is gone, if a poll is due. They are watched until they are forgotten. */
  *orphans(nowMs: number): Generator<Subject> {
    if (nowMs < this.wakeAt) return
    this.#pollAtMs = nowMs + graceMs
    for (const [space, claimants] of this.#waiting) {
      const live = this.#livePeers(space)
      for (const [node, subjects] of claimants) if (!live.includes(node)) yield* subjects
    }
  }
}
