/** Derives a task's state from its record: whether it is done, which attempt holds it, and why it is escalated. */
import type { Value } from '../base/value.ts'
import { hasUnknownOutcome, type Attempt, type Decision, type AttemptEnd, type Task } from './task.ts'

export const escalationReasons = [
  /** An operator must approve the task before the first attempt. */
  'approve',
  /** The task is itself a question. */
  'ask',
  /** An attempt's effect may have happened, and there is no way to verify it. */
  'unknown',
  /** An effect happened twice. */
  'twice',
  /** Different inputs were written concurrently. */
  'input',
  /** All attempts failed or were lost, or a retry would be pointless. */
  'spent',
] as const
/** The reason why a task is escalated. */
export type EscalationReason = (typeof escalationReasons)[number]

export interface Escalation {
  readonly why: EscalationReason
  /** The valid decisions. `done` may be followed by a receipt. If the list is empty, any text is accepted. */
  readonly options: readonly string[]
  /** The escalation covers the attempts up to this fence. */
  readonly fence: number
}

export type Phase =
  | {
      readonly kind: 'done'
      readonly by: string
      readonly at: number
      readonly result: Value
      readonly receipt: string | undefined
    }
  | { readonly kind: 'dropped'; readonly decision: Decision }
  | { readonly kind: 'asking'; readonly question: Escalation }
  | { readonly kind: 'running'; readonly attempt: Attempt }
  | OpenPhase

/**
 * A task that awaits its next attempt. The attempt may begin `waitMs` after `last` ended, provided that `notBefore` has
 * passed, the tasks in `after` are done, and the task `behind` has finished.
 */
export interface OpenPhase {
  readonly kind: 'open'
  readonly last: Attempt | undefined
  readonly waitMs: number
  readonly behind: string | undefined
  /** The in-doubt attempts, whose effects may have happened. */
  readonly doubts: readonly Attempt[]
}

/** The backoff after the first failure. It doubles with each further failure, up to `maxBackoffMs`. */
const initialBackoffMs = 1_000
const maxBackoffMs = 300_000
/**
 * A provider may be down for hours, so an effect is escalated only after failing for a day, unless its task sets an
 * attempt limit. The longer backoff lets all attempts of that day fit in the record. Untuned.
 */
const effectRetryWindowMs = 86_400_000
const maxEffectBackoffMs = 1_800_000

const unknownOptions = ['done', 'repeat', 'drop'] as const

/** Decisions that cancel the task. It can still be retried. */
const cancellingAnswers: readonly string[] = ['drop', 'no', 'undo']

function isCancellation({ answer }: Decision, { settings: { ask } }: Task): boolean {
  return ask === undefined
    ? cancellingAnswers.includes(answer)
    : answer === 'drop' && ask.options?.includes(answer) !== true
}

/**
 * Reports whether the task is a cancelled workflow. Its steps are compensated, so the cancellation also ends attempts
 * that began on the other side of a partition.
 */
function isCancelledWorkflow(task: Task): boolean {
  const { decision, steps } = task
  return steps.length > 0 && decision !== undefined && isCancellation(decision, task)
}

