/** The classes of first characters. Each ASCII character has its own, and all other characters share the last. */
const classCount = 129
const allClasses = (1n << BigInt(classCount)) - 1n
const classBits = Array.from({ length: classCount }, (_, at) => 1n << BigInt(at))

const bitOf = (key: string): bigint => classBits[Math.min(key.charCodeAt(0) || 0, classCount - 1)] as bigint

/**
 * The first characters that the keys of a space may have. It shows, without reading the store, that many prefixes have
 * no entries. There are no false negatives.
 */
export class KeyInitials {
  #bits = 0n
  /** The first code unit of the key that was added last. Consecutive keys usually share it. */
  #latest = -1

  add(key: string): void {
    const unit = key.charCodeAt(0)
    if (unit === this.#latest) return
    this.#latest = unit
    this.#bits |= bitOf(key)
  }

  /** Assumes that any key may exist. */
  distrust(): void {
    this.#bits = allClasses
  }

  /** Starts over with the lowest keys in the store, in order. Unless they are all, any higher key may exist too. */
  load(keys: readonly string[], isAll: boolean): void {
    this.#latest = -1
    this.#bits = isAll ? 0n : allClasses & ~(bitOf(keys.at(-1) ?? '') - 1n)
    for (const key of keys) this.add(key)
  }

  mayStartWith(prefix: string): boolean {
    return prefix === '' || (this.#bits & bitOf(prefix)) !== 0n
  }
}
