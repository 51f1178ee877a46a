/**
 * One suspicion: the members that reported it (`accusers`), and the suspect's deadline to refute it (Lifeguard; Dadgar,
 * Phillips, Currey, 2017).
 *
 * The timeout starts long, because a single reporter may itself be faulty, and shrinks with each independent
 * confirmation. Two rules go beyond the paper: a node that suspects only indirectly waits longer than the reporters,
 * and every node pings the suspect once more before the deadline.
 */
import type { NodeId } from '../wire/frame.ts'
import type { MembershipTiming } from './timing.ts'

/** Maximum reporters remembered. Untuned: twice as many as the minimum timeout requires. */
const maxReporters = 8
/** Extra periods for a node that suspects only indirectly, during which it pings the suspect. Untuned. */
const indirectExtraPeriods = 2

export class Suspicion {
  readonly accusers: NodeId[] = []
  /** Whether this node's own probe failed. */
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
  accuse(by: NodeId, isOwn: boolean): boolean {
    if (this.accusers.includes(by) || this.accusers.length >= maxReporters) return false
    this.accusers.push(by)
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
    // The last ping has its own deadline.
    if (this.#hasPingedLast) return
    const { periodMs, suspicionPeriods, suspicionStretch, confirmations, deathPeriods } = timing
    const minMs = suspicionPeriods * periodMs * Math.max(1, Math.log10(fleetSize) / 2)
    const maxMs = minMs * suspicionStretch
    const expected = Math.min(confirmations, fleetSize - 2)
    const share = expected <= 0 ? 1 : Math.min(1, Math.log(this.accusers.length) / Math.log(expected + 1))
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

  /** When `next` is due. */
  dueMs({ ackMs }: MembershipTiming): number {
    return this.#hasPingedLast ? this.#deadlineMs : this.#deadlineMs - ackMs
  }

  /**
   * Returns the step that is due: first a final ping, in case this node missed a refutation, then the declaration of
   * death.
   */
  next(nowMs: number, { ackMs }: MembershipTiming): 'ping' | 'declare-dead' {
    if (this.#hasPingedLast) return 'declare-dead'
    this.#hasPingedLast = true
    this.#deadlineMs = Math.max(this.#deadlineMs, nowMs + ackMs)
    return 'ping'
  }

  /** Time in which this node stalled does not count. */
  postpone(byMs: number): void {
    this.#startedMs += byMs
    this.#deadlineMs += byMs
  }
}
