/**
 * The changes since the last checkpoint, in the form in which the store's redo log takes them. Replaying the records
 * on top of the checkpoint restores the replica.
 *
 * A record holds deltas and node-local rows, in the order in which they were applied. It includes the deltas of peers,
 * because a local write depends on those. Every other change, such as a merged snapshot or a new space, *blocks* the
 * buffer: nothing after it can be replayed without it, so nothing is taken until a checkpoint has stored it.
 */
import { toHex } from '../../base/encoding/bytes.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import { originId, originToBytes, type Dot } from '../../crdt/version-vector.ts'

/**
 * The value of a node-local row, which is not replicated. A function is called to produce the value when the row is
 * written. Undefined removes the row.
 */
export type LocalRow = Uint8Array | (() => Uint8Array | undefined) | undefined

export type RedoItem =
  /** `space` is the space's number on this node. */
  | { readonly kind: 'delta'; readonly space: number; readonly dot: Dot; readonly body: Uint8Array }
  | { readonly kind: 'row'; readonly key: Uint8Array; readonly value: LocalRow }

const record = new Writer()

export class RedoBuffer {
  /** The number of changes so far. The other numbers here are earlier values of it. */
  count = 0
  /** The changes up to this one survive a crash of the process. */
  committed = 0
  /** The changes up to this one survive a power failure. */
  synced = 0
  /** The last local delta. Peers get it only once it is committed. */
  lastOwn = 0
  /** The last change that no record can hold. */
  #blockedAt = 0
  /** The last change that a checkpoint has taken, and the last that one has stored. */
  #taken = 0
  #stored = 0
  /** The last changes, ending with number `count`. */
  #items: RedoItem[] = []

  get isBlocked(): boolean {
    return this.#blockedAt > this.#stored
  }

  /** Whether a change blocks the buffer that no checkpoint has taken yet. */
  get needsCheckpoint(): boolean {
    return this.#blockedAt > this.#taken
  }

  /** Returns true only if checkpoints have taken every local delta up to this change. */
  areOwnTaken(upTo: number): boolean {
    return Math.min(this.lastOwn, upTo) <= this.#taken
  }

  add(item: RedoItem): void {
    this.count++
    if (!this.needsCheckpoint) this.#items.push(item)
  }

  /** Counts a change that only a checkpoint can store. */
  block(): void {
    this.refused(++this.count)
  }

  /** Reports that the redo log will not have the changes up to this one, so that a checkpoint must store them. */
  refused(upTo: number): void {
    this.#blockedAt = Math.max(this.#blockedAt, upTo)
    if (this.needsCheckpoint && this.#items.length > 0) this.#items = []
  }

  /**
   * Removes the buffered changes, and returns them as a record that is valid until the next call. The buffer must not be
   * blocked. The caller must then report the outcome with `logged` or `refused`.
   */
  take(): Uint8Array | undefined {
    if (this.#items.length === 0) return undefined
    record.rewind()
    for (const item of this.#items) encodeItem(item)
    this.#items = []
    return record.bytes.subarray(0, record.at)
  }

  /** Reports that the redo log has the changes up to this one. */
  logged(upTo: number, isSynced: boolean): void {
    this.committed = Math.max(this.committed, upTo)
    if (isSynced) this.synced = Math.max(this.synced, upTo)
  }

  checkpointTaken(): void {
    this.#taken = this.count
  }

  checkpointStored(): void {
    this.#stored = this.#taken
    this.#items.splice(0, this.#items.length - (this.count - this.#stored))
    this.logged(this.#stored, true)
  }
}

/** A delta begins with the number of its space, and a row with nil. */
function encodeItem(item: RedoItem): void {
  if (item.kind === 'delta') {
    record.number(item.space)
    record.bin(originToBytes(item.dot.origin))
    record.number(item.dot.seq)
    return record.bin(item.body)
  }
  const value = typeof item.value === 'function' ? item.value() : item.value
  record.nil()
  record.bin(item.key)
  if (value === undefined) record.nil()
  else record.bin(value)
}

export function* decodeRedoRecord(bytes: Uint8Array): Generator<RedoItem> {
  const reader = new Reader(bytes)
  while (!reader.done) {
    if (reader.nil()) yield { kind: 'row', key: reader.bin(), value: reader.nil() ? undefined : reader.bin() }
    else {
      const space = reader.uint()
      const dot = { origin: originId(toHex(reader.bin())), seq: reader.uint() }
      // A copy, because the replica's values are views into it, and would keep the whole log in memory.
      yield { kind: 'delta', space, dot, body: reader.bin().slice() }
    }
  }
}
