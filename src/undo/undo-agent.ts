/**
 * The name and the reason under which an undo writes. A later undo of any of its agents counts those writes as their
 * own, so that it finds nothing left to do, or finishes the work.
 */
import { undoAgentPrefix } from '../base/reserved-keys.ts'
import type { Sibling } from '../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'

/** The `damage` is what must go. A `repair` is an earlier undo of it, and an undo of that repair is damage again. */
export type Role = 'damage' | 'repair' | 'other'

export type AgentWrite = Pick<Sibling, 'time' | 'agent'>

/**
 * The duration of an incident. The agents' writes from its end on count as those of any other agent, since a fixed release
 * may have returned under the same names.
 */
export interface Period {
  readonly sinceMs: number
  /** Infinity if it has no end, like the reversal of an undo. */
  readonly untilMs: number
}

export function undoAgentOf(by: string): string {
  return undoAgentPrefix + by
}

/** Splits a name such as `undo:undo:NAME` into NAME and the number of prefixes, which is even for a reversal. */
export function parseUndoAgent(agent: string): { readonly name: string; readonly depth: number } {
  let depth = 0
  while (agent.startsWith(undoAgentPrefix, depth * undoAgentPrefix.length)) depth++
  return { name: agent.slice(depth * undoAgentPrefix.length), depth }
}

/** The agents that one undo treats as a single writer. */
export class UndoneAgents {
  /** The name of the only agent, or of the group. The undo writes as `undo:NAME`. */
  readonly name: string
  readonly agents: readonly string[]
  /** The only agent is an earlier undo. */
  readonly isReversal: boolean
  /** The end of the incident. */
  readonly untilMs: number
  readonly #members: ReadonlySet<string>
  readonly #agentsOf: (name: string) => readonly string[]
  readonly #overlaps = new Map<string, boolean>()

  /** `agentsOf` returns the agents of an earlier undo, given its `name`. */
  constructor(name: string, agents: readonly string[], agentsOf: (name: string) => readonly string[], untilMs: number) {
    this.untilMs = untilMs
    this.name = name
    this.agents = agents
    this.isReversal = name.startsWith(undoAgentPrefix)
    this.#members = new Set(agents)
    this.#agentsOf = agentsOf
  }

  has(agent: string): boolean {
    return this.#members.has(agent)
  }

  /** Reports whether `undo:NAME` is an undo of any of these agents. */
  overlaps(name: string): boolean {
    if (name === this.name) return true
    if (this.isReversal || name.startsWith(undoAgentPrefix)) return false
    return this.#overlaps.getOrInsertComputed(name, () => this.#agentsOf(name).some((agent) => this.has(agent)))
  }
}

/** Returns the role of a write in an undo of `by`. */
export function roleOf(write: AgentWrite, by: UndoneAgents): Role {
  return by.has(write.agent) && timeToMs(write.time) >= by.untilMs ? 'other' : roleOfName(write.agent, by)
}

export function roleOfName(agent: string, by: UndoneAgents): Role {
  if (by.has(agent)) return 'damage'
  let role: Role = 'damage'
  for (let name = agent; name.startsWith(undoAgentPrefix);) {
    name = name.slice(undoAgentPrefix.length)
    role = role === 'damage' ? 'repair' : 'damage'
    if (by.overlaps(name)) return role
  }
  return 'other'
}

/** Reports whether this is the name of an undo of any of the agents, and not that of a reversal of one. */
export function isUndoOf(agent: string, by: UndoneAgents): boolean {
  return agent.startsWith(undoAgentPrefix) && by.overlaps(agent.slice(undoAgentPrefix.length))
}

/** So many characters of an operator's reason always fit beside the times and the name. */
const maxQuotedLength = 250

export function undoReason({ sinceMs, untilMs }: Period, operator: string, reason: string | undefined): string {
  const end = untilMs === Infinity ? '' : `, until ${untilMs}`
  const quoted = reason === undefined ? '' : `: ${reason.slice(0, maxQuotedLength).toWellFormed()}`
  return `since ${sinceMs}${end}, by ${operator}${quoted}`
}

/** Returns the period whose writes an undo reversed, or undefined if the write is none of an undo of `by`. */
export function periodOfUndo(
  { agent, reason }: { readonly agent: string; readonly reason: string | undefined },
  by: UndoneAgents,
): Period | undefined {
  return by.has(agent) || roleOfName(agent, by) === 'other' ? undefined : parseUndoReason(reason)
}

export function parseUndoReason(reason: string = ''): Period | undefined {
  // Skein 0.11 could give absent hosts a later end. No undo may end before that one either.
  const match = /^since (\d{1,15}),(?:(?: late)? until (\d{1,16}),)*/.exec(reason)
  return match === null ? undefined : { sinceMs: Number(match[1]), untilMs: Number(match[2] ?? Infinity) }
}

/** A write of an earlier undo of the agent, or of the *reversal* of one. */
export interface UndoWrite {
  readonly agent: string
  readonly time: number
  readonly sinceMs: number
  readonly untilMs: number
}

/** Reports whether a write at this time lies in the period of one of these undos. */
export function isInUndonePeriod(atMs: number, by: UndoneAgents, undos: readonly UndoWrite[]): boolean {
  return undos.some(
    ({ agent, time, sinceMs, untilMs }) =>
      isUndoOf(agent, by) && atMs >= sinceMs && atMs < untilMs && atMs <= timeToMs(time),
  )
}

/**
 * Returns from when an entry must be undone. That is no later than the start of an earlier undo, whose repair would
 * otherwise be reversed. An undo that was reversed counts as never made, so both are included or neither.
 */
export function startOfEntry(
  { by, sinceMs }: { readonly by: UndoneAgents; readonly sinceMs: number },
  undos: readonly UndoWrite[],
): number {
  let startMs = sinceMs
  const isIncluded = ({ time }: UndoWrite): boolean => timeToMs(time) >= startMs
  const standing: UndoWrite[] = []
  for (const undo of undos.toSorted((a, b) => b.time - a.time)) {
    const atMs = timeToMs(undo.time)
    const reversal = standing.find((later) => later.agent === undoAgentOf(undo.agent) && later.sinceMs <= atMs)
    if (reversal === undefined) {
      standing.push(undo)
      if (isUndoOf(undo.agent, by) && isIncluded(undo)) startMs = Math.min(startMs, undo.sinceMs)
    } else if (isIncluded(reversal)) startMs = Math.min(startMs, atMs)
  }
  return startMs
}
