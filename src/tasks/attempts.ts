/**
 * State transitions of a task. Each is one transaction, and depends only on the record that it reads in that
 * transaction.
 */
import { SkeinError } from '../base/errors.ts'
import { equalBytes } from '../base/bytes.ts'
import { digestOf } from '../base/digest.ts'
import { encodeValue } from '../base/msgpack.ts'
import { isObject, type Value, type Fields } from '../base/value.ts'
import {
  hasVerifiedAbsence,
  holderOf,
  isPermanentlyRejected,
  safeIdempotencyWindowMs,
  successfulAttempts,
  phaseOf,
  unfinishedAttempt,
} from './phase.ts'
import {
  parseAttempts,
  lockNumberOf,
  entryOfTask,
  fencesPerLock,
  missingAttemptSuffix,
  hasUnknownOutcome,
  maxRetainedAttempts,
  keyOfTask,
  openReservations,
  parseTask,
  undoId,
} from './task.ts'
import type { Attempt, AttemptEnd, Task, TaskRecord } from './task.ts'
import { workerRequirements, leaseMs as leaseSchema, taskSchema } from './new-task.ts'
import type { WorkerRequirements, NewTask, TaskSettings } from './new-task.ts'
import { check, invalid } from '../base/schema.ts'

/** The record of one task within a transaction. */
export interface TaskEntry {
  readonly key: string
  read(): TaskRecord | undefined
  set(fields: Fields): void
  unset(paths: readonly (readonly string[])[]): void
  /** The record of another task, in the same transaction. */
  other(key: string): TaskEntry
}

export interface RecordWriter {
  readonly agent: string
  readonly nowMs: number
}

/**
 * Adds a task idempotently. Returns false if it already exists with the same input, and throws `idempotency_conflict`
 * if the input differs. Adding a task that was compensated makes it run again.
 */
export function addTask(entry: TaskEntry, task: NewTask): boolean {
  check(taskSchema, task)
  const { input, priority, notBefore, after, ...options } = task
  // Throws if the budget's key is invalid.
  if (options.spend !== undefined) entry.other(options.spend.budget)
  if ((after ?? []).some((id) => keyOfTask(id) === entry.key)) throw invalid('after', 'names other tasks, not this one')
  const existing = readTask(entry)
  if (existing !== undefined) {
    const isSameInput = existing.inputs.some((existingInput) =>
      equalBytes(encodeValue(existingInput), encodeValue(input)),
    )
    // A prompt without an input is identified by its text, to which its answer refers.
    if (!isSameInput || (input === null && existing.settings.ask?.question !== options.ask?.question)) {
      const problem = `exists with another ${isSameInput ? 'question' : 'input'}: use another key for it`
      throw new SkeinError('idempotency_conflict', `${entry.key} ${problem}`, { key: entry.key })
    }
    // If any caller declares the task exclusive, it becomes exclusive.
    if (options.exclusive === true && existing.settings.exclusive !== true) {
      entry.set({ options: [withoutUndefined({ ...existing.settings, exclusive: true })] })
    }
    const phase = phaseOf(existing)
    if (phase.kind !== 'dropped' || phase.decision.answer !== 'undo') return false
    entry.set({ decision: [withoutUndefined({ ...phase.decision, answer: 'retry' })] })
    return true
  }
  const settings = withoutUndefined(options)
  entry.set({
    input: [input],
    ...(Object.keys(settings).length > 0 && { options: [settings] }),
    ...withoutUndefined({ priority, notBefore, after }),
  })
  return true
}

/**
 * Rejects the `permit` option of version 0.2, so that an application that relies on it does not lose the guarantee
 * silently.
 */
export function rejectPermit(options: object = {}): void {
  if (!('permit' in options)) return
  const problem =
    'permits are gone. Use `exclusive: true`, which also holds if both sides of a cut network add the task'
  const remedy = 'It needs an arbiter, which can be a node of the fleet: set `arbiter` to `node:ID`'
  throw new SkeinError('invalid_argument', `${problem}. ${remedy}`, { argument: 'permit' })
}

