/**
 * The interface that every CRDT type implements. A type is a view over the cells of an entry. To add a type, add one
 * file in types/ and one line in types/all-types.ts. The property tests, the API's operations and the tables in the
 * docs are derived from that list.
 *
 * A type is pure. It reads through `Cells`, and implements an operation by telling `Change` which cells to write. It
 * never sees a store, a clock or another entry, except its own sidecars. The replica turns the requested writes into one delta.
 */
import { SkeinError } from '../base/errors.ts'
import type { Value } from '../base/encoding/value.ts'
import type { Path, Sibling, Siblings, SiblingWrite, TypeId } from './cell-model-and-merge.ts'
import { timeToMs } from './hybrid-clock.ts'
import type { Dot, OriginId } from './version-vector.ts'
import type { SiblingSummary } from './sibling-summary.ts'
import { systemTypes } from '../base/reserved-keys.ts'

/** The type of the cells that are not values; see `entry-notes.ts`. `Entry.types` does not list it. */
export const notesTypeId: TypeId = systemTypes.notes

/** The value that a CRDT type caches in `Cells.memo`. */
export interface MemoValue {
  /** The approximate size in bytes, which counts against the cache's size limit. */
  readonly weight: number
  /** Set if every write to the entry needs the value, and rebuilding it is slow. It is then cached like an open document. */
  readonly isCostly?: boolean
  /** Frees memory outside the JavaScript heap, such as that of a WebAssembly module. The memo is not used afterwards. */
  release?(): void
}

/** The live cells of one entry under one type. */
export interface Cells {
  readonly key: string
  get(path: Path): Siblings
  /**
   * Every live cell in path order, from `from` on if given. With `withRemoved`, cells that the running transaction has
   * removed may appear too, without siblings, so that a scan of a short range can end without skipping them all.
   */
  all(from?: Path, withRemoved?: boolean): Iterable<readonly [path: Path, siblings: Siblings]>
  /** Changes whenever a cell of the entry changes. Undefined if unknown. */
  readonly version: number | undefined
  /**
   * Returns the paths of the cells that changed after `version`, possibly with duplicates, or undefined if they are
   * unknown.
   */
  changedSince?(version: number): readonly Path[] | undefined
  readonly empty: boolean
  /** The number of live cells, if known without visiting them. */
  readonly count?: number | undefined
  /** Returns at least the last `count` cells, in path order, or undefined if that would require reading all cells. */
  last?(count: number): readonly (readonly [path: Path, siblings: Siblings])[] | undefined
  /**
   * Returns, in path order, at least those cells from `from` and before `to` that have a sibling newer than `write`. It
   * may return later cells too. Undefined if `all` is as cheap.
   */
  newerThan?(write: SiblingWrite, from: Path, to: Path): Iterable<readonly [path: Path, siblings: Siblings]> | undefined
  /**
   * A faster way to read every cell, if each has one sibling and a valid value. Returns false as soon as that is not
   * so, or `visit` returns false.
   */
  everyValue?(visit: (path: Path, value: Value) => boolean): boolean
  /** A faster `lastExpiryOf`. */
  lastExpiry?(): number
  /** A summary of all siblings, if known without visiting them. */
  latest?(): SiblingSummary | undefined
  /**
   * A slot in which the CRDT type may cache a `MemoValue` that is costly to rebuild, such as a Y.Doc or a sorted list.
   * The value may be dropped between any two operations, by cache eviction or by a rollback. The cells may also change
   * while the value is cached, so the type must check that the value is current before using it.
   */
  readonly memo: { value: unknown }
  /** Records, for the node's metrics, that a document was built from all these cells. */
  countRebuild?(): void
  /** This node's memory limit for a document. The default is `limits.documentBytes`. */
  readonly documentBytes?: number | undefined
}

/** The `reason` that marks a write as a person's typing in an editor. Any other write to a text is an agent's edit. */
export const editorReason = 'editor'

