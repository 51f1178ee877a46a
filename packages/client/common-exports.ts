/** The client's exports in every runtime, other than `connect`. */
export type { ConnectOptions, SkeinClient } from './client.ts'
export type { ClientConflicts, ConflictWatch } from './client-conflicts.ts'
export type { ClientEvent } from './reconnecting-session.ts'
export type { FleetHealth, NodeView, PeerView, VerifiedSpace } from '@skein/core/plugin'
export type { ClientDoc } from './client-doc.ts'
export type { ClientSpace } from './space.ts'
export type { ClientText } from './client-text.ts'
export { exportLines, importLines, type BindOptions, type TextBinding } from '@skein/core/handles'
export type { ClientTransaction } from './transaction.ts'
export type { ClientWriteSettings } from './space-access.ts'
export type { ClientReceipt } from './receipt.ts'
export type { ClientLiveQuery } from './live-query.ts'
export type { ClientWatch } from './watch.ts'
export type { ClientPresence, ClientPresenceWatch } from './presence.ts'
export type {
  AnySpace,
  AttemptView,
  AuthoredText,
  ExportOptions,
  HoldOptions,
  ImportOptions,
  ImportReport,
  KeepOptions,
  LinesHost,
  LiveEvent,
  LiveQueryOptions,
  LiveRow,
  NextOptions,
  Outcome,
  PresenceEvent,
  PresenceOptions,
  PresenceWatchOptions,
  PresentAgent,
  TakenTask,
  TaskPage,
  TaskQuery,
  TaskQueue,
  AttemptWriteOptions,
  BasedOn,
  EntryVersions,
  TaskView,
  NamedVersion,
  TextFormat,
  TextReadOptions,
  TextReplaceOptions,
  TextUndoOptions,
  WatchOptions as ClientWatchOptions,
  Where,
  CountQuery,
  IndexDeclaration,
  IndexStatus,
  Query,
  QueryPage,
  QueryRow,
  RecordRead,
  RecordRow,
  Work,
} from '@skein/core'
export type {
  CallOptions,
  ClientBudget,
  ClientClaim,
  ClientCounter,
  ClientFlag,
  ClientList,
  ClientLog,
  ClientRecord,
  ClientRegister,
  ClientSet,
  ReadOptions,
} from './remote-handles.ts'
export { errorTable, SkeinError, type ErrorCode } from '@skein/core/base'
