/**
 * The stored form of a task: a record under `task/<name>/<key>`. Any node may write to it at any time, so its state is
 * not a field. Every node derives the state from the record, and nodes with equal records agree.
 *
 *   input      [value]; a single cell, so that concurrent inputs never mix
 *   options    [TaskSettings]; stored with the task, so that all versions of a worker treat it alike
 *   priority   0 (highest) to 4; 2 if absent
 *   notBefore  wall-clock time in milliseconds
 *   after      ids of the tasks that must be done first
 *   attempts   by id: { start, beat, note, end, lost, asks, kept, undone, undo, removed, paid }, each written atomically.
 *              Only the attempt writes the first four. A node that saw no heartbeat writes `lost`, the finished undo
 *              `removed`, the paying node `paid`, and decisions the rest. `start` names its `reservation`
 *   decision   [{ answer, isAgreed, fence, settles, by, at, reason }]: the decision on the attempts up to that fence
 *   permit     only in tasks added by version 0.2: the one node that may begin the task
 *   steps      in a workflow: the ids of the tasks that it requested, with their order
 *   schedule   [Schedule]: nodes add a task for each run, and this task itself never runs
 *   for        in a step: the ids of the workflows that requested it, and `*` if another caller did so first
 */
import { defaultLeaseMs } from '../base/lease.ts'
import { compareBytes } from '../base/bytes.ts'
import { encodeValue } from '../base/msgpack.ts'
import {
  isStringArray,
  asFields,
  isObject,
  isNonNegativeInteger,
  asString,
  type Value,
  type Fields,
} from '../base/value.ts'
import { latestSchedule, type Schedule } from './every.ts'
import { maxLeaseMs, lowestPriority, spend, taskSettings } from './new-task.ts'
import type { WorkerRequirements, Spend, TaskSettings } from './new-task.ts'
import { parseLenient } from '../base/schema.ts'

/** A task's entry, as read through the record type. */
export interface TaskRecord {
  readonly value: Fields
  /** Values of concurrent writes that `value` does not show. */
  readonly concurrent: readonly { readonly value: unknown }[]
}

export type AttemptEnd =
  | { readonly kind: 'done'; readonly at: number; readonly result: Value; readonly receipt?: string }
  /** The attempt had no external effect. */
  | {
      readonly kind: 'failed'
      readonly at: number
      readonly error: string
      /** A retry would be rejected too. */
      readonly isForGood?: boolean
    }
  /** The effect may have happened. */
  | {
      readonly kind: 'unclear'
      readonly at: number
      readonly error: string
      /** The provider accepted the call, so it is not repeated. The receipt is pending. */
      readonly isAccepted?: boolean
    }
  /** The attempt did nothing. The task waits for `waitMs`, or until the task `behind` has finished. */
  | {
      readonly kind: 'later'
      readonly at: number
      readonly waitMs: number
      readonly behind?: string
      /** A lookup at the provider did not find the resource. */
      readonly hasLooked?: boolean
      /** What the attempt was missing, such as remaining budget. */
      readonly error?: string
    }