/** The context of a write, and the methods by which a type requests cell writes. All requests become one delta. */
export interface Change {
  /** The origin, sequence number and hybrid time that the delta will have, if the transaction writes anything. */
  readonly origin: OriginId
  readonly seq: number
  readonly time: number
  readonly nowMs: number
  readonly agent: string
  readonly reason: string | undefined
  /** The number of cells that the transaction has written so far, and the bytes of their values. */
  readonly stagedCells: number
  readonly stagedBytes: number
  /** When written values expire, in wall milliseconds. 0 means never. */
  readonly expires: number
  /** Whether the write is based on a read of this entry. A value that it hands back is then no change. */
  readonly hasRead: boolean
  /**
   * An opaque object that identifies the delta being built. All operations of one delta get the same object. `seq` is
   * not suitable for this, because a rolled-back delta and the next delta have the same sequence number.
   */
  readonly delta: object
  /** Returns a number that is unique within this delta, so that cell paths made of (time, index) are unique. */
  nextIndex(): number
  /**
   * Reports whether an origin is known never to write again. That is the case if the origin is an earlier epoch of the
   * local node, and all its deltas are known to be on the local disk. A node may inherit an origin's share of a budget
   * only after that origin is retired.
   */
  retired(origin: OriginId): boolean
  /**
   * Returns how much of the transfers to the writing origin must not be spent yet. It is 0 except under a revocable
   * writer name, where a transfer may be meant for the name's next holder. `received` computes the transfers' total.
   */
  unconfirmedRights(received: () => number): number
  /**
   * Returns how many milliseconds ago this node received the given write, measured by a monotonic clock. Arrival times
   * are not persisted. For a write that arrived before the last restart, the time counts from the first call to this
   * method.
   */
  unchangedMs(write: Dot): number
  /**
   * Writes a value to a cell, superseding the given siblings. By default it supersedes all live siblings of the cell.
   */
  put(path: Path, value: Value, supersedes?: Siblings): void
  /** Like `put`, for a value that is already encoded in canonical form. `expires` overrides that of the write. */
  putBytes(path: Path, value: Uint8Array, supersedes?: Siblings, expires?: number): void
  /**
   * Like `put`, but defers encoding the value until the cell is read or the transaction ends. Use it for a large value
   * that each operation rewrites, so that a transaction with many operations encodes the value only once.
   */
  putLater(path: Path, encode: () => Uint8Array): void
  /**
   * Says that the operation names a value that the entry already has. `present` holds it, unless other cells imply it. A
   * transaction may still write it: see `whole-transaction.ts`.
   */
  repeat(path: Path, present: Sibling | undefined): void
  /** Says that the write continues one of several branches of the value, all of which its readers need. */
  continueBranch(): void
  /** Records a write that only one node may win. The operation must declare `conditional: 'write'`. See `wins.ts`. */
  win(tenure?: Tenure): void
  /** Supersedes siblings of a cell without writing a value. */
  remove(path: Path, supersedes?: Siblings): void
  /**
   * Supersedes every live sibling of this type in the entry, except those in `keep`. The delta records this compactly,
   * without listing the superseded dots. Values that the same delta writes to the entry are kept, whether they are
   * written before or after the clear.
   */
  clear(keep?: readonly Dot[]): void
  /**
   * Checks the memory limits before a document grows. `memoryBytes` is the document's new size, `grownBytes` is the
   * increase, and `inputBytes` is the size of the input that causes it. Throws `too_large` if the increase is out of
   * proportion to the input, or if all documents of this transaction together would take too much memory.
   * `insertedBytes` is the part of the increase to which `limits.documentInsertionBytes` applies.
   */
  mayHold(memoryBytes: number, grownBytes: number, inputBytes: number, insertedBytes?: number): void
  /** Opens one of `CrdtType.sidecars`, by default the first. Undefined for an entry outside a space. */
  sidecar(type?: CrdtType): OpenSidecar | undefined
}

export interface OpenSidecar {
  /** The key of the entry to which the sidecar belongs. */
  readonly ownerKey: string
  /** The cells of the sidecar, without the writes of the current operation. */
  readonly cells: Cells
  readonly change: Change
}

export interface Written<T> {
  readonly value: T
  readonly agent: string
  /** The wall-clock time of the write in milliseconds, derived from its hybrid logical timestamp. */
  readonly at: number
  readonly dot: Dot
}

