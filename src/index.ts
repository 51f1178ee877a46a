/** The exports of `skein`: replicated state for agent fleets. */

export type { Durability } from './base/row-interfaces.ts'
export type { Observer } from './node/observer-interface.ts'
import './base/node-version.ts'

// Opening a node
export { openNode, type OpenOptions } from './open/open.ts'
export type { NodePlugin } from './node/plugin.ts'
export type { UnreachableSeed } from './node/machine/links.ts'
export type { NodeStatus } from './node/status.ts'
export type { SkeinNode } from './node/node.ts'
export type { LastScrub } from './node/storage/scrubber.ts'
export type { BatchRange, Corruption, OpeningReport, ScrubReport } from './store/store-interface.ts'
export type { Retention } from './replica/pruning/log-pruning.ts'

// Spaces and their schemas
export { defineSpace, type SpaceDefinition } from './open/define-space.ts'
export type { SpaceSchemas } from './handles/space-schema-types.ts'
export type { AnySpace } from './open/any-space.ts'
export type { EntryRead } from './node/api/untyped-entry-read.ts'
export type { EntriesQuery, EntryRow, SpaceHandle, SpaceStatus } from './node/api/space-handle.ts'
export type { Transaction } from './node/api/transaction.ts'
export type { TextHandle } from './documents/driver/text-handle.ts'
export type { RecordRead } from './handles/handles.ts'
export type { WriteSettings } from './handles/write-settings.ts'

// Conflicts
export type { AuditHead, AuditLine, AuditReport } from './replica/audit-log.ts'
export type {
  AssignOptions,
  AuditOptions,
  ConflictCallOptions,
  ConflictGap,
  ConflictHistoryItem,
  ConflictStats,
  NodeConflicts,
  ProposeOptions,
  RaiseOptions,
  ResolveAllOptions,
  ResolveOptions,
  SnoozeOptions,
  SpaceRules,
  WithdrawOptions,
} from './conflicts/driver/conflicts-api.ts'
export type { ConflictOptions } from './conflicts/driver/conflict-filter.ts'
export type {
  Conflict,
  ConflictReason,
  ConflictSide,
  DecisionEvidence,
  DisputedValue,
  EntryPreview,
  PremiseChange,
} from './conflicts/resolve/evidence.ts'
export type { DisputedNumber, StartingValue } from './conflicts/resolve/logged-evidence.ts'
export type { Choice, DecisionKind, EntryOperation } from './conflicts/record/choice.ts'
export type {
  Compensation,
  TriageState,
  MissingEndpoint,
  ConflictNotification,
  Proposal,
  Stage,
} from './conflicts/record/triage.ts'
export type { Attribution } from './conflicts/record/job-status.ts'
export type { PolicyDeclaration, EscalationDeclaration } from './conflicts/policy-declarations.ts'
export type {
  ActionBody,
  DetectorResponse,
  DetectorBody,
  NotificationBody,
  ResolverResponse,
  ResolverBody,
} from './conflicts/driver/endpoints.ts'
export type {
  CommandOptions,
  TargetOptions,
  WebhookOptions,
  ConflictEndpointOptions,
} from './conflicts/driver/endpoint-options.ts'
export type { ChatModelOptions } from './conflicts/driver/chat-model.ts'
export type { DetectorSide } from './conflicts/meaning/candidate-pairs.ts'
export type { DisputedPassage, Passage, PassageSide } from './conflicts/meaning/passage.ts'
export type { ConflictVerdict } from './conflicts/record/verdicts.ts'
export type { ConflictEvent } from './conflicts/record/conflict-events.ts'
export type { DefinitionChange } from './conflicts/definition.ts'
export type { DefinitionPreview, RuleImpact } from './conflicts/detect/rule-preview.ts'
export type { BulkChoice, BulkResult } from './conflicts/resolve/bulk-choice.ts'
export type { LastWriteWinsChange, RuleDeclaration, RuleSet, RuleSetOptions } from './conflicts/rule-set.ts'
export type { LastWriteWins } from './conflicts/rules/last-write-wins.ts'
export type { Severity } from './conflicts/rules/rule-interface.ts'