export interface Attempt {
  readonly id: string
  /** Increases with each attempt. Between attempts with the same fence, the higher id is the later one. */
  readonly fence: number
  readonly by: string
  /** For an exclusive task, the node that held the lock. */
  readonly node: string | undefined
  /** Wall-clock time at which the attempt began. */
  readonly at: number
  readonly leaseMs: number
  readonly beat: number
  readonly note: Value | undefined
  readonly end: AttemptEnd | undefined
  readonly isLost: boolean
  /** The attempt requests escalation: its outcome can no longer be determined, or a retry would be pointless. */
  readonly asks: boolean
  /**
   * For an effect, the ids of the attempts that were in doubt when this one began. This attempt is responsible for
   * resolving them.
   */
  readonly doubts: readonly string[]
  /** An operator has decided to keep this attempt's resource alongside those of other attempts. */
  readonly isKept: boolean
  readonly isUndone: boolean
  /**
   * The attempt id used in the id of the compensation task. Attempts that created the same resource share one
   * compensation.
   */
  readonly undo: string | undefined
  /** The compensation task is done, so the resource no longer exists. */
  readonly isRemoved: boolean
  /** Attempts with the same round call the provider under the same idempotency key. */
  readonly round: number
  /**
   * The attempt began under the one-day retry window; see phase.ts. Version 0.2 escalated after a fixed number of
   * attempts.
   */
  readonly isPatient: boolean
  /** The reservation that pays for the task. */
  readonly reserved: string | undefined
  /** The budget and the amount of that reservation. */
  readonly spend: Spend | undefined
  /** The node that pays for the attempt's resource. Undefined if the task had no cost when the attempt began. */
  readonly payer: string | undefined
  /** The amount paid from a budget and not reimbursed. */
  readonly paid: Spend | undefined
  /** Its reservation was closed, or its node has paid without one. */
  readonly isSettled: boolean
  /** The run of the node in whose process the worker ran. */
  readonly life: string | undefined
  /** The worker's version of the task. */
  readonly version: number
}

export interface Decision {
  /** The chosen option, without the receipt that may follow it. */
  readonly answer: string
  /** An operator has approved this input, and the task has not been cancelled since. */
  readonly isAgreed: boolean
  readonly receipt: string | undefined
  readonly fence: number
  /**
   * For an effect, the ids of the in-doubt attempts that the decision resolves. Others may have begun concurrently on
   * the other side of a partition.
   */
  readonly settles: readonly string[]
  readonly by: string
  readonly at: number
  readonly reason: string | undefined
}

export interface Task {
  /** More than one if different inputs were written concurrently. Every node has them in the same order. */
  readonly inputs: readonly Value[]
  readonly settings: TaskSettings
  readonly maxAttempts: number
  readonly leaseMs: number
  readonly priority: number
  readonly notBefore: number
  readonly after: readonly string[]
  /** In order. The last attempt is the current one. */
  readonly attempts: readonly Attempt[]
  readonly decision: Decision | undefined
  /** The only node that may begin the task. Set only in tasks added by version 0.2. */
  readonly permit: string | undefined
  /** The workflow's steps, in the order in which they were requested. */
  readonly steps: readonly string[]
  /** The workflows that requested this task as a step. */
  readonly for: readonly string[]
  /** Set for a schedule, which never runs itself. */
  readonly schedule?: Schedule | undefined
}

const noSettings: TaskSettings = {}

export const taskPrefix = 'task/'
/** The name prefix of system tasks. Listings omit them unless they are requested explicitly or escalated. */
export const systemTaskPrefix = 'skein:'
const defaultPriority = 2
const defaultMaxAttempts = 5
/** Higher fences are ignored. A record may contain arbitrary values. */
const maxFence = Number.MAX_SAFE_INTEGER - 1
/** The number of attempts that a record retains. */
export const maxRetainedAttempts = 100

export function parseTask({ value, concurrent }: TaskRecord): Task | undefined {
  const inputs = parseInputs(value['input'], concurrent)
  if (inputs.length === 0) return undefined
  const settings = mergeSettings(value['options'], concurrent)
  const { after } = value
  return {
    inputs,
    settings,
    maxAttempts: settings.attempts ?? defaultMaxAttempts,
    leaseMs: parseLeaseMs(settings.leaseMs),
    priority: Math.min(integerOr(value['priority'], defaultPriority), lowestPriority),
    notBefore: integerOr(value['notBefore'], 0),
    after: Array.isArray(after) ? after.filter((id) => typeof id === 'string') : [],
    attempts: applyLockOrder(parseAttempts(value['attempts'])),
    decision: mergeDecisions(value['decision'], concurrent, settings.ask !== undefined),
    permit: parsePermit(value['permit']),
    steps: Object.entries(asFields(value['steps']))
      .sort(([, a], [, b]) => integerOr(a, 0) - integerOr(b, 0))
      .map(([id]) => id),
    for: Object.keys(asFields(value['for'])),
    schedule: latestSchedule([unwrap(value['schedule']), ...concurrentValues('schedule', concurrent)]),
  }
}