/**
 * Applies the worker's requirements to a task. They override what the task's creator specified about the provider. A
 * worker can add an approval or an undo, but cannot remove them.
 */
export function applyRequirements(entry: TaskEntry, requirements: WorkerRequirements): void {
  check(workerRequirements, requirements)
  const task = readTask(entry)
  if (task === undefined) return
  const { settings, attempts } = task
  const { effect, exclusive, approve, spend, undo } = requirements
  const overrides = withoutUndefined({
    effect,
    spend,
    exclusive: exclusive || undefined,
    approve: approve || undefined,
    undo: undo || undefined,
  })
  entry.set({ options: [withoutUndefined({ ...settings, ...overrides })] })
  if (effect === undefined || settings.effect !== undefined) return
  // The task has just become an effect. For an ordinary task, an error proves that nothing happened, but for an effect
  // it does not, so earlier failures now have an unknown outcome.
  const failed = attempts.filter(({ end }) => end?.kind === 'failed')
  const unclear = failed.map(({ id, end }) => [id, { end: [{ ...end, kind: 'unclear' }] }])
  if (failed.length > 0) entry.set({ attempts: Object.fromEntries(unclear) as Fields })
}

/** Recursively removes undefined fields, which a record cannot hold. */
export function withoutUndefined(fields: object): Fields {
  return Object.fromEntries(
    Object.entries(fields)
      .filter(([, value]) => value !== undefined)
      .map(([name, value]) => [name, isObject(value as Value) ? withoutUndefined(value as object) : (value as Value)]),
  )
}

/** The parameters for starting an attempt. */
interface AttemptStart extends RecordWriter {
  /** Distinguishes attempts that begin concurrently at other nodes. */
  readonly unique: string
  readonly leaseMs?: number | undefined
  /** The node at which it begins. */
  readonly node?: string
  /** The run of the node, if the worker is in the node's own process. If the node stops, so does the attempt. */
  readonly life?: string | undefined
  readonly version?: number | undefined
  /**
   * The generation of the space. It starts at 1, and grows when the space is deleted and recreated under the same name.
   */
  readonly generation?: number
  /** For an exclusive task, the lock that the arbiter has granted to the node. */
  readonly claim?: HeldLock | undefined
  /**
   * Reserves the amount in the budget, unless an earlier reservation is still open. Returns the id of the new
   * reservation.
   */
  readonly reserve?: (spend: NonNullable<TaskSettings['spend']>, earlier: readonly string[]) => string | undefined
}

/** The lock on an exclusive task, which one node holds at a time. */
export interface HeldLock {
  /** Increases with each owner. */
  readonly number: number
  /** The previous owner disappeared, and may have acted without the other nodes knowing. */
  readonly isTakeover: boolean
}

export interface StartedAttempt {
  readonly task: Task
  readonly attempt: Attempt
  /**
   * An earlier attempt may have had an external effect, and the idempotency key does not protect against a duplicate.
   */
  readonly isDoubtful: boolean
  /** The provider has accepted an earlier call. */
  readonly isAccepted: boolean
  /** The provider did not have the resource at the last check, and its visibility delay has passed since. */
  readonly hasWaited: boolean
}