/** Derives the phase of a task. The first matching check wins. */
export function phaseOf(task: Task): Phase {
  const { attempts, decision, inputs, maxAttempts, settings } = task
  const last = attempts.at(-1)
  const fence = last?.fence ?? 0
  const escalated = (why: EscalationReason, options: readonly string[]): Phase => ({
    kind: 'asking',
    question: { why, options, fence },
  })
  const successes = successfulAttempts(task)
  if (settings.effect !== undefined && hasDuplicateEffect(task, successes)) {
    const undos = settings.undo === true ? receiptsOf({ attempts: successes }).map((receipt) => `undo ${receipt}`) : []
    return escalated('twice', ['keep', ...undos])
  }
  // One side of a partition finished the workflow, while the other cancelled it and compensated its steps.
  if (isCancelledWorkflow(task) && successes.some(({ isKept }) => !isKept)) return escalated('twice', ['keep', 'undo'])
  // The task completed with one of several inputs, and no operator has confirmed that the others are not needed.
  if (inputs.length > 1 && successes.some(({ isKept }) => !isKept)) return escalated('input', ['keep'])
  const done = successes.at(-1)
  if (done?.end?.kind === 'done') {
    const { at, result, receipt } = done.end
    return { kind: 'done', by: done.by, at, result, receipt }
  }
  const decidedFence = decision?.fence ?? 0
  if (
    decision !== undefined &&
    isCancellation(decision, task) &&
    (decidedFence >= fence || isCancelledWorkflow(task))
  ) {
    // An attempt that began on the other side of a partition may have acted.
    return inDoubtAttempts(task).length === 0 ? { kind: 'dropped', decision } : escalated('unknown', unknownOptions)
  }
  // An operator declared the task done with a receipt whose resource another node has concurrently removed.
  const isGone = (attempt: Attempt): boolean => attempt.isRemoved && receiptOfEnding(attempt.end) === decision?.receipt
  if (decision?.answer === 'done' && decision.receipt !== undefined && attempts.some(isGone))
    return escalated('spent', ['retry', 'drop'])
  if (
    decision?.answer === 'done' ||
    (settings.ask !== undefined && decision !== undefined && decision.answer !== 'retry')
  ) {
    const { by, at, answer, receipt } = decision
    return { kind: 'done', by, at, result: settings.ask === undefined ? null : answer, receipt }
  }
  if (settings.ask !== undefined) return escalated('ask', settings.ask.options ?? [])
  if (inputs.length > 1) return escalated('input', [...inputs.map((_, at) => `${at + 1}`), 'drop'])
  // Earlier attempts do not imply approval: their worker may not have known that it is required.
  if (settings.approve === true && decision?.isAgreed !== true) return escalated('approve', ['yes', 'no'])
  const holder = holderOf(task)
  if (holder !== undefined) return { kind: 'running', attempt: holder }
  const failed = attempts.filter((attempt) => attempt.fence > decidedFence && hasFailed(attempt))
  const hasRetryWindow =
    settings.effect !== undefined && settings.attempts === undefined && failed[0]?.isPatient !== false
  const isExhausted = failed.length >= maxAttempts && (!hasRetryWindow || failingMs(failed) >= effectRetryWindowMs)
  const doubts = inDoubtAttempts(task)
  if (doubts.length > 0 && (isUnverifiable(task, doubts) || isExhausted)) {
    return escalated('unknown', unknownOptions)
  }
  // The worker reported that a retry would be pointless.
  const isNonRetryable =
    settings.effect === undefined && attempts.some((attempt) => attempt.fence > decidedFence && attempt.asks)
  if (isExhausted || isNonRetryable) return escalated('spent', ['retry', 'drop'])
  const later = last?.end?.kind === 'later' ? last.end : undefined
  // A decision to retry skips the backoff, but not the provider's visibility delay.
  const mustWait = fence > decidedFence || later?.hasLooked === true
  const waitMs =
    last !== undefined && mustWait
      ? backoffAfter(last, failed.length, hasRetryWindow ? maxEffectBackoffMs : maxBackoffMs)
      : 0
  const behind = later?.behind
  return { kind: 'open', last, waitMs, behind, doubts }
}

/** Returns the attempts that succeeded and were not undone. */
export function successfulAttempts({ attempts }: Task): readonly Attempt[] {
  return attempts.filter(({ end, isUndone }) => end?.kind === 'done' && !isUndone)
}

/**
 * Identifies the resource that an attempt at an effect created, normally by its receipt. Without receipts, attempts
 * that share an idempotency key created one resource, and other attempts created one each.
 */
export function resourceIdOf({ settings }: Task, { id, end, round }: Attempt): string {
  return receiptOfEnding(end) ?? (settings.effect?.keyForMs !== undefined ? `round ${round}` : id)
}

/** Returns the ids of the resources that were created and not undone. */
export function createdResources(task: Task): readonly string[] {
  const { decision } = task
  const names = successfulAttempts(task).map((attempt) => resourceIdOf(task, attempt))
  const declared = decision?.answer === 'done' ? (decision.receipt ?? []) : []
  return [...new Set(names.concat(declared))]
}

/** Reports whether the effect happened more than once, or may have, and no operator has accepted that. */
function hasDuplicateEffect(task: Task, successes: readonly Attempt[]): boolean {
  if (successes.some(({ isKept }) => !isKept) && createdResources(task).length > 1) return true
  if (successes.length > 0) return mayHaveDuplicateEffect(task, successes)
  // An operator declared one resource without knowing of an attempt that may have created another. With an idempotency
  // key they are the same resource.
  const isDeclaredDone = task.decision?.answer === 'done' && task.settings.effect?.keyForMs === undefined
  return isDeclaredDone && inDoubtAttempts(task).length > 0
}

/** Maximum assumed error of a wall clock. */
const clockErrorMs = 3_600_000

/** Returns how long after the first call the provider is certain to recognise the idempotency key. */
export function safeIdempotencyWindowMs({ settings }: Task): number {
  const keyForMs = settings.effect?.keyForMs ?? 0
  return keyForMs - Math.min(clockErrorMs, keyForMs / 2)
}

/**
 * Reports whether two attempts may both have acted because neither knew of the other, and the outcome of one of them is
 * unknown. A later lookup does not resolve this, because it finds one resource rather than all of them. An attempt that
 * knew of others looked up their resources before making its own call.
 */
function mayHaveDuplicateEffect(task: Task, successes: readonly Attempt[]): boolean {
  const { attempts, decision } = task
  const unclear = attempts.filter(
    (attempt) => hasUnknownOutcome(attempt) && decision?.settles.includes(attempt.id) !== true,
  )
  if (unclear.length === 0) return false
  const predecessors = new Map<string, ReadonlySet<string>>()
  const cleared = new Set<string>()
  for (const attempt of attempts) {
    const { id, doubts } = attempt
    const before = new Set(doubts.flatMap((doubtId) => [doubtId, ...(predecessors.get(doubtId) ?? [])]))
    predecessors.set(id, before)
    if (hasVerifiedAbsence(task, attempt)) for (const earlier of before) cleared.add(earlier)
  }
  const areIndependent = (a: Attempt, b: Attempt): boolean =>
    a !== b &&
    // With the same key the provider creates one resource, unless the key expired between the two calls.
    (a.round !== b.round || Math.abs(a.at - b.at) >= safeIdempotencyWindowMs(task)) &&
    predecessors.get(a.id)?.has(b.id) !== true &&
    predecessors.get(b.id)?.has(a.id) !== true
  const suspects = unclear.filter(({ id }) => !cleared.has(id))
  return suspects.some((suspect) =>
    [...suspects, ...successes].some((other) => areIndependent(suspect, other) && !(suspect.isKept && other.isKept)),
  )
}

