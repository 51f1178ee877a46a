/**
 * The statuses of the jobs of a case, such as notifications. A status records which node claimed the job, and the job's
 * outcome. It is stored under the path `['e', name]` in the case's triage record (its queue entry).
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { newest, pathOf, pathValue, type Path, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import type { Cells, CrdtType } from '../../crdt/crdt-type-interface.ts'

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

export const setJobStatus: NonNullable<CrdtType<unknown>['operations'][string]> = {
  parameters: ['update', 'reason'],
  run(cells, change, args) {
    const { name, state, node, result } = args['update'] as JobStatusUpdate
    const path = jobStatusPath(name)
    if (state !== undefined) change.put(path, { state, node, ...(result !== undefined && { result }) })
    else if (cells.get(path).length > 0) change.remove(path)
  },
}

export function jobStatusPath(name: string): Path {
  return pathOf(['e', name])
}

/** Returns the name of the job whose status is stored at this path. */
export function jobNameAt(path: Path): string | undefined {
  let decoded: Value
  try {
    decoded = pathValue(path)
  } catch {
    return undefined
  }
  if (!Array.isArray(decoded) || decoded.length !== 2 || decoded[0] !== 'e') return undefined
  return typeof decoded[1] === 'string' ? decoded[1] : undefined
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

export function listJobStatuses(cells: Cells): JobStatus[] {
  const statuses: JobStatus[] = []
  for (const [path, siblings] of cells.all()) {
    const name = jobNameAt(path)
    const jobStatus = name === undefined ? undefined : parseJobStatus(name, siblings)
    if (jobStatus !== undefined) statuses.push(jobStatus)
  }
  return statuses
}
