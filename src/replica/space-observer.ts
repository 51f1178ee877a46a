import type { Path, Siblings, TypeId } from '../crdt/merge-cell.ts'
import type { CellWrite } from '../crdt/delta.ts'
import type { ReadonlyVector, Seen } from '../crdt/dot.ts'
import type { StoredSibling } from './page.ts'

/** Receives details that a delta does not show, in the middle of the change. It must not ask the space for an entry. */
export interface SpaceObserver {
  /** A delta wrote to a cell that held these siblings before. */
  wrote?(write: CellWrite, before: Siblings): void
  /** A delta deleted an entry, and this value with it. */
  cleared?(key: string, sibling: StoredSibling): void
  /** A snapshot was merged into an entry, and may have changed it. */
  merged?(entry: MergedEntry): void
  /** `merged` is called for entries whose keys begin with this. Without it, for all. */
  readonly mergedPrefix?: string
  /** A snapshot changed a system entry. */
  mergedSystem?(key: string): void
}

export interface MergedEntry {
  readonly key: string
  readonly cells: readonly MergedCell[]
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