/** Starts the next attempt. Returns undefined if the task is no longer open, or cannot be attempted here and now. */
export function beginAttempt(entry: TaskEntry, params: AttemptStart): StartedAttempt | undefined {
  const { agent, nowMs, unique, leaseMs, node = '', life, version, generation = 1, claim, reserve } = params
  if (leaseMs !== undefined) check(leaseSchema, leaseMs, 'leaseMs')
  if (claim !== undefined) takeOver(entry, claim, node, nowMs, generation)
  const task = readTask(entry)
  const phase = task && phaseOf(task)
  if (task === undefined || phase?.kind !== 'open') return undefined
  if (task.settings.exclusive === true && claim === undefined) return undefined
  // Version 0.2 may have started it on the node that holds the permit, without this node knowing.
  if (task.permit !== undefined && task.permit !== node) return undefined
  const { settings, attempts } = task
  const { last, doubts } = phase
  const inDoubt = doubts.at(-1)
  const isRejected = isPermanentlyRejected(task, roundOf(task))
  const isKeyed = settings.effect?.keyForMs !== undefined && !isRejected && nowMs < keyEndMs(task)
  if (inDoubt !== undefined && !isKeyed && settings.effect?.findAfterMs === undefined) {
    entry.set({ attempts: { [inDoubt.id]: { asks: true } } })
    return undefined
  }
  const fence = Math.max(last?.fence ?? 0, fencesPerLock * (claim?.number ?? 0)) + 1
  const id = `${fence}-${unique}`
  const lease = leaseMs ?? task.leaseMs
  const lastNote = attempts.findLastIndex(({ note }) => note !== undefined)
  const obsolete = attempts.filter(({ end, reserved, isSettled }, at) => {
    const isOld =
      at <= attempts.length - Math.max(maxRetainedAttempts, task.maxAttempts + 1) ||
      (end?.kind === 'later' && at !== lastNote)
    // Keep attempts with a reservation, which is closed only when the task is over.
    return reserved === undefined && !isSettled && isOld
  })
  if (obsolete.length > 0) entry.unset(obsolete.slice(0, maxRetainedAttempts).map((old) => ['attempts', old.id]))
  const { spend } = settings
  const reserved = spend && reserve?.(spend, openReservations(task))
  const round = attempts.length === 0 ? firstRound(generation) : roundOf(task)
  const inDoubtIds = doubts.map((earlier) => earlier.id)
  const start = {
    by: agent,
    ...(claim !== undefined && { node }),
    at: nowMs,
    leaseMs: lease,
    life,
    ...(reserved !== undefined && { reservation: reserved, spend }),
    ...(spend !== undefined && node !== '' && { payer: node }),
    version,
    patient: true,
    ...(round > 0 && { round }),
    ...(inDoubtIds.length > 0 && { doubts: inDoubtIds }),
  }
  entry.set({ attempts: { [id]: { start: [withoutUndefined(start)] } } })
  const attempt = parseAttempts({ [id]: { start: [withoutUndefined(start)] } })[0] as Attempt
  return {
    task,
    attempt,
    isDoubtful: inDoubt !== undefined && !isKeyed,
    isAccepted: doubts.some(({ end }) => end?.kind === 'unclear' && end.isAccepted === true),
    hasWaited:
      last?.end?.kind === 'later' &&
      last.end.hasLooked === true &&
      inDoubtIds.every((doubtId) => last.doubts.includes(doubtId)),
  }
}

/**
 * Marks the unfinished attempts of the lock's previous owner as lost. If this record shows no attempt of that owner
 * that may have acted, its last attempt may not have replicated here, so a placeholder attempt is added.
 */
export function takeOver(entry: TaskEntry, claim: HeldLock, node: string, nowMs: number, generation: number): void {
  const task = readTask(entry)
  if (task === undefined || task.attempts.some((attempt) => lockNumberOf(attempt) >= claim.number)) return
  const isAbandoned = (attempt: Attempt): boolean =>
    lockNumberOf(attempt) > 0 && attempt.node !== node && attempt.end === undefined && !attempt.isLost
  const lost: [string, Fields][] = task.attempts.filter(isAbandoned).map(({ id }) => [id, { lost: true }])
  const mayBeHidden = claim.isTakeover && task.settings.effect !== undefined && successfulAttempts(task).length === 0
  if (
    mayBeHidden &&
    !task.attempts.some((attempt) => lockNumberOf(attempt) === claim.number - 1 && isOpenOrInDoubt(attempt))
  ) {
    const fence = fencesPerLock * claim.number - 1
    lost.push([
      `${fence}${missingAttemptSuffix}`,
      { start: [{ by: 'unknown', at: nowMs, patient: true, round: firstRound(generation) }], lost: true },
    ])
  }
  if (lost.length > 0) entry.set({ attempts: Object.fromEntries(lost) })
}

