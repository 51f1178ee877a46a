/**
 * The name and the reason under which an undo writes. A later undo of any of its agents counts those writes as their
 * own, so that it finds nothing left to do, or finishes the work.
 */
import { undoAgentPrefix } from '../base/reserved-keys.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'

/** The `damage` is what must go. A `repair` is an earlier undo of it, and an undo of that repair is damage again. */
export type Role = 'damage' | 'repair' | 'other'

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
  readonly #members: ReadonlySet<string>
  readonly #agentsOf: (name: string) => readonly string[]
  readonly #overlaps = new Map<string, boolean>()

  /** `agentsOf` returns the agents of an earlier undo, given its `name`. */
  constructor(name: string, agents: readonly string[], agentsOf: (name: string) => readonly string[]) {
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

/** Returns the role of an agent's writes in an undo of `by`. */
export function roleOf(agent: string, by: UndoneAgents): Role {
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

/** So many characters of an operator's reason always fit beside the time and the name. */
const maxQuotedLength = 280

export function undoReason(sinceMs: number, operator: string, reason: string | undefined): string {
  const quoted = reason === undefined ? '' : `: ${reason.slice(0, maxQuotedLength).toWellFormed()}`
  return `since ${sinceMs}, by ${operator}${quoted}`
}

/** Returns the time from which an undo reversed writes, or undefined if the write is none of an undo of `by`. */
export function sinceOfUndo(
  { agent, reason }: { readonly agent: string; readonly reason: string | undefined },
  by: UndoneAgents,
): number | undefined {
  return by.has(agent) || roleOf(agent, by) === 'other' ? undefined : sinceInReason(reason)
}

export function sinceInReason(reason: string = ''): number | undefined {
  const [, digits] = /^since (\d{1,15}),/.exec(reason) ?? []
  return digits === undefined ? undefined : Number(digits)
}

/** A write of an earlier undo of the agent, or of the *reversal* of one. */
export interface UndoWrite {
  readonly agent: string
  readonly time: number
  readonly sinceMs: number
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
