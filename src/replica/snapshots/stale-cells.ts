/**
 * The local cells that a snapshot speaks for, if its sender left out what this node has. Only there does a cell that
 * the snapshot lacks count as removed. See anti-entropy/block-lister.ts.
 */
import { binaryString, compareUtf8, fromBinaryString } from '../../base/encoding/bytes.ts'
import type { Reader, Writer } from '../../base/encoding/msgpack.ts'
import { firstIndex } from '../../base/collections/binary-search.ts'
import { covers, readOrigin, writeOrigin, type ReadonlyVector, type Vector } from '../../crdt/version-vector.ts'
import type { MergeRule } from './snapshot-merge.ts'

/** Shared by the entries that are stale as a whole, which most are. */
const wholeEntry: readonly string[] = ['']

export class StaleCells {
  /** The local version vector when the cells were compared. */
  readonly #compared: ReadonlyVector
  /**
   * For each key, the ascending cell names at which its stale ranges alternately begin and end. The last range may
   * have no end.
   */
  readonly #bounds = new Map<string, readonly string[]>()
  /** The bounds of the key that was added last. */
  #open: string[] = []

  constructor(compared: ReadonlyVector) {
    this.#compared = compared
  }

  /** Adds the cells from `from` up to, but excluding, `to`. Ranges must be added in snapshot order. */
  add(key: string, from: string, to: string | undefined): void {
    if (from === '' && to === undefined) return void this.#bounds.set(key, wholeEntry)
    if (!this.#bounds.has(key)) this.#bounds.set(key, (this.#open = []))
    if (this.#open.at(-1) === from) this.#open.pop()
    else this.#open.push(from)
    if (to !== undefined) this.#open.push(to)
  }

  /** Adds an entry that was written after the comparison, so that the merge visits it. */
  addWritten(key: string): void {
    if (!this.#bounds.has(key)) this.#bounds.set(key, [])
  }

  /** The entries that may lose a cell, in key order. */
  keys(): string[] {
    return [...this.#bounds.keys()].sort(compareUtf8)
  }

  has(key: string): boolean {
    return this.#bounds.has(key)
  }

  #isStale(key: string, name: string): boolean {
    const bounds = this.#bounds.get(key)
    return bounds !== undefined && firstIndex(bounds.length, (at) => (bounds[at] as string) > name) % 2 === 1
  }

  /**
   * Restricts a join to the stale cells and those that the snapshot has. In any other cell, the sender holds exactly
   * the siblings that were compared. So if it has seen a sibling that was written here since, it has removed it.
   */
  restrict(join: MergeRule, theirVector: ReadonlyVector): MergeRule {
    const restricted: MergeRule = (mine, theirs, key, name) => {
      if (theirs.length > 0 || this.#isStale(key, name)) return join(mine, theirs, key, name)
      return mine.filter((sibling) => covers(this.#compared, sibling) || !covers(theirVector, sibling))
    }
    return Object.assign(restricted, { ownVector: join.ownVector })
  }

  write(into: Writer): void {
    into.array(2 * this.#compared.size)
    for (const [origin, seq] of this.#compared) {
      writeOrigin(into, origin)
      into.number(seq)
    }
    into.array(2 * this.#bounds.size)
    for (const [key, bounds] of this.#bounds) {
      into.string(key)
      into.array(bounds.length)
      for (const name of bounds) into.bin(fromBinaryString(name))
    }
  }

  static read(reader: Reader): StaleCells {
    const compared: Vector = new Map()
    for (let left = reader.array(); left > 0; left -= 2) compared.set(readOrigin(reader), reader.uint())
    const stale = new StaleCells(compared)
    for (let left = reader.array(); left > 0; left -= 2) {
      const key = reader.string()
      stale.#bounds.set(
        key,
        Array.from({ length: reader.array() }, () => binaryString(reader.bin())),
      )
    }
    return stale
  }
}