/** Consecutive characters of one paragraph that one agent wrote. */
export interface AuthoredText {
  /** The name of the Yjs root, such as `text`, or the name that an editor chose. */
  readonly root: string
  /** The number of the line or paragraph within the root, from 0. */
  readonly paragraph: number
  readonly text: string
  /** Absent if the author is unknown. */
  readonly agent?: string
}

/** A saved state of a text. */
export interface NamedVersion {
  readonly name: string
  /** Who saved it, and when, in milliseconds since the epoch. */
  readonly agent: string
  readonly at: number
  readonly bytes: number
  /** Set if this node has only a part of a large version: the rest is on its way, or the save failed. */
  readonly isIncomplete?: boolean
}

export interface Reading<T> {
  readonly value: T
  /**
   * Values of concurrent writes that the plain value does not show (the losers of last-writer-wins), most recent
   * first. Empty for types that lose nothing in merging.
   */
  readonly concurrent: readonly Written<unknown>[]
  /**
   * A Yjs document can contain several named roots, and `value` shows only one. This function reads the others, by
   * name, or returns undefined if there are none. Call it before the entry changes.
   */
  readonly roots?: () => Readonly<Record<string, Value>> | undefined
  /**
   * Set if this node cannot produce the value, although the entry is live and still replicates. The error is returned
   * instead of thrown because protocol code also reads entries. The node throws it to API callers.
   */
  readonly failure?: SkeinError
}

/**
 * One operation of a CRDT type, such as `incr`. HTTP, the command line and TypeScript use the same operation and
 * argument names.
 */
export interface TypeOperation {
  /** Names of the arguments, in the order of the TypeScript method. */
  readonly parameters: readonly string[]
  /** Names of further arguments, which are optional. */
  readonly options?: readonly string[]
  /**
   * Set if the operation takes a turn. Only one of several nodes should succeed with a `write`, which calls
   * `Change.win`. A `fence` writes nothing, and makes the other writes of its transaction conditional on its entry.
   */
  readonly conditional?: 'write' | 'fence'
  /**
   * Set if a node must not run the operation while the entry may be missing only because it has not arrived yet.
   * `conditional` implies it.
   */
  readonly dependsOnAbsence?: true
  /**
   * Set if `run` returns a result, which a transaction knows only after its commit. Before that, awaiting a `value`
   * fails. Most callers ignore a counter's `total`, so only its use fails.
   */
  readonly result?: 'value' | 'total'
  /**
   * Validates the untrusted arguments and requests writes from `change`. If it requests none, there is no delta. If it
   * throws a SkeinError, nothing is written.
   */
  run(cells: Cells, change: Change, args: Readonly<Record<string, unknown>>): Value | undefined | void
}

/**
 * Thrown by an operation that is valid, but too large for one delta. It succeeds once each of `preparations` has been
 * written as a delta of its own. These have no visible effect. A transaction is one delta, so there the error is final.
 */
export class ExceedsDelta extends SkeinError {
  readonly preparations: readonly TypeOperation[]

  constructor(preparations: readonly TypeOperation[]) {
    super('too_large', 'the update is too large for a transaction: write it by itself')
    this.preparations = preparations
  }

  static override [Symbol.hasInstance](value: unknown): value is ExceedsDelta {
    return value instanceof SkeinError && 'preparations' in value
  }
}

/** A place in a list: the id and the position of an item, as binary strings. */
export type Bookmark = readonly [id: string, position: string]

