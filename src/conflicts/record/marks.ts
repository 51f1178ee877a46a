/**
 * Job statuses. A status is stored under the path `['e', name]`, next to the subject of the job, and records which node
 * claimed the job and its outcome.
 */
import { tryDecodeValue } from '../../base/msgpack.ts'
import { isObject, type Value } from '../../base/value.ts'
import { newest, pathOf, pathValue, type Path, type Siblings } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { Cells, CrdtType } from '../../crdt/type.ts'

export interface Said {
  readonly agent: string
  readonly at: number
  readonly reason: string | undefined
}

export interface JobMark extends Said {
  readonly name: string
  /** `missing` means that no live node can run the job. A node that later gains the capability still runs it. */
  readonly state: 'taken' | 'done' | 'failed' | 'missing'
  readonly node: string
  /** A receipt, the reason for a failure, or the name of the missing endpoint. */
  readonly result: Value | undefined
}

export interface JobOutcome {
  /** `failed`: the job would fail on any node. `given-up`: it failed on this node for now, and another node may try. */
  readonly kind: 'done' | 'failed' | 'given-up'
  /** A receipt, or the reason of a failure. */
  readonly result?: Value | undefined
}

/** A job status to be written. An undefined `state` removes the status, which makes the job available again. */
export interface JobStatusUpdate extends Pick<JobMark, 'name' | 'node'> {
  readonly state: JobMark['state'] | undefined
  readonly result?: Value | undefined
}

export interface Statement extends Said {
  readonly value: Readonly<Record<string, Value>>
}

/** Returns the newest object in a cell, with its attribution. */
export function statementIn(siblings: Siblings): Statement | undefined {
  const last = newest(siblings)
  const value = last && tryDecodeValue(last.value)
  if (last === undefined || !isObject(value)) return undefined
  const { reason } = value
  return { value, agent: last.agent, at: timeToMs(last.time), reason: typeof reason === 'string' ? reason : undefined }
}

export const markOperation: NonNullable<CrdtType<unknown>['operations'][string]> = {
  parameters: ['marking', 'reason'],
  run(cells, change, args) {
    const { name, state, node, result } = args['marking'] as JobStatusUpdate
    const path = markPath(name)
    if (state !== undefined) change.put(path, { state, node, ...(result !== undefined && { result }) })
    else if (cells.get(path).length > 0) change.remove(path)
  },
}

export function markPath(name: string): Path {
  return pathOf(['e', name])
}

/** Returns the name of the job whose status is stored at this path. */
export function jobOfMark(path: Path): string | undefined {
  let decoded: Value
  try {
    decoded = pathValue(path)
  } catch {
    return undefined
  }
  if (!Array.isArray(decoded) || decoded.length !== 2 || decoded[0] !== 'e') return undefined
  return typeof decoded[1] === 'string' ? decoded[1] : undefined
}

const markStates: readonly unknown[] = ['taken', 'done', 'failed', 'missing'] satisfies JobMark['state'][]

/**
 * Reads a job's status. If nodes on both sides of a partition claimed the job, `done` wins, so that no node runs it
 * again.
 */
export function markIn(name: string, siblings: Siblings): JobMark | undefined {
  const done =
    siblings.length < 2 ? [] : siblings.filter((sibling) => statementIn([sibling])?.value['state'] === 'done')
  const statement = statementIn(done.length > 0 ? done : siblings)
  if (statement === undefined) return undefined
  const { value, agent, at, reason } = statement
  const { state, node, result } = value
  if (!markStates.includes(state) || typeof node !== 'string') return undefined
  return { agent, at, reason, name, state: state as JobMark['state'], node, result }
}

export function marksIn(cells: Cells): JobMark[] {
  const marks: JobMark[] = []
  for (const [path, siblings] of cells.all()) {
    const name = jobOfMark(path)
    const mark = name === undefined ? undefined : markIn(name, siblings)
    if (mark !== undefined) marks.push(mark)
  }
  return marks
}
