/** The handles of a client. Writes are sent in the order of the calls, and a later read sees them. */
import type { Value } from '@skein/core/base'
import type {
  AnyBudget,
  AnyClaim,
  AnyCounter,
  AnyDoc,
  AnyFields,
  AnyFlag,
  AnyList,
  AnyLog,
  AnyRecord,
  AnyRegister,
  AnySet,
  AnyText,
} from '@skein/core/handles'
import type { ClientReceipt } from './receipt.ts'
import type { ClientWatch } from './watch.ts'

export interface CallOptions {
  readonly signal?: AbortSignal
}

export interface ReadOptions extends CallOptions {
  /**
   * A version that was obtained from another node. The read waits until the connected node has every write that the
   * version covers, or fails with `replica_behind`.
   */
  readonly after?: string
  /** How long the read waits for the node to reach the version in `after`. The default is 10 s. */
  readonly timeoutMs?: number
  /** For a log: read only this many of the most recent items. */
  readonly newest?: number
  /** @internal First waits for the entry's conditional and announced writes that reachable nodes have acknowledged. */
  readonly latest?: boolean
}

export interface ClientRegister<T = Value> extends AnyRegister<Remote, T> {}
export interface ClientRecord<T = AnyFields> extends AnyRecord<Remote, T> {}
export interface ClientCounter extends AnyCounter<Remote> {}
export interface ClientSet<T = Value> extends AnySet<Remote, T> {}
export interface ClientFlag extends AnyFlag<Remote> {}
export interface ClientLog<T = Value> extends AnyLog<Remote, T> {}
export interface ClientList<T = Value> extends AnyList<Remote, T> {}
export interface ClientClaim extends AnyClaim<Remote> {}
export interface ClientBudget extends AnyBudget<Remote> {}

/** The return types of a client's handles. */
export interface Remote {
  readonly of: unknown
  readonly read: Promise<this['of']>
  readonly receipt: ClientReceipt<this['of']>
  readonly watch: ClientWatch<this['of']>
  readonly readOptions: [options?: ReadOptions]
  readonly historyOptions: [options?: CallOptions]
  readonly register: ClientRegister<this['of']>
  readonly record: ClientRecord<this['of']>
  readonly counter: ClientCounter
  readonly set: ClientSet<this['of']>
  readonly flag: ClientFlag
  readonly log: ClientLog<this['of']>
  readonly list: ClientList<this['of']>
  readonly claim: ClientClaim
  readonly budget: ClientBudget
  readonly text: AnyText<Remote>
  readonly doc: AnyDoc<Remote, this['of']>
}
