/**
 * The entry point `@skein/core/handles`: the CRDT handles, which an embedded node and a client share. It runs in
 * browsers.
 */
export { dotsOf, versionOf } from '../crdt/entry-version.ts'
export type { Access } from '../crdt/handles/access-interface.ts'
export {
  AnyText,
  AnyDoc,
  Handles,
  type AnyBudget,
  type AnyClaim,
  type AnyCounter,
  type AnyFlag,
  type AnyList,
  type AnyLog,
  type AnyRecord,
  type AnyRegister,
  type AnySet,
} from '../crdt/handles/handles.ts'
export {
  exportLines,
  importCount,
  importLines,
  lineText,
  partsOf,
  planImport,
  type EntryPart,
  type ExistenceCheck,
  type ImportStep,
} from '../crdt/handles/jsonl-export-import.ts'
export { checkLiveQuery, isLiveQuery, restartToken, type LiveQueryRequest } from '../crdt/handles/live-query.ts'
export { keepPresent } from '../crdt/handles/presence-keepalive.ts'
export {
  checkCountQuery,
  checkIndex,
  checkQuery,
  firstRowQuery,
  reportedCount,
  type FirstQuery,
  type SchemaRestrictions,
  type TypedRow,
  checkPlainPrefix,
} from '../crdt/handles/query.ts'
export { updatable, type Updated } from '../crdt/handles/record-update.ts'
export { checkDefinition, checkOperation, warnOfSuperseded } from '../crdt/handles/schema-validation.ts'
export type { AnyFields, KeyUnder, TypedChange } from '../crdt/handles/space-schema-types.ts'
export {
  TextBinding,
  type BindOptions,
  type ChannelListener,
  type TextChannel,
  type YjsDoc,
} from '../crdt/handles/text-binding.ts'
export { rejectListings, TransactionGuard } from '../crdt/handles/transaction-guard.ts'
export {
  commitWhenCurrent,
  notCommitted,
  operationOf,
  outcomeBeforeCommit,
  TransactionRun,
  type BufferedWrite,
} from '../crdt/handles/transaction-run.ts'
export { checkLimit } from '../crdt/handles/where-filter.ts'
export {
  checkKey,
  checkName,
  checkSettings,
  invalidOption,
  rejectCallback,
  rejectOptions,
} from '../crdt/handles/write-settings.ts'
export { changeOnce, type ChangeFunction } from '../crdt/types/doc/automerge-change.ts'
export type { RetryScope } from '../crdt/handles/retry-queue.ts'
export type { TurnKeys } from '../base/collections/turn-queue.ts'
