/**
 * Entries that are held: an open conflict whose safe outcome is `hold` involves them. Local programs cannot write to them until it is
 * settled, while writes from other nodes are applied as usual. This index is derived from the cases, and stored in local rows. Before a
 * write is refused, the case itself is read.
 */
import { Writer, type Reader } from '../../base/msgpack.ts'
import { none } from '../../base/short-lists.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { keysOf, type Case } from './case.ts'
import { ConflictsByKey } from './conflicts-by-key.ts'

const rowsName = 'finding/held/'
export const heldRowPrefix: Uint8Array = localKey(rowsName)

export class HeldEntries extends ConflictsByKey {
  readonly #space: Space
  readonly #replica: Replica
  readonly #read: (id: string) => Case | undefined
  /** Cases that a snapshot changed, and that must be read again. They cannot be read while it is merged. */
  readonly #stale = new Set<string>()

  constructor(space: Space, replica: Replica, read: (id: string) => Case | undefined) {
    super()
    this.#space = space
    this.#replica = replica
    this.#read = read
  }

  /** The open case that holds an entry, other than those that are exempt. */
  holderOf(key: string, isExempt: (known: Case) => boolean = () => false): string | undefined {
    return this.idsOn(key).find((id) => {
      const known = this.#read(id)
      return this.update(id, known).includes(key) && !isExempt(known as Case)
    })
  }

  /** Derives from a case which entries it holds, and returns them. */
  update(id: string, known: Case | undefined = this.#read(id)): readonly string[] {
    const keys = heldBy(known)
    const isChanged = keys.join('\u0000') !== this.keysOf(id).join('\u0000')
    if (isChanged) this.set(id, keys)
    if (this.#stale.delete(id) || isChanged) this.#keep(id, keys.length === 0 ? undefined : keys)
    return keys
  }

  /**
   * Call this when a snapshot has changed a case. The row without keys makes sure that the case is read again, even
   * after a restart.
   */
  changed(id: string): void {
    this.#keep(id, none)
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
    for (const id of this.ids()) this.#keep(id, undefined)
  }

  #keep(id: string, keys: readonly string[] | undefined): void {
    const { name, generation, number } = this.#space
    const row = new Writer(256)
    row.string(name)
    row.number(generation)
    row.string(id)
    row.array(keys?.length ?? 0)
    for (const key of keys ?? none) row.string(key)
    this.#replica.keep(localKey(`${rowsName}${number}/${id}`), keys && row.finish())
  }
}

/** While a case is open, it holds every entry that is involved. */
function heldBy(known: Case | undefined): readonly string[] {
  if (known?.safe !== 'hold' || known.state === 'settled') return none
  const keys = keysOf(known)
  if (known.target === undefined || keys.includes(known.target.key)) return keys
  return [...keys, known.target.key].sort()
}
