/** Follows the values of a field back through the log to where they parted, as Git finds a merge base. */
import { none } from '../../base/collections/short-lists.ts'
import { hasExpired } from '../../crdt/cell-model-and-merge.ts'
import { decodeDelta, type CellWrite } from '../../crdt/delta.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import type { Field } from '../../crdt/field-overlap.ts'
import { isSameField } from '../../crdt/number-changes.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { winsKey } from '../../crdt/wins.ts'
import type { Dispute } from '../rules/finding.ts'
import { sawUpTo, type SpaceView } from '../rules/space-view.ts'

/** What one delta did to an entry. */
interface EntryDelta {
  /** Its position in this node's log. Unlike its time, that is always above those of the deltas that it had seen. */
  readonly order: number
  readonly agent: string
  readonly writes: readonly CellWrite[]
  /** Its writes to the wins of the entry. */
  readonly notes: readonly CellWrite[]
  /** Whether it deleted the entry, or its writes to it were purged. */
  readonly isCleared: boolean
}

/** What the lookup of a delta costs, in bytes decoded. */
const lookupBytes = 256

/** The log of one entry, of which a caller may read a bounded amount. */
export class EntryLog {
  readonly #space: SpaceView
  readonly #key: string
  readonly #deltas = new Map<string, EntryDelta | undefined>()
  #leftBytes: number

  constructor(space: SpaceView, key: string, maxBytes: number) {
    this.#space = space
    this.#key = key
    this.#leftBytes = maxBytes
  }

  get isExhausted(): boolean {
    return this.#leftBytes < 0
  }

  at(dot: Dot): EntryDelta | undefined {
    const name = dotName(dot)
    if (!this.#deltas.has(name)) this.#deltas.set(name, this.#read(dot))
    return this.#deltas.get(name)
  }

  writeAt(dot: Dot, field: Field): CellWrite | undefined {
    return this.at(dot)?.writes.find((write) => isSameField(write, field))
  }

  /** A delta that the log lacks comes before all others. */
  orderOf(dot: Dot): number {
    return this.at(dot)?.order ?? -1
  }

  /** Of two writes that created a field, one has seen the other only if the field was removed in between. */
  areConcurrent(dots: readonly Dot[]): boolean {
    const hadSeen = (a: Dot, b: Dot): boolean =>
      this.orderOf(a) > this.orderOf(b) && sawUpTo(this.#space, a, b.origin) >= b.seq
    return !dots.some((a) => dots.some((b) => hadSeen(a, b)))
  }

  #read(dot: Dot): EntryDelta | undefined {
    const row = this.#space.logged(dot)
    this.#leftBytes -= lookupBytes + (row?.body.length ?? 0)
    if (row === undefined) return undefined
    const { agent, writes, clears } = decodeDelta(dot.origin, dot.seq, row.body)
    const wins = winsKey(this.#key)
    return {
      order: row.localSeq,
      agent,
      writes: writes.filter(({ key }) => key === this.#key),
      notes: writes.filter(({ key }) => key === wins),
      isCleared: clears.some(({ key }) => key === this.#key),
    }
  }
}

interface Ancestor {
  readonly dot: Dot
  readonly order: number
  /** A bit for each head that descends from it. The first head has the lowest. */
  heads: bigint
}

/** Visits the ancestors of some values, the *heads*, newest first. The caller says what each was derived from. */
export class Ancestry {
  readonly #log: EntryLog
  readonly #allHeads: bigint
  readonly #frontier = new Map<string, Ancestor>()

  constructor(log: EntryLog, heads: readonly Dot[]) {
    this.#log = log
    this.#allHeads = (1n << BigInt(heads.length)) - 1n
    heads.forEach((dot, at) => this.#add(dot, 1n << BigInt(at)))
  }

  /** The values that are still to be visited. */
  get frontier(): readonly Dot[] {
    return Array.from(this.#frontier.values(), ({ dot }) => dot)
  }

  /** Whether all heads descend from each of those. */
  get hasMet(): boolean {
    return [...this.#frontier.values()].every(({ heads }) => heads === this.#allHeads)
  }

  get newest(): Ancestor | undefined {
    let newest: Ancestor | undefined
    for (const each of this.#frontier.values()) if (newest === undefined || each.order > newest.order) newest = each
    return newest
  }

  replace({ dot, heads }: Ancestor, parents: readonly Dot[]): void {
    this.#frontier.delete(dotName(dot))
    for (const parent of parents) this.#add(parent, heads)
  }

  #add(dot: Dot, heads: bigint): void {
    const known = this.#frontier.get(dotName(dot))
    if (known !== undefined) known.heads |= heads
    else this.#frontier.set(dotName(dot), { dot, order: this.#log.orderOf(dot), heads })
  }
}

/**
 * Returns the value that a field had before the sides parted: none if each created it. Returns nothing if the log
 * lacks it, if it has expired, or if the sides had no single one.
 */
export function startOfDispute(log: EntryLog, dispute: Dispute, nowMs: number): { readonly value?: Uint8Array }[] {
  if (dispute.values.some(({ path }) => path !== dispute.path)) return none
  const ancestry = new Ancestry(log, dispute.values)
  const creations: Dot[] = []
  for (let next = ancestry.newest; next !== undefined; next = ancestry.newest) {
    const write = log.writeAt(next.dot, dispute)
    if (write?.value === undefined || log.isExhausted) return none
    if (ancestry.hasMet)
      return ancestry.frontier.length > 1 || hasExpired(write, nowMs) ? none : [{ value: write.value }]
    if (write.supersedes.length === 0) creations.push(next.dot)
    ancestry.replace(next, write.supersedes)
  }
  return log.areConcurrent(creations) ? [{}] : none
}
