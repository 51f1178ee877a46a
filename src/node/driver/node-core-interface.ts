/**
 * The primitives on which the components of a node are built. No component gets the node: it declares the primitives
 * and the other components that it uses, and is handed those.
 */
import type { Durability } from '../../base/row-interfaces.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Store } from '../../store/store-interface.ts'
import type { FairScheduler } from './fair-scheduler.ts'
import type { Machine } from '../machine/machine.ts'

export interface NodeCore {
  readonly id: string
  /** The default agent and durability of writes, and the node's display name. */
  readonly settings: { readonly agent: string; readonly durability: Durability; readonly name: string }
  readonly replica: Replica
  readonly machine: Machine
  readonly store: Store
  readonly scheduler: FairScheduler
  readonly isOpen: () => boolean
  /** Whether the node has join addresses other than its own, and expects to find peers there. */
  readonly hasSeeds: () => boolean
  /** The host's wall clock, in milliseconds. */
  readonly now: () => number
  /** Returns 16 hexadecimal digits from the system's random source. */
  readonly randomId: () => string
  /** Throws `closed` unless the node is open. */
  readonly checkReadable: () => void
  /** Throws unless the node currently accepts writes at this durability. */
  readonly checkWritable: (durability?: Durability) => void
  /** Throws `store_full` if the disk has room only for deletions. A write that adds data must call this too. */
  readonly checkRoom: (space: string) => void
  /** Requests a commit and a step of the state machine. Must be called after every write to the replica. */
  readonly requestCommit: (durability: Durability) => void
  /** Starts a commit if none is in progress. */
  readonly persist: () => void
  /**
   * Returns the number of a batch to wait for. Once that batch is stored, all data that is readable now has reached the
   * given durability.
   */
  readonly batchToAwait: (durability: Durability) => number
  /** Resolves when the batch's changes so far have their requested durability. The store's rows may not show them yet. */
  readonly whenStored: (batch: number) => Promise<void>
  /** Takes a checkpoint. Resolves when the store's rows show every change so far. */
  readonly flush: () => Promise<void>
  /** Yields to other work until the fair scheduler lets this caller run. Throws if the node was closed meanwhile. */
  readonly yieldToScheduler: (caller?: string) => Promise<void>
  /** Returns the ids of the open conflicts that involve an entry. */
  readonly conflictsOn: (space: Space, key: string) => readonly string[]
}
