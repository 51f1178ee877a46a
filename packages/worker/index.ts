export type { WorkerEntries } from './reconciler/resource-store.ts'
export type { Fields } from '@skein/core/base'
/** The exports of `skein/worker`. See docs/guide/effects.md. */
export { RejectedError } from './effect.ts'
export { effect, idempotencyKey } from './tool-effect.ts'
export { createWorker, type WorkOptions, type TaskWorker, type WorkerSpace } from './worker.ts'
export type {
  AddOptions,
  Callable,
  EffectOptions,
  EffectResult,
  EffectPolicy,
  QuestionOptions,
  Task,
  TaskOptions,
  TaskWriter,
  UndoOptions,
  UndoInput,
} from './task-definition.ts'
export type { Attempt, WaitOptions } from './attempt.ts'
export type { Plan, Reconciler, ReconcilerOptions, RepairDecision } from './reconciler/reconciler.ts'
export type { ListOptions, RepairAttempt, ResourceAdapter } from './reconciler/adapter-interface.ts'
export type { BeginOptions, Difference, Drift, DriftClass, TaskState } from '@skein/core/tasks'
export type {
  AttemptView,
  NextOptions,
  Outcome,
  TakenTask,
  TaskPage,
  TaskQuery,
  TaskQueue,
  AttemptWriteOptions,
  TaskView,
} from '@skein/core'
export type { Activity, ObservedResource } from './reconciler/resource-types.ts'
