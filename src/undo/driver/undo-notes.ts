/**
 * The note that an undo writes before anything else. It lists the agents, for which the undo's name has no room, and it
 * shows in the log that they were undone even if nothing had to be restored. It says nothing about progress: only the
 * end mark does, which an undo writes last, and only if it has covered the whole space.
 */
import { createHash } from 'node:crypto'
import type { AgentSelector } from '../../base/agent-selector.ts'
import { SkeinError } from '../../base/errors.ts'
import { reservedPrefix } from '../../base/reserved-keys.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { register } from '../../crdt/types/register.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import type { Space } from '../../replica/space.ts'
import { undoAgentOf } from '../undo-agent.ts'

export const notePrefix: string = `${reservedPrefix}undo/`
/** The end mark is a counter, because setting a register to the value that it has leaves no trace in the log. */
export const endMarkPrefix: string = `${reservedPrefix}undone/`

export function isNoteOrEndMark(key: string): boolean {
  return key.startsWith(notePrefix) || key.startsWith(endMarkPrefix)
}

/** Returns the times of a space's notes that list any of these agents. A note outlasts the log. */
export async function timesOfNotes(handle: SpaceHandle, selector: AgentSelector): Promise<number[]> {
  const times: number[] = []
  for await (const { key, value: agents } of handle.entries(notePrefix)) {
    if (!Array.isArray(agents) || !agents.some((agent) => selector.matches(String(agent)))) continue
    for (const [, siblings] of handle.access.space.entry(key).cells(register.id).all())
      times.push(...siblings.map(({ time }) => timeToMs(time)))
  }
  return times
}

/** So many characters of a name fit into a group's name, and leave room for the prefixes of reversals. */
const maxLeadLength = 24
const groupSuffix = /\+\d+-[0-9a-f]{16}$/

/** Returns the name of one agent, or one such as `sdr-7+2-1f2e3d4c5b6a7988` for several. They must be sorted. */
export function nameOfAgents(agents: readonly string[]): string {
  const [first = '', ...others] = agents
  if (others.length === 0) return first
  const digest = createHash('sha256').update(JSON.stringify(agents)).digest('hex').slice(0, 16)
  return `${first.slice(0, maxLeadLength).toWellFormed()}+${others.length}-${digest}`
}

/** Returns the agents for which a name stands in `undo:NAME`. The digest in the name exposes a note that was altered. */
export function agentsOfGroup(space: Space, name: string): readonly string[] {
  if (!groupSuffix.test(name)) return [name]
  const key = notePrefix + name
  const agents = readEntry(space.entry(key))?.value
  if (Array.isArray(agents) && agents.every((agent) => typeof agent === 'string') && nameOfAgents(agents) === name)
    return agents
  const message = `${key}, which lists the agents of ${undoAgentOf(name)}, was deleted or altered: undo from a time after that undo`
  throw new SkeinError('invalid_operation', message, { key })
}
