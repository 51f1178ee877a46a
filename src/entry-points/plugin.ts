/** The entry point `@skein/core/plugin`: what a plugin needs to define operations, tools and hooks. */
export type { SessionReport, SyncEvent } from '../anti-entropy/outputs-and-limits.ts'
export { pathOf, type Sibling } from '../crdt/cell-model-and-merge.ts'
export { typeOf, type TypeName } from '../crdt/types/all-types.ts'
export type { Arguments } from '../crdt/argument-validators.ts'
export { decodeRefill, poolOrigin, withoutPeriod } from '../crdt/types/budget/budget-ledger.ts'
export { budget } from '../crdt/types/budget/budget.ts'
export { record } from '../crdt/types/record.ts'
export { register } from '../crdt/types/register.ts'
export { set } from '../crdt/types/set.ts'
export { text } from '../crdt/types/text/text.ts'
export type { Dot } from '../crdt/version-vector.ts'
export { mergeRecord, withTtl } from '../node/api/transaction.ts'
export { readEntry, siblingsOf, stampOf } from '../node/api/untyped-entry-read.ts'
export type { Commit } from '../node/driver/group-commit.ts'
export { monotonicMs } from '../node/driver/suspend-aware-clock.ts'
export type { Endpoint } from '../egress/call-endpoint.ts'
export { defaultCallLimits, EndpointCaller } from '../egress/retrying-caller.ts'
export { parseAgentLocation, type JournalIncident, type JournalName } from '../node/fleet/journal/journal.ts'
export type { FleetHealth } from '../node/fleet/replication/replication-progress.ts'
export { findUndecodableWrites } from '../node/fleet/replication/undecodable-writes.ts'
export type { ReplicationStatus } from '../node/fleet/monitoring/replication-status-schema.ts'
export type { KeySelection } from '../replica/erasure/purge-selection.ts'
export type { NodeHooks, StagedWrite } from '../node/hooks.ts'
export type { MachineEvent } from '../node/machine/input-output.ts'
export type { ModelStatus } from '../node/observer-interface.ts'
// The features declare the types of their operations.
export type { features } from '../open/features.ts'
export { auditHead } from '../replica/audit-log.ts'
export type { StoredEntry } from '../replica/entries/entry.ts'
export type { AppliedDelta } from '../replica/replica.ts'
export type { Space } from '../replica/space.ts'
export {
  agentOf,
  hasPermission,
  isSpaceVisible,
  requirePermission,
  requirePermissionInSpace,
  requireSpaceVisible,
  requireWritePermission,
  trustedCaller,
  type Caller,
} from '../service/auth/authorize.ts'
export {
  authorship,
  paging,
  basedOnVersion,
  writeParameters,
  writeStatuses,
  type Page,
  type Paging,
} from '../service/common-parameters.ts'
export type { KeyedOperation } from '../service/entries/client-transaction.ts'
export type { EventHead, EventRow } from '../service/entries/encode-event-rows.ts'
export { turnOf, type RequestTurn } from '../service/entries/request-turn.ts'
export type { GroupResponse, GroupRow } from '../service/entries/writes.ts'
export type {
  AppliedWrite,
  TransactResult,
  TypedOperation,
  WriteOutcome,
  WriteRequest,
} from '../service/entries/writes.ts'
export type { PeerView, VerifiedSpace } from '../service/fleet-view.ts'
export {
  clockProblem,
  diskProblem,
  localNodeProblems,
  createProblem,
  type NodeProblem,
  type HealthChecks,
  type HealthFindings,
  type HealthScope,
  type PluginProblem,
  type Symptom,
  type Symptoms,
} from '../service/health.ts'
export { pickFields, tool, unlessNotFound, type Tool, type ToolContext, type ToolInput } from '../service/mcp/tool.ts'
export type {
  AnyCall,
  ArgumentsOf,
  CallInput,
  CallName,
  CallParameters,
  CallsOf,
  PagedCallName,
  PluginOperations,
  ResponseOf,
} from '../service/operation-types.ts'
export { operation, type ConditionalRepetition } from '../service/operation.ts'
export { maxKeySuffix } from '../service/operations/prefixes.ts'
export type { FoundEntry } from '../service/operations/substring-search.ts'
export type { Plugin, PluginMetric } from '../service/plugin.ts'
export { writeResponseFields } from '../service/response-schemas.ts'
export type { Deadlines, EntryResponse, NodeView, Service } from '../service/service.ts'
export type { NodeId } from '../wire/frame-types.ts'
export { memberStates } from '../wire/hello-and-membership-frames.ts'
// No package imports these, but the declarations of a plugin's operations name them.
export type { SessionResponses } from '../service/entries/writes.ts'
export type { OperationTypes } from '../service/operation.ts'
