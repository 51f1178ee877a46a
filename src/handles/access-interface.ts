/**
 * The interface between a handle and its space. An embedded node responds synchronously, and a client responds with
 * promises. Both implement `Access`, and declare their result types in an interface that extends `HandleResults`.
 */
import type { Arguments } from '../crdt/argument-validators.ts'
import type { Value } from '../base/encoding/value.ts'
import type { Dot } from '../crdt/version-vector.ts'
import type { AuthoredText, NamedVersion, Written } from '../crdt/crdt-type-interface.ts'
import type { Updated } from './record-update.ts'
import type { TypeName } from '../crdt/types/all-types.ts'

/**
 * Declares the return types of handle methods. One handle class can then serve both an embedded node, where a read
 * returns a value, and a client, where a read returns a promise.
 *
 * This emulates higher-kinded types, which TypeScript lacks. The member `of` acts as a type parameter, and
 * `HandleResult` fills it in. For example, a client declares `read` as `Promise<this['of']>`, so `HandleResult<…,
 * 'read', number>` is `Promise<number>`. There is also one member per CRDT type, which gives the type of its handle.
 */
export interface HandleResults extends Readonly<Record<TypeName | 'of' | 'read' | 'watch', unknown>> {
  readonly receipt: PromiseLike<unknown>
  /** The types of the extra arguments that read methods accept. */
  readonly readOptions: readonly unknown[]
  readonly historyOptions: readonly unknown[]
}

export type HandleResult<Kind extends HandleResults, Name extends keyof HandleResults, Of = undefined> = (Kind & {
  readonly of: Of
})[Name]

export interface Access<Kind extends HandleResults> {
  read(key: string, type: TypeName, ...options: Kind['readOptions']): HandleResult<Kind, 'read', Read<unknown>>
  /** Reads the last `count` items of a log. */
  newest(key: string, count: number, ...options: Kind['readOptions']): HandleResult<Kind, 'read', readonly unknown[]>
  hasElement(key: string, value: unknown, ...options: Kind['readOptions']): HandleResult<Kind, 'read', boolean>
  siblings(key: string, type: TypeName, ...options: Kind['readOptions']): HandleResult<Kind, 'read', CellSibling[]>
  authors(key: string, ...options: Kind['historyOptions']): HandleResult<Kind, 'read', readonly AuthoredText[]>
  readText(
    key: string,
    query: TextReadOptions,
    ...options: Kind['historyOptions']
  ): HandleResult<Kind, 'read', string | Uint8Array>
  versions(key: string, ...options: Kind['historyOptions']): HandleResult<Kind, 'read', readonly NamedVersion[]>
  history(key: string, ...options: Kind['historyOptions']): Promise<readonly HistoryItem[]>
  watchKey(key: string, options: WatchOptions): Kind['watch']
  run(key: string, type: string, operation: string, args: Arguments): HandleResult<Kind, 'receipt', unknown>
  /** Runs `set` on a record that has this version. Resolves when the write is durable. Without `args`, it only checks. */
  update(key: string, args: Arguments | undefined, version: string): Promise<Updated>
  remove(key: string): HandleResult<Kind, 'receipt'>
  /** Converts bytes to the form that this kind of space accepts as an operation argument. */
  bytes(bytes: Uint8Array): unknown
  /**
   * Returns a copy of this `Access` that is tied to `signal`. When the signal aborts, writes made through the copy stop
   * waiting for the node.
   */
  until(signal: AbortSignal): Access<Kind>
  /** Returns a monotonic time in milliseconds that also advances while the host is suspended. */
  monotonicMs(): number
  /**
   * Throws if the caller must not wait here, for example because it is inside a transaction. `call` names the method
   * for the error message.
   */
  checkWaiting(call: string): void
  /** On an embedded node, returns a promise if a read of the entry must wait for the first catch-up. */
  whenKnown?(key: string): Promise<void> | undefined
}

