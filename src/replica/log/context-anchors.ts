/**
 * Stores the causal context of each origin on disk, without rewriting the whole context for every delta.
 *
 * An origin's causal context lists every other origin that the writer had seen, so it can be large. It is therefore
 * stored in two parts. The context as of the origin's first delta is written once, to an immutable row called an
 * *anchor*. The origin's own row, which is rewritten for every delta, lists only what the origin has seen since. To
 * save more space, each anchor is encoded as a diff against an earlier anchor.
 */
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import type { RowSink } from '../../base/row-interfaces.ts'
import { nodeOf, type Dot, type OriginId, type Seen, type Vector } from '../../crdt/version-vector.ts'
import { Context, type NumberedDot } from './causal-context.ts'
import { assertIntact } from '../rows/assert-intact.ts'
import type { InternTable } from '../rows/intern-table.ts'
import { KeyWriter, table } from '../rows/row-keys.ts'
import type { SpaceBase } from '../rows/space-base.ts'

/**
 * A causal context with fewer origins than this is stored inline, not in an anchor row of its own. Below this size, a
 * separate row costs more than it saves.
 */
const minAnchorOrigins = 16
/**
 * When an origin has seen this many origins that its anchor does not list, its whole causal context is saved as a new
 * anchor. Until then, those extra origins are rewritten to disk with every delta.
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
  /**
   * The newest anchor of each node, and the newest overall. A new causal context usually differs little from these
   * anchors, so it is stored as a diff against one of them.
   */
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

  /**
   * Converts dots to a causal context for `origin`. To save memory, the result shares structure with the newest anchor
   * of that origin's node, or else with the newest anchor overall.
   */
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
    assertIntact(anchor !== undefined, 'the anchor of a causal context is missing')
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

  /** Deletes every anchor that is neither in `inUse` nor an ancestor of an anchor in `inUse`. */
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
    // Also remove the deleted anchors from the write queue and from `#newestByNode`. They can appear there because even
    // a new anchor becomes unused when its origin switches to a newer anchor.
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
  /** The number of origins that are in `grown` (the dots seen since the anchor) but not in the anchor. */
  #newOrigins = 0
  readonly #origin: OriginId
  readonly #anchors: Anchors
  readonly #origins: InternTable<OriginId>

  constructor(origin: OriginId, anchors: Anchors, origins: InternTable<OriginId>) {
    this.#origin = origin
    this.#anchors = anchors
    this.#origins = origins
  }

  get(origin: OriginId): number | undefined {
    return this.grown.get(origin) ?? (this.anchored(origin) || undefined)
  }

  /**
   * Returns the sequence number that this context's anchor (its stored base) has for `origin`, or 0 if the anchor lacks
   * the origin. Dots seen after the anchor was stored are ignored.
   */
  anchored(origin: OriginId): number {
    const number = this.anchor === noAnchor ? undefined : this.#origins.find(origin)
    return number === undefined ? 0 : this.anchor.context.get(number)
  }

  /**
   * Compares this context with the version vector `heads`. For each origin of which this context has not seen all
   * deltas, returns the origin and the first unseen sequence number.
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
   * Quickly finds the dots of `all` that this context may be missing. The result can include dots that the context has,
   * because only the context's anchor (its stored base) is compared with `all`.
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
    // Store a new anchor once many origins are absent from the current anchor. Do not count origins whose sequence
    // number has merely increased, because that happens with nearly every delta.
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
    // Give a large causal context an anchor if it has none yet. An anchor is stored as a diff, whereas storing each
    // large context in full would take quadratic space.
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

  /**
   * Encodes this causal context for the origin's row, as an array: the anchor's id, if there is an anchor, then the
   * dots seen since the anchor.
   */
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