/** In version 0.2, schedules and exclusive tasks store a marker here that is not a node id. */
function parsePermit(value: Value | undefined): string | undefined {
  const node = asString(value)
  return node?.startsWith('@') === true ? undefined : node
}

/** Merges concurrently written settings, so that no writer's requirement is lost because another did not know of it. */
function mergeSettings(winner: Value | undefined, concurrent: TaskRecord['concurrent']): TaskSettings {
  const settings = parseSettings(unwrap(winner))
  return concurrentValues('options', concurrent).reduce<TaskSettings>((merged, value) => {
    const { effect, exclusive, approve, spend, undo } = parseSettings(value)
    const requirements = { effect, exclusive, approve, spend, undo }
    const defined = Object.entries(requirements).filter(([, requirement]) => requirement !== undefined)
    return { ...(Object.fromEntries(defined) as WorkerRequirements), ...merged }
  }, settings)
}

/** Ignores invalid fields, since any node may have written them. A requirement that is false is treated as absent. */
function parseSettings(value: Value | undefined): TaskSettings {
  if (value === undefined) return noSettings
  return Object.fromEntries(
    Object.entries(parseLenient(taskSettings, value) ?? {}).filter(([, setting]) => setting !== false),
  )
}

function parseSpend(value: Value | undefined): Spend | undefined {
  return value !== undefined && isObject(value) ? parseLenient(spend, value) : undefined
}

function parseInputs(winner: Value | undefined, concurrent: TaskRecord['concurrent']): readonly Value[] {
  const input = unwrap(winner)
  if (input === undefined) return []
  const others = concurrentValues('input', concurrent)
  if (others.length === 0) return [input]
  const byBytes = new Map(
    [input, ...others.map((candidate) => candidate ?? null)].map((candidate) => [
      encodeValue(candidate).toString(),
      candidate,
    ]),
  )
  return [...byBytes.values()].sort((a, b) => compareBytes(encodeValue(a), encodeValue(b)))
}

/**
 * Unwraps a one-element array. Some fields are wrapped so that they merge atomically, whereas an object would merge
 * field by field.
 */
function unwrap(value: Value | undefined): Value | undefined {
  return Array.isArray(value) ? ((value as readonly Value[])[0] ?? null) : undefined
}

/** Returns the values written to the field concurrently with the winning one. */
function concurrentValues(name: string, concurrent: TaskRecord['concurrent']): readonly (Value | undefined)[] {
  if (concurrent.length === 0) return []
  const isField = (path: Value | undefined): boolean => Array.isArray(path) && path.length === 1 && path[0] === name
  return concurrent.flatMap((sibling) => {
    const { path, value } = asFields(sibling.value)
    return isField(path) ? [unwrap(value)] : []
  })
}

export function parseAttempts(value: Value | undefined): readonly Attempt[] {
  const attempts: Attempt[] = []
  for (const [id, fields] of Object.entries(asFields(value))) {
    const { start, beat, note, end, lost, asks, kept, undone, undo, removed, paid } = asFields(fields)
    const { by, node, at, leaseMs, round, reservation, spend, payer, life, version, doubts, patient } = asFields(
      unwrap(start),
    )
    const fence = Number.parseInt(id, 10)
    if (typeof by !== 'string' || !(fence > 0 && fence <= maxFence)) continue
    attempts.push({
      id,
      fence,
      by,
      node: asString(node),
      at: integerOr(at, 0),
      leaseMs: parseLeaseMs(leaseMs),
      beat: integerOr(beat, 0),
      note: unwrap(note),
      end: parseAttemptEnd(unwrap(end)),
      isLost: lost === true,
      asks: asks === true,
      doubts: isStringArray(doubts) ? doubts : [],
      isKept: kept === true,
      isUndone: undone === true,
      undo: asString(undo),
      isRemoved: removed === true,
      isPatient: patient === true,
      round: integerOr(round, 0),
      reserved: asString(reservation),
      spend: parseSpend(spend),
      payer: asString(payer),
      paid: parseSpend(unwrap(paid)),
      isSettled: Array.isArray(paid),
      life: asString(life),
      version: integerOr(version, 0),
    })
  }
  // The successful attempt is the last under its lock. Once it has arrived, no attempt of that lock is missing.
  const done = new Set(attempts.filter(({ end }) => end?.kind === 'done').map(lockNumberOf))
  const arrived = attempts.filter(
    (attempt) => !attempt.id.endsWith(missingAttemptSuffix) || !done.has(lockNumberOf(attempt)),
  )
  return arrived.sort((a, b) => a.fence - b.fence || (a.id < b.id ? -1 : 1))
}