/**
 * Reports whether a rejected attempt proves that earlier attempts had no effect, because it queried the provider first.
 * An attempt that relies on the idempotency key makes no such query, so its rejection covers only its own call.
 */
export function hasVerifiedAbsence(task: Task, { end, round, fence }: Attempt): boolean {
  const isKeyed = task.settings.effect?.keyForMs !== undefined && !isPermanentlyRejected(task, round, fence)
  return end?.kind === 'failed' && !isKeyed
}

/**
 * Reports whether a call with this round's key was permanently rejected before the attempt with fence `before`. Only a
 * lookup can then tell what earlier calls did.
 */
export function isPermanentlyRejected({ attempts }: Task, round: number, before: number = Infinity): boolean {
  return attempts.some(
    (attempt) =>
      attempt.round === round &&
      attempt.fence < before &&
      attempt.end?.kind === 'failed' &&
      attempt.end.isForGood === true,
  )
}

/** Returns the receipts of all attempts, including those that were undone. */
export function receiptsOf({ attempts }: Pick<Task, 'attempts'>): readonly string[] {
  return [...new Set(attempts.flatMap(({ end }) => receiptOfEnding(end) ?? []))]
}

export function receiptOfEnding(end: AttemptEnd | undefined): string | undefined {
  return end?.kind === 'done' ? end.receipt : undefined
}

/** Returns the time from the start of the first failed attempt to the end of the last. */
function failingMs(failed: readonly Attempt[]): number {
  const last = failed.at(-1)
  return (last?.end?.at ?? last?.at ?? 0) - (failed[0]?.at ?? 0)
}

function hasFailed({ end, isLost }: Attempt): boolean {
  return end === undefined ? isLost : end.kind === 'failed' || end.kind === 'unclear'
}

/**
 * Returns the in-doubt attempts, whose effects may have happened. A decision resolves them, and so does a later attempt
 * that knew of them, because it queried the provider first. An attempt that began on the other side of a partition did
 * not know of them.
 */
export function inDoubtAttempts(task: Task): readonly Attempt[] {
  const { attempts, decision, settings } = task
  if (settings.effect === undefined) return []
  const unclear = attempts.filter(
    (attempt) => hasUnknownOutcome(attempt) && !attempt.isKept && decision?.settles.includes(attempt.id) !== true,
  )
  if (unclear.length === 0) return unclear
  const isResolving = (attempt: Attempt): boolean =>
    attempt.end?.kind !== 'later' && (attempt.end?.kind !== 'failed' || hasVerifiedAbsence(task, attempt))
  const resolved = new Set(attempts.filter(isResolving).flatMap(({ doubts }) => doubts))
  return unclear.filter(({ id }) => !resolved.has(id))
}

function isUnverifiable({ settings: { effect } }: Task, doubts: readonly Attempt[]): boolean {
  return doubts.some(({ asks }) => asks) || (effect?.keyForMs === undefined && effect?.findAfterMs === undefined)
}

/** Returns the attempt that may write on behalf of the task. */
export function holderOf(task: Task): Attempt | undefined {
  // An earlier attempt may have succeeded after all.
  return successfulAttempts(task).length > 0 ? undefined : unfinishedAttempt(task)
}

/**
 * Returns the last attempt that has neither ended nor been lost. For an effect, earlier attempts count too, because
 * each may have acted alongside the one that holds the task.
 */
export function unfinishedAttempt(task: Task): Attempt | undefined {
  const { attempts, decision, settings } = task
  const isOpen = ({ end, isLost }: Attempt): boolean => end === undefined && !isLost
  if (settings.effect === undefined) {
    if (isCancelledWorkflow(task)) return undefined
    return attempts.slice(-1).find((attempt) => isOpen(attempt) && attempt.fence > (decision?.fence ?? 0))
  }
  return attempts.findLast((attempt) => isOpen(attempt) && decision?.settles.includes(attempt.id) !== true)
}

/**
 * Computes the backoff after an attempt. A jitter of up to a third, derived from the attempt id, keeps tasks that
 * failed together from being retried together.
 */
function backoffAfter({ id, end }: Attempt, failures: number, maxMs: number): number {
  if (end?.kind === 'later') return end.waitMs
  const waitMs = Math.min(initialBackoffMs * 2 ** (failures - 1), maxMs)
  let mixed = 0
  for (const unit of id) mixed = (31 * mixed + unit.charCodeAt(0)) % 1_000
  return Math.round(waitMs * (1 - mixed / 3_000))
}
