/** The exports of `skein`: replicated state for agent fleets. */

export type { Durability } from './base/rows.ts'
export type { Observer } from './node/observer-callbacks.ts'
import './base/node-version.ts'

// Opening a node
export { openNode, type OpenOptions } from './node/open/open.ts'
export { openOrConnect, type OpenOrConnectOptions } from '../packages/client/open-or-connect.ts'
export type { SkeinClient } from '../packages/client/client.ts'
export type { Unreached } from './node/machine/links.ts'
export type { NodeStatus } from './node/node-status.ts'
export type { SkeinNode } from './node/node.ts'
export type { Scrubbed } from './node/storage/scrubs.ts'
export type { BatchRange, Damage, OpeningReport, ScrubReport } from './store/store.ts'
export type { Retention } from './replica/prune.ts'

// Spaces and their schemas
export { defineSpace, type SpaceDefinition } from './node/api/define-space.ts'
export type { SpaceSchemas } from './crdt/handles/schemas.ts'
export type { EntryRead } from './node/api/entry-read.ts'
export type { EntriesQuery, EntryRow, SpaceHandle, SpaceStatus } from './node/api/space-handle.ts'
export type { Transaction } from './node/api/transaction.ts'
export type { WriteSettings } from './crdt/handles/settings.ts'

// Conflicts
export type { AuditHead, AuditLine, AuditReport } from './conflicts/record/audit.ts'
export type {
  AssignOptions,
  AuditOptions,
  ConflictCall,
  ConflictGap,
  ConflictHistoryItem,
  ConflictsStatus,
  NodeConflicts,
  ProposeOptions,
  RaiseOptions,
  ResolveOptions,
  SnoozeOptions,
  SpaceRules,
} from './node/conflicts/node-conflicts.ts'
export type { ConflictOptions } from './node/conflicts/conflict-filter.ts'
export type {
  BranchEvidence,
  Conflict,
  DecisionEvidence,
  Difference,
  Earlier,
  PartEvidence,
} from './conflicts/decide/evidence.ts'
export type { Choice, DecisionKind, EntryOperation } from './conflicts/record/choice.ts'
export type { Compensation, Handling, Missing, Notice, Proposal, Stage } from './conflicts/record/case-queue.ts'
export type { Said } from './conflicts/record/marks.ts'
export type { PolicyDeclaration, WorkflowDeclaration } from './conflicts/decide/policy.ts'
export type {
  ActionBody,
  DetectorAnswer,
  DetectorBody,
  NoticeBody,
  ResolverAnswer,
  ResolverBody,
} from './node/conflicts/workflow-driver.ts'
export type { CommandOptions, TargetOptions, WebhookOptions, WorkflowOptions } from './node/conflicts/job-options.ts'
export type { ChatModelOptions } from './node/conflicts/chat-model.ts'
export type { DetectorSide } from './conflicts/meaning/candidates.ts'
export type { Passage, PassageSide } from './conflicts/meaning/passages.ts'
export type { ConflictVerdict } from './conflicts/record/verdicts.ts'
export type { ConflictEvent } from './conflicts/record/case-events.ts'
export type { CustomRule } from './node/conflicts/custom-rules.ts'
export type { Meeting, MeetingChange } from './conflicts/rules/custom.ts'
export { defaultRules, type RuleDeclaration, type RuleSet } from './conflicts/rule-set.ts'
export type { Decider, SafeOutcome, Severity } from './conflicts/rules/rule.ts'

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
  TextHandle,
} from './node/api/embedded-handles.ts'
export type { CellSibling, HistoryChange, HistoryItem, Read, WatchOptions } from './crdt/handles/access.ts'
export type { ClaimState } from './crdt/types/claim.ts'
export type { Value } from './base/value.ts'
export type { BudgetState } from './crdt/types/budget.ts'
export type { Dot, OriginId } from './crdt/dot.ts'
export type { Written } from './crdt/type.ts'

// Writes, history, watching
export type { Receipt } from './node/api/receipt.ts'
export type { EntryChanged, Watch, WatchEvent, WatchGap } from './node/watch/watch.ts'

// Purging
export type { PurgeReport } from './node/storage/purges.ts'

// Presence
export type {
  PresenceEvent,
  PresenceWatch,
  PresenceWatchOptions,
  PresentAgent,
  ShowOptions,
  SpacePresence,
} from './node/api/presence.ts'
export type { KeepOptions } from './crdt/handles/keep-present.ts'

// The fleet
export type { Exchanged, MemberOfSpace, ReachOptions, SpaceLag, SyncReport, Verdict } from './node/fleet/fleet.ts'
export type { Peers, PeerStatus } from './node/fleet/peers.ts'
export type { MemberState } from './wire/frame.ts'
export type { Comparison } from './anti-entropy/output.ts'
export type { Connection, ConnectionHandlers, Transport, TransportEvent } from './transport/transport.ts'
export { newFleetKey } from './node/security/fleet-key.ts'

// Claims, tasks, JSON Lines export
export type { NextOptions, Outcome, TakenTask, TaskDoor, TaskPage, TaskQuery } from './tasks/task-operations.ts'
export type { AttemptView, TaskView } from './tasks/view.ts'
export type { NewTask } from './tasks/new-task.ts'
export type { Held, HoldOptions, Work } from './crdt/handles/hold.ts'
export type { Where } from './crdt/handles/where.ts'
export { exportLines, importLines } from './crdt/handles/lines.ts'
export type { ExportOptions, ImportOptions, ImportReport, LinesHost } from './crdt/handles/lines.ts'

// Backup
export { backup, restore, type BackupReport, type RestoreOptions } from './node/open/backup.ts'

// Errors
export { errorTable, SkeinError, type ErrorCode } from './base/errors.ts'
