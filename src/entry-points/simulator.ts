/** The entry point `@skein/core/simulator`: the pure state machine and its parts, for the simulator. */
export type { SyncLimits } from '../anti-entropy/outputs-and-limits.ts'
export { assert } from '../base/assert.ts'
export { EventQueue } from '../base/collections/scheduled-event-heap.ts'
export { SortedRows } from '../base/collections/sorted-rows.ts'
export { prng, type Prng } from '../base/prng.ts'
export type { Row, RowRange, RowReader, RowSink, ScanRange } from '../base/row-interfaces.ts'
export { keepWhole } from '../crdt/whole-transaction.ts'
export { noteConditionalWrites } from '../crdt/based-on.ts'
export type { ChangeSet } from '../crdt/change-set.ts'
export type { CrdtType } from '../crdt/crdt-type-interface.ts'
export type { Chain } from '../crdt/delta.ts'
export { checkDefinition } from '../handles/schema-validation.ts'
export { isConditionalOperation, typeNamed, typeOf, types, type TypeName } from '../crdt/types/all-types.ts'
export type { ReadonlyVector } from '../crdt/version-vector.ts'
export { EntryAccess, NodeHandles } from '../node/api/embedded-handles.ts'
export { checkAll, stage } from '../node/api/transaction.ts'
export { entryVersion } from '../node/api/untyped-entry-read.ts'
export { matchesSpacePattern } from '../node/fleet/membership/space-patterns.ts'
export type { PlannedWrite, PlannedOperation, TypeExtension } from '../node/hooks.ts'
export {
  firstRollCallSeq,
  type Input,
  type MachineConfig,
  type MachineEvent,
  type Output,
} from '../node/machine/input-output.ts'
export { Machine } from '../node/machine/machine.ts'
export type { AppliedDelta, Committed, ContentChange, Replica } from '../replica/replica.ts'
export { rangeOfScan } from '../node/machine/input-output.ts'
export {
  entryKeyOf,
  metaKey,
  spaceRange,
  table,
  tableRange,
  tablesOfSpace,
  tablesToOpen,
} from '../replica/rows/row-keys.ts'
export type { Space } from '../replica/space.ts'
export { decodePacket } from '../wire/codec.ts'
export { compressedCode } from '../wire/compression.ts'
export type { NodeId } from '../wire/frame-types.ts'
