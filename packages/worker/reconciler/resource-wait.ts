/**
 * The step with which a workflow waits for a resource. Each attempt asks the providers, because the recorded state may
 * be older than the desired state. It records nothing about the resource, and so has no influence on its repair.
 */
import { durationText, SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { Difference, Sweep } from '@skein/core/tasks'
import { errorText } from '../effect.ts'
import type { Callable, TaskRegistry } from '../task-definition.ts'

export interface WaitOptions {
  /** How long to wait: ten minutes by default. */
  readonly timeoutMs?: number
  /** Waits until the desired state is deleted and the resource is gone. By default the resource must exist. */
  readonly removed?: boolean
}

interface WaitRequest extends Required<WaitOptions> {
  readonly workflow: string
  readonly id: string
  /** Distinguishes the waits of one workflow for the same resource. */
  readonly number: number
}

/** `problem` is set if the deadline has passed. */
export type WaitStep = Callable<WaitRequest, { readonly problem?: string }>

/** One observation of one resource. */
interface Comparison {
  readonly isDesired: boolean
  readonly drift: readonly Difference[]
  readonly failed: Sweep['failed']
}

const defaultTimeoutMs = 600_000
/** The pause between two observations is a quarter of the time waited so far, within these bounds. Untuned. */
const minPauseMs = 500
const maxPauseMs = 30_000
/** An observation may last until the deadline, within these bounds. Its provider then counts as unobservable. */
const minObserveMs = 5_000
const maxObserveMs = 120_000
/** A wait loses an attempt whenever its worker is killed, and should end at its deadline rather than be escalated. */
const attempts = 100

export function waitRequest(workflow: string, id: string, number: number, options: WaitOptions): WaitRequest {
  const { timeoutMs = defaultTimeoutMs, removed = false } = checkOptions(options, ['timeoutMs', 'removed'])
  if (!(Number.isFinite(timeoutMs) && timeoutMs >= 0))
    throw new SkeinError('invalid_argument', `timeoutMs must be a finite number of at least 0, but is ${timeoutMs}`)
  return { workflow, id, number, timeoutMs, removed }
}

/** `name` is the prefix of the reconciler's task names. */
export function defineWaitStep<Tx>(
  worker: TaskRegistry<Tx>,
  name: string,
  compare: (id: string, signal: AbortSignal) => Promise<Comparison>,
): WaitStep {
  return worker.task(`${name}:wait`, {
    key: ({ workflow, id, number }: WaitRequest) => `${workflow}/${id}/${number}`,
    attempts,
    run: async ({ id, timeoutMs, removed }, attempt) => {
      // A postponed attempt is kept only if it has a note. The first one leaves a note, and so dates the wait.
      const { previousAttempts } = attempt
      const first = previousAttempts[previousAttempts.findLastIndex(({ end }) => end === 'done') + 1]
      const startedMs = first?.at ?? Date.now()
      if (first === undefined) await attempt.note('the wait began')
      const observeMs = Math.min(Math.max(Math.ceil(startedMs + timeoutMs - Date.now()), minObserveMs), maxObserveMs)
      const obstacle = await compare(id, AbortSignal.timeout(observeMs)).then(
        (comparison) => obstacleOf(id, comparison, removed),
        errorText,
      )
      if (obstacle === undefined) return {}
      const waitedMs = Date.now() - startedMs
      if (waitedMs >= timeoutMs) {
        const goal = removed ? 'was not removed' : 'did not reach its desired state'
        return { problem: `${name} ${id} ${goal} within ${durationText(timeoutMs)}: ${obstacle}` }
      }
      const pauseMs = Math.min(Math.max(waitedMs / 4, minPauseMs), maxPauseMs, timeoutMs - waitedMs)
      await attempt.end({ laterMs: Math.ceil(pauseMs), error: obstacle })
      return {}
    },
    // Only a step with an `undo` runs again when its compensated workflow is retried.
    undo: () => undefined,
  })
}

function obstacleOf(id: string, { isDesired, drift, failed }: Comparison, removed: boolean): string | undefined {
  const failure = Object.entries(failed).find(([scope]) => !scope.includes('/') || scope.endsWith(`/${id}`))
  if (failure !== undefined) return `${failure[0]} could not be observed: ${failure[1]}`
  if (isDesired === removed) return removed ? 'it is still desired' : 'it has no desired state'
  // An id that is not recorded yet makes no difference at the provider.
  return drift.find((difference) => difference.class !== 'unlinked')?.reason
}
