/** Handles for an embedded node. Their reads are synchronous. */
import type { Arguments } from '../../crdt/types/argument-validators.ts'
import type { Value } from '../../base/encoding/value.ts'
import { written, type Cells, type CrdtType } from '../../crdt/crdt-type-interface.ts'
import { budget, type BudgetState, type BudgetValue, type HolderState } from '../../crdt/types/budget.ts'
import { automergeDoc, doc } from '../../crdt/types/doc.ts'
import { log } from '../../crdt/types/log.ts'
import { requireType, type TypeName } from '../../crdt/types/all-types.ts'
import { stateAsUpdate, text, ydoc } from '../../crdt/types/text.ts'
import { summarizeCells } from '../../crdt/entry-summary.ts'
import { versionOf } from '../../crdt/entry-version.ts'
import type { Access, CellSibling, HistoryItem, Read, WatchOptions } from '../../crdt/handles/access-interface.ts'
import * as shared from '../../crdt/handles/handles.ts'
import type { AnyFields, SpaceSchemas } from '../../crdt/handles/space-schema-types.ts'
import { checkKey, invalidOption } from '../../crdt/handles/write-settings.ts'
import { monotonicMs } from '../tasks/suspend-aware-clock.ts'
import type { Watch } from '../watch/watch.ts'
import { currentPeriodState } from './budget-periods.ts'
import { newestOf, requireReadable, siblingsOf } from './untyped-entry-read.ts'
import type { Receipt } from './receipt.ts'

export interface RegisterHandle<T = Value> extends shared.AnyRegister<Embedded, T> {}
export interface RecordHandle<T = AnyFields> extends shared.AnyRecord<Embedded, T> {}
export interface CounterHandle extends shared.AnyCounter<Embedded> {}
export interface SetHandle<T = Value> extends shared.AnySet<Embedded, T> {}
export interface FlagHandle extends shared.AnyFlag<Embedded> {}
export interface LogHandle<T = Value> extends shared.AnyLog<Embedded, T> {}
export interface ListHandle<T = Value> extends shared.AnyList<Embedded, T> {}
export interface ClaimHandle extends shared.AnyClaim<Embedded> {}
export interface BudgetHandle extends shared.AnyBudget<Embedded> {}

export class TextHandle extends shared.AnyText<Embedded> {
  declare protected readonly access: EntryAccess

  /** Encodes the document as a Yjs update: all of it, or only what is missing from `stateVector`. */
  asUpdate(stateVector?: Uint8Array): Uint8Array {
    return stateAsUpdate(this.access.cells(this.key, text), stateVector)
  }

  /** A separate Y.Doc that belongs to the caller. */
  asDoc(): ReturnType<typeof ydoc> {
    return ydoc(this.access.cells(this.key, text))
  }
}

export class DocHandle<T = Value> extends shared.AnyDoc<Embedded, T> {
  declare protected readonly access: EntryAccess

  /** A separate Automerge document that belongs to the caller. */
  asDoc(): ReturnType<typeof automergeDoc> {
    return automergeDoc(this.access.cells(this.key, doc))
  }
}

/** The result types of an embedded node's handles. */
interface Embedded {
  readonly of: unknown
  readonly read: this['of']
  readonly receipt: Receipt<this['of']>
  readonly watch: Watch<this['of']>
  readonly readOptions: []
  readonly historyOptions: []
  readonly register: RegisterHandle<this['of']>
  readonly record: RecordHandle<this['of']>
  readonly counter: CounterHandle
  readonly set: SetHandle<this['of']>
  readonly flag: FlagHandle
  readonly log: LogHandle<this['of']>
  readonly list: ListHandle<this['of']>
  readonly claim: ClaimHandle
  readonly budget: BudgetHandle
  readonly text: TextHandle
  readonly doc: DocHandle<this['of']>
}

/**
 * Base class through which handles read and write entries. Its methods for history, watches and waiting throw, because
 * they are not allowed in a transaction. The subclass for use outside transactions overrides them.
 */
export abstract class EntryAccess implements Access<Embedded> {
  abstract cells(key: string, type: CrdtType): Cells
  abstract run(key: string, type: string, operation: string, args: Arguments): Receipt<unknown>
  abstract remove(key: string): Receipt
  /** Wall time in milliseconds. */
  abstract nowMs(): number

  read(key: string, name: TypeName): Read<unknown> {
    const type = requireType(name)
    const cells = this.cells(key, type)
    const { value: own, concurrent } = requireReadable(type.read(cells), name, key)
    const value = name === 'budget' ? this.currentBudget(own as BudgetState, key) : own
    const { last, heads, digest } = summarizeCells(type.id, cells)
    const by = last && written(last, undefined)
    return {
      // A record with no live fields reads as undefined, not as an empty object.
      value: last === undefined && name === 'record' ? undefined : value,
      exists: last !== undefined,
      concurrent,
      ...this.conflicts(key),
      by: by && { agent: by.agent, at: by.at },
      version: last === undefined ? '' : `${versionOf(heads)}~${digest}`,
    }
  }

  /** Returns a budget as readers see it: with its spendable amount and, if it refills, in its current period. */
  currentBudget(state: BudgetState, key: string): BudgetValue {
    const stateOf = (origin: string): HolderState => this.holderState(origin)
    return currentPeriodState(state, key, (at) => this.cells(at, budget), this.nowMs(), stateOf)
  }

  /** Classifies the node that holds an origin's budget rights. Without a view of the members, all are reachable. */
  holderState(_origin: string): HolderState {
    return 'reachable'
  }

  newest(key: string, count: number): readonly unknown[] {
    return newestOf(log, this.cells(key, log), count) as readonly unknown[]
  }

  siblings(key: string, type: string): CellSibling[] {
    return siblingsOf(this.cells(key, requireType(type)))
  }

  /** Ids of open conflicts that involve the entry. An empty object if there are none. */
  conflicts(_key: string): Pick<Read<unknown>, 'conflicts'> {
    return {}
  }

  history(_key: string): Promise<readonly HistoryItem[]> {
    throw unsupportedInTransaction('history')
  }

  watchKey(_key: string, _options: WatchOptions): Watch {
    throw unsupportedInTransaction('watch')
  }

  checkWaiting(call: string): void {
    throw unsupportedInTransaction(call)
  }

  monotonicMs(): number {
    return monotonicMs()
  }

  until(): this {
    return this
  }

  bytes(bytes: Uint8Array): Uint8Array {
    return bytes
  }
}

function unsupportedInTransaction(operation: string): Error {
  return invalidOption(`${operation} cannot be used in a transaction`)
}

export class NodeHandles<Schemas extends SpaceSchemas> extends shared.Handles<Schemas, Embedded> {
  declare protected readonly access: EntryAccess

  constructor(access: EntryAccess) {
    super(access)
  }

  override text(key: string): TextHandle {
    return new TextHandle(this.access, checkKey(key))
  }

  override doc<T = Value>(key: string): DocHandle<T> {
    return new DocHandle<T>(this.access, checkKey(key))
  }
}