export interface CrdtType<T = unknown> {
  readonly id: TypeId
  readonly name: string
  /** One line for the docs: how concurrent writes merge. */
  readonly merge: string
  readonly operations: Readonly<Record<string, TypeOperation>>
  /**
   * Whether written values may have a time to live. Budgets and claims must not allow it, because an expired cell would
   * lose an account or a fencing token.
   */
  readonly expiring?: true
  /**
   * If set, a delta that writes this type is sent to peers only after it is durable locally. Peers act on a budget's
   * balance or a claim's fencing token, so a crash must not undo a value that a peer has already seen.
   */
  readonly sendsAfterDurable?: true
  /** Set if the type's operations call `Change.unchangedMs`, so that the replica must note when its writes arrive. */
  readonly tracksAge?: true
  /** Set if repeating an operation has no further effect, that is, if the operations are idempotent. */
  readonly repeatable?: true
  /** Set if a write replaces the values in its cell, so that a read hides one of two concurrent writes. */
  readonly overwrites?: true
  /**
   * Set if an update that survives a concurrent deletion is only a fragment of the entry. Such an entry has a note of
   * its existence; see `entry-notes.ts`.
   */
  readonly notesExistence?: true
  /** Set for document types, whose value depends on every write ever made and not only on the live siblings. */
  readonly isDocument?: true
  /**
   * Set if the type merges concurrent writes inside a value, as Automerge does. A cell with a single sibling may then
   * still contain concurrent writes.
   */
  readonly mergesWithin?: true
  /**
   * Set if each cell holds the running totals of the origin that wrote it, as in a counter. Another origin cannot
   * simply rewrite such a value, because its meaning depends on the writer.
   */
  readonly countsByOrigin?: true
  /**
   * Describes system entries in which the type keeps metadata about an entry, apart from the entry's own cells. Each is
   * written in the same delta as the entry, and is deleted with it.
   */
  readonly sidecars?: readonly { readonly type: CrdtType; keyOf(key: string): string }[]
  /**
   * For a type whose entry outlasts its use. To other types, a vacant entry is absent: their first write runs `vacate`,
   * which must remove its cells.
   */
  readonly vacancy?: { isVacant(cells: Cells, nowMs: number): boolean; vacate(cells: Cells, change: Change): void }
  /**
   * Picks the sibling whose value is kept when a repair collapses a cell to one value. The default is the newest
   * sibling. A type that is not last-writer-wins must provide this method. For example, the newest sibling of a claim
   * may have a lower fencing token than an older sibling.
   */
  winner?(siblings: Siblings): Sibling | undefined
  /**
   * Returns the fencing token stored in a sibling. Fork recovery uses it to ensure that the token never decreases, even
   * if the sibling itself is discarded.
   */
  readonly fenceOf?: (sibling: Sibling) => number
  /** The value that the cells show. It never throws: cells with invalid content are skipped. */
  read(cells: Cells): Reading<T>
  /** The newest `count` items, for types that keep items in time order. */
  newest?(cells: Cells, count: number): T
  /**
   * Set for types whose value is a list that can be read in pages. With `cells`, each page is built from a range of the
   * cells. With `items`, it is a `slice`.
   */
  readonly readsIn?: 'cells' | 'items'
  /** The items from index `from` up to, but excluding, `to`. */
  slice?(cells: Cells, from: number, to: number): readonly Value[]
  /** Names the place of the item at an index. It stays valid whatever happens to the items. Undefined if it is long. */
  bookmark?(cells: Cells, at: number): Bookmark | undefined
  /** The index of the first item after a bookmark. Undefined if the bookmark is invalid. */
  indexAfter?(cells: Cells, bookmark: Bookmark): number | undefined
  /**
   * For a type whose operations and slices need a memo of all cells. Builds some more of it, until `hasTime` returns
   * false. The cells may change between calls. Returns undefined once the memo is complete, and otherwise a measure of
   * its progress, which falls if it had to start over.
   */
  load?(cells: Cells, hasTime: () => boolean): number | undefined
  /** Reports whether `load` has nothing to do. It reads only the cells that have changed. */
  isLoaded?(cells: Cells): boolean
  /**
   * Reports whether the entry has concurrent values. Provided by types that can tell without reading all cells.
   * Watchers receive the result with each change.
   */
  isContested?(cells: Cells): boolean
  /**
   * Overrides the default deletion, which clears the entry's cells. For example, a claim is released instead, and a
   * budget rejects the deletion.
   */
  delete?(cells: Cells, change: Change): void
}

export function written<T>(sibling: SiblingWrite, value: T): Written<T> {
  return {
    value,
    agent: sibling.agent,
    at: timeToMs(sibling.time),
    dot: { origin: sibling.origin, seq: sibling.seq },
  }
}

/** The time for which a claim was granted, on the wall clock of the granting node. */
export interface Tenure {
  readonly holder: string
  readonly fence: number
  readonly from: number
  readonly until: number
}
