/** A whole space as a plain vector and cells in memory: the reference for everything faster (the replica's rows, the tree, the sync). */
import { assert } from '../../src/base/assert.ts'
import { binaryString, compareUtf8, equalBytes } from '../../src/base/encoding/bytes.ts'
import { Reader } from '../../src/base/encoding/msgpack.ts'
import { cellKey } from '../../src/crdt/change-set.ts'
import { voidReason, type Delta } from '../../src/crdt/delta.ts'
import { covers, joinVector, type Dot, type OriginId, type Vector } from '../../src/crdt/version-vector.ts'
import {
  hasDot,
  noSiblings,
  writeCell,
  type Path,
  type Sibling,
  type Siblings,
  type TypeId,
} from '../../src/crdt/cell-model-and-merge.ts'
import { encodeSnapshot, readSnapshot } from '../../src/crdt/canonical-snapshot.ts'

export class State {
  readonly vector: Vector = new Map()
  /** The cells of each entry, by type and path. */
  protected readonly entries: Map<string, Map<string, Siblings>> = new Map()
  /** Everything that each origin had seen at its last write: what a clear by it covers. */
  protected readonly contexts: Map<OriginId, Vector> = new Map()

  keys(): string[] {
    return [...this.entries.keys()].sort(compareUtf8)
  }

  /**
   * Applies a delta. Returns false if it was already known. Deltas must arrive in causal order: after the previous one of their
   * origin, and after everything that their writer had seen. `meetsRequirements` overrides which dots count as seen.
   */
  apply(delta: Delta, isMet: (dot: Dot) => boolean = (dot) => covers(this.vector, dot)): boolean {
    if (covers(this.vector, delta)) return false
    assert(this.ready(delta, isMet), 'deltas are applied in causal order')
    const { origin, seq, time, agent } = delta
    let context = this.contexts.get(origin)
    if (context === undefined) this.contexts.set(origin, (context = new Map()))
    context.set(origin, seq - 1)
    const isVoid = voidReason(delta, context) !== undefined
    joinVector(
      context,
      new Map(delta.context.filter((dot) => dot.origin !== origin).map((dot) => [dot.origin, dot.seq])),
    )
    this.vector.set(origin, seq)
    if (isVoid) return true
    for (const { key, type, keep } of delta.clears) {
      const cells = this.entries.get(key) ?? new Map<string, Siblings>()
      for (const [name, siblings] of cells) {
        if (type !== 0 && name.charCodeAt(0) !== type) continue
        const left = siblings.filter((sibling) => !covers(context, sibling) || hasDot(keep, sibling))
        setCell(cells, name, left)
      }
    }
    for (const { key, type, path, value, expires, supersedes } of delta.writes) {
      const cells = this.open(key)
      const name = cellKey(type, path)
      const sibling = value && { origin, seq, time, agent, value, expires }
      setCell(cells, name, writeCell(cells.get(name) ?? noSiblings, supersedes, sibling))
    }
    for (const key of new Set([...delta.clears, ...delta.writes].map((part) => part.key))) this.tidy(key)
    return true
  }

  ready(delta: Delta, isMet: (dot: Dot) => boolean = (dot) => covers(this.vector, dot)): boolean {
    return delta.seq === (this.vector.get(delta.origin) ?? 0) + 1 && delta.context.every(isMet)
  }

  *cells(): Iterable<readonly [key: string, type: TypeId, path: Path, siblings: Siblings]> {
    for (const key of this.keys()) {
      const cells = this.open(key)
      for (const name of [...cells.keys()].sort()) {
        yield [key, name.charCodeAt(0), name.slice(1), cells.get(name) as Siblings]
      }
    }
  }

  encode(): Uint8Array {
    return encodeSnapshot(this.vector, this.cells())
  }

  /** Throws `malformed`. A snapshot does not include the contexts of writers, so no deltas can be applied to the result. */
  static decode<Made extends State>(this: new () => Made, bytes: Uint8Array): Made {
    const state = new this()
    decodeSnapshot(bytes, state.vector, (key, type, path, sibling) => {
      const cells = state.open(key)
      const name = cellKey(type, path)
      cells.set(name, writeCell(cells.get(name) ?? noSiblings, [], sibling))
    })
    if (!equalBytes(state.encode(), bytes)) new Reader(bytes).fail('a snapshot in another order')
    return state
  }

  protected open(key: string): Map<string, Siblings> {
    let cells = this.entries.get(key)
    if (cells === undefined) this.entries.set(key, (cells = new Map<string, Siblings>()))
    return cells
  }

  protected tidy(key: string): void {
    if (this.entries.get(key)?.size === 0) this.entries.delete(key)
  }
}

export function setCell(cells: Map<string, Siblings>, name: string, siblings: Siblings): void {
  if (siblings.length === 0) cells.delete(name)
  else cells.set(name, siblings)
}

/** Like `readSnapshot`, but with each sibling's path as a string and its value as a view into `bytes`. */
export function decodeSnapshot(
  bytes: Uint8Array,
  vector: Vector,
  visit: (key: string, type: TypeId, path: Path, sibling: Sibling) => void,
): void {
  readSnapshot(bytes, vector, ({ key, type, origin, seq, time, agent, expires, ...at }) => {
    const value = bytes.subarray(at.valueFrom, at.valueTo)
    visit(key, type, binaryString(bytes, at.pathFrom, at.pathTo), { origin, seq, time, agent, value, expires })
  })
}
