/** The entry point `@skein/agents`: agent manifests and payments. */
export type { AgentPage, AgentState, AgentView } from './agent-view.ts'
export type { ManifestChange } from './apply.ts'
export { agentSchema, planSchema, validateManifest } from './manifest.ts'
export { repairsKey } from './observe-only.ts'
export {
  isSubscriptionPaying,
  moneyText,
  paymentsPrefix,
  refundManually,
  refundSecondPayment,
} from './customer-payments.ts'
