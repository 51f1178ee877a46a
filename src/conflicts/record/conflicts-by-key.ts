/** An index of conflicts by the entries that they involve. */
import { none } from '../../base/collections/short-lists.ts'

/**
 * A list of strings that nearly always has one element. A single element is stored as a plain string, because wrapping
 * each one in an array would take more memory than the rest of the index.
 */
type OneOrMore = string | readonly string[]

export class ConflictsByKey {
  readonly #keys = new Map<string, OneOrMore>()
  readonly #ids = new Map<string, OneOrMore>()

  get size(): number {
    return this.#keys.size
  }

  has(id: string): boolean {
    return this.#keys.has(id)
  }

  ids(): readonly string[] {
    return [...this.#keys.keys()]
  }

  keys(): readonly string[] {
    return [...this.#ids.keys()]
  }

  keysOf(id: string): readonly string[] {
    return toList(this.#keys.get(id))
  }

  idsOn(key: string): readonly string[] {
    return toList(this.#ids.get(key))
  }

  /** Sets the entries that a conflict involves. An empty list removes the conflict. */
  set(id: string, keys: readonly string[]): void {
    const before = this.keysOf(id)
    for (const key of before) {
      if (keys.includes(key)) continue
      const others = this.idsOn(key).filter((other) => other !== id)
      put(this.#ids, key, others)
    }
    for (const key of keys) if (!before.includes(key)) put(this.#ids, key, [...this.idsOn(key), id])
    put(this.#keys, id, keys)
  }
}

function put(map: Map<string, OneOrMore>, name: string, list: readonly string[]): void {
  const [only] = list
  if (only === undefined) map.delete(name)
  else map.set(name, list.length === 1 ? only : list)
}

function toList(list: OneOrMore | undefined): readonly string[] {
  return typeof list === 'string' ? [list] : (list ?? none)
}
