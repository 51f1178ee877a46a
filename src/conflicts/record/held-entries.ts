/**
 * Tracks the entries that an open conflict protects. If its rule has `safe: 'hold'`, local writes to them are rejected
 * until the conflict is resolved, while remote writes are applied as usual. If its rule has `decides: 'person'`, no
 * policy decides another conflict on them.
 *
 * This index is derived from the cases and stored in local rows. Each lookup reads the case itself, to confirm that it
 * still protects the entry.
 */
import { Writer, type Reader } from '../../base/encoding/msgpack.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { keysOf, type Case, type CaseHead } from './case.ts'
import { ConflictsByKey } from './conflicts-by-key.ts'

const rowsName = 'finding/held/'
export const heldRowPrefix: Uint8Array = localKey(rowsName)

export class HeldEntries extends ConflictsByKey {
  readonly #space: Space
  readonly #replica: Replica
  readonly #read: (id: string) => Case | undefined
  /** Cases that a snapshot changed. They must be reread once the merge is complete. */
  readonly #stale = new Set<string>()

  constructor(space: Space, replica: Replica, read: (id: string) => Case | undefined) {
    super()
    this.#space = space
    this.#replica = replica
    this.#read = read
  }

  /** Returns an open case that protects an entry and for which `matches` returns true, if any. */
  find(key: string, matches: (conflict: Case) => boolean): Case | undefined {
    for (const id of this.idsOn(key)) {
      const conflict = this.#read(id)
      if (this.update(id, conflict).includes(key) && matches(conflict as Case)) return conflict
    }
    return undefined
  }

  /** Recomputes the entries that a case protects, and returns their keys. */
  update(id: string, conflict: Case | undefined = this.#read(id)): readonly string[] {
    const keys = heldBy(conflict)
    const isChanged = keys.join('\u0000') !== this.keysOf(id).join('\u0000')
    if (isChanged) this.set(id, keys)
    if (this.#stale.delete(id) || isChanged) this.#persist(id, keys.length === 0 ? undefined : keys)
    return keys
  }

  /**
   * Marks a case as needing to be reread, because a snapshot merge has changed it and it may now block different
   * entries. The mark is also stored, as a row with no entry keys, so that the case is still reread if the node
   * restarts first.
   */
  changed(id: string): void {
    this.#persist(id, none)
    this.#stale.add(id)
  }

  updateChanged(): void {
    for (const id of this.#stale) this.update(id)
  }

  /** Loads one row when the node starts. Returns whether its case must be read again. */
  load(reader: Reader): boolean {
    const id = reader.string()
    const keys = Array.from({ length: reader.array() }, () => reader.string())
    if (keys.length > 0) this.set(id, keys)
    else this.#stale.add(id)
    return keys.length === 0
  }

  clear(): void {
    for (const id of this.ids()) this.#persist(id, undefined)
  }

  #persist(id: string, keys: readonly string[] | undefined): void {
    const { name, generation, number } = this.#space
    const row = new Writer(256)
    row.string(name)
    row.number(generation)
    row.string(id)
    row.array(keys?.length ?? 0)
    for (const key of keys ?? none) row.string(key)
    this.#replica.putLocal(localKey(`${rowsName}${number}/${id}`), keys && row.finish())
  }
}

/** Reports whether a case protects its entries while it is open. */
export function protectsEntries({ safe, decides }: CaseHead): boolean {
  return safe === 'hold' || decides === 'person'
}

/** Returns the keys of the entries that a case protects. */
function heldBy(conflict: Case | undefined): readonly string[] {
  if (conflict === undefined || !protectsEntries(conflict) || conflict.state === 'closed') return none
  const keys = keysOf(conflict)
  if (conflict.target === undefined || keys.includes(conflict.target.key)) return keys
  return [...keys, conflict.target.key].sort()
}
