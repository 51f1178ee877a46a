/**
 * The entry point `@skein/core/handles`: the CRDT handles, which an embedded node and a client share. It runs in
 * browsers.
 */
export { decodeEscalation } from '../conflicts/resolve/escalation-policy-codec.ts'
export type { Access } from '../crdt/handles/access-interface.ts'
export {
  Handles,
  type AnyBudget,
  type AnyClaim,
  type AnyCounter,
  type AnyDoc,
  type AnyFlag,
  type AnyList,
  type AnyLog,
  type AnyRecord,
  type AnyRegister,
  type AnySet,
  type AnyText,
} from '../crdt/handles/handles.ts'
export {
  exportLines,
  importCount,
  importLines,
  lineText,
  planImport,
  type ExistenceCheck,
  type ImportStep,
} from '../crdt/handles/jsonl-export-import.ts'
export { checkDefinition, checkOperation } from '../crdt/handles/schema-validation.ts'
export type { AnyFields, KeyUnder, TypedChange } from '../crdt/handles/space-schema-types.ts'
export { keepPresent } from '../crdt/handles/presence-keepalive.ts'
export { checkKey, checkName, checkSettings, invalidOption } from '../crdt/handles/write-settings.ts'
export { checkLimit, checkWhere, matchesWhere } from '../crdt/handles/where-filter.ts'
