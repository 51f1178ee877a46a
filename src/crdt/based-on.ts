/**
 * Implements the `basedOn` write option: the version of an entry that the writer read before deciding what to write.
 * Changes that other agents made after that read count as concurrent with the write, even though the node already has
 * them.
 */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import type { Entry } from './change-set.ts'
import type { Delta } from './delta.ts'
import { covers, type Dot, type ReadonlyVector } from './version-vector.ts'
import { ambiguousBasedOn, splitBasedOn, versionFor, type BasedOn } from '../base/based-on-validation.ts'
import type { Path, Sibling, Siblings, TypeId } from './cell-model-and-merge.ts'
import { dotsOf } from './entry-version.ts'

/** The state of an entry at the time of a read, as decoded from the `version` that the read returned. */
export interface ReadState {
  /** For each origin that had a live sibling, the highest sequence number among its siblings. */
  readonly heads: ReadonlyVector
  /** A hash of the entry's live siblings at the time of the read. See `SiblingSummary`. */
  readonly digest: string
}

/** Maximum number of overwrites of one cell that are traced back through the log. Untuned. */
const maxAncestorSteps = 64

/** The part of a space that `Basis` needs: its version vector and its delta log. */
interface Log {
  readonly vector: ReadonlyVector
  /** Returns undefined if the delta has been pruned from the log. */
  delta(dot: Dot): Delta | undefined
}

/** What a writer that uses `basedOn` knows of one entry: the state that it read, and its own writes. */
export class Basis implements ReadState {
  readonly key: string
  readonly heads: ReadonlyVector
  readonly digest: string
  readonly #agent: string
  readonly #log: Log

  constructor(key: string, { heads, digest }: ReadState, agent: string, log: Log) {
    this.key = key
    this.heads = heads
    this.digest = digest
    this.#agent = agent
    this.#log = log
  }

  /**
   * Reports whether the writer had seen `write`. That is the case if the writer's own agent made `write`, or if the
   * version that the writer read includes its dot.
   *
   * The answer is exact only for writes that are still live. A version lists only the origins that had live values, so
   * a write that was overwritten before the read may be reported as unseen.
   */
  knows(write: Dot & { readonly agent: string }): boolean {
    return write.agent === this.#agent || covers(this.heads, write)
  }

  /**
   * Reports whether the writer has seen any value of the entry, even a value that has since been overwritten. If the
   * writer has seen none, a deletion by this writer has nothing to remove.
   */
  knowsAnyOf(entry: Entry): boolean {
    if (this.heads.size > 0) return entry.types().length > 0
    return listSiblings(entry).some((sibling) => this.knows(sibling))
  }

  /** Returns the dots of the live writes that the writer has not seen. A deletion by this writer must keep them. */
  unknownIn(entry: Entry): readonly Dot[] {
    const unknown = listSiblings(entry).filter((sibling) => !this.knows(sibling))
    return [...new Map(unknown.map((dot) => [`${dot.origin} ${dot.seq}`, dot])).values()]
  }

  /**
   * Returns the dots that a write with `basedOn` supersedes in a cell. Normally these are the live siblings that the
   * writer had seen. The other siblings stay live, as if a partition had hidden them from the writer.
   *
   * If other agents have already overwritten everything that the writer had seen, this method searches the delta log
   * for the overwritten values and returns their dots. Superseding those dots removes nothing, but has two purposes:
   * - The dots identify the common ancestor of the conflicting writes.
   * - A removal must supersede at least one dot, or it is omitted from the delta.
   */
  superseded(type: TypeId, path: Path, siblings: Siblings): readonly Dot[] {
    const seenDots = new Map<string, Dot>()
    const unknown: Dot[] = []
    const add = ({ origin, seq }: Dot): void => void seenDots.set(`${origin} ${seq}`, { origin, seq })
    for (const sibling of siblings) {
      if (this.knows(sibling)) add(sibling)
      else unknown.push(sibling)
    }
    if (unknown.length >= limits.unseenValues) {
      const message = `basedOn: ${this.key} has ${unknown.length} concurrent values that this write has not seen; read it again`
      throw new SkeinError('too_large', message, { key: this.key })
    }
    if (seenDots.size > 0) return [...seenDots.values()]
    for (let step = 0; step < Math.min(unknown.length, maxAncestorSteps); step++) {
      const dot = unknown[step] as Dot
      const delta = covers(this.heads, dot) ? undefined : this.#log.delta(dot)
      if (covers(this.heads, dot) || delta?.agent === this.#agent) add(dot)
      else {
        const write = delta?.writes.find((cell) => cell.key === this.key && cell.type === type && cell.path === path)
        unknown.push(...(write?.supersedes.slice(0, maxAncestorSteps) ?? []))
      }
    }
    return [...seenDots.values()]
  }
}

function listSiblings(entry: Entry): readonly Sibling[] {
  return entry.types().flatMap((type) => [...entry.cells(type).all()].flatMap(([, siblings]) => siblings))
}

/** For each entry that a transaction writes with `basedOn`, the `Basis` that says what the writer had seen of it. */
export class Bases {
  readonly #basedOn: BasedOn
  readonly #agent: string
  readonly #log: Log
  readonly #byKey = new Map<string, Basis>()

  constructor(basedOn: BasedOn, agent: string, log: Log) {
    this.#basedOn = basedOn
    this.#agent = agent
    this.#log = log
  }

  /**
   * Returns what the writer had seen of an entry, or undefined if `basedOn` has no version for the entry. Call this
   * before writing to the entry.
   *
   * Throws `replica_behind` if the version includes writes that the local node has not received yet. The local node may
   * then still hold values that those writes replaced, and would mistake these old values for concurrent changes.
   */
  use(key: string): Basis | undefined {
    const version = versionFor(this.#basedOn, key)
    if (version === undefined || this.#byKey.has(key)) return this.#byKey.get(key)
    const [other] = this.#byKey.keys()
    if (other !== undefined && typeof this.#basedOn === 'string') throw ambiguousBasedOn(other, key)
    const { dots, digest } = splitBasedOn(version)
    const heads = new Map(dotsOf(dots)?.map(({ origin, seq }) => [origin, seq]))
    for (const [origin, seq] of heads) {
      if (covers(this.#log.vector, { origin, seq })) continue
      const message = `basedOn: the version of ${key} names writes that this node has not received; retry later`
      throw new SkeinError('replica_behind', message, { key })
    }
    const basis = new Basis(key, { heads, digest }, this.#agent, this.#log)
    this.#byKey.set(key, basis)
    return basis
  }

  get used(): Iterable<Basis> {
    return this.#byKey.values()
  }
}
