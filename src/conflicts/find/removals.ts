/**
 * Tracks the recent deltas that removed something from an entry. The entry itself does not show them, so they are kept
 * in memory for comparison with writes that are based on an earlier read.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import type { ReadState } from '../../crdt/basis.ts'
import type { Delta } from '../../crdt/delta.ts'
import { covers, type Dot } from '../../crdt/dot.ts'
import { summarizeEntry } from '../../crdt/entry-summary.ts'
import { emptyDigest } from '../../base/based-on.ts'
import { isSystemKey } from '../../replica/system-keys.ts'
import { plainDot } from '../dots.ts'
import { evidenceAgent } from '../keys.ts'
import { isDecision } from '../record/case-cells.ts'
import { hasFields } from '../rules/deletion.ts'
import type { SpaceView } from '../rules/space-view.ts'
import type { DeletedValue } from './change-details.ts'

/** Removals that are kept for one entry. Untuned, like the next limit. */
const maxRemovalsPerEntry = 8
/** Dots in each of the two generations: one per removal, plus those of compacted edits. */
const generationDots = 8192

interface Removal extends Dot {
  readonly agent: string
  /** The position of the delta in the order in which this node applied the deltas of the space. */
  readonly place: number
  /** The digest of the entry after the removal, if it is known. */
  readonly digest: string | undefined
  /**
   * True for a decision or its repair that left the entry in place. It removed only the losing values, which does not
   * count as a deletion.
   */
  readonly removesLosers: boolean
  /** If the delta replaced a document's cells with a snapshot, the newest of the edits that it compacted. */
  readonly folded: readonly Dot[]
}

export class Removals {
  readonly #space: SpaceView
  /** The removals of each entry, oldest first. When the young generation is full, the old one is dropped. */
  #young = new Map<string, Removal[]>()
  #old = new Map<string, Removal[]>()
  #youngDots = 0

  constructor(space: SpaceView) {
    this.#space = space
  }

  /** Call this after each delta was applied. `deleted` are the values that its clears removed. */
  note(delta: Delta, place: number, deleted: readonly DeletedValue[]): void {
    const { clears, writes } = delta
    if (clears.length === 0 && writes.every(isPut)) return
    const written = new Set<string>()
    for (const write of writes) if (isPut(write)) written.add(write.key)
    const replaced = written.size === 0 || deleted.length === 0 ? undefined : Map.groupBy(deleted, ({ key }) => key)
    const isRepair = delta.agent === evidenceAgent || isDecision(delta)
    const add = (key: string): void => {
      if (isSystemKey(key) || this.of(key).at(-1)?.place === place) return
      // If the delta also wrote to the entry, later versions name it, and no digest is needed.
      const digest = written.has(key) ? undefined : this.#digestOf(key)
      const folded = written.has(key) ? newestDots(replaced?.get(key)) : none
      const { origin, seq, agent } = delta
      this.#add(key, { origin, seq, agent, place, digest, removesLosers: isRepair && digest !== emptyDigest, folded })
    }
    for (const { key } of clears) add(key)
    for (const write of writes) if (!isPut(write)) add(write.key)
  }

  #add(key: string, removal: Removal): void {
    let removals = this.#young.get(key)
    if (removals === undefined) {
      removals = this.#old.get(key) ?? []
      this.#young.set(key, removals)
      for (const { folded } of removals) this.#youngDots += 1 + folded.length
    }
    const evicted = removals.push(removal) > maxRemovalsPerEntry ? removals.shift() : undefined
    this.#youngDots += removal.folded.length - (evicted?.folded.length ?? -1)
    if (this.#youngDots < generationDots) return
    this.#old = this.#young
    this.#young = new Map()
    this.#youngDots = 0
  }

  #digestOf(key: string): string | undefined {
    const entry = this.#space.entry(key)
    const types = entry.types()
    if (types.length === 0) return emptyDigest
    // Only an entry that is stored in chunks has a count. Its digest would cost too much after each removal.
    const isSmall = types.every((type) => hasFields(type) && entry.cells(type).count === undefined)
    return isSmall ? summarizeEntry(entry).digest : undefined
  }

  of(key: string): readonly Removal[] {
    return this.#young.get(key) ?? this.#old.get(key) ?? none
  }

  /**
   * The removals that came after a read, oldest first. A version names only live writes, so it need not cover a
   * removal that its reader saw. A removal came before the read if the version has a write that was applied later, or
   * if the read saw the state that this removal or a later one left.
   */
  after(key: string, { heads, digest }: ReadState): readonly Removal[] {
    const removals = this.of(key)
    if (removals.length === 0 || heads.size === 0) return none
    let readSeq = 0
    for (const [origin, seq] of heads) readSeq = Math.max(readSeq, this.#space.place({ origin, seq }) ?? 0)
    const lastSeen = removals.findLastIndex((removal) => removal.digest === digest || removal.place <= readSeq)
    return removals.slice(lastSeen + 1).filter((removal) => !removal.removesLosers && !covers(heads, removal))
  }
}

function isPut({ value }: { readonly value: unknown }): boolean {
  return value !== undefined
}

function newestDots(values: readonly DeletedValue[] | undefined): readonly Dot[] {
  if (values === undefined) return none
  const siblings = values.map(({ sibling }) => sibling).sort((a, b) => b.time - a.time)
  return siblings.slice(0, limits.casePairs).map(plainDot)
}
