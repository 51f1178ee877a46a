/**
 * Delays sending the deltas that this node wrote until they are committed. Otherwise, after a crash, peers could have a
 * write that the restarted node has lost. The node's later writes and deletions would then be concurrent with that
 * write instead of superseding it.
 *
 * A committed delta may still be lost in a power failure, unless the commit was synced. That of a write with `disk`
 * durability always is. Writes to claims and budgets always wait for a sync, because other nodes act on them.
 */
import { sendsAfterDurable } from '../../crdt/types/all-types.ts'
import type { RedoBuffer } from '../../replica/rows/redo-buffer.ts'
import type { AppliedDelta } from '../../replica/replica.ts'

interface UnpersistedDelta {
  readonly event: AppliedDelta
  /** Its number among the replica's changes. */
  readonly change: number
  readonly needsDisk: boolean
}

export class UnpersistedDeltas {
  readonly #pending: UnpersistedDelta[] = []
  readonly #redo: RedoBuffer
  #needDisk = 0

  constructor(redo: RedoBuffer) {
    this.#redo = redo
  }

  get awaitsDisk(): boolean {
    return this.#needDisk > 0
  }

  add(event: AppliedDelta): void {
    const needsDisk = sendsAfterDurable(event.delta.writes)
    this.#pending.push({ event, change: this.#redo.lastOwn, needsDisk })
    if (needsDisk) this.#needDisk++
    holdBack(event)
  }

  /** Returns the deltas that may now be sent, in order. Call it when more deltas have been committed. */
  release(): readonly AppliedDelta[] {
    const released: AppliedDelta[] = []
    let at = 0
    for (; at < this.#pending.length; at++) {
      const { event, change, needsDisk } = this.#pending[at] as UnpersistedDelta
      const { space, delta } = event
      const log = space.logs.get(delta.origin)
      // Drop the delta without sending it if its space was deleted, or if its origin's log was rolled back to before
      // it.
      const isDropped = space.deleted || (log?.seq ?? 0) < delta.seq
      if (!isDropped && (needsDisk ? this.#redo.synced : this.#redo.committed) < change) break
      if (needsDisk) this.#needDisk--
      space.history.unpersistedFrom.clear()
      if (!isDropped) released.push(event)
    }
    this.#pending.splice(0, at)
    for (const { event } of this.#pending) holdBack(event)
    return released
  }
}

/**
 * Marks a delta as not yet sendable. Only the first such delta of each origin is recorded, because all later deltas of
 * the origin must wait too.
 */
function holdBack({ space: { history }, delta: { origin, seq } }: AppliedDelta): void {
  const { unpersistedFrom } = history
  if (!unpersistedFrom.has(origin)) unpersistedFrom.set(origin, seq)
}
