/**
 * The values that CRDT types memoize for an entry (see `Cells.memo`), and a record of which cells have changed
 * recently. A type uses the record to update its memoized value without re-reading every cell.
 */
import { appended, none } from '../../base/collections/short-lists.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { MemoValue } from '../../crdt/crdt-type-interface.ts'

class Memo {
  readonly type: TypeId
  readonly #onChange: () => void
  #value: unknown = undefined

  constructor(type: TypeId, onChange: () => void) {
    this.type = type
    this.#onChange = onChange
  }

  get value(): unknown {
    return this.#value
  }

  set value(value: unknown) {
    const before = this.#value as MemoValue | undefined
    if (value === before) return
    this.#value = value
    before?.release?.()
    this.#onChange()
  }
}

interface Change {
  readonly version: number
  readonly name: string
}

/**
 * The minimum number of recent cell changes recorded per entry. The value is meant to cover the writes to one entry in
 * one event loop tick.
 */
const minRetainedChanges = 128
/**
 * An entry records `minRetainedChanges` recent cell changes, plus one for every this many bytes of its size. Larger
 * entries record more because they cost more to re-read.
 */
const bytesPerChange = 1024

export class Memos {
  readonly #weigh: () => void
  readonly #memos: Memo[] = []
  #changes: Change[] = none
  /** `#changes` lists every cell change after this version of the entry. */
  #from: number

  constructor(version: number, weigh: () => void) {
    this.#from = version
    this.#weigh = weigh
  }

  get weight(): number {
    let weight = 0
    for (const { value } of this.#memos) weight += (value as MemoValue | undefined)?.weight ?? 0
    return weight
  }

  get isCostly(): boolean {
    return this.#memos.some(({ value }) => (value as MemoValue | undefined)?.isCostly === true)
  }

  of(type: TypeId): { value: unknown } {
    let memo = this.#memos.find((other) => other.type === type)
    if (memo === undefined) this.#memos.push((memo = new Memo(type, this.#weigh)))
    return memo
  }

  /** Frees all memos. The next reader builds them again. */
  release(): void {
    for (const memo of this.#memos) memo.value = undefined
  }

  changed(version: number, name: string, weighed: number): void {
    this.#changes = appended(this.#changes, { version, name })
    const retained = minRetainedChanges + Math.floor(weighed / bytesPerChange)
    if (this.#changes.length <= 2 * retained) return
    // Drop only the older half of the recorded changes, so that a recently updated memo can still catch up without
    // re-reading all cells.
    const last = this.#changes.length - retained - 1
    this.#from = (this.#changes[last] as Change).version
    this.#changes = this.#changes.slice(last + 1)
  }

  /** Records a change of cells whose names are not known. */
  changedUnknown(version: number): void {
    this.#from = version
    this.#changes = none
  }

  /** The names of cells that changed after a version; undefined if those changes are no longer recorded. */
  since(version: number): readonly string[] | undefined {
    if (version < this.#from) return undefined
    let first = this.#changes.length
    while (first > 0 && (this.#changes[first - 1] as Change).version > version) first--
    return this.#changes.slice(first).map(({ name }) => name)
  }
}
