/**
 * Limits the bytes that an agent adds to this node's log, so that one writer cannot push out the history of all others.
 * An agent may write its hourly allowance at once, and regains it evenly over an hour.
 */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'

const hourMs = 3_600_000

interface Allowance {
  bytesPerHour: number
  usedBytes: number
  /** When `usedBytes` was last updated. */
  atMs: number
}

export class Allowances {
  /** Oldest first. */
  readonly #byAgent = new Map<string, Allowance>()

  /** Sets or removes an agent's allowance. A change of the amount keeps what the agent has used. */
  set(agent: string, bytesPerHour: number | undefined): void {
    const allowance = this.#byAgent.get(agent)
    if (bytesPerHour === undefined) this.#byAgent.delete(agent)
    else if (allowance !== undefined) allowance.bytesPerHour = bytesPerHour
    else {
      const [oldest] = this.#byAgent.size >= limits.agentTokens ? this.#byAgent.keys() : []
      if (oldest !== undefined) this.#byAgent.delete(oldest)
      this.#byAgent.set(agent, { bytesPerHour, usedBytes: 0, atMs: 0 })
    }
  }

  /** Counts a write, or throws if nothing is left. The last write may overdraw the allowance, so none is too large for it. */
  spend(agent: string, sizeBytes: number, nowMs: number): void {
    const allowance = this.#byAgent.get(agent)
    if (allowance === undefined) return
    const { bytesPerHour, usedBytes, atMs } = allowance
    allowance.usedBytes = Math.max(0, usedBytes - (Math.max(0, nowMs - atMs) * bytesPerHour) / hourMs)
    allowance.atMs = nowMs
    if (allowance.usedBytes >= bytesPerHour) {
      const retryAfterMs = 1 + Math.ceil(((allowance.usedBytes - bytesPerHour) * hourMs) / bytesPerHour)
      const message = `${agent} has used its allowance of ${bytesPerHour} bytes per hour`
      throw new SkeinError('allowance_exceeded', message, { agent, limit: bytesPerHour, retryAfterMs })
    }
    allowance.usedBytes += sizeBytes
  }
}
