/**
 * What the directory of a large entry records about a range of its cells, so that the entry's version, its size, its
 * expired values and the effect of its deletion are known without reading the cells.
 */
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import {
  maxStoredExpiry,
  type Sibling,
  type Siblings,
  type SiblingWrite,
  type TypeId,
} from '../../crdt/cell-model-and-merge.ts'
import { SiblingSummary } from '../../crdt/sibling-summary.ts'
import type { CellPage, NameTables, StoredSibling } from '../rows/cell-page.ts'
import { addDigest, digestSibling, type Sum } from '../merkle-tree.ts'

/** The cells of one CRDT type. A range nearly always has just one type. */
interface TypeSummary {
  readonly type: TypeId
  cells: number
  readonly latest: SiblingSummary
}

const encoded = new Writer()

export class ChunkSummary {
  readonly types: TypeSummary[] = []
  /** The encoded size of the cells. */
  sizeBytes = 0
  /** The earliest expiry time of a sibling, or Infinity if none expires. */
  expiryMs: number = Infinity
  /** What the siblings contribute to the entry's Merkle leaf. */
  readonly sum: Sum = new Uint32Array(5)

  get siblings(): number {
    return this.sum[4] as number
  }

  /** `key` is the key of the page's entry. */
  static ofPage(key: string, page: CellPage, tables: NameTables): ChunkSummary {
    const summary = new ChunkSummary()
    for (const siblings of page.from('', tables)) summary.addCell(key, (siblings[0] as StoredSibling).name, siblings)
    summary.sizeBytes = page.sizeBytes
    return summary
  }

  /** Leaves `sizeBytes` to the caller. For `replace`, `sum` may omit the siblings that are `shared` by both summaries. */
  addCell(key: string, name: string, siblings: Siblings, shared?: ReadonlySet<Sibling>): this {
    if (siblings.length === 0) return this
    const ofType = this.#ensureType(name.charCodeAt(0))
    ofType.cells++
    const { latest } = ofType
    latest.addCell(name, siblings)
    // A sibling would keep its whole page in memory.
    const { origin, seq, time, agent } = latest.last as SiblingWrite
    latest.last = { origin, seq, time, agent }
    for (const sibling of siblings) {
      if (sibling.expires !== 0) this.expiryMs = Math.min(this.expiryMs, sibling.expires)
      if (shared?.has(sibling) === true) continue
      digestSibling(key, name, sibling)
      addDigest(this.sum, 0, 1)
    }
    return this
  }

  ofType(type: TypeId): TypeSummary | undefined {
    for (const ofType of this.types) if (ofType.type === type) return ofType
    return undefined
  }

  #ensureType(type: TypeId): TypeSummary {
    let ofType = this.ofType(type)
    if (ofType === undefined) this.types.push((ofType = { type, cells: 0, latest: new SiblingSummary() }))
    return ofType
  }

  join(more: ChunkSummary): void {
    for (const { type, cells, latest } of more.types) {
      const ofType = this.#ensureType(type)
      ofType.cells += cells
      ofType.latest.join(latest)
    }
    this.sizeBytes += more.sizeBytes
    this.expiryMs = Math.min(this.expiryMs, more.expiryMs)
    for (let at = 0; at < this.sum.length; at++) this.sum[at] = (this.sum[at] as number) + (more.sum[at] as number)
  }

  /**
   * Replaces some of the summarised cells with others. Sums can be subtracted, but a maximum or a minimum cannot. If
   * the old cells may have supplied one, the result is false, and this summary must be discarded.
   */
  replace(before: ChunkSummary, after: ChunkSummary): boolean {
    this.join(after)
    if (before.expiryMs === this.expiryMs && after.expiryMs > this.expiryMs) return false
    for (const { type, cells, latest } of before.types) {
      const ofType = this.#ensureType(type)
      ofType.cells -= cells
      if (!ofType.latest.subtract(latest, after.ofType(type)?.latest)) return false
    }
    this.sizeBytes -= before.sizeBytes
    for (let at = 0; at < this.sum.length; at++) this.sum[at] = (this.sum[at] as number) - (before.sum[at] as number)
    return true
  }

  encode({ origins, agents }: NameTables): Uint8Array {
    encoded.rewind()
    encoded.number(this.sizeBytes)
    encoded.number(this.expiryMs === Infinity ? 0 : this.expiryMs)
    for (const word of this.sum) encoded.word(word)
    for (const { type, cells, latest } of this.types) {
      const { origin, seq, time, agent } = latest.last as SiblingWrite
      for (const value of [type, cells, origins.numberOf(origin), seq, time, agents.numberOf(agent)])
        encoded.number(value)
      encoded.word(latest.sumA >>> 0)
      encoded.word(latest.sumB >>> 0)
      encoded.number(latest.heads.size)
      for (const [head, headSeq] of latest.heads) {
        encoded.number(origins.numberOf(head))
        encoded.number(headSeq)
      }
    }
    return encoded.bytes.slice(0, encoded.at)
  }

  static decode(bytes: Uint8Array, { origins, agents }: NameTables): ChunkSummary {
    const summary = new ChunkSummary()
    const reader = new Reader(bytes)
    summary.sizeBytes = reader.uint()
    summary.expiryMs = reader.uint(maxStoredExpiry) || Infinity
    for (let at = 0; at < summary.sum.length; at++) summary.sum[at] = reader.word()
    while (!reader.done) {
      const ofType = summary.#ensureType(reader.uint())
      const { latest } = ofType
      ofType.cells = reader.uint()
      const origin = origins.nameOf(reader.uint())
      latest.last = { origin, seq: reader.uint(), time: reader.uint(), agent: agents.nameOf(reader.uint()) }
      latest.sumA = reader.word() | 0
      latest.sumB = reader.word() | 0
      for (let left = reader.uint(); left > 0; left--) latest.heads.set(origins.nameOf(reader.uint()), reader.uint())
    }
    return summary
  }
}
