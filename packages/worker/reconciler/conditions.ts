/** The conditions of a resource, as reported to operators and users. */
import type { Difference } from '@skein/core/tasks'

export const conditions = ['Ready', 'Progressing', 'Degraded', 'Reconciling'] as const
type Condition = (typeof conditions)[number]

/**
 * The states shown to the users of a resource. They distinguish drift and escalations from ordinary waiting, rather
 * than showing a generic "processing" for all of them.
 */
export const userStates = [
  'ready',
  'pending',
  'verifying',
  'repair_needed',
  'blocked_on_manual_review',
  'unknown',
] as const
type UserState = (typeof userStates)[number]

export interface ResourceStatus {
  readonly conditions: readonly Condition[]
  readonly state: UserState
}

/** The work in progress on a resource. */
interface PendingWork {
  /** The number of repairs in progress that are neither paused nor awaiting a decision. */
  readonly repairs: number
  readonly escalations: number
  /** Whether the desired state has changed since the last observation. */
  readonly isUnobserved: boolean
  /** Whether the controller that observes the resource is absent. */
  readonly isStale?: boolean
}

export function resourceStatus(
  drift: readonly Difference[],
  { repairs, escalations, isUnobserved, isStale = false }: PendingWork,
): ResourceStatus {
  if (isStale) return { conditions: [], state: 'unknown' }
  const isLagging = isUnobserved || drift.some(({ triage }) => triage === 'lag')
  const hasDrift = drift.some(({ triage }) => triage !== 'lag')
  const all: readonly (readonly [Condition, boolean])[] = [
    ['Ready', drift.length + repairs + escalations === 0 && !isUnobserved],
    ['Progressing', isLagging || repairs > 0],
    ['Degraded', hasDrift],
    ['Reconciling', repairs > 0],
  ]
  const state =
    escalations > 0
      ? 'blocked_on_manual_review'
      : repairs > 0
        ? 'verifying'
        : hasDrift
          ? 'repair_needed'
          : isLagging
            ? 'pending'
            : 'ready'
  return { conditions: all.filter(([, holds]) => holds).map(([condition]) => condition), state }
}
