/** The entry point `@skein/worker/internal`: the parts of workers and adapters that only the agent controller uses. */
export { resend } from './adapters/email.ts'
export { openTofu, type InfrastructureState, type InfrastructureStore } from './adapters/opentofu.ts'
export { findSandbox } from './adapters/sandbox.ts'
export {
  Stripe,
  subscriptionPath,
  type Charge,
  type StripeEvent,
  type StripeObject,
  type Subscription,
} from './adapters/stripe.ts'
export { differenceGoneReason } from './reconciler/escalations.ts'
export type { RepairDecision } from './reconciler/reconciler.ts'
