/** Describes changes of conflicts for watchers and the audit log. */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asFields, asList, type Value } from '../../base/encoding/value.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { valueOfPath } from '../../crdt/type-helpers/cell-helpers.ts'
import type { Severity } from '../rules/rule-interface.ts'
import { auditedChoice } from './audited-choice.ts'
import { parseChoice } from './choice.ts'
import { jobNameAt } from './job-names.ts'

export type TriageEvent = 'acknowledged' | 'assigned' | 'snoozed' | 'proposed' | 'notified' | 'compensated' | 'missing'

export interface ConflictEvent {
  readonly space: string
  readonly id: string
  readonly rule: string
  readonly severity: Severity
  readonly keys: readonly string[]
  /**
   * `opened`, `changed` and `closed` say what this node's state now shows. The other values name what an operator, agent
   * or policy did about the conflict.
   */
  readonly change: 'opened' | 'changed' | 'closed' | TriageEvent
  /** For a task escalation: the reason for it. */
  readonly escalationReason?: string
  /** True if an agent on this node made the change. False if another node did, or if it follows from the state. */
  readonly local: boolean
  /** For `closed`: the kind of agent that decided. Absent if the conflict ended without a decision. */
  readonly by?: 'policy' | 'person' | 'agent'
  /** For `closed`: how long the conflict was open on this node. */
  readonly waitedMs?: number
  /** For `opened`: the number of earlier decisions on the same subject. */
  readonly repeats?: number
}

export function isNotificationClaim({ path, value }: CellWrite): boolean {
  if (value === undefined || jobNameAt(path)?.startsWith('notify') !== true) return false
  return asFields(tryDecodeValue(value))['state'] === 'taken'
}

const auditedFields = ['to', 'until', 'confidence', 'state', 'node']

/** Returns the event for a write to a record, with what the audit log keeps of it. Undefined if it is no such event. */
export function triageEventOf({
  path,
  value,
}: CellWrite): { readonly change: TriageEvent; readonly details: Value } | undefined {
  if (value === undefined) return undefined
  const [cell] = asList(valueOfPath(path))
  const fields = asFields(tryDecodeValue(value))
  // No purge reaches the audit log, so it gets neither reasons nor the results of jobs.
  const details = Object.fromEntries(Object.entries(fields).filter(([name]) => auditedFields.includes(name)))
  if (cell === 'acknowledged' || cell === 'assigned' || cell === 'snoozed') return { change: cell, details }
  if (cell === 'proposed') {
    const choice = parseChoice(fields)
    return { change: cell, details: { ...details, ...(choice && auditedChoice(choice)) } }
  }
  const job = jobNameAt(path)
  if (job === undefined) return undefined
  const { state } = details
  // That a node has claimed a job is not an event.
  const finished = job.startsWith('notify ') ? 'notified' : job.startsWith('run ') ? 'compensated' : undefined
  const change = state === 'missing' ? state : state === 'done' ? finished : undefined
  return change && { change, details: { job, ...details } }
}
