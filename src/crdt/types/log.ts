/**
 * The log: an append-only sequence of immutable items. An append with `keep` also removes all but the newest `keep`
 * items, in the same delta.
 *
 * Each item has a cell with the path (time, index): the hybrid time of the appending delta, and the item's index within
 * that delta. Items are therefore in event order, to the accuracy of the clocks. If the log already has an item with a
 * later time, because some writer's clock was ahead, an append uses a time just after that item's, so that the new item
 * still comes last.
 *
 * Two writers may happen to use the same (time, index). The cell then has two siblings, and each is an item of the log,
 * so an append never supersedes existing siblings. Items with equal times are grouped by delta, in dot order.
 */
import { limits } from '../../base/limits.ts'
import { asList, isNonNegativeInteger, type Value } from '../../base/encoding/value.ts'
import { compareSiblings, noSiblings, pathOf, type Path, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import { maxTime } from '../hybrid-clock.ts'
import type { Dot } from '../version-vector.ts'
import { written, type Cells, type Change, type CrdtType, type Written } from '../crdt-type-interface.ts'
import { hasArgument, integerArgument, valueArguments } from '../argument-validators.ts'
import { valueOf, valueOfPath } from '../type-helpers/cell-helpers.ts'

interface Item {
  readonly path: Path
  readonly time: number
  readonly index: number
  readonly sibling: Sibling
}

function compareItems(a: Item, b: Item): number {
  return a.time - b.time || compareSiblings(a.sibling, b.sibling) || a.index - b.index
}

function itemsAt(path: Path, siblings: Siblings): readonly Item[] {
  const address = valueOfPath(path)
  if (!Array.isArray(address) || address.length !== 2) return []
  const [time, index] = address as readonly unknown[]
  if (!isNonNegativeInteger(time) || !isNonNegativeInteger(index)) return []
  return siblings.map((sibling) => ({ path, time, index, sibling }))
}

/**
 * Returns the items from oldest to newest. The cells come in path order, which usually equals time order. Sorting is
 * still needed, because very small timestamps are encoded differently and their paths sort last.
 */
function itemsOf(cells: Cells): Item[] {
  return [...cells.all()].flatMap((cell) => itemsAt(...cell)).sort(compareItems)
}

/**
 * The first path with a very small timestamp. MessagePack encodes such timestamps as unsigned integers and ordinary
 * timestamps as floats, and floats sort first. If a log has a cell at or after this path, its path order therefore
 * differs from its time order.
 */
const smallTimes = '\x92\xcc'

/**
 * The fast path for trimming a log to `keep` items. Returns the oldest items, which must be removed, without reading
 * the whole log. Returns undefined if the fast path does not apply, or if a clear would remove the items more cheaply.
 *
 * The fast path assumes one item per cell. If concurrent appends have put two items in one cell, the log temporarily
 * keeps one item too many.
 */
function oldestBeyond(cells: Cells, keep: number, maxRemovals: number): readonly Item[] | undefined {
  const { count } = cells
  if (count === undefined || isClearShorter(count - keep, keep, maxRemovals)) return undefined
  for (const _ of cells.all(smallTimes)) return undefined
  const old: Item[] = []
  for (const [path, siblings] of cells.all()) {
    if (old.length >= count - keep) break
    const [item, ...others] = itemsAt(path, siblings)
    if (item === undefined || others.length > 0) return undefined
    old.push(item)
  }
  return old
}

/** Returns the newest `count` items in order, reading only the tail of a long log. */
function newestOf(cells: Cells, count: number): readonly Item[] {
  let last = cells.last?.(count)
  for (const _ of cells.all(smallTimes)) last = undefined
  const tail = last?.flatMap((cell) => itemsAt(...cell)) ?? []
  // `last` may have more cells than were asked for, and those may belong to a large earlier append.
  const since = tail.at(-count)?.time ?? 0
  const items = tail.filter(({ time }) => time >= since)
  const [first] = items
  if (first === undefined) return itemsOf(cells).slice(-count)
  // Also read the earlier cells that have the same timestamp as `first`. Items with equal timestamps are ordered by their
  // writes, so those cells may hold some of the newest `count` items, but only from a newer write than the oldest so far.
  const from = pathOf([first.time, 0])
  const oldest = items.sort(compareItems).at(-count)
  const earlier = (oldest && cells.newerThan?.(oldest.sibling, from, first.path)) ?? cells.all(from)
  for (const [path, siblings] of earlier) {
    if (path >= first.path) break
    items.push(...itemsAt(path, siblings))
  }
  return items.sort(compareItems).slice(-count)
}

/** Returns every item with its agent and time, from oldest to newest. */
export function items(cells: Cells): readonly Written<Value>[] {
  return valuesOf(itemsOf(cells))
}

function valuesOf(all: readonly Item[]): readonly Written<Value>[] {
  return all.flatMap(({ sibling }) => {
    const value = valueOf(sibling)
    return value === undefined ? [] : [written(sibling, value)]
  })
}

/**
 * Returns the cells that were appended together with the item at `path`, and after it. Items with one time are ordered by
 * their writes, so whoever writes that item again must write these too.
 */
export function* laterInAppend(cells: Cells, path: Path): Generator<readonly [Path, Siblings], void, void> {
  const timeAt = (at: Path): unknown => asList(valueOfPath(at))[0]
  for (const cell of cells.all(path)) {
    if (timeAt(cell[0]) !== timeAt(path)) return
    if (cell[0] !== path) yield cell
  }
}

/** If more items than this are removed, it may be shorter to clear the entry and list the surviving items instead. */
const clearThreshold = 32
/** Maximum number of dots that a clear can list as surviving. Each takes about eight bytes of the delta. */
const maxListedDots = limits.deltaBytes / 10

function isClearShorter(removed: number, surviving: number, maxRemovals: number): boolean {
  return removed > clearThreshold && removed > Math.min(surviving, maxRemovals)
}

/**
 * Removes the `old` items from the log, in one of two ways. If there are many, it clears the entry and lists the
 * `survivors` as exceptions, which makes a smaller delta. Otherwise it removes each item with its own write, up to
 * `maxRemovals` writes. The next append removes any items that remain.
 */
function removeItems(change: Change, old: readonly Item[], survivors: readonly Item[], maxRemovals: number): void {
  const own = (dot: Dot): boolean => dot.origin === change.origin && dot.seq === change.seq
  let single = old
  if (isClearShorter(old.length, survivors.length, maxRemovals) && survivors.length <= maxListedDots) {
    const keep = new Map<string, Dot>()
    for (const { sibling } of survivors) {
      if (!own(sibling)) keep.set(dotKey(sibling), { origin: sibling.origin, seq: sibling.seq })
    }
    change.clear([...keep.values()])
    // Some old items survive the clear and must be removed individually. A clear keeps items by dot, so it keeps every
    // item of the current delta, and every item that was appended in the same delta as a survivor.
    single = old.filter(({ sibling }) => own(sibling) || keep.has(dotKey(sibling)))
  }
  removeEach(change, single, maxRemovals)
}

function removeEach(change: Change, old: readonly Item[], maxRemovals: number): void {
  for (const { path, sibling } of old.slice(0, maxRemovals)) change.remove(path, [sibling])
}

function dotKey(dot: Dot): string {
  return dot.origin + dot.seq
}

function dropBeyond(cells: Cells, change: Change, keep: number, maxRemovals: number): void {
  const old = oldestBeyond(cells, keep, maxRemovals)
  if (old !== undefined) return removeEach(change, old, maxRemovals)
  const all = itemsOf(cells)
  const excess = all.length - keep
  if (excess > 0) removeItems(change, all.slice(0, excess), all.slice(excess), maxRemovals)
}

/** Returns the time for newly appended items, which is later than that of every existing item. */
function timeOf(cells: Cells, { time }: Change): number {
  let latest = time
  for (const cell of laterThan(cells, time)) for (const item of itemsAt(...cell)) latest = Math.max(latest, item.time)
  return latest === time || latest === maxTime ? time : latest + 1
}

/**
 * Returns cells whose timestamp is later than `time`. Normally there are none, but there may be many if a writer's
 * clock was ahead. The caller needs only the latest, so only the last cell is returned where that is possible.
 */
function laterThan(cells: Cells, time: number): Iterable<readonly [Path, Siblings]> {
  const from = pathOf([Math.min(time + 1, maxTime), 0])
  for (const _ of cells.all(from)) return cells.last?.(1) ?? cells.all(from)
  return []
}

export const log: CrdtType<readonly Value[]> = {
  id: 6,
  name: 'log',
  merge: 'all items are kept, in timestamp order',
  readsIn: 'cells',
  expiring: true,
  operations: {
    append: {
      parameters: ['values'],
      options: ['keep', 'ttlMs'],
      run(cells, change, args) {
        const appended = valueArguments(args, 'values')
        const keep = hasArgument(args, 'keep') ? integerArgument(args, 'keep', { min: 1 }) : Number.MAX_SAFE_INTEGER
        const spare = keep - appended.length
        if (hasArgument(args, 'keep') && appended.length > 0) {
          // Leave part of the delta's write limit for its other operations.
          const maxRemovals = Math.floor(Math.max(limits.deltaWrites - appended.length, 0) / 2)
          dropBeyond(cells, change, Math.max(spare, 0), maxRemovals)
        }
        const time = timeOf(cells, change)
        for (const value of spare < 0 ? appended.slice(-keep) : appended) {
          change.putBytes(pathOf([time, change.nextIndex()]), value, noSiblings)
        }
      },
    },
  },
  read(cells) {
    return { value: items(cells).map(({ value }) => value), concurrent: [] }
  },
  newest: (cells, count) => valuesOf(newestOf(cells, count)).map(({ value }) => value),
  isContested: () => false,
}
