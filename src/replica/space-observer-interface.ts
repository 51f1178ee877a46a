import type { Path, Siblings, TypeId } from '../crdt/cell-model-and-merge.ts'
import type { CellWrite } from '../crdt/delta.ts'
import type { ReadonlyVector, Seen } from '../crdt/version-vector.ts'
import type { StoredSibling } from './cell-page.ts'

/**
 * Receives details of changes to a space that the delta alone does not show, such as the overwritten values. Its
 * methods are called in the middle of a change, so they must not ask the space for an entry.
 */
export interface SpaceObserver {
  /** Called after a delta has written to a cell. `before` holds the cell's previous siblings. */
  wrote?(write: CellWrite, before: Siblings): void
  /** Called for each value that a delta removes by deleting an entry. */
  cleared?(key: string, sibling: StoredSibling): void
  /** A snapshot was merged into an entry, and may have changed it. */
  merged?(entry: MergedEntry): void
  /** `merged` is called only for entries whose keys begin with this prefix. If absent, it is called for all entries. */
  readonly mergedPrefix?: string
  /** A snapshot changed a system entry. */
  mergedSystem?(key: string): void
}

export interface MergedEntry {
  readonly key: string
  /** If `isCopy` is set, the cells are decoded on first use, which must be during the call of `merged`. */
  readonly cells: readonly MergedCell[]
  /** Set if this node had no cell of the entry, and took every sibling that the snapshot has for it. */
  readonly isCopy?: true
  /** The version vectors of both sides at the time of the merge. */
  readonly ownVector: ReadonlyVector
  readonly theirVector: Seen
}

export interface MergedCell {
  readonly type: TypeId
  readonly path: Path
  readonly mine: Siblings
  readonly theirs: Siblings
  readonly merged: Siblings
}