// Types
export type {
  BudgetHandle,
  ClaimHandle,
  CounterHandle,
  DocHandle,
  FlagHandle,
  ListHandle,
  LogHandle,
  RecordHandle,
  RegisterHandle,
  SetHandle,
} from './node/api/embedded-handles.ts'
export type {
  CellSibling,
  HistoryChange,
  HistoryItem,
  HistoryValue,
  Read,
  TextFormat,
  TextReadOptions,
  TextReplaceOptions,
  TextUndoOptions,
  WatchOptions,
} from './handles/access-interface.ts'
export type { ClaimState } from './crdt/types/claim.ts'
export type { Value } from './base/encoding/value.ts'
export type { ReclaimOptions, ReclaimReport } from './budgets/driver/stranded-rights.ts'
export type { BudgetState, BudgetValue } from './crdt/types/budget/budget.ts'
export type { Dot, OriginId } from './crdt/version-vector.ts'
export type { Written } from './crdt/crdt-type-interface.ts'

// Writes, history, watching
export type { Receipt } from './node/api/receipt.ts'
export type { LiveEvent, LiveQueryOptions, LiveRow } from './handles/live-query.ts'
export type { LiveQuery } from './queries/driver/live-query.ts'
export type { EntryChanged, Watch, WatchEvent, WatchGap } from './node/watch/watch.ts'

// Editors
export type { BindOptions, TextBinding } from './handles/text-binding.ts'
export type { TextListener, TextSubscription, TextWriteOptions } from './documents/driver/text-feed.ts'
export { createSyncHandler } from './documents/operations/sync/create-sync-handler.ts'
export type { SyncHandler, SyncHandlerOptions, SyncIdentity } from './documents/operations/sync/sync-handler.ts'
export type { SyncObserver } from './documents/operations/sync/sync-sockets.ts'

// Purging
export type { DropOptions } from './node/fleet/membership/held-spaces.ts'
export type { AgentUndoOptions } from './undo/driver/undo-hooks.ts'
export type { UndoReport } from './undo/report.ts'
export type { PurgeSelection } from './replica/erasure/purge-selection.ts'
export type { PurgeOptions, PurgeOutcome, PurgeReport, PurgeResult } from './node/fleet/purges/purges.ts'

// Presence
export type {
  PresenceEvent,
  PresenceWatch,
  PresenceWatchOptions,
  PresentAgent,
  PresenceOptions,
  SpacePresence,
} from './node/api/presence.ts'
export type { KeepOptions } from './handles/presence-keepalive.ts'

// The fleet
export type {
  SyncStats,
  MemberComparison,
  ReachOptions,
  SpaceLag,
  SyncReport,
  VerifyResult,
} from './node/fleet/replication/replication-progress.ts'
export type { VerifiedRows, VerifyReport } from './node/fleet/replication/verify-report.ts'
export type { LeaveOptions, LeaveReport } from './node/fleet/membership/leave.ts'
export type { Peers, PeerStatus, RemoveOptions } from './node/fleet/membership/peer-status.ts'
export type { MemberState } from './wire/frame-types.ts'
export type { Comparison } from './anti-entropy/outputs-and-limits.ts'
export type { Connection, ConnectionHandlers, Transport, TransportEvent } from './transport/transport-interface.ts'
export type { JoinTokenStatus, RotateOptions } from './node/fleet/membership/join-tokens.ts'
export { newJoinToken } from './node/security/join-token.ts'

// Tasks, claims, and JSON Lines export
export type { BasedOn, EntryVersions } from './base/based-on-validation.ts'
export type {
  AttemptWriteOptions,
  NextOptions,
  Outcome,
  TakenTask,
  TaskQueue,
  TaskPage,
  TaskQuery,
} from './tasks/task-queue-interface.ts'
export type { AttemptView, TaskView } from './tasks/task-view.ts'
export type { NewTask } from './tasks/task-spec.ts'
export type { Held, HoldOptions, Work } from './handles/with-claim.ts'
export type {
  CountQuery,
  IndexDeclaration,
  IndexStatus,
  Query,
  QueryPage,
  QueryRow,
  RecordRow,
} from './handles/query.ts'
export type { Where } from './handles/where-filter.ts'
export { exportLines, importLines } from './handles/jsonl-export-import.ts'
export type { ExportOptions, ImportOptions, ImportReport, LinesHost } from './handles/jsonl-export-import.ts'

// Backup
export { backup, restore, type BackupReport, type RestoreOptions } from './open/backup.ts'

// Errors
export { errorTable, SkeinError, type ErrorCode } from './base/errors.ts'
export { editorReason, type AuthoredText, type NamedVersion } from './crdt/crdt-type-interface.ts'
