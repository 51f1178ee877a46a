/**
 * Numbers the origins of a space by their position in sorted order, called their rank. Replicas that know the same
 * origins give them the same ranks.
 */
import { Writer } from '../../base/encoding/msgpack.ts'
import { writeOrigin, type OriginId, type ReadonlyVector } from '../../crdt/version-vector.ts'
import { encodedOriginBytes } from '../../wire/compact-delta.ts'

export class Ranks {
  readonly #vector: ReadonlyVector
  #sorted: readonly OriginId[] | undefined
  readonly #ranks = new Map<OriginId, number>()
  #names: Uint8Array | undefined
  #before: readonly OriginId[] | undefined

  constructor(vector: ReadonlyVector) {
    this.#vector = vector
  }

  moved(): void {
    this.#sorted = undefined
    this.#names = undefined
  }

  /** The ids of all origins in sorted order, concatenated in the encoding that deltas use. */
  get names(): Uint8Array {
    if (this.#names === undefined) {
      const writer = new Writer(encodedOriginBytes * this.#list.length)
      for (const origin of this.#list) writeOrigin(writer, origin)
      this.#names = writer.bytes
    }
    return this.#names
  }

  get #list(): readonly OriginId[] {
    if (this.#sorted === undefined) {
      this.#sorted = [...this.#vector.keys()].sort()
      this.#ranks.clear()
      for (const [rank, origin] of this.#sorted.entries()) this.#ranks.set(origin, rank)
    }
    return this.#sorted
  }

  of(origin: OriginId): number | undefined {
    return this.#list.length === 0 ? undefined : this.#ranks.get(origin)
  }

  at(rank: number): OriginId | undefined {
    return this.#list[rank]
  }

  /**
   * Reports whether the set of origins is unchanged since the last call. Right after a change, ranks are not safe to
   * send, because a peer that does not know the new origin yet would compute different ranks.
   */
  isUnchanged(): boolean {
    const before = this.#before
    this.#before = this.#list
    return before === this.#before
  }
}
