/** The entry point `@skein/coding-agents/daemon`: the background work of a node that serves a repository. */
export { FleetMember, type FleetRepository } from './git-fleet-membership.ts'
export { startOtlpReceiver } from './otlp-receiver.ts'