function isOpenOrInDoubt(attempt: Attempt): boolean {
  return attempt.end === undefined || hasUnknownOutcome(attempt)
}

/** Returns the time until which the provider is certain to recognise the idempotency key of the next attempt. */
function keyEndMs(task: Task): number {
  const round = roundOf(task)
  const sameKey = task.attempts.filter((attempt) => attempt.round === round && attempt.end?.kind !== 'later')
  const firstMs = Math.min(...sameKey.map(({ at }) => at))
  return firstMs + safeIdempotencyWindowMs(task)
}

/**
 * Returns the task's round: the number of times that the effect was known not to have happened, or was compensated. The
 * round is part of the idempotency key, because a provider replays its rejection for a key that it has rejected.
 */
function roundOf(task: Task): number {
  const { attempts, decision, settings } = task
  // A rejection proves nothing about an earlier call, which may have acted under this key, unless the provider was
  // checked first, as it is without `keyForMs`.
  const isRejected = (attempt: Attempt): boolean =>
    settings.effect !== undefined &&
    attempt.end?.kind === 'failed' &&
    (attempt.doubts.length === 0 || hasVerifiedAbsence(task, attempt))
  const endsRound = (attempt: Attempt): boolean => attempt.isUndone || isRejected(attempt)
  const round = attempts.reduce((max, attempt) => Math.max(max, attempt.round + (endsRound(attempt) ? 1 : 0)), 0)
  const isRepeated = decision?.answer === 'repeat' && decision.fence >= (attempts.at(-1)?.fence ?? 0)
  return isRepeated ? round + 1 : round
}

/**
 * Tasks of a space that was deleted and recreated start at a later round. Their idempotency keys therefore differ from
 * those of the earlier space, while an attempt started by version 0.2 keeps its key.
 */
const firstRound = (generation: number): number => (generation - 1) * 1_000_000

/**
 * Derives the idempotency key for the provider. It depends only on the task, never on randomness or time, so all
 * attempts of one round share it.
 */
export function providerKey(space: string, id: string, { round }: Attempt): string {
  return digestOf([space, id, round])
}

/** Records a heartbeat of the attempt. `note` tells the next attempt how far this one got. */
export function renewAttempt(entry: TaskEntry, id: string, note?: Value): void {
  const { beat } = heldAttempt(entry, id)
  entry.set({ attempts: { [id]: { beat: beat + 1, ...(note !== undefined && { note: [note] }) } } })
}

/**
 * Records the outcome of an attempt. Returns whether the writes that the worker sends along should be applied. They
 * should not if the attempt has already ended this way, because the worker is retrying after a lost response, or if an
 * earlier attempt has already completed the task.
 */
export function endAttempt(entry: TaskEntry, id: string, end: AttemptEnd): boolean {
  const task = readTask(entry)
  const attempt = task?.attempts.find((candidate) => candidate.id === id)
  if (attempt?.end !== undefined && isSameEnd(attempt.end, end)) return false
  const isHolder = task !== undefined && holderOf(task)?.id === id
  const isDone = end.kind === 'done'
  // The result of an attempt at an effect is recorded even if another attempt now holds the task.
  const isNewOutcome = attempt !== undefined && (attempt.end === undefined || (isDone && attempt.end.kind !== 'done'))
  if (task?.settings.effect === undefined || !isNewOutcome) heldAttempt(entry, id)
  const isFirst = task !== undefined && phaseOf(task).kind !== 'done'
  entry.set({ attempts: { [id]: { end: [end as unknown as Value] } } })
  if (isDone) endUndo(entry, true, attempt?.at)
  return isHolder || (isDone && isFirst)
}

/**
 * Updates the original task when its compensation task ends: either the resource no longer exists, or it remains and
 * the original task counts as done again. After a partition, the compensation attempt that started at `beganAt` may
 * have removed a resource that the other side had recreated under the same name.
 */
