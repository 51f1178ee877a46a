/**
 * A local index of the tasks of a space that may be unfinished. It lets a starting node load only these tasks, however
 * many have finished. The index rows are stored together with the changes to the tasks.
 *
 * To detect a stale index, a marker row records how many changes the space had when the index was last updated. The
 * count differs at startup if version 0.2, which does not maintain the index, has used the directory in the meantime.
 * All tasks are then scanned.
 */
import { fromUtf8 } from '../../base/encoding/bytes.ts'
import { decodeValue, encodeValue } from '../../base/encoding/msgpack.ts'
import type { Row, RowRange } from '../../base/row-interfaces.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey, prefixRange } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { Store } from '../../store/store-interface.ts'

const emptyValue = new Uint8Array(0)

/** Scans rows of the store once all changes so far have been written to it. Throws if the store rejects writes. */
export type StoredRows = (range: RowRange) => AsyncIterable<readonly Row[]>

export class UnfinishedTasks {
  readonly #replica: Replica
  readonly #space: Space
  readonly #prefix: string
  /** Key of the marker row, which holds the change count. */
  readonly #markerKey: Uint8Array
  /**
   * The number of the last store batch that updates the marker row. `changed` uses it to update the row only once per
   * batch.
   */
  #markerBatch = 0
  readonly #keys = new Set<string>()
  /** Whether the index covers all unfinished tasks. */
  #isComplete: boolean
  #isEnded = false

  /** `changes` is the space's change count when the store was opened. */
  constructor(replica: Replica, store: Pick<Store, 'get'>, space: Space, changes: number) {
    this.#replica = replica
    this.#space = space
    this.#prefix = `unfinished/${space.number}/`
    this.#markerKey = localKey(this.#prefix)
    const marker = store.get(this.#markerKey)
    this.#isComplete = marker !== undefined && decodeValue(marker) === changes
  }

  /**
   * Updates the row that records the space's change count, which shows at startup that the index is current. Must be
   * called synchronously with every change to the space.
   */
  changed(): void {
    const { batch } = this.#replica
    if (!this.#isComplete || this.#isEnded || this.#markerBatch === batch) return
    this.#markerBatch = batch
    this.#replica.putLocal(this.#markerKey, () => encodeValue(this.#space.history.lastLocalSeq))
  }

  /**
   * Adds a changed task to the index while the space's tasks are not loaded. The task's state is not examined, so it
   * counts as possibly unfinished.
   */
  add(key: string): void {
    if (this.#isComplete) this.#replica.putLocal(localKey(this.#prefix + key), emptyValue)
  }

  set(key: string, isUnfinished: boolean): void {
    if (this.#keys.has(key) === isUnfinished) return
    if (isUnfinished) this.#keys.add(key)
    else this.#keys.delete(key)
    this.#replica.putLocal(localKey(this.#prefix + key), isUnfinished ? emptyValue : undefined)
  }

  /** Returns the indexed keys, or undefined if the index may be incomplete. */
  async read(stored: StoredRows): Promise<readonly string[] | undefined> {
    if (!this.#isComplete) return undefined
    const { length } = this.#markerKey
    for await (const rows of stored(prefixRange(this.#markerKey)))
      for (const [key] of rows) if (key.length > length) this.#keys.add(fromUtf8(key.subarray(length)))
    return [...this.#keys]
  }

  /**
   * Invalidates the index. Called when the space is deleted, or has merged a snapshot whose tasks the index does not
   * cover.
   */
  end(): void {
    this.#isEnded = true
    this.#replica.putLocal(this.#markerKey, undefined)
  }

  /** Marks the index complete after a full scan. */
  complete(): void {
    this.#isComplete = true
    this.changed()
  }
}
