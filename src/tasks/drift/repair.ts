/**
 * The repair policy: decides which differences are repaired automatically, escalated to an operator, or only reported.
 */
import type { Fields } from '../../base/value.ts'
import { limits } from '../../base/limits.ts'
import { answerRequiresAction } from './answers.ts'
import { isEqual, type Difference, type DriftClass, type Found, type Verb } from './difference.ts'
import { parseDifference, fieldsIn } from './known.ts'

/** A difference, with the id of its resource. */
export interface Drift extends Difference {
  readonly id: string
}

/** Determines whether a difference is repaired, escalated or only reported. */
export interface RepairPolicy {
  /**
   * Classes to repair automatically. A class that is also in `ask` is repaired only at full confidence, and escalated
   * otherwise.
   */
  readonly repair: readonly DriftClass[]
  /** Classes to escalate to an operator. */
  readonly ask: readonly DriftClass[]
  /** Reports whether the system supports the action. */
  can(system: string, verb: Verb): boolean
}

/** The classes that are escalated by default, because their correct repair cannot be determined automatically. */
export const defaultEscalatedClasses: readonly DriftClass[] = ['duplicate', 'unowned', 'unclear']

/** Returns why a difference is not repaired automatically, or undefined if it is. */
export function repairSkipReason(difference: Difference, policy: RepairPolicy): string | undefined {
  const { class: kind, system, triage, would, confidence, notBefore, answer } = difference
  if (kind === 'quarantined') return 'it stays until somebody removes it'
  if (answer !== undefined) {
    if (!answerRequiresAction(difference)) return `somebody has answered: ${answer}`
    return would !== undefined && policy.can(system, would) ? undefined : `${system} cannot do what was answered`
  }
  if (isAwaitingDecision(difference) || shouldEscalate(difference, policy)) return 'somebody has to decide'
  if (triage === 'lag') return 'it may still go away by itself'
  if (notBefore !== undefined) return 'it is young, so its record may still be on the way'
  if (would === undefined) return 'somebody has to decide'
  if (triage !== 'drift') return 'acting on it could do harm'
  if (!policy.repair.includes(kind)) return `repairs of the class ${kind} are not allowed`
  if (!policy.can(system, would)) return `${system} cannot ${would} anything`
  return confidence < requiredConfidence(difference, policy) ? 'the evidence is not good enough' : undefined
}

function requiredConfidence({ class: kind, would }: Difference, { ask }: RepairPolicy): number {
  return would === 'remove' || would === 'restart' || ask.includes(kind) ? 1 : minConfidence
}

/** Reports whether the difference should be escalated to an operator. */
export function shouldEscalate(difference: Difference, policy: RepairPolicy): boolean {
  const { class: kind, triage, would, confidence, notBefore, answer } = difference
  if (answer !== undefined || triage === 'lag' || notBefore !== undefined) return false
  if (triage !== 'drift') return policy.ask.includes(kind) || policy.repair.includes(kind)
  if (would === undefined || !policy.ask.includes(kind) || confidence < minConfidence) return false
  return !policy.repair.includes(kind) || confidence < requiredConfidence(difference, policy)
}

const minConfidence = 0.6

/**
 * The number of resources that may change at once. The limit exists because a wrong response, such as an empty list,
 * looks as if the whole fleet were gone.
 */
const maxRepairsPerSweep = 10
/** More resources may change if they are at most this fraction of the total. */
const maxRepairFraction = 1 / 10

/** Reports whether creating, removing or restarting `count` of `total` resources requires an operator's approval. */
export function exceedsRepairLimit(count: number, total: number, max: number = maxRepairsPerSweep): boolean {
  return count > max && count > maxRepairFraction * total
}

/** Reports whether the difference is escalated and still undecided. */
export function isAwaitingDecision({ question, answer }: Difference): boolean {
  return question !== undefined && answer === undefined
}

/**
 * Reports whether the difference counts towards the limit on simultaneous repairs. Decided differences do not, because
 * the decision named their resources. With `isOwnHost`, creations do not either: a host that has lost its processes
 * must get all of them back.
 */
export function countsTowardRepairLimit(difference: Difference, isOwnHost: boolean): boolean {
  const { would, answer, leftAlone } = difference
  const isDisruptive = would === 'remove' || would === 'restart' || would === 'quarantine' || would === 'create'
  if (answer !== undefined || !isDisruptive || (isOwnHost && would === 'create')) return false
  return leftAlone === undefined || isAwaitingDecision(difference)
}

