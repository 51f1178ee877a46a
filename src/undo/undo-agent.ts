/**
 * The name and the reason under which an undo writes. They are its only memory: a later undo counts those writes as the
 * agent's own, so that it finds nothing left to do, or finishes the work.
 */
import { undoAgentPrefix } from '../base/reserved-keys.ts'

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
