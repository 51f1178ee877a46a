/**
 * The wait of a node that has just started for the writes to a space that it missed. Going on without them would repeat
 * all the work that was finished meanwhile. The wait lasts while anti-entropy advances, in any space, because this one
 * may be queued behind others. Live writes do not prolong it, so a grant that names a lost write cannot block the node.
 */
import { covers, type Dot, type ReadonlyVector } from '../crdt/version-vector.ts'
import { maxTransferGapMs } from './timing.ts'

export class MissedWrites {
  /** When the transfer last advanced, or was first expected. */
  #progressMs: number | undefined
  /** When the first turn began with all the writes that a peer knew it to need. */
  #firstTurnMs: number | undefined
  readonly #catchUpSteps: () => number
  #steps: number
  /** Undefined unless the node is waiting. Empty if no peer has said what is missing. */
  #awaited: readonly Dot[] | undefined

  constructor(catchUpSteps: () => number) {
    this.#catchUpSteps = catchUpSteps
    this.#steps = catchUpSteps()
  }

  get areAwaited(): boolean {
    return this.#awaited !== undefined
  }

  /** One turn does not show that the node has caught up, because the missed writes may concern other entries. */
  isCaughtUp(nowMs: number): boolean {
    return nowMs - (this.#firstTurnMs ?? Infinity) >= maxTransferGapMs && !this.#areArriving(nowMs)
  }

  hadTurn(nowMs: number): void {
    this.#firstTurnMs ??= nowMs
  }

  /** Allows time for a transfer to begin, but only once, and only before the first turn. */
  expect(sinceMs: number): void {
    if (this.#firstTurnMs === undefined) this.#progressMs ??= sinceMs
  }

  /** Begins to wait, unless nothing is arriving. Returns whether it has. */
  wait(missing: readonly Dot[], nowMs: number): boolean {
    if (this.#areArriving(nowMs)) this.#awaited = missing
    return this.areAwaited
  }

  /** Ends the wait once the writes have arrived, or have stopped arriving. Returns whether it has advanced. */
  step(vector: ReadonlyVector, nowMs: number): boolean {
    const steps = this.#catchUpSteps()
    const hasAdvanced = steps !== this.#steps
    if (hasAdvanced) this.#progressMs = nowMs
    this.#steps = steps
    if (this.#awaited === undefined) return false
    const haveArrived = this.#awaited.length > 0 && this.#awaited.every((dot) => covers(vector, dot))
    if (haveArrived || !this.#areArriving(nowMs)) this.#awaited = undefined
    return haveArrived || hasAdvanced
  }

  #areArriving(nowMs: number): boolean {
    return nowMs - (this.#progressMs ?? -Infinity) < maxTransferGapMs
  }
}
