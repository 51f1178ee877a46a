/**
 * The entry point `@skein/core/handles`: the CRDT handles, which an embedded node and a client share. It runs in
 * browsers.
 */
export { dotsOf, versionOf } from '../crdt/entry-version.ts'
export type { Access } from '../handles/access-interface.ts'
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
} from '../handles/handles.ts'
export {
  exportLines,
  importCount,
  importLines,
  lineText,
  partsOf,
  runImport,
  type EntryPart,
  type ImportTarget,
} from '../handles/jsonl-export-import.ts'
export { checkLiveQuery, isLiveQuery, restartToken, type LiveQueryRequest } from '../handles/live-query.ts'
export { keepPresent } from '../handles/presence-keepalive.ts'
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
} from '../handles/query.ts'
export { updatable, type Updated } from '../handles/record-update.ts'
export { checkDefinition, checkOperation, warnOfSuperseded } from '../handles/schema-validation.ts'
export type { AnyFields, KeyUnder, TypedChange } from '../handles/space-schema-types.ts'
export {
  TextBinding,
  type BindOptions,
  type ChannelListener,
  type TextChannel,
  type YjsDoc,
} from '../handles/text-binding.ts'
export { rejectListings, TransactionGuard } from '../handles/transaction-guard.ts'
export {
  commitWhenCurrent,
  notCommitted,
  operationOf,
  outcomeBeforeCommit,
  TransactionRun,
  type BufferedWrite,
} from '../handles/transaction-run.ts'
export { checkLimit } from '../handles/where-filter.ts'
export {
  checkKey,
  checkName,
  checkSettings,
  invalidOption,
  rejectCallback,
  rejectOptions,
} from '../handles/write-settings.ts'
export { changeOnce, type ChangeFunction } from '../crdt/types/doc/automerge-change.ts'
export type { RetryScope } from '../handles/retry-queue.ts'
export type { TurnKeys } from '../base/collections/turn-queue.ts'
