/** Handles for an embedded node. Their reads are synchronous. */
import { choiceArgument, type Arguments } from '../../crdt/argument-validators.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { AuthoredText, Cells, CrdtType, NamedVersion } from '../../crdt/crdt-type-interface.ts'
import type { ChangeFunction, DocRoot } from '../../crdt/types/doc/automerge-change.ts'
import { doc, docModule } from '../../crdt/types/doc/doc.ts'
import { log } from '../../crdt/types/log.ts'
import { reportedRivals } from '../../crdt/field-notes.ts'
import { requireType, type TypeName } from '../../crdt/types/all-types.ts'
import { yjs } from '../../rich-text/libraries.ts'
import type { ydoc } from '../../crdt/types/text/materialized-text.ts'
import { text, textModule } from '../../crdt/types/text/text.ts'
import { journalKey, journalType, versionsKey, versionsType } from '../../crdt/types/text/text-sidecars.ts'
import { isElement, set } from '../../crdt/types/set.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type {
  Access,
  CellSibling,
  HistoryItem,
  Read,
  TextReadOptions,
  WatchOptions,
} from '../../handles/access-interface.ts'
import * as shared from '../../handles/handles.ts'
import type { Updated } from '../../handles/record-update.ts'
import type { AnyFields, SpaceSchemas } from '../../handles/space-schema-types.ts'
import { checkKey, invalidOption, rejectOptions } from '../../handles/write-settings.ts'
import type { Space } from '../../replica/space.ts'
import type { TypeExtension } from '../hooks.ts'
import { monotonicMs } from '../driver/suspend-aware-clock.ts'
import type { Watch } from '../watch/watch.ts'
import { checkType, newestOf, requireReadable, siblingsOf, stampOf } from './untyped-entry-read.ts'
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

export interface DocumentPin extends Disposable {
  release(): void
}

/** A text without a live feed, as a transaction has it. */
export class PlainTextHandle extends shared.AnyText<Embedded> {
  declare protected readonly access: EntryAccess

  /** Encodes the document as a Yjs update: all of it, or only what is missing from `stateVector`. */
  asUpdate(stateVector?: Uint8Array): Uint8Array {
    return textModule().stateAsUpdate(this.access.cells(this.key, text), stateVector)
  }

  /** The Yjs state vector of the document, from which a client computes what this node lacks. */
  stateVector(): Uint8Array {
    return textModule().stateVectorOf(this.access.cells(this.key, text))
  }

  /** A read-only copy of the document. An edit to it throws, because it would be lost: use `bind` instead. */
  asDoc(): ReturnType<typeof ydoc> {
    const copy = textModule().ydoc(this.access.cells(this.key, text))
    // The first access to an array or XML root runs an empty transaction, which is not an edit.
    let isOpeningRoot = false
    const get = copy.get.bind(copy)
    copy.get = (name, type) => {
      isOpeningRoot = true
      try {
        return get(name, type)
      } finally {
        isOpeningRoot = false
      }
    }
    copy.on('beforeTransaction', ({ local }) => {
      if (!local || isOpeningRoot) return
      // Yjs does not expect an error here. Discard its transaction, so that the next edit is rejected too.
      copy._transaction = null
      copy._transactionCleanups = []
      throw invalidOption('the result of asDoc() is a read-only copy: to edit the text, use bind(new Y.Doc())')
    })
    return copy
  }

  /** Keeps the document in memory, under the budget `documentCacheBytes`, until the pin is released. */
  pin(): DocumentPin {
    return this.access.pin(this.key)
  }
}

export class DocHandle<T = Value> extends shared.AnyDoc<Embedded, T> {
  declare protected readonly access: EntryAccess

  /**
   * Changes the document as Automerge's `change` does: all edits that the function makes to its argument become one
   * change. If it throws, nothing is written. Given bytes instead, applies changes from an Automerge client.
   */
  override change(change: ChangeFunction<T> | Uint8Array, ...extra: []): Receipt {
    rejectOptions('change(change)', extra)
    if (typeof change !== 'function') return super.change(change)
    // During the first catch-up, this throws rather than show the function an empty document.
    this.access.checkKnown(this.key)
    return this.run('change', { change })
  }

  /** Returns a frozen Automerge document with the current content. It does not follow later changes. */
  asDoc(): Readonly<DocRoot<T>> {
    return docModule().automergeDoc(this.access.cells(this.key, doc)) as Readonly<DocRoot<T>>
  }

  /** Keeps the document in memory, under the budget `documentCacheBytes`, until the pin is released. */
  pin(): DocumentPin {
    return this.access.pin(this.key)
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
  readonly text: PlainTextHandle
  readonly doc: DocHandle<this['of']>
}

/**
 * Base class through which handles read and write entries. Its methods for history, watches and waiting throw, because
 * they are not allowed in a transaction. The subclass for use outside transactions overrides them.
 */
export abstract class EntryAccess implements Access<Embedded> {
  abstract readonly space: Space
  abstract extensionOf(type: TypeId): TypeExtension | undefined
  /** The entry as a read sees it. */
  abstract entry(key: string): Entry
  /** Throws `catching_up` if the entry is missing here but may exist. */
  abstract checkKnown(key: string): void
  abstract run(key: string, type: string, operation: string, args: Arguments): Receipt<unknown>
  abstract remove(key: string): Receipt
  /** Wall time in milliseconds. */
  abstract nowMs(): number

