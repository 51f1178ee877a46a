/**
 * Holds back deltas that this node wrote until its store has them. If they were sent earlier and the process died,
 * peers would have a write that the node's next epoch does not know, and that epoch's writes and deletions would be
 * concurrent with it.
 *
 * A write with `disk` durability is stored by a synced batch, so this also covers power failures. Claims and budgets
 * always wait for the disk, because other nodes act on them.
 */
import { leavesFromDisk } from '../../crdt/types/all-types.ts'
import type { AppliedDelta } from '../../replica/replica.ts'

interface UnpersistedDelta {
  readonly event: AppliedDelta
  readonly needsDisk: boolean
}

export class UnpersistedDeltas {
  readonly #pending: UnpersistedDelta[] = []
  #needDisk = 0

  get awaitsDisk(): boolean {
    return this.#needDisk > 0
  }

  add(event: AppliedDelta): void {
    const needsDisk = leavesFromDisk(event.delta.writes)
    this.#pending.push({ event, needsDisk })
    if (needsDisk) this.#needDisk++
    holdBack(event)
  }

  /** Returns the deltas that may now be sent, in order. Call it when more deltas have been stored or synced. */
  release(): readonly AppliedDelta[] {
    const released: AppliedDelta[] = []
    let at = 0
    for (; at < this.#pending.length; at++) {
      const { event, needsDisk } = this.#pending[at] as UnpersistedDelta
      const { space, delta } = event
      const log = space.logs.get(delta.origin)
      // The space was deleted, or the origin was rolled back past this delta, so it is never sent.
      const isDropped = space.deleted || (log?.seq ?? 0) < delta.seq
      if (!isDropped && ((needsDisk ? log?.durableSeq : log?.storedSeq) ?? 0) < delta.seq) break
      if (needsDisk) this.#needDisk--
      space.history.keptFrom.clear()
      if (!isDropped) released.push(event)
    }
    this.#pending.splice(0, at)
    for (const { event } of this.#pending) holdBack(event)
    return released
  }
}

/** Marks a delta as held back. Deltas arrive in order, so only the first of each origin needs recording. */
function holdBack({ space: { history }, delta: { origin, seq } }: AppliedDelta): void {
  const { keptFrom } = history
  if (!keptFrom.has(origin)) keptFrom.set(origin, seq)
}
