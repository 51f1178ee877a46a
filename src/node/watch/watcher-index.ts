/** Indexes watchers by key and prefix, so that a write costs nothing for the watchers of other keys. */
import { selectsKey } from '../../base/reserved-keys.ts'

export interface Interest {
  readonly prefix: string
  /** Match only the key that equals `prefix`. */
  readonly exact: boolean
}

export class WatcherIndex<T extends Interest> {
  readonly #keys = new Map<string, Set<T>>()
  /** Prefixes grouped by length, because there are usually few distinct lengths. */
  readonly #prefixes = new Map<number, Map<string, Set<T>>>()

  get isEmpty(): boolean {
    return this.#keys.size === 0 && this.#prefixes.size === 0
  }

  add(watcher: T): void {
    const { exact, prefix } = watcher
    let byKey = exact ? this.#keys : this.#prefixes.get(prefix.length)
    if (byKey === undefined) this.#prefixes.set(prefix.length, (byKey = new Map<string, Set<T>>()))
    byKey.getOrInsertComputed(prefix, () => new Set()).add(watcher)
  }

  delete(watcher: T): void {
    const { exact, prefix } = watcher
    const byKey = exact ? this.#keys : this.#prefixes.get(prefix.length)
    const watchers = byKey?.get(prefix)
    if (byKey === undefined || watchers?.delete(watcher) !== true || watchers.size > 0) return
    byKey.delete(prefix)
    if (!exact && byKey.size === 0) this.#prefixes.delete(prefix.length)
  }

  /** Adds all watchers of a key to `into`. */
  find(key: string, into: Set<T>): void {
    for (const watcher of this.#keys.get(key) ?? []) into.add(watcher)
    for (const [length, byKey] of this.#prefixes) {
      if (length > key.length) continue
      const prefix = key.slice(0, length)
      const watchers = byKey.get(prefix)
      if (watchers !== undefined && selectsKey(prefix, key)) for (const watcher of watchers) into.add(watcher)
    }
  }
}
