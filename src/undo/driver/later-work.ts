/** Reads what the agents of an incident wrote after an undo, or after the end of the incident. */
import type { AgentSelector } from '../../base/agent-selector.ts'
import { none } from '../../base/collections/short-lists.ts'
import { SkeinError } from '../../base/errors.ts'
import { listText } from '../../base/text/format.ts'
import type { Delta } from '../../crdt/delta.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { scanLog } from '../../node/api/logged-changes.ts'
import type { Space } from '../../replica/space.ts'
import { findingOf } from '../describe-plan.ts'
import type { IncidentEnd } from '../incident-end.ts'
import type { UndoFinding, UndoReport } from '../report.ts'
import type { Period } from '../undo-agent.ts'
import { isoTime, undoableKeysOf } from './incident-log.ts'

interface Scope extends Period {
  readonly selector: AgentSelector
  readonly end: IncidentEnd
  isSelected(this: void, key: string): boolean
  /** Returns the time of the agent's first revocation since the start of the incident. */
  revokedMsOf(this: void, agent: string): number | undefined
}

interface EarlierUndos {
  /** They have covered the writes before this time. */
  readonly coveredMs: number
  /** The `until` that one of them was given, or Infinity. */
  readonly givenEndMs: number
  /** One of them precedes the start of this incident. */
  readonly hasOlder: boolean
  /** The time of the first undo of this incident in another space, or Infinity. */
  readonly elsewhereMs: number
}

/**
 * Throws if an undo without an end would reverse work that the agents have taken up since an earlier undo, or that such an
 * undo was told to keep. Writes that a first revocation has then stopped are the rogue's.
 */
export function* checkNoneReturned(space: Space, scope: Scope, earlier: EarlierUndos): Generator<void, void, void> {
  const { end, revokedMsOf } = scope
  const agents = new Set<string>()
  let firstMs = Infinity
  for (const write of writesOfAgents(space, scope)) {
    if (write === undefined) yield
    if (write === undefined || !end.includes(write.delta)) continue
    const { delta, atMs } = write
    const revokedMs = revokedMsOf(delta.agent)
    const wasUndone = atMs < earlier.coveredMs
    const isAfterUndo =
      end.followsUndo(delta) ||
      (atMs > earlier.elsewhereMs && !end.isLate(delta)) ||
      (earlier.hasOlder && revokedMs === undefined)
    const hasReturned = isAfterUndo && atMs > (revokedMs ?? 0)
    const isNewWork = !wasUndone && (hasReturned || atMs >= earlier.givenEndMs)
    if (!isNewWork && !end.isMisdated(delta)) continue
    agents.add(delta.agent)
    firstMs = Math.min(firstMs, atMs)
  }
  if (agents.size === 0) return
  const until = Math.max(firstMs, earlier.coveredMs)
  const message = `${listText([...agents].sort())} worked again after the end of an earlier undo, and this one would reverse that work too: undo until ${isoTime(until)}, or until a later time if that work is damage as well`
  throw new SkeinError('invalid_operation', message, { until })
}

/** Counts the writes after the end, and lists those that may be damage nevertheless. */
export function* describeLaterWork(
  space: Space,
  scope: Scope,
): Generator<void, Pick<UndoReport, 'afterEnd'> & { readonly findings: readonly UndoFinding[] }, void> {
  const { end, revokedMsOf, lateUntilMs } = scope
  const late = new DoubtfulWrites()
  const unstopped = new DoubtfulWrites()
  let changes = 0
  for (const write of writesOfAgents(space, scope)) {
    if (write === undefined) yield
    if (write === undefined || end.includes(write.delta)) continue
    const { delta, atMs, keys } = write
    changes += keys.length
    if (lateUntilMs === undefined && end.isLate(delta)) late.add(write)
    else if (end.followsUndo(delta) && atMs <= (revokedMsOf(delta.agent) ?? 0)) unstopped.add(write)
  }
  if (changes === 0) return { findings: none }
  const afterEnd = {
    changes,
    ...(unstopped.untilMs > 0 && { until: unstopped.untilMs }),
    ...(late.untilMs > 0 && { lateUntil: late.untilMs }),
  }
  return { afterEnd, findings: [...late.findings('late'), ...unstopped.findings('unstopped')] }
}

interface SelectedWrite {
  readonly delta: Delta
  readonly atMs: number
  readonly keys: readonly string[]
}

class DoubtfulWrites {
  /** The end that would include them all, or 0 if there are none. */
  untilMs = 0
  readonly #writers = new Map<string, string>()

  add({ delta, atMs, keys }: SelectedWrite): void {
    this.untilMs = Math.max(this.untilMs, atMs + 1)
    for (const key of keys) this.#writers.set(key, delta.agent)
  }

  findings(cause: 'late' | 'unstopped'): UndoFinding[] {
    return Array.from(this.#writers, ([key, writer]) => ({ ...findingOf(key, cause), writer }))
  }
}

/** Yields undefined where other work may run. */
function* writesOfAgents(space: Space, scope: Scope): Generator<SelectedWrite | undefined, void, void> {
  for (const change of scanLog(space, { sinceMs: scope.sinceMs })) {
    if (change === undefined) yield undefined
    if (change === undefined) continue
    const { delta, localSeq } = change
    scope.end.observe(delta, localSeq)
    const keys = scope.selector.matches(delta.agent) ? undoableKeysOf(delta).filter(scope.isSelected) : none
    if (keys.length > 0) yield { delta, atMs: timeToMs(delta.time), keys }
  }
}