export interface Read<T, Other = unknown> {
  readonly value: T
  /** False if the entry does not exist. `value` is then the empty value of the type. */
  readonly exists: boolean
  /** Concurrent writes that `value` does not show, the most recent first. */
  readonly concurrent: readonly Written<Other>[]
  /** Ids of open conflicts that involve the entry; absent if there are none. */
  readonly conflicts?: readonly string[]
  /** The agent that wrote the newest part of the entry, and when (milliseconds). */
  readonly by: { readonly agent: string; readonly at: number } | undefined
  /**
   * Identifies the state that was read. Pass it as `basedOn` to a write that depends on this read. Empty if the entry
   * does not exist.
   */
  readonly version: string
}

export interface CellSibling extends Written<Value> {
  /** The location in the entry: the field path in a record, or the element in a set. */
  readonly path: Value
  /** When the value expires, as wall-clock time in milliseconds, or 0 for never. */
  readonly expires: number
}

export type TextFormat = 'text' | 'markdown' | 'yjs'

export interface TextReadOptions<Format extends TextFormat = TextFormat> {
  /** The default is `text`. `yjs` is the whole document as an update. */
  readonly format?: Format
  /** The name of the root, if several have text. */
  readonly fragment?: string
  /** Reads this named version instead of the current content. */
  readonly versionName?: string
}

export interface TextReplaceOptions {
  /** The format of both the passage and its replacement. The default is `text`. */
  readonly format?: 'text' | 'markdown'
  /** Restricts the edit to the rich text under this root name, and creates it if necessary. Tiptap uses `default`. */
  readonly fragment?: string
  /** For Markdown: the editor and its extensions, where the document does not show them yet. */
  readonly schema?: readonly ('tiptap' | 'blocknote' | 'prosemirror' | 'table' | 'image' | 'taskList' | 'strike')[]
}

export interface TextUndoOptions {
  /** The agent whose edits to undo. */
  readonly agent: string
  /** Undo only the edits made at or after this time: a date, or milliseconds since the epoch. */
  readonly since?: number | Date
  /** Undo only the edits made before this time. */
  readonly until?: number | Date
}

export interface WatchOptions {
  /** Resumes from the token of an earlier event. The watch delivers all later changes, or a gap event if it cannot. */
  readonly since?: string
  readonly signal?: AbortSignal
  /** If true, each event includes what a read of the entry returns at its delivery, which may include later writes. */
  readonly values?: boolean
  /** If true, only changes from other nodes are delivered. */
  readonly remote?: boolean
}

export interface HistoryChange {
  readonly type: string
  /** The location in the entry: the field path in a record, or the element in a set, unless it has expired. */
  readonly path: Value
  /** Undefined for a removal, and for a value that has expired. */
  readonly value: Value | undefined
  readonly expired?: true
  readonly supersedes: readonly Dot[]
}

/** A value that a change overwrote or deleted. */
export interface HistoryValue extends Pick<HistoryChange, 'type' | 'path'> {
  readonly value: Value
  /** Who had written it, and when. */
  readonly agent: string
  readonly at: number
}

export interface HistoryItem {
  readonly dot: Dot
  /** Wall-clock milliseconds. */
  readonly at: number
  readonly agent: string
  readonly reason: string | undefined
  /** True if the change deleted the entry, or all values of one CRDT type in the entry. */
  readonly cleared: boolean
  /** Set if the values that this change wrote have since been purged, that is, erased from the history. */
  readonly purged?: true
  /** Set if the change picked a side of a conflict. It removed rival values, and their fields remain. */
  readonly picked?: true
  readonly changes: readonly HistoryChange[]
  /** The values that the change overwrote or deleted, oldest first, except those that have expired. Absent if none. */
  readonly replaced?: readonly HistoryValue[]
  /** Set if `replaced` lacks values, for one of the reasons in docs/reference/operations.md#who-changed-what. */
  readonly partial?: true
}
