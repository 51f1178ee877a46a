/** The handles of a client. Writes are sent in the order of the calls, and a later read sees them. */
import type { Value } from '../../src/base/value.ts'
import type * as shared from '../../src/crdt/handles/handles.ts'
import type { ClientReceipt } from './receipt.ts'
import type { ClientWatch } from './watch.ts'

export interface AskOptions {
  readonly signal?: AbortSignal
}

export interface ReadOptions extends AskOptions {
  /**
   * A version from another node. The read waits until this node has everything that the version covers, or fails with
   * `behind`.
   */
  readonly after?: string
  /** How long to wait for `after`. The default is 10 s. */
  readonly timeoutMs?: number
  /** For a log: read only this many of the most recent items. */
  readonly newest?: number
}

export interface ClientRegister<T = Value> extends shared.AnyRegister<Remote, T> {}
export interface ClientRecord<T = shared.AnyFields> extends shared.AnyRecord<Remote, T> {}
export interface ClientCounter extends shared.AnyCounter<Remote> {}
export interface ClientSet<T = Value> extends shared.AnySet<Remote, T> {}
export interface ClientFlag extends shared.AnyFlag<Remote> {}
export interface ClientLog<T = Value> extends shared.AnyLog<Remote, T> {}
export interface ClientList<T = Value> extends shared.AnyList<Remote, T> {}
export interface ClientClaim extends shared.AnyClaim<Remote> {}
export interface ClientBudget extends shared.AnyBudget<Remote> {}
export interface ClientText extends shared.AnyText<Remote> {}
export interface ClientDoc<T = Value> extends shared.AnyDoc<Remote, T> {}

/** The return types of a client's handles. */
export interface Remote {
  readonly of: unknown
  readonly read: Promise<this['of']>
  readonly receipt: ClientReceipt<this['of']>
  readonly watch: ClientWatch
  readonly readOptions: [options?: ReadOptions]
  readonly historyOptions: [options?: AskOptions]
  readonly register: ClientRegister<this['of']>
  readonly record: ClientRecord<this['of']>
  readonly counter: ClientCounter
  readonly set: ClientSet<this['of']>
  readonly flag: ClientFlag
  readonly log: ClientLog<this['of']>
  readonly list: ClientList<this['of']>
  readonly claim: ClientClaim
  readonly budget: ClientBudget
  readonly text: ClientText
  readonly doc: ClientDoc<this['of']>
}
