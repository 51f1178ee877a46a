/**
 * The interface between a handle and its space. An embedded node responds synchronously, and a client responds with
 * promises. Both implement `Access`, and declare their result types in an interface that extends `HandleAnswers`.
 */
import type { Arguments } from '../types/arguments.ts'
import type { Value } from '../../base/value.ts'
import type { Dot } from '../dot.ts'
import type { Written } from '../type.ts'
import type { TypeName } from '../types/all-types.ts'

/**
 * The result types of a space. This emulates higher-kinded types, which TypeScript lacks: `of` stands for the type of
 * the value in a result, so if `read` is `Promise<this['of']>`, then `HandleAnswer<…, 'read', number>` is
 * `Promise<number>`. Each entry type maps to the handle that applications get for it.
 */
export interface HandleAnswers extends Readonly<Record<TypeName | 'of' | 'read' | 'watch', unknown>> {
  readonly receipt: { readonly result: unknown; readonly durable: Promise<void> }
  /** The options of reads, as further arguments. */
  readonly readOptions: readonly unknown[]
  readonly historyOptions: readonly unknown[]
}

export type HandleAnswer<Kind extends HandleAnswers, Name extends keyof HandleAnswers, Of = undefined> = (Kind & {
  readonly of: Of
})[Name]

export interface Access<Kind extends HandleAnswers> {
  read(key: string, type: TypeName, ...options: Kind['readOptions']): HandleAnswer<Kind, 'read', Read<unknown>>
  /** The last items of a log. */
  newest(key: string, count: number, ...options: Kind['readOptions']): HandleAnswer<Kind, 'read', readonly unknown[]>
  siblings(key: string, type: TypeName, ...options: Kind['readOptions']): HandleAnswer<Kind, 'read', CellSibling[]>
  history(key: string, ...options: Kind['historyOptions']): Promise<readonly HistoryItem[]>
  watchKey(key: string, options: WatchOptions): Kind['watch']
  run(key: string, type: string, operation: string, args: Arguments): HandleAnswer<Kind, 'receipt', unknown>
  remove(key: string): HandleAnswer<Kind, 'receipt'>
  /** The form in which bytes are passed to an operation. */
  bytes(bytes: Uint8Array): unknown
  /** Returns the same access, except that a write still waiting for its node is abandoned when the signal aborts. */
  until(signal: AbortSignal): Access<Kind>
  /** Returns a monotonic time in milliseconds that also advances while the host is suspended. */
  steadyMs(): number
  /** Throws if a call cannot wait through this access, as in a transaction. `call` names it in the error. */
  checkWaiting(call: string): void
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
  /** Names the state that was read, for `basedOn`. Empty if the entry does not exist. */
  readonly version: string
}

export interface CellSibling extends Written<Value> {
  /** The location in the entry: the field path in a record, or the element in a set. */
  readonly path: Value
  /** Milliseconds; 0 for never. */
  readonly expires: number
}

export interface WatchOptions {
  /** A token from an earlier event. Everything after it is delivered, or a gap event says that this is impossible. */
  readonly since?: string
  readonly signal?: AbortSignal
  /** Events carry the value of the entry, so that it need not be read. */
  readonly values?: boolean
  /** Only changes that came from other nodes. */
  readonly remote?: boolean
}

export interface HistoryChange {
  readonly type: string
  /** The location in the entry: the field path in a record, or the element in a set. */
  readonly path: Value
  /** Undefined for a removal. */
  readonly value: Value | undefined
  readonly supersedes: readonly Dot[]
}

export interface HistoryItem {
  readonly dot: Dot
  /** Wall-clock milliseconds. */
  readonly at: number
  readonly agent: string
  readonly reason: string | undefined
  /** The entry, or all values of one type in it, were deleted. */
  readonly cleared: boolean
  /** The values that the change wrote to this entry were purged. */
  readonly purged?: true
  readonly changes: readonly HistoryChange[]
}
