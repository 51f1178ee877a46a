/**
 * What a replica knows about wrong entry rows in one space. anti-entropy/row-check.ts finds them.
 *
 * | State | Entered | Effect |
 * | --- | --- | --- |
 * | none | by a check that finds the rows intact, or at the end of a repair | |
 * | suspected | by a failed read, a broken seal, or a start in any state but the first | a check follows, and local writes of counters and budgets wait for it |
 * | confirmed | by a check | the damaged Merkle leaves are *frozen*: their entries cannot be read or changed |
 * | being replaced | at the commit of a healthy peer's snapshot | each entry is replaced before it is used |
 *
 * Invariant: no delta beyond `frozenAt` has changed a frozen leaf. A snapshot that covers `frozenAt` therefore has every
 * write to those leaves, and may replace them while the rest of the space is being written.
 */
import { binaryString } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asList } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import type { RowSink } from '../../base/row-interfaces.ts'
import type { ReadonlyVector } from '../../crdt/version-vector.ts'
import { leafOf, type Sum } from '../merkle-tree.ts'
import { localKey, table } from '../rows/row-keys.ts'
import type { SpaceBase } from '../rows/space-base.ts'

/** What a check has found. */
export interface Diagnosis {
  /** The leaves that contradict their entries, or have an unreadable one. */
  readonly leaves: readonly number[]
  readonly unreadable: readonly string[]
  /** The leaves are wrong too, so the damage may be in any of them. No entry of the space may then change. */
  readonly isUnlocated: boolean
}

/** What makes the Merkle tree and the count of a space match the entries that are readable. */
export interface RowCorrection {
  /** The sum of each frozen leaf. */
  readonly leaves: ReadonlyMap<number, Sum>
  /** To be added to the root and to the count, so that writes since the check are preserved. */
  readonly rootBy: Sum
  readonly entriesBy: number
  /** The entries that are removed, and the keys of their chunks and branches. */
  readonly unreadable: readonly string[]
  readonly orphans: readonly Uint8Array[]
}

interface DamagedSpace extends Pick<SpaceBase, 'number' | 'rows'> {
  readonly name: string
  readonly vector: ReadonlyVector
  touch(): void
}

interface DamageHost {
  /** Whether another host may have a copy of the space. */
  hasPeers(): boolean
  noticed(): void
}

/** The value of a space's mark while its entries are intact again, and only its derived rows may be wrong. */
const repairedMark = 'repaired'

export class Damage {
  /** Increases whenever leaves are frozen or corrected, which makes the findings of earlier scans obsolete. */
  version = 0
  frozenAt: ReadonlyVector | undefined
  /** The stored entries of the frozen leaves. An entry whose row has vanished has no known key. */
  keys: readonly string[] = []
  /** Why the last check could not read the rows at all. No repair is possible then. */
  failure: string | undefined
  /**
   * The leaves in which the snapshot that is being merged replaces the local cells. An empty set stands for all leaves.
   */
  replaced: ReadonlySet<number> | undefined
  readonly #space: DamagedSpace
  readonly #host: DamageHost
  readonly #leaves = new Set<number>()
  #unreadable: readonly string[] = []
  #isSuspected = false
  #isUnlocated = false
  /** Keeps the space marked on disk until its derived rows are rebuilt, so that a restart begins that again. */
  #isRebuildDue = false
  #isRowStale = false

  constructor(space: DamagedSpace, host: DamageHost) {
    this.#space = space
    this.#host = host
  }

  get isPresent(): boolean {
    return this.#isSuspected || this.isConfirmed || this.replaced !== undefined
  }

  get isConfirmed(): boolean {
    return this.frozenAt !== undefined
  }

  get leaves(): ReadonlySet<number> {
    return this.#leaves
  }

  /** Whether damage is suspected, and no check has found out yet where it is. */
  get isUnchecked(): boolean {
    return this.#isSuspected && !this.isConfirmed
  }

  isReplacing(leaf: number): boolean {
    return this.replaced !== undefined && (this.replaced.size === 0 || this.replaced.has(leaf))
  }

