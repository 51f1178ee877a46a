/** The client's exports in every runtime, other than `connect`. */
export type { ConnectOptions, SkeinClient } from './client.ts'
export type { ClientConflicts, ConflictWatch } from './client-conflicts.ts'
export type { ClientEvent } from './reconnecting-session.ts'
export type { NodeView } from '../../src/service/service.ts'
export type { FleetHealth } from '../../src/node/fleet/fleet.ts'
export type { PeerView, VerifiedSpace } from '../../src/service/fleet-view.ts'
export type { ClientSpace } from './space.ts'
export type {
  AddMemoryOptions,
  AddedMemory,
  ClientMemory,
  ClientMemoryOptions,
  FoundMemories,
  ShownMemory,
} from './memory.ts'
export type { ClientTransaction } from './transaction.ts'
export type { ClientWriteSettings } from './space-access.ts'
export type { ClientReceipt } from './receipt.ts'
export type { ClientWatch } from './watch.ts'
export type { ClientPresence, ClientPresenceWatch } from './presence.ts'
export type { PresenceEvent, PresenceWatchOptions, PresentAgent, ShowOptions } from '../../src/node/api/presence.ts'
export type { KeepOptions } from '../../src/crdt/handles/keep-present.ts'
export type {
  AskOptions,
  ClientBudget,
  ClientClaim,
  ClientCounter,
  ClientDoc,
  ClientFlag,
  ClientList,
  ClientLog,
  ClientRecord,
  ClientRegister,
  ClientSet,
  ClientText,
  ReadOptions,
} from './remote-handles.ts'
export type { WatchOptions as ClientWatchOptions } from '../../src/crdt/handles/access.ts'
export { exportLines, importLines } from '../../src/crdt/handles/lines.ts'
export type { ExportOptions, ImportOptions, ImportReport, LinesHost } from '../../src/crdt/handles/lines.ts'
export type { HoldOptions, Work } from '../../src/crdt/handles/hold.ts'
export type { Where } from '../../src/crdt/handles/where.ts'
export type { NextOptions, Outcome, TakenTask, TaskDoor, TaskPage, TaskQuery } from '../../src/tasks/task-operations.ts'
export type { AttemptView, TaskView } from '../../src/tasks/view.ts'
export { SkeinError, errorTable, type ErrorCode } from '../../src/base/errors.ts'
