/** The entry point `@skein/worker/internal`: the parts of reconcilers that only the agent controller uses. */
export { differenceGoneReason } from './reconciler/decisions.ts'
export type { RepairDecision } from './reconciler/reconciler.ts'
export { recoveredMs } from './reconciler/restart-backoff.ts'
export { defaultEscalatedClasses, isAwaitingDecision } from './reconciler/repair-policy.ts'
