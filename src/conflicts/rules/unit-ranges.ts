/**
 * Sets of Yjs units. A client numbers every letter and value that it inserts, so what an update wrote or deleted is a few ranges of
 * numbers.
 */
import { firstIndex } from '../../base/search.ts'
import type { UnitId, Update } from '../../crdt/types/yjs-check.ts'

/** `to` is exclusive. */
export type UnitRange = readonly [client: number, from: number, to: number]

export class UnitRanges {
  /** For each client, ranges in order that do not touch each other. */
  readonly #byClient = new Map<number, [from: number, to: number][]>()

  constructor(ranges: Iterable<UnitRange>) {
    for (const [client, from, to] of [...ranges].sort((a, b) => a[1] - b[1])) {
      const known = this.#byClient.get(client)
      const last = known?.at(-1)
      if (last !== undefined && from <= last[1]) last[1] = Math.max(last[1], to)
      else if (known === undefined) this.#byClient.set(client, [[from, to]])
      else known.push([from, to])
    }
  }

  all(): UnitRange[] {
    return [...this.#byClient].flatMap(([client, known]) => known.map(([from, to]): UnitRange => [client, from, to]))
  }

  has({ client, clock }: UnitId): boolean {
    const known = this.#byClient.get(client) ?? []
    return clock < (known[countUpTo(known, clock) - 1]?.[1] ?? 0)
  }

  overlaps([client, from, to]: UnitRange): boolean {
    const known = this.#byClient.get(client) ?? []
    return from < (known[countUpTo(known, to - 1) - 1]?.[1] ?? 0)
  }

  /** The parts of a range that are not in this set. */
  without([client, start, end]: UnitRange): UnitRange[] {
    const known = this.#byClient.get(client) ?? []
    const left: UnitRange[] = []
    let at = start
    for (let next = Math.max(0, countUpTo(known, start) - 1); at < end && next < known.length; next++) {
      const [from, to] = known[next] as [number, number]
      if (from >= end) break
      if (from > at) left.push([client, at, from])
      at = Math.max(at, to)
    }
    if (at < end) left.push([client, at, end])
    return left
  }
}

/** How many of these ranges begin at this clock or before it. */
function countUpTo(ranges: readonly (readonly [number, number])[], clock: number): number {
  return firstIndex(ranges.length, (at) => (ranges[at] as readonly [number, number])[0] > clock)
}

/** What some updates inserted and deleted. `removed` leaves out what they had inserted themselves, because nobody else has seen that. */
export function rangesOf(updates: readonly Update[]): {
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
