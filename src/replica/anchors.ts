/**
 * Compact storage for the causal contexts of origins. The first delta of an origin lists everything its writer had
 * seen. That context is stored once, as an *anchor*, encoded as a diff against an earlier anchor. Anchors are
 * immutable, so others can build on them. An origin's writer row holds only what it has seen since its own anchor.
 */
import { Reader, Writer } from '../base/msgpack.ts'
import type { RowSink } from '../base/rows.ts'
import { nodeOf, type Dot, type OriginId, type Seen, type Vector } from '../crdt/dot.ts'
import { Context, type NumberedDot } from './context.ts'
import { assertIntact } from './damage.ts'
import type { Names } from './names.ts'
import { KeyWriter, table } from './row-keys.ts'
import type { SpaceBase } from './space-base.ts'

/**
 * A context with fewer origins is stored without an anchor. Untuned: below this size, a separate row costs more than it
 * saves.
 */
const minAnchorOrigins = 16
/**
 * An origin gets a new anchor after seeing this many new origins, because its row lists them on every write. Untuned.
 */
const reanchorThreshold = 256

interface Anchor {
  /** 0 for the empty anchor, which has no row. */
  readonly id: number
  readonly context: Context
}

interface AnchorRow {
  readonly id: number
  readonly parent: number
  readonly changes: readonly NumberedDot[]
}

type AnchorOwner = Pick<SpaceBase, 'number' | 'origins'>

const keys = new KeyWriter()
const row = new Writer()
const noAnchor: Anchor = { id: 0, context: Context.none }

export class Anchors {
  readonly #owner: AnchorOwner
  readonly #byId = new Map<number, Anchor>([[0, noAnchor]])
  readonly #parents = new Map<number, number>()
  /** The newest anchor per node, and the newest overall. New contexts usually differ little from these. */
  readonly #newestByNode = new Map<string, Anchor>()
  #newest = noAnchor
  #lastId = 0
  #unwritten: AnchorRow[] = []

  constructor(owner: AnchorOwner) {
    this.#owner = owner
  }

  add(origin: OriginId, context: Context): Anchor {
    let parent = this.#nearestAnchor(origin)
    let changes = parent.context.changesTo(context)
    if (changes.length > context.size) [parent, changes] = [noAnchor, noAnchor.context.changesTo(context)]
    const anchor: Anchor = { id: ++this.#lastId, context }
    this.#byId.set(anchor.id, anchor)
    this.#parents.set(anchor.id, parent.id)
    this.#unwritten.push({ id: anchor.id, parent: parent.id, changes })
    this.used(origin, anchor)
    return anchor
  }

  /** Converts dots to a context that shares structure with the nearest anchor. */
  contextOf(origin: OriginId, dots: readonly Dot[]): Context {
    const { context: base } = this.#nearestAnchor(origin)
    const seqs = new Map<number, number>()
    for (const { origin: other, seq } of dots) {
      const number = this.#owner.origins.numberOf(other)
      if (other !== origin) seqs.set(number, Math.max(seq, seqs.get(number) ?? 0))
    }
    const changes: NumberedDot[] = [...seqs].filter(([number, seq]) => base.get(number) !== seq)
    for (const [number] of base) if (!seqs.has(number)) changes.push([number, 0])
    return base.changedBy(changes)
  }

  #nearestAnchor(origin: OriginId): Anchor {
    return this.#newestByNode.get(nodeOf(origin)) ?? this.#newest
  }

