/**
 * Implements the `basedOn` write option: the version of an entry that the writer read before deciding what to write.
 * Changes that other agents made after that read count as concurrent with the write, even though the node already has
 * them.
 */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import type { Entry } from './change.ts'
import type { Delta } from './delta.ts'
import { covers, type Dot, type ReadonlyVector } from './dot.ts'
import { ambiguousBasedOn, splitBasedOn, versionFor, type BasedOn } from '../base/based-on.ts'
import type { Path, Sibling, Siblings, TypeId } from './merge-cell.ts'
import { dotsOf } from './version.ts'

/** What a read of an entry saw. */
export interface ReadState {
  /** The highest sequence of each origin that had a live sibling. */
  readonly heads: ReadonlyVector
  /** The digest of the live siblings: see `Latest`. */
  readonly digest: string
}

/** Maximum number of overwrites of one cell that are traced back through the log. Untuned. */
const maxAncestorSteps = 64

/** The part of a space that a basis needs. */
interface Log {
  readonly vector: ReadonlyVector
  /** Returns undefined if the delta has been pruned from the log. */
  delta(dot: Dot): Delta | undefined
}

/** What the writer of a change knows of one entry: the state that it read, and its own writes. */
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
   * Reports whether the writer had seen a write. Exact for live siblings only: a version does not cover what was
   * removed before the read.
   */
  knows(write: Dot & { readonly agent: string }): boolean {
    return write.agent === this.#agent || covers(this.heads, write)
  }

  /** Whether the writer knows of any content of the entry, present or past. If not, it has nothing to delete. */
  knowsAnyOf(entry: Entry): boolean {
    if (this.heads.size > 0) return entry.types().length > 0
    return listSiblings(entry).some((sibling) => this.knows(sibling))
  }

  /** The live writes that the writer does not know of, which its deletion must keep. */
  unknownIn(entry: Entry): readonly Dot[] {
    const unknown = listSiblings(entry).filter((sibling) => !this.knows(sibling))
    return [...new Map(unknown.map((dot) => [`${dot.origin} ${dot.seq}`, dot])).values()]
  }

  /**
   * Returns the dots that a write supersedes, given a cell's siblings. They are the dots that it would name after a
   * partition: each sibling that the writer had seen, and for an unseen one, the seen value that it overwrote. That
   * value is no longer live, but it is the common ancestor in a conflict, and without it the removal of a field would
   * produce no write.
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

/** The bases of the entries that one change writes. */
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
   * Returns the basis for an entry. Call this before writing to it. Throws `behind` if the version was read on a node
   * that is ahead of this one, because values overwritten there are still live here and would be mistaken for unseen
   * changes.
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
      throw new SkeinError('behind', message, { key })
    }
    const basis = new Basis(key, { heads, digest }, this.#agent, this.#log)
    this.#byKey.set(key, basis)
    return basis
  }

  get used(): Iterable<Basis> {
    return this.#byKey.values()
  }
}
