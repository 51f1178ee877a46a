/**
 * The name and the reason under which an undo writes. They are its only memory: a later undo counts those writes as the
 * agent's own, so that it finds nothing left to do, or finishes the work.
 */
import { undoAgentPrefix } from '../base/reserved-keys.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'

/** The `damage` is what must go. A `repair` is an earlier undo of it, and an undo of that repair is damage again. */
export type Role = 'damage' | 'repair' | 'other'

export function undoAgentOf(by: string): string {
  return undoAgentPrefix + by
}

/** Returns the role of an agent's writes in an undo of `by`. */
export function roleOf(agent: string, by: string): Role {
  let role: Role = 'damage'
  for (let name = agent; name !== by; name = name.slice(undoAgentPrefix.length)) {
    if (!name.startsWith(undoAgentPrefix)) return 'other'
    role = role === 'damage' ? 'repair' : 'damage'
  }
  return role
}

/** So many characters of an operator's reason always fit beside the time and the name. */
const maxQuotedLength = 280

export function undoReason(sinceMs: number, operator: string, reason: string | undefined): string {
  const quoted = reason === undefined ? '' : `: ${reason.slice(0, maxQuotedLength).toWellFormed()}`
  return `since ${sinceMs}, by ${operator}${quoted}`
}

/** Returns the time from which an undo reversed writes, or undefined if the write is none of an undo of `by`. */
export function sinceOfUndo(
  { agent, reason = '' }: { readonly agent: string; readonly reason: string | undefined },
  by: string,
): number | undefined {
  if (agent === by || roleOf(agent, by) === 'other') return undefined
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
  { by, sinceMs }: { readonly by: string; readonly sinceMs: number },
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
      if (undo.agent === undoAgentOf(by) && isIncluded(undo)) startMs = Math.min(startMs, undo.sinceMs)
    } else if (isIncluded(reversal)) startMs = Math.min(startMs, atMs)
  }
  return startMs
}
