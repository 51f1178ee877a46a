/**
 * Reads what the agents of an incident wrote after they were stopped, or after the end of the incident. That may be the work
 * of a fixed release, or of a rogue that needs no token or had not heard of its revocation. Only a person can tell.
 */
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
import { isoTime, keysWorkedOn } from './incident-log.ts'

interface Scope extends Period {
  readonly selector: AgentSelector
  readonly end: IncidentEnd
  isSelected(this: void, key: string): boolean
}

/**
 * Throws if the agents have written since `stoppedMs`, or after an undo, whatever the clocks say. The error names the end that
 * keeps those writes, and the one that includes them. Neither precedes `coveredMs`, up to which earlier undos reach.
 */
export function* checkNoneReturned(
  space: Space,
  scope: Scope,
  { stoppedMs, coveredMs }: { readonly stoppedMs: number; readonly coveredMs: number },
): Generator<void, void, void> {
  const agents = new Set<string>()
  let [firstMs, lastMs] = [stoppedMs, 0]
  for (const write of writesOfAgents(space, scope)) {
    if (write === undefined) yield
    else if (write.atMs >= stoppedMs || scope.end.followsUndo(write.delta)) {
      agents.add(write.delta.agent)
      firstMs = Math.min(firstMs, write.atMs)
      lastMs = Math.max(lastMs, write.atMs)
    }
  }
  if (agents.size === 0) return
  const until = Math.max(firstMs, coveredMs)
  const laterUntil = lastMs < until ? undefined : lastMs + 1
  const choice = laterUntil === undefined ? '' : ` to keep that work, or until ${isoTime(laterUntil)} if it is damage`
  const message = `${listText([...agents].sort())} worked again after a revocation or an undo, perhaps as a fixed release: undo until ${isoTime(until)}${choice}`
  throw new SkeinError('invalid_operation', message, { until, ...(laterUntil !== undefined && { laterUntil }) })
}

/** Counts and lists the writes after the end. */
export function* describeLaterWork(
  space: Space,
  scope: Scope,
): Generator<void, Pick<UndoReport, 'afterEnd'> & { readonly findings: readonly UndoFinding[] }, void> {
  const { end, lateUntilMs } = scope
  const late = new DoubtfulWrites()
  const others = new DoubtfulWrites()
  let changes = 0
  for (const write of writesOfAgents(space, scope)) {
    if (write === undefined) yield
    if (write === undefined || end.includes(write.delta)) continue
    changes += write.keys.length
    if (lateUntilMs === undefined && end.isLate(write.delta)) late.add(write)
    else others.add(write)
  }
  if (changes === 0) return { findings: none }
  const afterEnd = {
    changes,
    ...(others.untilMs > scope.untilMs && { until: others.untilMs }),
    ...(late.untilMs > 0 && { lateUntil: late.untilMs }),
  }
  return { afterEnd, findings: [...late.findings('late'), ...others.findings('after_end')] }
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

  findings(cause: 'late' | 'after_end'): UndoFinding[] {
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
    const keys = scope.selector.matches(delta.agent) ? keysWorkedOn(change).filter(scope.isSelected) : none
    if (keys.length > 0) yield { delta, atMs: timeToMs(delta.time), keys }
  }
}
