/**
 * Tracks the recent deltas that removed something from an entry. The entry itself does not show them, so they are kept
 * in memory for comparison with writes that are based on an earlier read.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { ReadState } from '../../crdt/based-on.ts'
import type { Delta } from '../../crdt/delta.ts'
import { covers, type Dot } from '../../crdt/version-vector.ts'
import { summarizeEntry } from '../../crdt/entry-summary.ts'
import { emptyDigest } from '../../base/based-on-validation.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import { plainDot } from '../dot-codec.ts'
import { evidenceAgent } from '../system-keys.ts'
import { isDecision } from '../record/case-paths.ts'
import { hasFields } from '../rules/deletion.ts'
import type { SpaceView } from '../rules/space-view.ts'
import type { DeletedValue } from './replaced-values.ts'

/** Maximum removals remembered per entry. This limit and `generationDots` are untuned. */
const maxRemovalsPerEntry = 8
/**
 * Removals are cached in two generations, and each generation holds at most this many dots. A removal takes one dot. If
 * the removal compacted a document, it takes one more dot for each compacted edit.
 */
const generationDots = 8192

interface Removal extends Dot {
  readonly agent: string
  /** The position of the delta in the order in which this node applied the deltas of the space. */
  readonly localSeq: number
  /** The digest of the entry after the removal, if it is known. */
  readonly digest: string | undefined
  /**
   * True if the delta removed only the losing values of a conflict, and the entry still exists. Decisions and their
   * automatic repairs do this. It does not count as a deletion.
   */
  readonly removesLosers: boolean
  /** The newest edits that the delta compacted, if it replaced a document's edits with a snapshot. Otherwise empty. */
  readonly compacted: readonly Dot[]
}

export class Removals {
  readonly #space: SpaceView
  /** The removals of each entry, oldest first, cached in two generations. When `#young` is full, it replaces `#old`. */
  #young = new Map<string, Removal[]>()
  #old = new Map<string, Removal[]>()
  #youngDots = 0

  constructor(space: SpaceView) {
    this.#space = space
  }

  /**
   * Records the removals of an applied delta. `deleted` lists the values that the delta removed by clearing whole
   * entries.
   */
  note(delta: Delta, localSeq: number, deleted: readonly DeletedValue[]): void {
    const { clears, writes } = delta
    if (clears.length === 0 && writes.every(isPut)) return
    const written = new Set<string>()
    for (const write of writes) if (isPut(write)) written.add(write.key)
    const replaced = written.size === 0 || deleted.length === 0 ? undefined : Map.groupBy(deleted, ({ key }) => key)
    const isRepair = delta.agent === evidenceAgent || isDecision(delta)
    const add = (key: string): void => {
      if (isSystemKey(key) || this.of(key).at(-1)?.localSeq === localSeq) return
      // Record the entry's digest after the removal. A read that reports the same digest has seen the removal. If the
      // delta also wrote to the entry, no digest is needed, because the version of any later read lists the delta's
      // dot.
      const digest = written.has(key) ? undefined : this.#digestOf(key)
      const compacted = written.has(key) ? newestDots(replaced?.get(key)) : none
      const { origin, seq, agent } = delta
      this.#add(key, {
        origin,
        seq,
        agent,
        localSeq,
        digest,
        removesLosers: isRepair && digest !== emptyDigest,
        compacted,
      })
    }
    for (const { key } of clears) add(key)
    for (const write of writes) if (!isPut(write)) add(write.key)
  }

  #add(key: string, removal: Removal): void {
    let removals = this.#young.get(key)
    if (removals === undefined) {
      removals = this.#old.get(key) ?? []
      this.#young.set(key, removals)
      for (const { compacted } of removals) this.#youngDots += 1 + compacted.length
    }
    const evicted = removals.push(removal) > maxRemovalsPerEntry ? removals.shift() : undefined
    this.#youngDots += removal.compacted.length - (evicted?.compacted.length ?? -1)
    if (this.#youngDots < generationDots) return
    this.#old = this.#young
    this.#young = new Map()
    this.#youngDots = 0
  }

  #digestOf(key: string): string | undefined {
    const entry = this.#space.entry(key)
    const types = entry.types()
    if (types.length === 0) return emptyDigest
    // Compute the digest only for small entries, because hashing a large one after every removal would be too
    // expensive. An entry is large if its cells have a `count`, which only chunked storage provides.
    const isSmall = types.every((type) => hasFields(type) && entry.cells(type).count === undefined)
    return isSmall ? summarizeEntry(entry).digest : undefined
  }

  of(key: string): readonly Removal[] {
    return this.#young.get(key) ?? this.#old.get(key) ?? none
  }

  /**
   * Returns the removals from an entry that a reader had not seen, oldest first. The version that the reader got
   * (`heads`) lists only live writes, so a removal can be missing from it even though the reader saw the result. A
   * removal is therefore also treated as seen if:
   *
   * - the version contains a write that was applied after the removal, or
   * - the read's digest matches the state left by this removal or a later one.
   */
  after(key: string, { heads, digest }: ReadState): readonly Removal[] {
    const removals = this.of(key)
    if (removals.length === 0 || heads.size === 0) return none
    let readSeq = 0
    for (const [origin, seq] of heads) readSeq = Math.max(readSeq, this.#space.localSeq({ origin, seq }) ?? 0)
    const lastSeen = removals.findLastIndex((removal) => removal.digest === digest || removal.localSeq <= readSeq)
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
