/** Assigns small numeric ids to origins and agent names, for use in this node's rows. An id is never reused. */
import { toHex } from '../../base/encoding/bytes.ts'
import { assert } from '../../base/assert.ts'
import type { RowSink } from '../../base/row-interfaces.ts'
import { originToBytes, originId, type OriginId } from '../../crdt/version-vector.ts'
import { assertIntact } from './assert-intact.ts'
import { KeyWriter } from './row-keys.ts'

const keys = new KeyWriter()

export class InternTable<Name extends string> {
  readonly #table: number
  readonly #encode: (name: Name) => Uint8Array
  readonly #names: Name[] = []
  readonly #numbers = new Map<Name, number>()
  #last: Name | undefined = undefined
  #lastNumber = 0
  /** The number of names already written to rows. Names with this id or a higher one still need a row. */
  #written = 0

  constructor(tableByte: number, encode: (name: Name) => Uint8Array) {
    this.#table = tableByte
    this.#encode = encode
  }

  /** Adds a stored name when the replica opens. Names must be loaded in the order of their numeric ids. */
  load(name: Name): void {
    assert(this.#written === this.#names.length, 'names are loaded before any is added')
    this.#numbers.set(name, this.#names.length)
    this.#names.push(name)
    this.#written++
  }

  get names(): readonly Name[] {
    return this.#names
  }

  numberOf(name: Name): number {
    // Most calls repeat the previous name: this node's own origin, or its only agent.
    if (name === this.#last) return this.#lastNumber
    let number = this.#numbers.get(name)
    if (number === undefined) {
      number = this.#names.length
      this.#names.push(name)
      this.#numbers.set(name, number)
    }
    this.#last = name
    this.#lastNumber = number
    return number
  }

  find(name: Name): number | undefined {
    return name === this.#last ? this.#lastNumber : this.#numbers.get(name)
  }

  nameOf(number: number): Name {
    const name = this.#names[number]
    assertIntact(name !== undefined, 'an interned number has no name')
    return name
  }

  flush(sink: RowSink): void {
    for (; this.#written < this.#names.length; this.#written++) {
      sink.put(keys.start(this.#table).ordered(this.#written).bytes, this.#encode(this.nameOf(this.#written)))
    }
  }
}

export function encodeOrigin(origin: OriginId): Uint8Array {
  return originToBytes(origin)
}

export function decodeOrigin(bytes: Uint8Array): OriginId {
  return originId(toHex(bytes))
}
