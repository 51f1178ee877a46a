export type { WorkerEntries } from './reconciler/resource-store.ts'
export type { Fields } from '@skein/core/common'
/** The exports of `skein/worker`. See docs/guide/effects.md. */
export { RejectedError } from './effect.ts'
export { effect, idempotencyKey } from './tool-effect.ts'
export { createWorker, type WorkOptions, type TaskWorker, type WorkerSpace } from './worker.ts'
export { keyPool, keys, type KeyPoolOptions, type KeyState, type KeysOptions } from './adapters/model-api-keys.ts'
export type { Email, SendEmail } from './adapters/email.ts'
export {
  stripeCheckouts,
  stripeSubscriptions,
  type StripeOptions,
  type SubscriptionOptions,
} from './adapters/stripe.ts'
export { rest, type RestOptions } from './adapters/rest.ts'
export { table, type TableOptions } from './adapters/sql-table.ts'
export { taskStates, type TaskStatesOptions } from './adapters/task-states.ts'
export {
  channel,
  type Bot,
  type Channel,
  type ChannelOptions,
  type ChannelState,
} from './adapters/messaging-channel.ts'
export { telegram, type TelegramBot, type TelegramOptions } from './adapters/telegram.ts'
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
export type { Attempt } from './attempt.ts'
export type { Plan, Reconciler, ReconcilerOptions } from './reconciler/reconciler.ts'
export type { ListOptions, RepairAttempt, ResourceAdapter } from './reconciler/adapter-interface.ts'
export { withHeartbeats, type HeartbeatOptions, type HeartbeatSpace } from './adapters/heartbeats.ts'
export { docker, dockerLeftovers, type DockerOptions } from './adapters/docker.ts'
export type { RuntimeOptions } from './adapters/runtime-fields.ts'
export { processes, type ProcessOptions } from './adapters/processes.ts'
export type {
  Activity,
  BeginOptions,
  Difference,
  Drift,
  DriftClass,
  ObservedResource,
  TaskState,
} from '@skein/core/tasks'
export type {
  AttemptView,
  NextOptions,
  Outcome,
  TakenTask,
  TaskPage,
  TaskQuery,
  TaskQueue,
  TaskView,
} from '@skein/core'