/** The suffix of the name of a kind's repair task. */
export const repairSuffix = ':repair'

/** The input of a repair task. */
export interface Repair {
  readonly id: string
  readonly difference: Difference
  /**
   * Sequence number among the resource's repairs of this type. Two observations of the same difference thus request the
   * same repair.
   */
  readonly number: number
  /**
   * The number of consecutive earlier repairs, each within a day of the next. Capped at the number that causes an
   * escalation.
   */
  readonly repeats: number
}

/** The result of a repair task. Together with the input, it forms the audit record. */
export interface RepairResult {
  readonly did: Verb | 'nothing'
  /** When the repair was made. */
  readonly at?: number
  readonly before?: Found
  readonly after?: Fields
  /** The systems that responded to the last observation before the repair. */
  readonly looked?: readonly string[]
  /** Remaining uncertainties. */
  readonly doubts?: readonly string[]
}

/** Validates the input of a repair task. Any member may add such a task, with arbitrary input. */
export function parseRepair(input: unknown): Repair | undefined {
  const { id, difference: rawDifference, number, repeats } = fieldsIn(input)
  const difference = parseDifference(rawDifference)
  if (typeof id !== 'string' || difference === undefined) return undefined
  return { id, difference, number: Number(number), repeats: Number(repeats) }
}

/** An earlier repair task for the same resource, class and system. */
export interface EarlierRepair {
  /** `doubtful` means that the task is waiting and has an attempt whose outcome is still unknown. */
  readonly state: 'done' | 'dropped' | 'running' | 'waiting' | 'doubtful'
  /** When the repair completed or, failing that, when its last attempt began. */
  readonly at: number
  /**
   * Whether the repair found the difference still present and acted on it automatically, without an operator's
   * decision.
   */
  readonly hasActed: boolean
  /** The difference at the time when the repair was requested. */
  readonly difference: Difference | undefined
}

export function earlierRepair({
  state,
  label,
  attempts,
  input,
  result,
}: {
  readonly state: string
  readonly label?: string
  readonly attempts: readonly { readonly at: number }[]
  readonly input: unknown
  readonly result?: unknown
}): EarlierRepair {
  const { did, at } = fieldsIn(result)
  const difference = parseRepair(input)?.difference
  const isInDoubt = label === 'verification_required' || label === 'unknown_outcome'
  return {
    state: state === 'done' || state === 'dropped' || state === 'running' ? state : isInDoubt ? 'doubtful' : 'waiting',
    at: typeof at === 'number' ? at : (attempts.at(-1)?.at ?? 0),
    hasActed: did !== 'nothing' && attempts.length > 0 && difference?.answer === undefined,
    difference,
  }
}

/** Reports whether another repair may follow `last`. Changes made before the time `visibleMs` are visible by now. */
export function mayRepairAgain(
  { since }: Difference,
  last: EarlierRepair | undefined,
  visibleMs: number,
  nowMs: number = Infinity,
): boolean {
  if (last === undefined) return true
  // The cancellation applies to that occurrence of the difference, not to a later one.
  if (last.state === 'dropped') return last.difference?.since !== since
  // A time in the future comes from a wrong clock. Nodes reject peers whose clocks are more than a minute off.
  return last.state === 'done' && (last.at < visibleMs || last.at > nowMs + 60_000)
}

/**
 * Counts consecutive repairs, each within a day of the next. `earlier` lists the recent repairs, newest first. Repairs
 * before `sinceMs` do not count, nor do those that wrote fields other than `to`, since the desired state has changed
 * since then.
 */
export function countRepeatedRepairs(
  earlier: readonly EarlierRepair[],
  nowMs: number,
  to: Fields = {},
  sinceMs: number = 0,
): number {
  const same = earlier.filter(
    ({ hasActed, difference, at }) => hasActed && at >= sinceMs && isEqual(difference?.to ?? {}, to),
  )
  const times = [nowMs, ...same.map(({ at }) => at)]
  const first = times.findIndex((at, index) => index > 0 && (times[index - 1] ?? at) - at > limits.recurrenceMs)
  return Math.min(first === -1 ? times.length - 1 : first - 1, limits.repeatedRepairs)
}
