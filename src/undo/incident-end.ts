/**
 * Where an incident ends. The agents' later writes count as those of any other agent, since a fixed release may have
 * returned under the same names.
 *
 * | A write of the agents | Undone |
 * | --- | --- |
 * | is stamped before an undo that its host had already seen, so the clocks disagree | no |
 * | precedes `until`, whenever it arrives | yes |
 * | is *late*: its host was absent during an undo, and had not heard of one | if it precedes `lateUntil` |
 * | is any other | no |
 *
 * A late write may come from the rogue, whose token still worked there, or from a fixed release. Only a person can tell.
 */
import type { Delta } from '../crdt/delta.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import { covers, type OriginId, type ReadonlyVector } from '../crdt/version-vector.ts'
import { parseUndoAgent, parseUndoReason, type AgentWrite, type Period } from './undo-agent.ts'

/** The first write of an undo at one origin. */
interface UndoStart extends Pick<Delta, 'origin' | 'seq'> {
  readonly hasAbsentHosts: boolean
  readonly seen: ReadonlyVector
  /** With clocks that agree, no write that follows it has an earlier time. */
  readonly atMs: number
  /** By origin, the number of the first delta that follows it. */
  readonly followers: Map<OriginId, number>
}

export class IncidentEnd {
  readonly #period: Period
  readonly #isOfIncident: (undoName: string) => boolean
  readonly #starts = new Map<string, UndoStart>()
  /** What each origin has seen. It may lack deltas from before the incident. */
  readonly #vectors = new Map<OriginId, Map<OriginId, number>>()
  /** By agent, the time of its last write that precedes `until`. */
  readonly #lastWrites = new Map<string, number>()
  #position = -Infinity

  /** `isOfIncident` reports whether `undo:NAME` is an undo of any of the incident's agents. */
  constructor(period: Period, isOfIncident: (undoName: string) => boolean) {
    this.#period = period
    this.#isOfIncident = isOfIncident
  }

  /** Takes the deltas in the order of the log, and ignores those that it has had. */
  observe(delta: Delta, position: number): void {
    if (position <= this.#position) return
    this.#position = position
    const { origin, seq, agent, context } = delta
    const vector = this.#vectors.getOrInsertComputed(origin, () => new Map())
    for (const dot of [...context, delta]) vector.set(dot.origin, dot.seq)
    const atMs = timeToMs(delta.time)
    const { name, depth } = parseUndoAgent(agent)
    const recorded = depth === 1 && this.#isOfIncident(name) ? parseUndoReason(delta.reason) : undefined
    if (recorded !== undefined) {
      const { hasAbsentHosts, coveredMs = 0 } = recorded
      this.#starts.getOrInsertComputed(JSON.stringify([name, origin, hasAbsentHosts]), () => {
        const seen = new Map(vector)
        return { origin, seq, hasAbsentHosts, seen, atMs: Math.max(atMs, coveredMs), followers: new Map() }
      })
    }
    for (const start of this.#starts.values()) if (covers(vector, start)) start.followers.getOrInsert(origin, seq)
    if (atMs < this.#period.untilMs && this.includes(delta))
      this.#lastWrites.set(agent, Math.max(atMs, this.#lastWrites.get(agent) ?? 0))
  }

  /** Reports whether a write precedes the end. */
  includes(write: AgentWrite): boolean {
    const { untilMs, lateUntilMs = 0 } = this.#period
    if (untilMs === Infinity) return true
    const atMs = timeToMs(write.time)
    return atMs < untilMs ? !this.#isMisdated(write) : atMs < lateUntilMs && this.isLate(write)
  }

  /** Returns the earliest `until` that includes the same writes of these agents. */
  earliestUntil(agents: readonly string[]): number {
    return agents.reduce((ms, agent) => Math.max(ms, (this.#lastWrites.get(agent) ?? 0) + 1), this.#period.sinceMs)
  }

  followsUndo(write: AgentWrite): boolean {
    return [...this.#starts.values()].some((start) => follows(write, start))
  }

  #isMisdated(write: AgentWrite): boolean {
    return [...this.#starts.values()].some((start) => follows(write, start) && timeToMs(write.time) < start.atMs)
  }

  isLate(write: AgentWrite): boolean {
    const wasMissed = [...this.#starts.values()].some(
      ({ hasAbsentHosts, seen }) => hasAbsentHosts && !covers(seen, write),
    )
    return wasMissed && !this.followsUndo(write)
  }
}

function follows({ origin, seq }: AgentWrite, { followers }: UndoStart): boolean {
  return seq >= (followers.get(origin) ?? Infinity)
}
