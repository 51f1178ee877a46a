/**
 * Decides when a suspect member is declared dead, unless it refutes the suspicion first (Lifeguard; Dadgar, Phillips,
 * Currey, 2017).
 *
 * The timeout starts long, because a single member that reports the suspicion may itself be faulty. It shrinks as
 * further members (`reporters`) confirm the suspicion independently.
 *
 * Two rules go beyond the paper. A node that only heard of the suspicion waits longer than one whose own probe failed.
 * Also, every node pings the suspect once more before the deadline.
 */
import type { NodeId } from '../wire/frame-types.ts'
import type { MembershipTiming } from './swim-timing.ts'

/**
 * Maximum number of members that are remembered as having reported one suspicion. That is twice the number that reduces
 * the suspicion timeout to its minimum.
 */
const maxReporters = 8
/**
 * If this node only heard of a suspicion from other members, it waits this many extra protocol periods before declaring
 * the suspect dead. During that time it pings the suspect itself.
 */
const indirectExtraPeriods = 2

export class Suspicion {
  readonly reporters: NodeId[] = []
  /** Whether this node's own probe of the suspect failed, as opposed to only hearing of the suspicion from others. */
  #isOwn = false
  #startedMs: number
  #isDeathConfirmed = false
  #hasPingedLast = false
  #deadlineMs = Infinity

  constructor(nowMs: number) {
    this.#startedMs = nowMs
  }

  /** Reports whether the suspicion has lasted long enough to accept a death reported by another member. */
  isOldEnoughForDeath(nowMs: number, { deathPeriods, periodMs }: MembershipTiming): boolean {
    return nowMs - this.#startedMs >= deathPeriods * periodMs
  }

  /** Adds a reporter. Returns false if it is already recorded or the list is full. */
  confirm(by: NodeId, isOwn: boolean): boolean {
    if (this.reporters.includes(by) || this.reporters.length >= maxReporters) return false
    this.reporters.push(by)
    this.#isOwn ||= isOwn
    return true
  }

  /** Another member has declared the suspect dead. */
  confirmDeath(): void {
    this.#isDeathConfirmed = true
  }

  /**
   * Recomputes the deadline. The timeout falls from maximum to minimum with the logarithm of the number of reporters.
   */
  updateDeadline(fleetSize: number, timing: MembershipTiming): void {
    // Once the final ping has been sent, do not move the deadline, so that the suspect has the full time to acknowledge
    // that ping.
    if (this.#hasPingedLast) return
    const { periodMs, suspicionPeriods, suspicionStretch, confirmations, deathPeriods } = timing
    const minMs = suspicionPeriods * periodMs * Math.max(1, Math.log10(fleetSize) / 2)
    const maxMs = minMs * suspicionStretch
    const expected = Math.min(confirmations, fleetSize - 2)
    const share = expected <= 0 ? 1 : Math.min(1, Math.log(this.reporters.length) / Math.log(expected + 1))
    const extraMs = this.#isOwn ? 0 : indirectExtraPeriods * periodMs
    const timeout = maxMs - (maxMs - minMs) * share + extraMs
    this.#deadlineMs = this.#startedMs + Math.min(timeout, this.#isDeathConfirmed ? deathPeriods * periodMs : Infinity)
  }

  /**
   * Reports whether to ping the suspect: in every period if this node's own probe failed, otherwise only near the
   * deadline.
   */
  wantsPing(nowMs: number, { periodMs }: MembershipTiming): boolean {
    return this.#isOwn || nowMs > this.#deadlineMs - indirectExtraPeriods * periodMs
  }

  /** Returns the time at which the caller must call `next`. */
  dueMs({ ackMs }: MembershipTiming): number {
    return this.#hasPingedLast ? this.#deadlineMs : this.#deadlineMs - ackMs
  }

  /**
   * Advances the suspicion when `dueMs` is reached. The first call returns `ping`: the suspect gets one final ping, in
   * case it has refuted the suspicion and this node missed that. The second call returns `declare-dead`.
   */
  next(nowMs: number, { ackMs }: MembershipTiming): 'ping' | 'declare-dead' {
    if (this.#hasPingedLast) return 'declare-dead'
    this.#hasPingedLast = true
    this.#deadlineMs = Math.max(this.#deadlineMs, nowMs + ackMs)
    return 'ping'
  }

  /** Extends the deadline by the time for which this node itself was stalled. */
  postpone(byMs: number): void {
    this.#startedMs += byMs
    this.#deadlineMs += byMs
  }
}
