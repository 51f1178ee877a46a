/**
 * The decisions that an operator can make about a difference between a resource's desired and observed state, and the
 * effect of each decision.
 */
import type { Difference, RepairAction } from '@skein/core/tasks'
import { desiredSource } from './resource-types.ts'

export interface DriftDecision {
  readonly decision: string
  /** Human-readable description of the consequence. */
  readonly description: string
}

/**
 * The reason that is stored when the reconciler withdraws an escalation or a repair. Withdrawn tasks are recognized by
 * this text, so do not reword it.
 */
export const differenceGoneReason = 'the difference has gone'

export const keepDecisions = ['keep-newest', 'keep-oldest'] as const

const decisionActions: Readonly<
  Record<string, { readonly plannedAction: RepairAction; readonly description: string }>
> = {
  quarantine: { plannedAction: 'quarantine', description: 'stops it, and retains it for review' },
  adopt: { plannedAction: 'import', description: 'records it as desired, so that Skein manages it from now on' },
  'keep-newest': { plannedAction: 'remove', description: 'removes all but the newest' },
  'keep-oldest': { plannedAction: 'remove', description: 'removes all but the oldest' },
}
const leave: DriftDecision = { decision: 'leave', description: 'leaves it unchanged, without escalating it again' }
const leaveToOthers: DriftDecision = {
  decision: 'leave',
  description: 'leaves it to its owner, without escalating it again',
}

/**
 * Lists the decisions available for a difference. `can` reports what each adapter supports, and `names` describes the
 * affected resources. The last option changes nothing.
 */
export function decisionOptions(
  { class: kind, adapter, triage, plannedAction, options = [] }: Difference,
  can: (adapter: string, action: RepairAction) => boolean,
  names: string,
): readonly DriftDecision[] {
  const specificDecisions: readonly string[] =
    kind === 'unowned' ? ['quarantine', 'adopt'] : kind === 'extra' || kind === 'stuck' ? ['quarantine'] : options
  const repair =
    plannedAction !== undefined && can(adapter, plannedAction)
      ? [
          {
            decision: 'repair',
            description:
              triage === 'danger'
                ? 'applies the change. The data loss is irreversible'
                : repairText(plannedAction, adapter, names),
          },
        ]
      : []
  const others = specificDecisions.flatMap((decision) => {
    const action = decisionActions[decision]
    return action !== undefined && can(adapter, action.plannedAction)
      ? [{ decision, description: action.description }]
      : []
  })
  return [...repair, ...others, kind === 'unowned' ? leaveToOthers : leave]
}

function repairText(plannedAction: RepairAction, adapter: string, names: string): string {
  const where = adapter === desiredSource ? 'the record' : adapter
  const descriptions: Readonly<Record<RepairAction, string>> = {
    create: `creates ${names} in ${where}`,
    update: `updates ${names} in ${where}`,
    remove: `removes ${names} from ${where}`,
    restart: `restarts ${names}`,
    quarantine: `stops ${names}, and retains the data`,
    link: `records the external id of ${names}`,
    import: `imports ${names} into the desired state`,
  }
  return descriptions[plannedAction]
}

/** Returns the difference with `plannedAction` set to the action that its decision implies. */
export function applyDecision(difference: Difference): Difference {
  const { decision } = difference
  if (decision === undefined) return difference
  const plannedAction = decisionActions[decision]?.plannedAction
  return plannedAction === undefined ? difference : { ...difference, plannedAction }
}

/** Reports whether the operator's decision calls for an action. */
export function decisionRequiresAction({ decision = '' }: Pick<Difference, 'decision'>): boolean {
  return decision === 'repair' || decision in decisionActions
}