  used(origin: OriginId, anchor: Anchor): void {
    if (anchor.id > this.#newest.id) this.#newest = anchor
    if (anchor.id > (this.#newestByNode.get(nodeOf(origin))?.id ?? 0)) this.#newestByNode.set(nodeOf(origin), anchor)
  }

  at(id: number): Anchor {
    const anchor = this.#byId.get(id)
    assertIntact(anchor !== undefined, 'a context begins where nothing is')
    return anchor
  }

  /** Loads an anchor row when the replica opens. Rows arrive in id order, so parents come first. */
  load(id: number, bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    const parent = reader.uint()
    const changes: NumberedDot[] = []
    for (let left = reader.array(); left > 0; left -= 2) changes.push([reader.uint(), reader.uint()])
    this.#byId.set(id, { id, context: this.at(parent).context.changedBy(changes) })
    this.#parents.set(id, parent)
    this.#lastId = id
  }

  flush(sink: RowSink): void {
    for (const { id, parent, changes } of this.#unwritten) {
      row.rewind()
      row.number(parent)
      row.array(2 * changes.length)
      for (const [number, seq] of changes) {
        row.number(number)
        row.number(seq)
      }
      sink.put(this.#key(id), row.bytes.subarray(0, row.at))
    }
    this.#unwritten = []
  }

  /** Deletes anchors that no origin and no live anchor refers to. */
  sweep(inUse: Iterable<Anchor>, sink: RowSink): void {
    const needed = new Set<number>([0])
    for (const { id } of inUse) needed.add(id)
    for (let id = this.#lastId; id > 0; id--) {
      const parent = this.#parents.get(id)
      if (parent === undefined) continue
      if (needed.has(id)) {
        needed.add(parent)
        continue
      }
      this.#byId.delete(id)
      this.#parents.delete(id)
      sink.del(this.#key(id))
    }
    // The origin that used a dropped anchor may have moved to another since.
    this.#unwritten = this.#unwritten.filter(({ id }) => this.#byId.has(id))
    for (const [node, { id }] of this.#newestByNode) if (!this.#byId.has(id)) this.#newestByNode.delete(node)
    for (const anchor of this.#byId.values()) if (needed.has(anchor.id)) this.#newest = anchor
  }

  #key(id: number): Uint8Array {
    return keys.start(table.context).short(this.#owner.number).ordered(id).bytes
  }
}

/** The causal context of an origin: the deltas of other origins that it had seen when it wrote its last delta. */
export class OriginContext implements Seen {
  anchor: Anchor = noAnchor
  readonly grown: Vector = new Map()
  /** The number of origins in `grown` that the anchor does not contain. */
  #newOrigins = 0
  readonly #origin: OriginId
  readonly #anchors: Anchors
  readonly #origins: Names<OriginId>

  constructor(origin: OriginId, anchors: Anchors, origins: Names<OriginId>) {
    this.#origin = origin
    this.#anchors = anchors
    this.#origins = origins
  }

  get(origin: OriginId): number | undefined {
    return this.grown.get(origin) ?? (this.anchored(origin) || undefined)
  }

  /**
   * Returns the anchor's sequence number for an origin, or 0. Until a new anchor is made, this equals what the first
   * delta listed.
   */
  anchored(origin: OriginId): number {
    const number = this.anchor === noAnchor ? undefined : this.#origins.find(origin)
    return number === undefined ? 0 : this.anchor.context.get(number)
  }

  /**
   * Returns the part of `heads` that this origin had not seen, as each origin with its first unseen sequence number.
   */
  lacks(heads: Iterable<readonly [OriginId, number]>): [origin: OriginId, from: number][] {
    const missing: [OriginId, number][] = []
    for (const [origin, seq] of heads) {
      const from = (this.get(origin) ?? 0) + 1
      if (from <= seq && origin !== this.#origin) missing.push([origin, from])
    }
    return missing
  }

  /**
   * Returns the origins in which `all` differs from the anchor. They cover everything in `all` that this context is
   * missing.
   */
  differing(all: Context): [origin: OriginId, seq: number][] {
    return this.anchor.context.changesTo(all).map(([number, seq]) => [this.#origins.nameOf(number), seq])
  }

  add(dots: readonly Dot[], isFirst: boolean): void {
    if (isFirst && dots.length >= minAnchorOrigins) return this.become(this.#anchors.contextOf(this.#origin, dots))
    for (const { origin, seq } of dots) {
      const before = this.get(origin) ?? 0
      if (origin === this.#origin || seq <= before) continue
      if (before === 0) this.#newOrigins++
      this.grown.set(origin, seq)
    }
    // Count only new origins. Known ones advance all the time, and would cause an anchor at every delta.
    if (this.#newOrigins >= reanchorThreshold) this.become(this.whole())
  }

  /** Raises every sequence number to at least that in `context`. */
  raise(context: Context): void {
    const current = this.whole()
    if (current.size === 0) return this.become(context)
    this.become(current.changedBy(current.changesTo(context).filter(([number, seq]) => seq > current.get(number))))
  }

  become(context: Context): void {
    const own = this.#origins.numberOf(this.#origin)
    const target = context.get(own) === 0 ? context : context.changedBy([[own, 0]])
    this.grown.clear()
    this.#newOrigins = 0
    // Without an anchor, every origin would count as a change, and storage across many such contexts would grow
    // quadratically.
    const needsAnchor = this.anchor === noAnchor && target.size >= minAnchorOrigins
    const changes = needsAnchor ? [] : this.anchor.context.changesTo(target)
    if (needsAnchor || changes.length >= minAnchorOrigins || changes.some(([, seq]) => seq === 0)) {
      this.anchor = target.size === 0 ? noAnchor : this.#anchors.add(this.#origin, target)
      return
    }
    for (const [number, seq] of changes) this.grown.set(this.#origins.nameOf(number), seq)
  }

  whole(): Context {
    return this.anchor.context.changedBy(
      Array.from(this.grown, ([origin, seq]) => [this.#origins.numberOf(origin), seq] as const),
    )
  }

  /** Writes an array for the writer row: the anchor's id, if there is one, then the dots since. */
  write(writer: Writer): void {
    const hasAnchor = this.anchor !== noAnchor
    writer.array(2 * this.grown.size + (hasAnchor ? 1 : 0))
    if (hasAnchor) writer.number(this.anchor.id)
    for (const [origin, seq] of this.grown) {
      writer.number(this.#origins.numberOf(origin))
      writer.number(seq)
    }
  }

  read(reader: Reader): void {
    let left = reader.array()
    if (left % 2 === 1) {
      this.anchor = this.#anchors.at(reader.uint())
      this.#anchors.used(this.#origin, this.anchor)
      left--
    }
    for (; left > 0; left -= 2) {
      const number = reader.uint()
      if (this.anchor.context.get(number) === 0) this.#newOrigins++
      this.grown.set(this.#origins.nameOf(number), reader.uint())
    }
  }
}
