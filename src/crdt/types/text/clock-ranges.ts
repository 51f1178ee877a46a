/** Sets of clock values of Yjs clients. A set is a sorted list of ranges that neither overlap nor touch. */
import { firstIndex } from '../../../base/collections/binary-search.ts'

/** The clock values from `clock` up to, but not including, `end`. */
export interface Range {
  readonly clock: number
  readonly end: number
}

/** A set of clock values for each client. */
export type Ranges = ReadonlyMap<number, readonly Range[]>

interface Units {
  readonly client: number
  readonly clock: number
  readonly length: number
}

/** Sorts ranges and joins those that touch. */
export function union(ranges: readonly Range[]): Range[] {
  const sorted = [...ranges].sort((a, b) => a.clock - b.clock)
  const merged: Range[] = []
  for (const { clock, end } of sorted) {
    const last = merged.at(-1)
    if (last !== undefined && clock <= last.end) {
      if (end > last.end) merged[merged.length - 1] = { clock: last.clock, end }
    } else merged.push({ clock, end })
  }
  return merged
}

export function intersect(these: readonly Range[], those: readonly Range[]): Range[] {
  const common: Range[] = []
  for (const { clock, end } of these) {
    for (let at = firstIndex(those.length, (index) => (those[index] as Range).end > clock); at < those.length; at++) {
      const other = those[at] as Range
      if (other.clock >= end) break
      common.push({ clock: Math.max(clock, other.clock), end: Math.min(end, other.end) })
    }
  }
  return common
}

export function subtract(these: readonly Range[], those: readonly Range[]): Range[] {
  const gaps = [...those, { clock: Infinity }].map(({ clock }, at) => ({ clock: those[at - 1]?.end ?? 0, end: clock }))
  return intersect(
    these,
    gaps.filter(({ clock, end }) => clock < end),
  )
}

export function rangeOf({ clock, length }: Omit<Units, 'client'>): Range {
  return { clock, end: clock + length }
}

export function rangesByClient(all: readonly Units[]): Ranges {
  const byClient = Map.groupBy(all, ({ client }) => client)
  return new Map(Array.from(byClient, ([client, units]) => [client, union(units.map(rangeOf))]))
}

/** Replaces each client's set by the result of `map`. Clients whose set becomes empty are omitted. */
export function mapRanges(all: Ranges, map: (ranges: readonly Range[], client: number) => readonly Range[]): Ranges {
  const mapped = new Map<number, readonly Range[]>()
  for (const [client, ranges] of all) {
    const result = map(ranges, client)
    if (result.length > 0) mapped.set(client, result)
  }
  return mapped
}
