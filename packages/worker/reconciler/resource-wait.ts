/**
 * The step with which a workflow waits for a resource. Each attempt asks the providers, because the recorded state may
 * be older than the desired state. It records nothing about the resource, and so has no influence on its repair.
 */
import { durationText } from '@skein/core/base'
import type { Difference, Sweep } from '@skein/core/tasks'
import type { WaitRequest, WaitStep } from '../attempt.ts'
import { errorText } from '../effect.ts'
import type { TaskRegistry } from '../task-definition.ts'
import { observationFailure } from './resource-records.ts'

/** One observation of one resource. */
interface Comparison {
  readonly isDesired: boolean
  readonly drift: readonly Difference[]
  readonly adapters: readonly string[]
  readonly failed: Sweep['failed']
}

/** The pause between two observations is a quarter of the time waited so far, within these bounds. Untuned. */
const minPauseMs = 500
const maxPauseMs = 30_000
/** An observation may last until the deadline, within these bounds. Its provider then counts as unobservable. */
const minObserveMs = 5_000
const maxObserveMs = 120_000
/** A wait loses an attempt whenever its worker is killed, and should end at its deadline rather than be escalated. */
const attempts = 100

/** `name` is the prefix of the reconciler's task names. */
export function defineWaitStep<Tx>(
  worker: TaskRegistry<Tx>,
  name: string,
  compare: (id: string, signal: AbortSignal) => Promise<Comparison>,
): WaitStep {
  return worker.task(`${name}:wait`, {
    key: ({ workflow, id, number }: WaitRequest) => `${workflow}/${id}/${number}`,
    attempts,
    run: async ({ id, removed }, attempt) => {
      const timeoutMs = typeof attempt.context === 'number' ? attempt.context : 0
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

function obstacleOf(
  id: string,
  { isDesired, drift, adapters, failed }: Comparison,
  removed: boolean,
): string | undefined {
  for (const adapter of adapters) {
    const failure = observationFailure(failed, adapter, id)
    if (failure !== undefined) return `${adapter} could not be observed: ${failure}`
  }
  if (isDesired === removed) return removed ? 'it is still desired' : 'it has no desired state'
  // An id that is not recorded yet makes no difference at the provider.
  const difference = drift.find(({ class: kind }) => kind !== 'unlinked')
  if (difference === undefined) return undefined
  const { reason, skipReason = 'its repair may be slow, failing, or held back by maxRepairsPerSweep' } = difference
  return `${reason} (not repaired: ${skipReason})`
}
