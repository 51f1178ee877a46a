/** The entry point `@skein/core/tasks`: the model of tasks and its presentation. It runs in browsers. */
export { rendezvousRank } from '../base/rendezvous.ts'
export type { Undo } from './compensation.ts'
export {
  difference,
  driftClasses,
  type Difference,
  type Drift,
  type DriftClass,
  type RepairAction,
  type Triage,
} from './drift/drift-types.ts'
export { repairApprovalPrompt } from './drift/repair-approval.ts'
export { decodeRepair, type Repair } from './drift/repair-task.ts'
export { choiceSuffix, desiredStatePrefix, recordedStatePrefix } from './drift/resource-keys.ts'
export {
  cellContent,
  decodeDesiredState,
  decodeDifference,
  decodeSweep,
  type DriftCounts,
  type Sweep,
} from './drift/resource-state-codec.ts'
export { adviceOf, optionsAfterObservation, type CurrentObservation } from './escalation-choices.ts'
export { outnumberedReason } from './majority.ts'
export type { ScheduleSpec } from './schedule.ts'
export { rejectSecrets } from './secret-detection.ts'
export type { BeginOptions } from './task-queue-interface.ts'
export { entryOfTask, stripSystemPrefix } from './task-record.ts'
export { coversSpend, maxAttempts, taskId, type Spend, type WorkerRequirements } from './task-spec.ts'
export { escalationReasons } from './task-state.ts'
export { withoutUndefined } from './task-transitions.ts'
export { taskStateNames, taskView, type TaskKind, type TaskState } from './task-view.ts'
export { attemptRow, taskPage, taskRow, type PartialTask, type TaskResponse } from './views.ts'