  cells(key: string, type: CrdtType): Cells {
    return this.entry(key).cells(type.id)
  }

  read(key: string, name: TypeName, ...options: readonly unknown[]): Read<unknown> {
    rejectReadOptions('get', options)
    const type = requireType(name)
    const entry = this.entry(key)
    checkType(entry, type, this)
    const cells = entry.cells(type.id)
    const { value: own, concurrent } = requireReadable(type.read(cells), name, key)
    const value = this.visibleValue(key, type, own)
    const stamp = stampOf(entry, type.id)
    return {
      // A record with no live fields reads as undefined, not as an empty object.
      value: stamp === undefined && name === 'record' ? undefined : value,
      exists: stamp !== undefined,
      concurrent: concurrent.length === 0 ? concurrent : reportedRivals(entry, concurrent),
      ...this.conflicts(key),
      by: stamp?.by,
      version: stamp?.version ?? '',
    }
  }

  /** Returns the value that readers see: the entry's own, unless a feature extends its type. */
  visibleValue(key: string, type: CrdtType, own: unknown): unknown {
    const extension = this.extensionOf(type.id)
    if (extension === undefined) return own
    return extension.read(own, { space: this.space, key, nowMs: this.nowMs(), cells: (at) => this.cells(at, type) })
  }

  newest(key: string, count: number, ...options: readonly unknown[]): readonly unknown[] {
    rejectReadOptions('newest', options)
    checkType(this.entry(key), log, this)
    return newestOf(log, this.cells(key, log), count) as readonly unknown[]
  }

  hasElement(key: string, value: unknown, ...options: readonly unknown[]): boolean {
    rejectReadOptions('has', options)
    const entry = this.entry(key)
    checkType(entry, set, this)
    return isElement(entry.cells(set.id), value)
  }

  siblings(key: string, type: string, ...options: readonly unknown[]): CellSibling[] {
    rejectReadOptions('siblings', options)
    return siblingsOf(this.cells(key, requireType(type)))
  }

  authors(key: string, ...options: readonly unknown[]): readonly AuthoredText[] {
    rejectReadOptions('authors', options)
    return textModule().authoredTextOf(this.cells(key, text), this.cells(journalKey(key), journalType))
  }

  readText(key: string, query: TextReadOptions, ...options: readonly unknown[]): string | Uint8Array {
    rejectReadOptions('read', options)
    const { fragment, versionName } = query
    const format = choiceArgument({ ...query }, 'format', ['text', 'markdown', 'yjs'], 'text')
    checkType(this.entry(key), text, this)
    const cells = versionName === undefined ? this.cells(key, text) : this.cells(versionsKey(key), versionsType)
    if (versionName === undefined && cells.empty) throw new SkeinError('not_found', `there is no text ${key}`, { key })
    const content =
      versionName === undefined ? textModule().materializeText(cells).doc : textModule().loadVersion(cells, versionName)
    return format === 'yjs' ? yjs().encodeStateAsUpdate(content) : textModule().readInFormat(content, format, fragment)
  }

  versions(key: string, ...options: readonly unknown[]): readonly NamedVersion[] {
    rejectReadOptions('versions', options)
    return textModule().listVersions(this.cells(versionsKey(key), versionsType))
  }

  /** Ids of open conflicts that involve the entry. An empty object if there are none. */
  conflicts(_key: string): Pick<Read<unknown>, 'conflicts'> {
    return {}
  }

  update(_key: string, _args: Arguments | undefined, _version: string): Promise<Updated> {
    throw unsupportedInTransaction('update')
  }

  history(_key: string): Promise<readonly HistoryItem[]> {
    throw unsupportedInTransaction('history')
  }

  watchKey(_key: string, _options: WatchOptions): Watch {
    throw unsupportedInTransaction('watch')
  }

  pin(_key: string): DocumentPin {
    throw unsupportedInTransaction('pin')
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

export function rejectReadOptions(method: string, options: readonly unknown[]): void {
  if (options[0] !== undefined) throw invalidOption(`${method} takes no options on an embedded node`)
}

function unsupportedInTransaction(operation: string): Error {
  return invalidOption(`${operation} cannot be used in a transaction`)
}

export class NodeHandles<Schemas extends SpaceSchemas> extends shared.Handles<Schemas, Embedded> {
  declare protected readonly access: EntryAccess

  constructor(access: EntryAccess) {
    super(access)
  }

  override text(key: string, ...extra: []): PlainTextHandle {
    rejectOptions('text(key)', extra)
    return new PlainTextHandle(this.access, checkKey(key))
  }

  override doc<T = Value>(key: string, ...extra: []): DocHandle<T> {
    rejectOptions('doc(key)', extra)
    return new DocHandle<T>(this.access, checkKey(key))
  }
}
