/** The reference state, for tests: they write to it, read its entries through the types, and merge states. */
import { assert } from '../../../src/base/assert.ts'
import type { Value } from '../../../src/base/encoding/value.ts'
import { mergeCell, noSiblings, type Path, type Siblings, type TypeId } from '../../../src/crdt/cell-model-and-merge.ts'
import { ChangeSet, cellKey, type Entry } from '../../../src/crdt/change-set.ts'
import { timeToMs } from '../../../src/crdt/hybrid-clock.ts'
import { decodeDelta, encodeDelta, type Delta } from '../../../src/crdt/delta.ts'
import { joinVector, type Dot, type OriginId } from '../../../src/crdt/version-vector.ts'
import { State as ReadState, setCell } from '../../simulation/state.ts'
import type { Cells, CrdtType } from '../../../src/crdt/crdt-type-interface.ts'

export { decodeSnapshot } from '../../simulation/state.ts'
export { encodeSnapshot } from '../../../src/crdt/canonical-snapshot.ts'

class PlainEntry implements Entry {
  readonly key: string
  readonly live: ReadonlyMap<string, Siblings>
  readonly #views = new Map<TypeId, Cells>()

  constructor(key: string, live: ReadonlyMap<string, Siblings>) {
    this.key = key
    this.live = live
  }

  cells(type: TypeId): Cells {
    let view = this.#views.get(type)
    if (view === undefined) this.#views.set(type, (view = new PlainCells(this, type)))
    return view
  }

  types(): readonly TypeId[] {
    return [...new Set([...this.live.keys()].map((name) => name.charCodeAt(0)))].sort((a, b) => a - b)
  }
}

class PlainCells implements Cells {
  readonly memo: { value: unknown } = { value: undefined }
  readonly #entry: PlainEntry
  readonly #type: TypeId

  constructor(entry: PlainEntry, type: TypeId) {
    this.#entry = entry
    this.#type = type
  }

  get key(): string {
    return this.#entry.key
  }

  get(path: Path): Siblings {
    return this.#entry.live.get(cellKey(this.#type, path)) ?? noSiblings
  }

  get version(): undefined {
    return undefined
  }

  *all(from: Path = ''): Iterable<readonly [Path, Siblings]> {
    const first = cellKey(this.#type, from)
    const names = [...this.#entry.live.keys()]
      .filter((name) => name.charCodeAt(0) === this.#type && name >= first)
      .sort()
    for (const name of names) yield [name.slice(1), this.#entry.live.get(name) as Siblings]
  }

  get empty(): boolean {
    return !this.#entry.types().includes(this.#type)
  }
}

export interface LocalWrite {
  readonly origin: OriginId
  readonly time: number
  readonly agent?: string
  readonly nowMs?: number
  readonly ttlMs?: number
  readonly retired?: (origin: OriginId) => boolean
  readonly unchangedMs?: number
  /** Whether the operation may open `CrdtType.sidecars`, as it may in a space. */
  readonly hasSidecars?: boolean
}

export class State extends ReadState {
  /** By the cells of the entry: an entry that is deleted and rewritten is another one. */
  readonly #views = new WeakMap<object, Entry>()

  entry(key: string): Entry {
    const live = this.entries.get(key)
    if (live === undefined) return new PlainEntry(key, new Map())
    let view = this.#views.get(live)
    if (view === undefined) this.#views.set(live, (view = new PlainEntry(key, live)))
    return view
  }

  /** The context of an origin's next delta: what it has seen since its previous one. */
  contextOf(origin: OriginId): Dot[] {
    const known = this.contexts.get(origin)
    const advanced: Dot[] = []
    for (const [other, seq] of this.vector) {
      if (other !== origin && seq > (known?.get(other) ?? 0)) advanced.push({ origin: other, seq })
    }
    return advanced
  }

  /** Turns everything that `make` stages into one delta. Undefined if nothing changes. */
  transact(write: LocalWrite, make: (change: ChangeSet) => void): Delta | undefined {
    const { origin, time } = write
    const seq = (this.vector.get(origin) ?? 0) + 1
    const agent = write.agent ?? 'agent'
    const change = new ChangeSet({
      origin,
      seq,
      time,
      nowMs: write.nowMs ?? timeToMs(time),
      agent,
      retired: write.retired ?? (() => false),
      unchangedMs: () => write.unchangedMs ?? 0,
      ...(write.hasSidecars === true && { entry: (key: string) => this.#openEntry(key) }),
    })
    try {
      make(change)
      const { clears, writes } = change.finish()
      if (clears.length === 0 && writes.length === 0) return undefined
      const context = this.contextOf(origin)
      // Encode and decode, so that every law also tests the codec.
      const delta = {
        origin,
        seq,
        time,
        prevHashHigh: 0,
        prevHashLow: 0,
        context,
        agent,
        reason: undefined,
        clears,
        writes,
      }
      const decoded = decodeDelta(origin, seq, encodeDelta(delta))
      this.apply(decoded)
      return decoded
    } catch (error) {
      change.abandon()
      throw error
    }
  }

  /** Runs one operation by name. */
  local(
    write: LocalWrite,
    key: string,
    type: CrdtType,
    name: string,
    args: Readonly<Record<string, unknown>> = {},
  ): { delta: Delta | undefined; result: Value | undefined } {
    let result: Value | undefined
    const operation = type.operations[name]
    assert(operation !== undefined, `${type.name} has an operation ${name}`)
    const delta = this.transact(write, (change) => {
      result = change.run(this.#openEntry(key), type, operation, args, write.ttlMs)
    })
    return { delta, result }
  }

  delete(write: LocalWrite, key: string, typeOf: (id: TypeId) => CrdtType | undefined): Delta | undefined {
    return this.transact(write, (change) => change.delete(this.#openEntry(key), typeOf))
  }

  /**
   * Becomes the join of both states. Entries that were equal when they were compared need not be merged, unless a delta that the
   * other's vector covers was applied here since.
   */
  merge(other: State, differs: (key: string) => boolean = () => true): void {
    for (const key of new Set([...this.entries.keys(), ...other.entries.keys()])) {
      if (!differs(key)) continue
      const mine = this.open(key)
      const theirs = other.entries.get(key)
      for (const name of new Set([...mine.keys(), ...(theirs?.keys() ?? [])])) {
        const ours = mine.get(name) ?? noSiblings
        setCell(mine, name, mergeCell(ours, this.vector, theirs?.get(name) ?? noSiblings, other.vector))
      }
      this.tidy(key)
    }
    for (const [origin, context] of other.contexts) {
      const known = this.contexts.get(origin)
      if (known === undefined) this.contexts.set(origin, new Map(context))
      else joinVector(known, context)
    }
    joinVector(this.vector, other.vector)
  }

  clone(): State {
    const copy = new State()
    copy.merge(this)
    return copy
  }

  #openEntry(key: string): Entry {
    this.open(key)
    return this.entry(key)
  }
}
