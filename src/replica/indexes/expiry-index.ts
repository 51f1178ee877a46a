/** The expiry index of a space: rows that list the expiring siblings, sorted by time. */
import { binaryString, fromBinaryString, fromUtf8, utf8 } from '../../base/encoding/bytes.ts'
import type { RowRange, RowSink } from '../../base/row-interfaces.ts'
import type { Sibling } from '../../crdt/cell-model-and-merge.ts'
import { originToBytes, type Dot } from '../../crdt/version-vector.ts'
import { decodeOrigin } from '../rows/intern-table.ts'
import { KeyWriter, orderedAt, spaceNumberOf, spaceRange, table } from '../rows/row-keys.ts'

export interface Expiring {
  readonly key: string
  /** Type and path of the cell; see cellKey. */
  readonly name: string
  readonly dot: Dot
}

const keys = new KeyWriter()

export class Expiries {
  /**
   * The wall-clock time of the next expiry, or Infinity if there is none. After the replica opens, the value is not
   * accurate until the expiry rows have been read.
   */
  nextMs: number = Infinity
  /** Wall time of the earliest expiry written since the rows were last read. */
  newestMs: number = Infinity
  /**
   * No live sibling expires before this time. Until then, reads need not look for expired values. Scans start here,
   * because the store steps over every removed row in their range until it has been compacted.
   */
  floorMs: number = Infinity
  readonly #space: number
  #changes: { readonly key: string; readonly name: string; readonly sibling: Sibling; readonly isRemoved: boolean }[] =
    []

  constructor(space: number) {
    this.#space = space
  }

  /** The key at which a scan starts. */
  get firstKey(): Uint8Array {
    return this.#keyAt(this.floorMs)
  }

  /** Returns the range of the rows whose time has come, or undefined if there are none. */
  dueRange(nowMs: number): RowRange | undefined {
    return this.floorMs > nowMs ? undefined : { gte: this.firstKey, lt: this.#keyAt(Math.floor(nowMs) + 1) }
  }

  /** The range of the rows whose time peers cannot decode. See `maxStoredExpiry`. */
  get undecodableRange(): RowRange {
    return { ...spaceRange(table.expiry, this.#space), gte: this.#keyAt(Number.MAX_SAFE_INTEGER + 1) }
  }

  #keyAt(atMs: number): Uint8Array {
    return keys.start(table.expiry).short(this.#space).ordered(atMs).bytes.slice()
  }

  /** Adds an expiring sibling to the index. Returns whether it expires before all others in the space. */
  add(key: string, name: string, sibling: Sibling): boolean {
    this.#changes.push({ key, name, sibling, isRemoved: false })
    this.newestMs = Math.min(this.newestMs, sibling.expires)
    this.floorMs = Math.min(this.floorMs, sibling.expires)
    const isNext = sibling.expires < this.nextMs
    if (isNext) this.nextMs = sibling.expires
    return isNext
  }

  remove(key: string, name: string, sibling: Sibling): void {
    this.#changes.push({ key, name, sibling, isRemoved: true })
  }

  flush(sink: RowSink): void {
    for (const { key, name, sibling, isRemoved } of this.#changes) {
      const keyBytes = utf8(key)
      const { bytes } = keys
        .start(table.expiry)
        .short(this.#space)
        .ordered(sibling.expires)
        .ordered(keyBytes.length)
        .raw(keyBytes)
        .ordered(name.length)
        .raw(fromBinaryString(name))
        .raw(originToBytes(sibling.origin))
        .ordered(sibling.seq)
      if (isRemoved) sink.del(bytes)
      else sink.put(bytes, new Uint8Array(0))
    }
    this.#changes = []
  }
}

export function decodeExpiryKey(rowKey: Uint8Array): { readonly atMs: number; readonly expiring: Expiring } {
  const at = orderedAt(rowKey, spaceNumberOf(rowKey).next)
  const keyLength = orderedAt(rowKey, at.next)
  const nameAt = keyLength.next + keyLength.value
  const nameLength = orderedAt(rowKey, nameAt)
  const originAt = nameLength.next + nameLength.value
  return {
    atMs: at.value,
    expiring: {
      key: fromUtf8(rowKey.subarray(keyLength.next, nameAt)),
      name: binaryString(rowKey.subarray(nameLength.next, originAt)),
      dot: {
        origin: decodeOrigin(rowKey.subarray(originAt, originAt + 16)),
        seq: orderedAt(rowKey, originAt + 16).value,
      },
    },
  }
}
