/**
 * The statuses of the jobs of a conflict, such as notifications. A status records which node claimed the job, and the
 * job's outcome. It is a cell of the conflict's record.
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asFields, asList, isObject, type Value } from '../../base/encoding/value.ts'
import { newest, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { recordPath, type ConflictRecordWriter } from './conflict-record.ts'
import { jobNameAt } from './job-names.ts'
import type { DerivedConflict } from './derived-conflict.ts'
import { none } from '../../base/collections/short-lists.ts'
import { exceedsUrgency, type Urgency } from './urgency.ts'

export interface Attribution {
  readonly agent: string
  readonly at: number
  readonly reason: string | undefined
}

export interface JobStatus extends Attribution {
  readonly name: string
  /**
   * `missing` means that no live node has the endpoint that the job needs. The job still runs if a node with that
   * endpoint appears later.
   */
  readonly state: 'taken' | 'done' | 'failed' | 'missing'
  readonly node: string
  /** A receipt, the reason for a failure, or the name of the missing endpoint. */
  readonly result: Value | undefined
}

export interface JobOutcome {
  /** `failed`: the job would fail on any node. `retrying`: it failed on this node for now, and another node may try. */
  readonly kind: 'done' | 'failed' | 'retrying'
  /** A receipt, or the reason for a failure. */
  readonly result?: Value | undefined
}

/** A job status to be written. An undefined `state` removes the status, which makes the job available again. */
export interface JobStatusUpdate extends Pick<JobStatus, 'name' | 'node'> {
  readonly state: JobStatus['state'] | undefined
  readonly result?: Value | undefined
  /** The conflict's `incident`, if the status holds only for that one. */
  readonly about?: readonly string[] | undefined
  /** The conflict's urgency, if the status holds only until the conflict exceeds it. */
  readonly scope?: Urgency | undefined
}

export interface AttributedValue extends Attribution {
  readonly value: Readonly<Record<string, Value>>
}

/**
 * Decodes the newest value of a cell, and adds its author, time and reason. Returns undefined unless that value is an
 * object.
 */
export function readAttributedValue(siblings: Siblings): AttributedValue | undefined {
  const last = newest(siblings)
  const value = last && tryDecodeValue(last.value)
  if (last === undefined || !isObject(value)) return undefined
  const { reason } = value
  return { value, agent: last.agent, at: timeToMs(last.time), reason: typeof reason === 'string' ? reason : undefined }
}

export function setJobStatus(
  writer: ConflictRecordWriter,
  { name, state, node, result, about, scope }: JobStatusUpdate,
): void {
  const path = recordPath('job', name)
  if (state === undefined) return writer.remove(path)
  writer.put(path, {
    state,
    node,
    ...(result !== undefined && { result }),
    ...(about !== undefined && { about }),
    ...(scope !== undefined && { scope }),
  })
}

/** Returns the values of a cell that concern the present incident. The record may also hold those of an earlier one. */
export function aboutIncident(conflict: DerivedConflict, siblings: Siblings): Siblings {
  return siblings.filter(({ value }) => {
    const { about } = asFields(tryDecodeValue(value))
    return about === undefined || (conflict.state === 'open' && conflict.isIncident(asList(about)))
  })
}

export function readJobStatus(conflict: DerivedConflict, name: string): JobStatus | undefined {
  return parseJobStatus(name, aboutIncident(conflict, conflict.record.get(recordPath('job', name))))
}

/** Like `readJobStatus`, but ignores a notification that was claimed or sent when the conflict was less urgent. */
export function readNotificationStatus(conflict: DerivedConflict, name: string): JobStatus | undefined {
  const siblings = aboutIncident(conflict, conflict.record.get(recordPath('job', name)))
  const current = siblings.filter(({ value }) => !exceedsUrgency(conflict, asFields(tryDecodeValue(value))['scope']))
  return parseJobStatus(name, current)
}

const jobStates: readonly unknown[] = ['taken', 'done', 'failed', 'missing'] satisfies JobStatus['state'][]

/**
 * Reads a job's status. If nodes on both sides of a partition claimed the job, `done` wins, so that no node runs it
 * again.
 */
export function parseJobStatus(name: string, siblings: Siblings): JobStatus | undefined {
  const done =
    siblings.length < 2 ? [] : siblings.filter((sibling) => readAttributedValue([sibling])?.value['state'] === 'done')
  const attributed = readAttributedValue(done.length > 0 ? done : siblings)
  if (attributed === undefined) return undefined
  const { value, agent, at, reason } = attributed
  const { state, node, result } = value
  if (!jobStates.includes(state) || typeof node !== 'string') return undefined
  return { agent, at, reason, name, state: state as JobStatus['state'], node, result }
}

export function listJobStatuses(conflict: DerivedConflict): JobStatus[] {
  return conflict.record.list('job').flatMap(([path]) => readJobStatus(conflict, jobNameAt(path) ?? '') ?? none)
}