/**
 * The id suffix of a placeholder for a former lock holder's attempts, which may have acted without reaching this node.
 */
export const missingAttemptSuffix = '-missing'

/** The fence of an attempt under a lock is the lock number times this constant, plus the attempt's own number. */
export const fencesPerLock = 1_000

/** Returns the number of the lock under which the attempt began, or 0 if the task was not exclusive then. */
export function lockNumberOf({ fence }: Pick<Attempt, 'fence'>): number {
  return Math.floor(fence / fencesPerLock)
}

/**
 * Treats unfinished attempts under an earlier lock as lost once a later lock is known, even if they arrive afterwards.
 * The later holder is responsible for their outcomes: it either knew of them before it began, or recorded that one may
 * exist.
 */
function applyLockOrder(attempts: readonly Attempt[]): readonly Attempt[] {
  const [first, last] = [attempts[0], attempts.at(-1)]
  if (first === undefined || last === undefined || lockNumberOf(first) === lockNumberOf(last)) return attempts
  const fenced = attempts.map((attempt) =>
    attempt.end === undefined && lockNumberOf(attempt) < lockNumberOf(last) ? { ...attempt, isLost: true } : attempt,
  )
  const unclear = fenced.filter((attempt) => lockNumberOf(attempt) > 0 && hasUnknownOutcome(attempt))
  if (unclear.length === 0) return fenced
  return fenced.map((attempt) => {
    const before = unclear.filter((other) => lockNumberOf(other) < lockNumberOf(attempt)).map(({ id }) => id)
    return before.length === 0 ? attempt : { ...attempt, doubts: [...new Set([...attempt.doubts, ...before])] }
  })
}

/** Reports whether the attempt was lost or ended with an unknown outcome, so that its effect may have happened. */
export function hasUnknownOutcome({ end, isLost }: Attempt): boolean {
  return end === undefined ? isLost : end.kind === 'unclear'
}

/**
 * Reports whether the attempt's reservation matches the task's cost. A worker may have required a different cost since.
 */
export function hasMatchingReservation({ reserved, spend }: Attempt, { settings }: Task): boolean {
  const { budget, amount } = settings.spend ?? {}
  return reserved !== undefined && spend?.budget === budget && spend?.amount === amount
}

/** Returns the ids of the open reservations that can pay for the next resource. */
export function openReservations(task: Task): readonly string[] {
  return task.attempts.flatMap((attempt) =>
    !attempt.isSettled && hasMatchingReservation(attempt, task) ? (attempt.reserved ?? []) : [],
  )
}

function parseAttemptEnd(value: Value | undefined): AttemptEnd | undefined {
  const { kind, at: rawAt, result, receipt, error, isAccepted, isForGood, waitMs, behind, hasLooked } = asFields(value)
  const at = integerOr(rawAt, 0)
  if (kind === 'done') {
    return { kind, at, result: result ?? null, ...(typeof receipt === 'string' && { receipt }) }
  }
  if (kind === 'failed') return { kind, at, error: asString(error) ?? '', ...(isForGood === true && { isForGood }) }
  if (kind === 'unclear') {
    return { kind, at, error: asString(error) ?? '', ...(isAccepted === true && { isAccepted }) }
  }
  if (kind !== 'later') return undefined
  return {
    kind,
    at,
    waitMs: integerOr(waitMs, 0),
    ...(typeof behind === 'string' && { behind }),
    ...(hasLooked === true && { hasLooked }),
    ...(typeof error === 'string' && { error }),
  }
}

