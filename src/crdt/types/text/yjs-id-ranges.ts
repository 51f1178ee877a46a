/**
 * Sets of Yjs ids. A Yjs client gives consecutive clock numbers to the characters and values (units) that it inserts,
 * so the units that an update inserted or deleted form a few ranges of numbers.
 */
import { firstIndex } from '../../../base/collections/binary-search.ts'
import type { UnitId, Update } from './yjs-check.ts'

/** A range of clock numbers of one Yjs client. `to` is exclusive. */
export type UnitRange = readonly [client: number, from: number, to: number]

export class UnitRanges {
  /** For each client, sorted ranges that neither overlap nor touch. */
  readonly #byClient = new Map<number, [from: number, to: number][]>()

  constructor(ranges: Iterable<UnitRange>) {
    for (const [client, from, to] of [...ranges].sort((a, b) => a[1] - b[1])) {
      const intervals = this.#byClient.get(client)
      const last = intervals?.at(-1)
      if (last !== undefined && from <= last[1]) last[1] = Math.max(last[1], to)
      else if (intervals === undefined) this.#byClient.set(client, [[from, to]])
      else intervals.push([from, to])
    }
  }

  all(): UnitRange[] {
    return [...this.#byClient].flatMap(([client, intervals]) =>
      intervals.map(([from, to]): UnitRange => [client, from, to]),
    )
  }

  has({ client, clock }: UnitId): boolean {
    const intervals = this.#byClient.get(client) ?? []
    return clock < (intervals[countUpTo(intervals, clock) - 1]?.[1] ?? 0)
  }

  overlaps([client, from, to]: UnitRange): boolean {
    const intervals = this.#byClient.get(client) ?? []
    return from < (intervals[countUpTo(intervals, to - 1) - 1]?.[1] ?? 0)
  }

  /** The parts of a range that are in this set. */
  within(range: UnitRange): UnitRange[] {
    return this.overlaps(range) ? new UnitRanges(this.without(range)).without(range) : []
  }

  /** The parts of a range that are not in this set. */
  without([client, start, end]: UnitRange): UnitRange[] {
    const intervals = this.#byClient.get(client) ?? []
    const left: UnitRange[] = []
    let at = start
    for (let next = Math.max(0, countUpTo(intervals, start) - 1); at < end && next < intervals.length; next++) {
      const [from, to] = intervals[next] as [number, number]
      if (from >= end) break
      if (from > at) left.push([client, at, from])
      at = Math.max(at, to)
    }
    if (at < end) left.push([client, at, end])
    return left
  }
}

export function subtractRanges(these: readonly UnitRange[], those: readonly UnitRange[]): readonly UnitRange[] {
  if (these.length === 0 || those.length === 0) return these
  const excluded = new UnitRanges(those)
  return these.flatMap((range) => excluded.without(range))
}

export function countUnits(ranges: readonly UnitRange[]): number {
  return ranges.reduce((sum, [, from, to]) => sum + to - from, 0)
}

/** Returns the number of ranges that start at or before this clock. */
function countUpTo(ranges: readonly (readonly [number, number])[], clock: number): number {
  return firstIndex(ranges.length, (at) => (ranges[at] as readonly [number, number])[0] > clock)
}

/**
 * Returns the ranges of Yjs ids that the updates inserted and deleted. `removed` is `deleted` without the ids that
 * these same updates inserted, because no other writer has seen those ids.
 */
export function editedRanges(updates: readonly Update[]): {
  readonly inserted: UnitRanges
  readonly deleted: UnitRanges
  readonly removed: readonly UnitRange[]
} {
  const inserted = new UnitRanges(
    updates.flatMap(({ sections }) =>
      sections.map(({ client, clock, structs }): UnitRange => {
        return [client, clock, clock + structs.reduce((sum, { length }) => sum + length, 0)]
      }),
    ),
  )
  const deletions = updates.flatMap((update) => update.deletions)
  const deleted = new UnitRanges(
    deletions.map(({ client, clock, length }): UnitRange => [client, clock, clock + length]),
  )
  return { inserted, deleted, removed: deleted.all().flatMap((range) => inserted.without(range)) }
}

export function unitName({ client, clock }: UnitId): string {
  return `${client}-${clock}`
}