  suspect(): void {
    if (this.#isSuspected) return
    this.#isSuspected = true
    this.#changed()
  }

  /** Suspects damage if a read of the space has failed with `store_corrupt`. Returns whether it has. */
  notice(error: unknown): boolean {
    const isCorrupt = error instanceof SkeinError && error.code === 'store_corrupt'
    if (isCorrupt) this.suspect()
    return isCorrupt
  }

  /** Reports whether a read has failed because of damage, known or new. */
  explains(error: unknown): boolean {
    return this.notice(error) || (error instanceof SkeinError && error.details['isDamaged'] === true)
  }

  /** Returns the result of a read, or undefined if it fails because of damage. */
  unlessDamaged<T>(read: () => T): T | undefined {
    try {
      return read()
    } catch (error) {
      if (!this.explains(error)) throw error
      return undefined
    }
  }

  /** Whether everything that a check has found was frozen already. */
  includes({ leaves, isUnlocated }: Diagnosis): boolean {
    return (this.#isUnlocated || !isUnlocated) && leaves.every((leaf) => this.#leaves.has(leaf))
  }

  /** Must not be called while a delta is being applied. */
  freeze({ leaves, unreadable, isUnlocated }: Diagnosis): void {
    for (const leaf of leaves) this.#leaves.add(leaf)
    this.#unreadable = unreadable
    this.#isUnlocated ||= isUnlocated
    this.frozenAt = new Map(this.#space.vector)
    this.version++
    this.#changed()
  }

  /** Ends the suspicion and thaws all leaves. With `isReplacing`, the snapshot that is committed next replaces them. */
  clear(isReplacing: boolean = false): void {
    if (!this.#isSuspected && !this.isConfirmed) return
    if (isReplacing) this.replaced = new Set(this.#isUnlocated ? [] : this.#leaves)
    this.#leaves.clear()
    this.#isSuspected = this.#isUnlocated = false
    this.frozenAt = this.failure = undefined
    this.keys = this.#unreadable = []
    this.version++
    this.#changed()
  }

  mergeFinished(): void {
    if (this.replaced === undefined) return
    this.replaced = undefined
    this.#changed()
  }

  /** Reports the end of a rebuild of the derived rows, which began at this `version`. */
  rebuilt(version: number): void {
    if (!this.#isRebuildDue || this.isPresent || version !== this.version) return
    this.#isRebuildDue = false
    this.#isRowStale = true
  }

  #changed(): void {
    this.#isRebuildDue = this.#isRowStale = true
    this.#space.touch()
    this.#host.noticed()
  }

  checkReadable(key: string): void {
    if (this.#leaves.size > 0 && this.#leaves.has(leafOf(key))) throw this.error(key)
  }

  /** What an operator can do, or undefined while a peer may repair the damage. */
  get remedy(): string | undefined {
    if (this.failure === undefined) return this.#host.hasPeers() ? undefined : wayOut
    return 'Stop the node and run `skein doctor`.'
  }

  checkWritable(): void {
    if (this.#isUnlocated) throw this.error()
  }

  /** The error for a write that must not build on a row that may be wrong. */
  uncheckedError(key: string): SkeinError {
    if (this.failure !== undefined) return this.error(key)
    const { name: space } = this.#space
    const message = `entry ${key} of space ${space} may be damaged on this node, which is checking its rows`
    return new SkeinError('catching_up', message, { space, key, isDamaged: true })
  }

  /** Throws unless all damage is known to lie outside the prefix. A listing would otherwise omit a vanished entry. */
  checkListable(prefix: string): void {
    if (!this.isConfirmed) return
    const outside = new Set(this.#unreadable.filter((key) => !key.startsWith(prefix)).map(leafOf))
    const key = this.#unreadable.find((each) => each.startsWith(prefix))
    if (key !== undefined || this.#isUnlocated || outside.size < this.#leaves.size) throw this.error(key)
  }

  /** Clients retry the error if a peer may repair the damage. */
  error(key?: string): SkeinError {
    const { name: space } = this.#space
    const subject = key === undefined ? `space ${space}` : `entry ${key} of space ${space}`
    const details = { space, ...(key !== undefined && { key }), isDamaged: true }
    const { remedy } = this
    return remedy === undefined
      ? new SkeinError('catching_up', `${subject} is damaged on this node, until a peer has repaired it`, details)
      : new SkeinError('store_corrupt', `${subject} is damaged, and no peer can repair it. ${remedy}`, details)
  }

  get #rowKey(): Uint8Array {
    return localKey(`damaged/${this.#space.number}`)
  }

  /** Nothing is frozen after a start, because the node must be able to read its declarations and replay its redo log. */
  load(): void {
    const row = this.#space.rows.get(this.#rowKey)
    if (row === undefined) return
    const mark = tryDecodeValue(row)
    if (Array.isArray(mark)) this.replaced = new Set(asList(mark).map(Number))
    this.#isSuspected = mark !== repairedMark
    this.#isRebuildDue = true
    this.#host.noticed()
  }

  flush(sink: RowSink, isDeleted: boolean): void {
    if (!this.#isRowStale && !(isDeleted && this.#isRebuildDue)) return
    this.#isRowStale = false
    if (isDeleted || !this.#isRebuildDue) sink.del(this.#rowKey)
    else if (!this.isPresent) sink.put(this.#rowKey, encodeValue(repairedMark))
    else sink.put(this.#rowKey, encodeValue(this.replaced === undefined ? null : [...this.replaced]))
  }
}

/** Returns the number of the space that this row marks as damaged, if it is such a row. */
export function spaceMarkedBy(rowKey: Uint8Array, row: Uint8Array): number | undefined {
  const [, number] = (rowKey[0] === table.local && /^damaged\/(\d+)$/.exec(binaryString(rowKey, 1))) || []
  return number === undefined || tryDecodeValue(row) === repairedMark ? undefined : Number(number)
}

/** What an operator can do about damage that no peer can repair. */
const wayOut =
  'Restore a backup, or stop the node and run `skein doctor --accept-loss`, which removes the unreadable entries.'