/**
 * Merges concurrent decisions. A non-approval wins over an approval, and the others remain in the history. Conflicting
 * answers to a question cancel out, so it is asked again.
 */
function mergeDecisions(
  winner: Value | undefined,
  concurrent: TaskRecord['concurrent'],
  isQuestion: boolean,
): Decision | undefined {
  const decision = parseDecision(unwrap(winner), isQuestion)
  const others = concurrentValues('decision', concurrent).map((value) => parseDecision(value, isQuestion))
  if (isQuestion && others.some((other) => other?.answer !== decision?.answer)) return undefined
  return (decision?.isAgreed === true ? others.find((other) => other?.isAgreed === false) : undefined) ?? decision
}

/** The form of `retry` in records of version 0.2 when a new approval is required. */
const legacyRetryAnswer = 'again'

function parseDecision(value: Value | undefined, isQuestion: boolean): Decision | undefined {
  const { answer, isAgreed, receipt, fence, settles, by, at, reason } = asFields(value)
  if (typeof answer !== 'string' || typeof by !== 'string') return undefined
  return {
    answer: answer === legacyRetryAnswer && !isQuestion ? 'retry' : answer,
    isAgreed: isAgreed === true || answer === 'yes',
    receipt: asString(receipt),
    fence: integerOr(fence, 0),
    settles: isStringArray(settles) ? settles : [],
    by,
    at: integerOr(at, 0),
    reason: asString(reason),
  }
}

function parseLeaseMs(value: unknown): number {
  return Math.min(integerOr(value, defaultLeaseMs), maxLeaseMs)
}

function integerOr(value: unknown, fallback: number): number {
  return isNonNegativeInteger(value) ? value : fallback
}

/** Returns the entry key of a task id: `task/review/40` for `review/40`. */
export function keyOfTask(id: string): string {
  return taskPrefix + id
}

/**
 * Reports whether this is a system task, which only Skein itself adds and runs. `id` may also be a name followed by a
 * slash.
 */
export function isSystemTaskId(id: string): boolean {
  // The questions and timers of a workflow belong to that workflow.
  const [, workflow] = /^skein:(?:question|timer)\/(.*)/s.exec(id) ?? []
  return workflow === undefined ? id.startsWith(systemTaskPrefix) : isSystemTaskId(workflow)
}

/** Strips the system prefix, which leaves the display name of the task: its resource kind or its action. */
export function stripSystemPrefix(name: string): string {
  return name.startsWith(systemTaskPrefix) ? name.slice(systemTaskPrefix.length) : name
}

/** Returns the minimum version that a worker needs to take the task. */
export function taskVersion({ settings, attempts }: Task): number {
  return attempts.reduce((max, { version }) => Math.max(max, version), settings.version ?? 0)
}

export function idOfTask(key: string): string {
  return key.slice(taskPrefix.length)
}

/**
 * Returns the id of the task that compensates this attempt. Workers that define the original task also run it. It
 * includes the attempt id, because concurrent attempts share a fence.
 */
export function undoId(id: string, attempt: string | undefined): string {
  const end = id.indexOf('/')
  return `${id.slice(0, end)}:undo${id.slice(end)}/${attempt ?? 0}`
}

export function taskName(key: string): string {
  const end = key.indexOf('/', taskPrefix.length)
  return end === -1 ? '' : key.slice(taskPrefix.length, end)
}

/** Returns the entry key for a task id, or undefined if the id lacks a name or a key. */
export function entryOfTask(id: string): string | undefined {
  const key = keyOfTask(id)
  const name = taskName(key)
  return name === '' || key.length === taskPrefix.length + name.length + 1 ? undefined : key
}
