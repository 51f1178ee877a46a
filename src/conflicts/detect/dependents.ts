/**
 * Follows a change of an entry to the entries that depend on it: those that refer to it, those whose writes were
 * based on it, and those whose ranges it overlaps. An index lists them, and may list very many, so they are visited a few at a time.
 */
import { firstItems } from '../../base/collections/short-lists.ts'
import { conditionalWrites } from '../../crdt/based-on.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { isNoteOf } from '../../crdt/entry-notes.ts'
import type { IndexDefinition, IndexTerm, Posting, SecondaryIndex } from '../../replica/indexes/secondary-index.ts'
import type { Space } from '../../replica/space.ts'
import type { Subject } from '../record/subject.ts'
import type { ConflictRows } from './conflict-rows.ts'
import { subjectOf, type ActiveInvariant } from './invariants.ts'

/** Lists each entry under the keys of its premises, with the time of the write that was based on them. */
export const premiseIndex: IndexDefinition = {
  signature: 'premises',
  prefix: '',
  isWhole: true,
  partOf: (cell) => (cell.charCodeAt(0) === notesTypeId && isNoteOf('basedOn', cell.slice(1)) ? '' : undefined),
  terms: (entry) =>
    conditionalWrites(entry).flatMap(({ note, premises }) =>
      premises.map(({ key }) => ({ value: key, data: note.time })),
    ),
}

/** Dependents that one step visits, and entries whose newest dependent is remembered. */
const maxVisitsPerStep = 500
const maxRemembered = 4096

interface Walk {
  readonly signature: string
  readonly key: string
  /** Only the dependents that were written after this hybrid time are affected. */
  readonly afterTime: number
  readonly subjectOf: (dependent: string) => Subject
  next: Posting | undefined
  newestTime: number
  /** The `afterTime` of a further walk, if the entry has changed again meanwhile. */
  againAfter: number
}

export class Dependents {
  readonly #space: Space
  readonly #rows: ConflictRows
  readonly #walks = new Map<string, Walk>()
  /** The subjects that `mark` has left for later steps, with the index from which they are read. */
  readonly #unmarked = new Map<Iterator<Subject>, SecondaryIndex>()
  /**
   * The time of the newest write that is based on an entry. A later value of the entry makes no premise stale, so an
   * ordinary change needs no walk.
   */
  readonly #newestBasedOn = new Map<string, number>()

  constructor(space: Space, rows: ConflictRows) {
    this.#space = space
    this.#rows = rows
  }

  /** The number of entries whose dependents have yet to be visited. */
  get size(): number {
    return this.#walks.size + this.#unmarked.size
  }

  /** Marks the subjects of a change in the index of conflicts. It reads no entry. */
  mark(index: SecondaryIndex, subjects: Iterator<Subject>): void {
    if (!this.#markSome(subjects)) this.#unmarked.set(subjects, index)
  }

  /** Returns whether that was all. */
  #markSome(subjects: Iterator<Subject>): boolean {
    for (let left = maxVisitsPerStep; left > 0; left--) {
      const next = subjects.next()
      if (next.done === true) return true
      this.#rows.mark(next.value)
    }
    return false
  }

  referencedEntryRemoved(active: ActiveInvariant, key: string): void {
    this.#begin(active.definition.signature, key, -Infinity, (child) => subjectOf(active, [key, child]))
  }

  /** Notes that an entry has received a value with this hybrid time. */
  valueArrived(key: string, time: number): void {
    if (time <= (this.#newestBasedOn.get(key) ?? Infinity))
      this.#begin(premiseIndex.signature, key, time, (dependent) => ['entry', dependent])
  }

  premisesIndexed(terms: readonly IndexTerm[]): void {
    for (const { value, data } of terms) {
      const [key, time] = [value as string, data as number]
      const walk = this.#walks.get(`${premiseIndex.signature} ${key}`)
      if (walk !== undefined) walk.newestTime = Math.max(walk.newestTime, time)
      if (time > (this.#newestBasedOn.get(key) ?? Infinity)) this.#newestBasedOn.set(key, time)
    }
  }

  #index(signature: string): SecondaryIndex | undefined {
    return this.#space.indexes.find(signature) as SecondaryIndex | undefined
  }

  #begin(signature: string, key: string, afterTime: number, subject: Walk['subjectOf']): void {
    const name = `${signature} ${key}`
    const running = this.#walks.get(name)
    if (running !== undefined) running.againAfter = Math.min(running.againAfter, afterTime)
    else if ((this.#space.indexes.guarded(() => this.#index(signature)?.count(key)) ?? 0) > 0) {
      const progress = { next: undefined, newestTime: -Infinity, againAfter: Infinity }
      this.#walks.set(name, { signature, key, afterTime, subjectOf: subject, ...progress })
    }
  }

  /** Marks a bounded number of dependents in the index of conflicts. */
  step(): void {
    for (const [subjects, index] of firstItems(this.#unmarked, 1)) {
      // An index that replaces this one is scanned in full.
      const isCurrent = this.#index(index.definition.signature) === index
      if (isCurrent && this.#space.indexes.guarded(() => this.#markSome(subjects)) === false) continue
      this.#unmarked.delete(subjects)
      this.#space.touch()
    }
    let left = maxVisitsPerStep
    for (const [name, walk] of this.#walks) {
      if (left <= 0) return
      const index = this.#index(walk.signature)
      const visited = index && this.#space.indexes.guarded(() => this.#visit(index, walk))
      left -= visited ?? 1
      if (visited === undefined || walk.next === undefined) this.#finish(name, walk)
    }
  }

  #visit(index: SecondaryIndex, walk: Walk): number {
    const postings = [...index.postings(walk.key, maxVisitsPerStep + 1, walk.next)]
    walk.next = postings.splice(maxVisitsPerStep)[0]
    for (const posting of postings) {
      const times = index.terms(posting).map(({ value, data }) => (value === walk.key ? Number(data ?? 0) : -Infinity))
      walk.newestTime = Math.max(walk.newestTime, ...times)
      if (times.some((time) => time >= walk.afterTime)) this.#rows.mark(walk.subjectOf(posting[0]))
    }
    return postings.length + 1
  }

  #finish(name: string, { signature, key, subjectOf: subject, newestTime, againAfter }: Walk): void {
    this.#walks.delete(name)
    // The catalog of the indexes records whether walks are pending, so it must be stored again.
    this.#space.touch()
    if (signature === premiseIndex.signature) {
      if (this.#newestBasedOn.size >= maxRemembered) this.#newestBasedOn.clear()
      this.#newestBasedOn.set(key, newestTime)
    }
    if (againAfter <= newestTime) this.#begin(signature, key, againAfter, subject)
  }
}