export function endUndo(undo: TaskEntry, isRemoved: boolean, beganAt = 0): void {
  const { of, receipt } = Object(readTask(undo)?.inputs[0]) as Fields
  const key = typeof of === 'string' ? entryOfTask(of) : undefined
  if (typeof of !== 'string' || key === undefined || !undo.key.startsWith(keyOfTask(undoId(of, '')))) return
  const entry = undo.other(key)
  const { attempts = [], decision } = readTask(entry) ?? {}
  const isOfUndo = (attempt: Attempt): boolean =>
    attempt.undo !== undefined && keyOfTask(undoId(of, attempt.undo)) === undo.key
  const undone = attempts.filter((attempt) => attempt.isUndone && isOfUndo(attempt))
  if (undone.length === 0) return
  const update: Fields = isRemoved ? { removed: true } : { undone: false }
  entry.set({ attempts: Object.fromEntries(undone.map(({ id }) => [id, update])) })
  const recreated = attempts.filter(
    ({ end, isUndone }) => end?.kind === 'done' && !isUndone && end.receipt === receipt && end.at < beganAt,
  )
  if (receipt !== undefined && recreated.length > 0) {
    const removal = withoutUndefined({ undone: true, undo: undone[0]?.undo, removed: true })
    entry.set({ attempts: Object.fromEntries(recreated.map(({ id }) => [id, removal])) })
    if (decision?.answer === 'undo')
      entry.set({ decision: [withoutUndefined({ ...decision, fence: attempts.at(-1)?.fence })] })
  }
  const isReplaced = !isRemoved && ['undo', 'retry'].includes(decision?.answer ?? '')
  if (isReplaced) entry.set({ decision: [withoutUndefined({ ...decision, answer: 'done', receipt })] })
}

function isSameEnd(a: AttemptEnd, b: AttemptEnd): boolean {
  return equalBytes(encodeValue({ ...a, at: 0 }), encodeValue({ ...b, at: 0 }))
}

/** Marks an attempt as lost. Returns false if it has ended or sent a heartbeat in the meantime. */
export function loseAttempt(entry: TaskEntry, { id, beat }: Pick<Attempt, 'id' | 'beat'>): boolean {
  const task = readTask(entry)
  const attempt = task && unfinishedAttempt(task)
  if (attempt?.id !== id || attempt.beat !== beat) return false
  entry.set({ attempts: { [id]: { lost: true } } })
  return true
}

/** Throws `stale_fence` unless the attempt holds the task. */
export function heldAttempt(entry: TaskEntry, id: string): Attempt {
  const task = readTask(entry)
  const holder = task && holderOf(task)
  if (holder?.id === id) return holder
  const reason = holder === undefined ? explainNoHolder(task) : `${holder.by} has begun attempt ${holder.fence}`
  throw new SkeinError('stale_fence', `attempt ${id} no longer holds ${entry.key}: ${reason}`, { key: entry.key })
}

function explainNoHolder(task: Task | undefined): string {
  if (task === undefined) return 'the task was deleted'
  const phase = phaseOf(task)
  if (phase.kind === 'dropped') return `${phase.decision.by} dropped the task`
  if (phase.kind === 'done') return `${phase.by} has finished the task`
  return 'it has ended, or was counted as lost after a whole lease without a sign of life'
}

export function readTask(entry: TaskEntry): Task | undefined {
  const record = entry.read()
  return record && parseTask(record)
}

/**
 * Checks that the attempt may write, and deduplicates by `request`. Returns false if the caller is retrying a write
 * that was already made.
 */
export function writeForAttempt(entry: TaskEntry, id: string, request?: string): boolean {
  heldAttempt(entry, id)
  if (request === undefined) return true
  const { attempts } = entry.read()?.value ?? {}
  const { written } = (attempts as Readonly<Record<string, Fields>>)[id] ?? {}
  if (written === request) return false
  entry.set({ attempts: { [id]: { written: request } } })
  return true
}
