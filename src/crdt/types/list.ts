/**
 * The list: an ordered sequence with insert, move and remove. Each item has two cells, one for its value and one for
 * its position. Both are addressed by the item's id [origin, seq, index]: the dot of the delta that created the item,
 * and an index within that delta. An item exists while its value is live. A move overwrites only the position, so the
 * newer of two concurrent moves wins and the item is neither duplicated nor lost. A removal supersedes both cells and
 * leaves no tombstone.
 *
 * Items are sorted by position. A new position can be made between any two others, and stays valid when its neighbours
 * are removed. A position is a path from the root of a Fugue tree (Weidner & Kleppmann, The Art of the Fugue, 2023),
 * and the tree is read in order: left children, parent, right children. Each step of the path is (side, origin, seq,
 * index), taken from the delta that wrote it, so positions are unique. Items that one writer inserts in a row become
 * children of the same parent, as in Weidner's position strings. One origin's right children sort oldest first, which
 * suits typing forwards, and its left children sort newest first, which suits typing backwards.
 *
 * `positionBetween` chooses the position of a new item by two rules:
 * - It takes the shortest position that fits, which may be a child of any ancestor of the neighbours. Writers that take
 *   turns therefore do not nest ever deeper.
 * - If the writer placed one of the neighbours itself, the new item must lie in the *branch* of the newest such
 *   neighbour. The branch consists of that neighbour, the writer's later steps on the same side of the same parent, and
 *   all their descendants.
 *
 * The second rule keeps concurrent insertions from interleaving, whether they are typed forwards, backwards or mixed
 * (docs/internals/decisions/cells.md#lists). A run of items from one writer forms one branch, and a concurrent writer
 * cannot enter that branch, because no writer can insert below a step that it has not seen.
 *
 * Positions are not rebalanced: insertions that converge on one point from alternating sides add one step each.
 */
import { AssertionError } from '../../base/assert.ts'
import { binaryString, fromBinaryString } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import { firstIndex } from '../../base/collections/binary-search.ts'
import type { Value } from '../../base/encoding/value.ts'
import { noSiblings, type Path, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import { readOrigin, writeOrigin, type OriginId } from '../version-vector.ts'
import type { Bookmark, Cells, Change, CrdtType, Reading, MemoValue, Written } from '../crdt-type-interface.ts'
import { integerArgument, valueArguments, type Arguments } from '../argument-validators.ts'
import { copyOf, freeze, mostRecentFirst, valueOf, type Loser } from '../type-helpers/cell-helpers.ts'

const left = 0
const right = 1
type Side = typeof left | typeof right

/** Identifies an item permanently, regardless of moves. */
export interface ItemId {
  readonly origin: OriginId
  readonly seq: number
  readonly index: number
}

export interface PositionStep extends ItemId {
  readonly side: Side
}

/**
 * An item's position in the list: its path from the root of the Fugue tree. It has at least one step, because the root
 * holds no item.
 */
export type ItemPosition = readonly PositionStep[]

function compareSteps(a: PositionStep, b: PositionStep): number {
  if (a.side !== b.side) return a.side - b.side
  if (a.origin !== b.origin) return a.origin < b.origin ? -1 : 1
  const order = a.seq - b.seq || a.index - b.index
  return a.side === right ? order : -order
}

/**
 * Compares a candidate position with `other`, without building the candidate. The candidate is the first `depth` steps
 * of `other`, followed by `step`. Returns a negative number if the candidate sorts first.
 */
function compareChild(step: PositionStep, depth: number, other: ItemPosition): number {
  const next = other[depth]
  if (next !== undefined) return compareSteps(step, next)
  return step.side === right ? 1 : -1
}

export function comparePositions(a: ItemPosition, b: ItemPosition): number {
  for (let depth = 0; depth < a.length; depth++) {
    const order = compareChild(a[depth] as PositionStep, depth, b)
    if (order !== 0) return order
  }
  const next = b[a.length]
  if (next === undefined) return 0
  return next.side === right ? -1 : 1
}

function sharedSteps(a: ItemPosition, b: ItemPosition): number {
  const length = Math.min(a.length, b.length)
  let shared = 0
  while (shared < length && compareSteps(a[shared] as PositionStep, b[shared] as PositionStep) === 0) shared++
  return shared
}

/** Returns the last step of a position if `origin` wrote that step, and undefined otherwise. */
function ownStep(position: ItemPosition | undefined, origin: OriginId): PositionStep | undefined {
  const last = position?.at(-1)
  return last?.origin === origin ? last : undefined
}

function isNewer(a: ItemId, b: ItemId): boolean {
  return (a.seq - b.seq || a.index - b.index) > 0
}

/**
 * Returns a position for a new item: the shortest position strictly between `before` and `after` that ends in a new
 * step by `origin`. An undefined neighbour stands for an end of the list. `before` must sort before `after`.
 *
 * If `origin` itself inserted one of the neighbours, the new item continues that run of insertions, so that concurrent
 * runs do not interleave. The position must then lie in that neighbour's *branch*, as defined in the file header. If
 * `origin` inserted both neighbours, the newer one counts. A suitable position always exists, namely a child of one of
 * the neighbours.
 */
export function positionBetween(
  before: ItemPosition | undefined,
  after: ItemPosition | undefined,
  { origin, seq, index }: ItemId,
): ItemPosition {
  const steps: readonly PositionStep[] = [
    { side: right, origin, seq, index },
    { side: left, origin, seq, index },
  ]
  const neighbours: (readonly [ItemPosition, ItemPosition | undefined, 1 | -1])[] = []
  if (before !== undefined) neighbours.push([before, after, 1])
  if (after !== undefined) neighbours.push([after, before, -1])
  if (neighbours.length === 0) return [steps[0] as PositionStep]

  const shared = before === undefined || after === undefined ? 0 : sharedSteps(before, after)
  const ownBefore = ownStep(before, origin)
  const ownAfter = ownStep(after, origin)
  const beforeIsNewer = ownBefore !== undefined && (ownAfter === undefined || isNewer(ownBefore, ownAfter))
  const branch = beforeIsNewer ? before : ownAfter === undefined ? undefined : after
  const last = branch?.at(-1)
  const lastDepth = branch === undefined ? 0 : branch.length - 1

  /**
   * Reports whether a candidate position continues `origin`'s own run of insertions, by lying in the subtree of
   * `branch` or of a newer step by `origin` next to it. The candidate is the first `depth` steps of `path`, followed by
   * `step`. Always true if `origin` inserted neither neighbour.
   */
  const inBranch = (step: PositionStep, depth: number, path: ItemPosition): boolean => {
    if (last === undefined || (path === branch && depth > lastDepth)) return true
    if (depth < lastDepth || (path !== branch && shared < lastDepth)) return false
    const branchStep = depth === lastDepth ? step : (path[lastDepth] as PositionStep)
    return (
      branchStep.side === last.side &&
      branchStep.origin === origin &&
      (branchStep === step || !isNewer(last, branchStep))
    )
  }

  const deepest = Math.max(before?.length ?? 0, after?.length ?? 0)
  for (let depth = lastDepth; depth <= deepest; depth++) {
    for (const [path, other, sign] of neighbours) {
      if (depth > path.length) continue
      for (const step of steps) {
        if (compareChild(step, depth, path) * sign <= 0) continue
        // The candidate is on the correct side of `path`. If it branches off within the prefix that both neighbours
        // share, also check that it is on the correct side of the `other` neighbour.
        if (other !== undefined && depth <= shared && compareChild(step, depth, other) * sign >= 0) continue
        if (inBranch(step, depth, path)) return [...path.slice(0, depth), step]
      }
    }
  }
  throw new AssertionError(
    'broken invariant: a position exists between any two ordered positions. This is a bug in Skein.',
  )
}

const writer = new Writer()

/**
 * Encodes a position as one array: first the origins other than the item's own, then the steps. A step is up to three
 * numbers:
 * - `ref * 4 + side * 2`, plus 1 if an index follows. `ref` is 0 for the item's origin, otherwise 1 + the origin's
 *   place in the array.
 * - The sequence number.
 * - The index, omitted if it is 0.
 *
 * If the last step equals the item's id, only its first number is written. Items that are inserted one after another
 * then take two bytes each.
 */
export function encodePosition(position: ItemPosition, id: ItemId): Uint8Array {
  const others: OriginId[] = []
  const last = position.at(-1) as PositionStep
  const bearsId = last.origin === id.origin && last.seq === id.seq && last.index === id.index
  let items = bearsId ? -1 : 0
  for (const step of position) {
    if (step.origin !== id.origin && !others.includes(step.origin)) others.push(step.origin)
    items += step.index === 0 || (bearsId && step === last) ? 2 : 3
  }
  writer.begin()
  writer.array(others.length + items)
  for (const other of others) writeOrigin(writer, other)
  for (const step of position) {
    const head = (others.indexOf(step.origin) + 1) * 4 + step.side * 2
    if (bearsId && step === last) writer.number(head)
    else {
      writer.number(step.index === 0 ? head : head + 1)
      writer.number(step.seq)
      if (step.index !== 0) writer.number(step.index)
    }
  }
  return writer.finish()
}

/** Decodes a position. Throws `malformed` for invalid bytes. */
export function decodePosition(bytes: Uint8Array, id: ItemId): ItemPosition {
  const reader = new Reader(bytes)
  let items = reader.array()
  const origins: OriginId[] = [id.origin]
  for (; items > 0 && reader.peek() === 0xc4; items--) origins.push(readOrigin(reader))
  const position: PositionStep[] = []
  while (items > 0) {
    const head = reader.uint(origins.length * 4 - 1)
    const side: Side = (head & 2) === 0 ? left : right
    const origin = origins[head >> 2] as OriginId
    if (items === 1) {
      if (head > 3 || (head & 1) === 1) reader.fail('last step has no number')
      position.push({ side, origin, seq: id.seq, index: id.index })
      break
    }
    const seq = reader.uint() || reader.fail('sequences start at 1')
    let index = 0
    items -= 2
    if ((head & 1) === 1) {
      if (items === 0) reader.fail('incomplete step')
      index = reader.uint() || reader.fail('an index of 0 must be omitted')
      items--
    }
    position.push({ side, origin, seq, index })
  }
  reader.finish()
  if (position.length === 0) reader.fail('a position must have a step')
  return position
}

const valueHead = '\x92\xa1v'
const positionHead = '\x92\xa1p'

export function isPositionPath(path: Path): boolean {
  return path.startsWith(positionHead)
}

/**
 * Returns the encoded id of an item, which is the common suffix of the paths of its value cell and its position cell.
 */
function tailOf({ origin, seq, index }: ItemId): string {
  writer.begin()
  writer.array(3)
  writeOrigin(writer, origin)
  writer.number(seq)
  writer.number(index)
  return binaryString(writer.finish())
}

function idOfTail(tail: string): ItemId | undefined {
  const reader = new Reader(fromBinaryString(tail))
  try {
    if (reader.array() !== 3) return undefined
    const id = { origin: readOrigin(reader), seq: reader.uint(), index: reader.uint() }
    reader.finish()
    return id
  } catch {
    return undefined
  }
}

/** An item with the content of its two cells. */
interface Item {
  readonly id: ItemId
  readonly tail: string
  /** The newest readable value. Without one, the item is not in the list. */
  value: Value | undefined
  position: ItemPosition
  isListed: boolean
  /** The number of live siblings in the item's value cell and in its position cell. */
  values: number
  positions: number
  sizeBytes: number
}

type Place = Pick<Item, 'position' | 'tail'>

function compareItems(a: Place, b: Place): number {
  // Break ties by item id. Two items share a position only if a faulty peer forged a cell, but all replicas must still
  // agree on their order.
  return comparePositions(a.position, b.position) || (a.tail < b.tail ? -1 : a.tail > b.tail ? 1 : 0)
}

function newestReadable<T>(siblings: Siblings, read: (sibling: Sibling) => T | undefined): [Sibling, T] | undefined {
  for (let at = siblings.length - 1; at >= 0; at--) {
    const sibling = siblings[at] as Sibling
    const result = read(sibling)
    if (result !== undefined) return [sibling, result]
  }
  return undefined
}

function newestValue(siblings: Siblings): [Sibling, Value] | undefined {
  return newestReadable(siblings, valueOf)
}

function newestPosition(id: ItemId, siblings: Siblings): [Sibling, ItemPosition] | undefined {
  return newestReadable(siblings, ({ value }) => {
    try {
      return decodePosition(value, id)
    } catch {
      // Invalid content from a faulty peer. An older position may be readable.
      return undefined
    }
  })
}

/**
 * Returns the fallback position for an item whose position cell has expired or is invalid. The fallback is a right
 * child of the root, derived from the item's id.
 */
function firstPosition(id: ItemId): ItemPosition {
  return [{ side: right, ...id }]
}

type Cell = readonly [Path, Siblings]

/**
 * Memory estimates in bytes. `itemWeight` is the cost of one item, excluding its value. `stepWeight` is the cost of
 * each step of its position, which is small because neighbours share step objects. Measured on lists of 5,000 items.
 */
const itemWeight = 560
const stepWeight = 8
/** A list of at most this weight, or about 500 short items, is sorted again in a few milliseconds. */
const maxCheapWeight = 300_000
/** A list beyond this weight would not last in the entry cache from one page to the next. */
const maxCachedWeight = 16_000_000
/** What `SortedItems.load` reads between two looks at the clock: about a millisecond. */
const loadStep = { cells: 512, sizeBytes: 262_144 } as const

/**
 * The items of a list in order, cached in `Cells.memo`. Each update of the cache decodes only the cells that changed.
 * The cache keeps decoded values rather than siblings, because a sibling's bytes would keep a whole outdated storage
 * page in memory.
 */
class SortedItems implements MemoValue {
  /** The items in list order. The next call of `SortedItems.of` may modify this array. */
  readonly items: Item[] = []
  /** Items that have a position cell but no value cell, because one writer removed them while another moved them. */
  readonly orphans = new Set<Item>()
  /** Items with several values. */
  readonly #contested = new Set<Item>()
  readonly #withBytes = new Set<Item>()
  readonly #byTail = new Map<string, Item>()
  #version: number | undefined
  /**
   * The cells as of the previous update. If `Cells` cannot report what changed, the changes are found by comparing the
   * current cells with these.
   */
  #previousCells: readonly Cell[] = []
  /** The frozen value shared by all readers. */
  #cachedValues: readonly Value[] | undefined
  #isEdited = false
  /** The cells from this path on have not been read yet, unless they have changed. Undefined once all are read. */
  #unreadFrom: Path | undefined
  #readCells = 0
  weight = 0

  /** Most lists that are only read stay in the entry cache, or an export would fill the memory of documents. */
  get isCostly(): boolean {
    return this.weight > (this.#isEdited ? maxCheapWeight : maxCachedWeight)
  }

  static toEdit(cells: Cells): SortedItems {
    const sorted = SortedItems.of(cells)
    sorted.#isEdited = true
    return sorted
  }

  static of(cells: Cells): SortedItems {
    const sorted = SortedItems.#updated(cells)
    if (sorted.#unreadFrom === undefined) return sorted
    sorted.#applyChanges([...cells.all(sorted.#unreadFrom)])
    sorted.#unreadFrom = undefined
    sorted.#reweigh(cells)
    return sorted
  }

  static isLoaded(cells: Cells): boolean {
    return SortedItems.#updated(cells).#unreadFrom === undefined
  }

  /** Implements `CrdtType.load`. */
  static load(cells: Cells, hasTime: () => boolean): number | undefined {
    const sorted = SortedItems.#updated(cells)
    if (sorted.#unreadFrom === undefined) return undefined
    do sorted.#readStep(cells)
    while (sorted.#unreadFrom !== undefined && hasTime())
    sorted.#reweigh(cells)
    return sorted.#unreadFrom === undefined ? undefined : sorted.#readCells
  }

  /** Returns the memo with all changes applied. If those are unknown, it is a new one, which may have read nothing. */
  static #updated(cells: Cells): SortedItems {
    const { memo, version } = cells
    let sorted = memo.value instanceof SortedItems ? memo.value : new SortedItems()
    if (version !== undefined && version === sorted.#version) return sorted
    let changed = sorted.#changed(cells)
    if (changed === undefined) {
      sorted = new SortedItems()
      changed = sorted.#changed(cells)
    }
    if (changed === undefined) sorted.#unreadFrom = ''
    else if (changed.length > 0) sorted.#applyChanges(changed)
    sorted.#version = version
    memo.value = sorted
    return sorted
  }

  #readStep(cells: Cells): void {
    const step: Cell[] = []
    let sizeBytes = 0
    let next: Path | undefined
    for (const cell of cells.all(this.#unreadFrom)) {
      if (step.length >= loadStep.cells || sizeBytes >= loadStep.sizeBytes) {
        next = cell[0]
        break
      }
      step.push(cell)
      for (const { value } of cell[1]) sizeBytes += value.length
    }
    this.#applyChanges(step, true)
    this.#readCells += step.length
    this.#unreadFrom = next
  }

  /** The cache weighs a memo only when it is replaced. */
  #reweigh({ memo }: Cells): void {
    memo.value = undefined
    memo.value = this
  }

  static slice(cells: Cells, from: number, to: number): readonly Value[] {
    const sorted = SortedItems.of(cells)
    const values = sorted.items.slice(from, to).map(({ value }) => value as Value)
    return sorted.#withBytes.size === 0 ? values : copyOf(values)
  }

  static isContested(cells: Cells): boolean {
    const sorted = SortedItems.of(cells)
    return sorted.#contested.size > 0 && sorted.#losers(cells).length > 0
  }

  static read(cells: Cells): Reading<readonly Value[]> {
    const sorted = SortedItems.of(cells)
    const values = (sorted.#cachedValues ??= Object.freeze(sorted.items.map(({ value }) => value as Value)))
    return {
      value: sorted.#withBytes.size === 0 ? values : copyOf(values),
      concurrent: sorted.#contested.size === 0 ? [] : sorted.#losers(cells),
    }
  }

  /**
   * Returns the losing values of items that have several values. That happens only after a repair, or if a faulty peer
   * forged a cell.
   */
  #losers(cells: Cells): readonly Written<unknown>[] {
    const losers: Loser[] = []
    for (const { tail } of [...this.#contested].sort(compareItems)) {
      const siblings = cells.get(valueHead + tail)
      const winner = newestValue(siblings)?.[0]
      for (const sibling of siblings) if (sibling !== winner) losers.push({ sibling, reported: valueOf(sibling) })
    }
    return mostRecentFirst(losers.filter(({ reported }) => reported !== undefined))
  }

  /** The cells that changed since the last call. Undefined if unknown. */
  #changed(cells: Cells): readonly Cell[] | undefined {
    if (this.#version !== undefined) {
      return cells.changedSince?.(this.#version)?.map((path) => [path, cells.get(path)])
    }
    return cells.version === undefined ? this.#compare([...cells.all()]) : undefined
  }

  #compare(cells: readonly Cell[]): readonly Cell[] {
    const before = this.#previousCells
    const changed: Cell[] = []
    let at = 0
    for (const cell of cells) {
      for (; at < before.length && (before[at] as Cell)[0] < cell[0]; at++) {
        changed.push([(before[at] as Cell)[0], noSiblings])
      }
      const previous = before[at]?.[0] === cell[0] ? before[at++] : undefined
      if (previous?.[1] !== cell[1]) changed.push(cell)
    }
    for (const [path] of before.slice(at)) changed.push([path, noSiblings])
    this.#previousCells = cells
    return changed
  }

  /**
   * With `isPatch`, each item is moved into place, and otherwise all are sorted again. That is cheaper if an eighth of
   * them or more have changed.
   */
  #applyChanges(cells: readonly Cell[], isPatch: boolean = cells.length * 8 < this.items.length): void {
    this.#cachedValues = undefined
    const touched = new Set<Item>()
    for (const [path, siblings] of cells) {
      const item = this.#itemAt(path, siblings)
      if (item === undefined) continue
      if (!touched.has(item)) {
        touched.add(item)
        this.weight -= weightOf(item)
      }
      if (path.startsWith(valueHead)) {
        item.value = newestValue(siblings)?.[1]
        if (freeze(item.value)) this.#withBytes.add(item)
        else this.#withBytes.delete(item)
        item.values = siblings.length
        item.sizeBytes = siblings.reduce((sum, sibling) => sum + sibling.value.length, 0)
      } else {
        const position = newestPosition(item.id, siblings)?.[1] ?? firstPosition(item.id)
        // Skip an unchanged position, because removing and reinserting an item takes 0.1 ms in a long list.
        if (comparePositions(position, item.position) !== 0) {
          if (isPatch) this.#unlist(item)
          item.position = position
        }
        item.positions = siblings.length
      }
    }
    const added: Item[] = []
    for (const item of touched) {
      if (item.values === 0 && item.positions > 0) this.orphans.add(item)
      else this.orphans.delete(item)
      if (item.values > 1 && item.value !== undefined) this.#contested.add(item)
      else this.#contested.delete(item)
      if (item.values === 0 && item.positions === 0) this.#byTail.delete(item.tail)
      else this.weight += weightOf(item)
      if (item.value !== undefined && !item.isListed) added.push(item)
      else if (item.value === undefined && isPatch) this.#unlist(item)
    }
    if (isPatch) this.#list(added)
    else this.#sort()
  }

  #itemAt(path: Path, siblings: Siblings): Item | undefined {
    if (!path.startsWith(valueHead) && !path.startsWith(positionHead)) return undefined
    const tail = path.slice(valueHead.length)
    let item = this.#byTail.get(tail)
    if (item !== undefined || siblings.length === 0) return item
    const id = idOfTail(tail)
    if (id === undefined) return undefined
    item = {
      id,
      tail,
      value: undefined,
      position: firstPosition(id),
      isListed: false,
      values: 0,
      positions: 0,
      sizeBytes: 0,
    }
    this.weight += weightOf(item)
    this.#byTail.set(tail, item)
    return item
  }

  #unlist(item: Item): void {
    if (!item.isListed) return
    item.isListed = false
    this.items.splice(indexOf(this.items, item), 1)
  }

  /** Merges items into the list, from its end, so that no item moves twice. */
  #list(added: Item[]): void {
    const { items } = this
    let unmoved = items.length
    for (const item of added.sort(compareItems)) items.push(item)
    for (let waiting = added.length; waiting > 0; waiting--) {
      const item = added[waiting - 1] as Item
      const at = indexOf(items, item, unmoved)
      for (; unmoved > at; unmoved--) items[unmoved - 1 + waiting] = items[unmoved - 1] as Item
      items[at - 1 + waiting] = item
      item.isListed = true
      shareSteps(item, items[at - 1], items[at + waiting])
    }
  }

  #sort(): void {
    this.items.length = 0
    for (const item of this.#byTail.values()) {
      item.isListed = item.value !== undefined
      if (item.isListed) this.items.push(item)
    }
    this.items.sort(compareItems)
    for (const [at, item] of this.items.entries()) shareSteps(item, this.items[at - 1])
  }
}

/**
 * Saves memory by reusing the step objects that an item's position has in common with a neighbour's. Neighbours share
 * most of their steps, and a position may have thousands.
 */
function shareSteps(item: Item, ...neighbours: readonly (Item | undefined)[]): void {
  const { position } = item
  const counts = neighbours.map((neighbour) =>
    neighbour === undefined ? 0 : sharedSteps(neighbour.position, position),
  )
  const maxShared = Math.max(...counts)
  const nearest = neighbours[counts.indexOf(maxShared)]
  if (nearest !== undefined && maxShared > 0)
    item.position = [...nearest.position.slice(0, maxShared), ...position.slice(maxShared)]
}

function weightOf({ position, sizeBytes }: Item): number {
  return itemWeight + stepWeight * position.length + 2 * sizeBytes
}

/** Returns an item's index, or its insertion point, among the first `length` items. */
function indexOf(items: readonly Item[], item: Item, length: number = items.length): number {
  return firstIndex(length, (at) => compareItems(items[at] as Item, item) >= 0)
}

/** A bookmark must fit in a URL. Only hundreds of insertions that converge on one point make a position this long. */
const maxBookmarkBytes = 1024

function bookmarkOf({ id, tail, position }: Item): Bookmark | undefined {
  const bytes = encodePosition(position, id)
  return bytes.length > maxBookmarkBytes ? undefined : [tail, binaryString(bytes)]
}

function placeOf([tail, encoded]: Bookmark): Place | undefined {
  const id = idOfTail(tail)
  try {
    return id && { tail, position: decodePosition(fromBinaryString(encoded), id) }
  } catch {
    return undefined
  }
}

function indexArgument(args: Arguments, name: string, length: number, last: number): number {
  const at = integerArgument(args, name)
  if (at >= 0 && at <= last) return at
  throw new SkeinError('out_of_range', `${name} is ${at} in a list of ${length}`, { [name]: at, length })
}

/** The positions between which an item at index `at` is inserted. */
function gap(items: readonly Item[], at: number): readonly [ItemPosition | undefined, ItemPosition | undefined] {
  const before = items[at - 1]?.position
  if (before === undefined) return [before, items[at]?.position]
  // If several items share the position `before`, insert after all of them, since nothing fits between them. That
  // happens only if a faulty peer forged cells.
  for (; ; at++) {
    const after = items[at]?.position
    if (after === undefined || comparePositions(before, after) !== 0) return [before, after]
  }
}

/**
 * Maximum number of orphaned position cells that one operation cleans up, in addition to its own writes. This keeps
 * deltas small.
 */
const maxOrphansRemoved = 16

/**
 * Removes orphans: position cells that remain because one writer removed an item while another moved it. This is safe
 * because the missing value cannot still be in transit. Causal delivery guarantees that the item's creation arrived
 * before the move.
 */
function removeOrphans({ orphans }: SortedItems, change: Change): void {
  let left = maxOrphansRemoved
  for (const { tail } of orphans) {
    if (left-- === 0) return
    change.remove(positionHead + tail)
  }
}

function insertItems(sorted: SortedItems, change: Change, at: number, inserted: readonly Uint8Array[]): void {
  if (inserted.length === 0) return
  const { origin, seq } = change
  const indices = inserted.map(() => change.nextIndex())
  const first = positionBetween(...gap(sorted.items, at), { origin, seq, index: indices[0] as number })
  const parent = first.slice(0, -1)
  const { side } = first.at(-1) as PositionStep
  // Steps on the left side sort in descending order, so reverse the values to keep them in the given order. The
  // cells are written in the order of their paths, which the store handles fastest.
  for (const [nth, value] of (side === left ? inserted.toReversed() : inserted).entries()) {
    const id = { origin, seq, index: indices[nth] as number }
    const tail = tailOf(id)
    change.putBytes(valueHead + tail, value, noSiblings)
    change.putBytes(positionHead + tail, encodePosition([...parent, { side, ...id }], id), noSiblings)
  }
  removeOrphans(sorted, change)
}

export const list: CrdtType<readonly Value[]> = {
  id: 7,
  name: 'list',
  merge:
    'each item appears once; concurrent runs do not interleave; the newest of concurrent moves wins; a removed item stays removed',
  readsIn: 'items',
  operations: {
    insert: {
      parameters: ['at', 'values'],
      run(cells, change, args) {
        const sorted = SortedItems.toEdit(cells)
        const { length } = sorted.items
        insertItems(sorted, change, indexArgument(args, 'at', length, length), valueArguments(args, 'values'))
      },
    },
    append: {
      parameters: ['values'],
      run(cells, change, args) {
        const sorted = SortedItems.toEdit(cells)
        insertItems(sorted, change, sorted.items.length, valueArguments(args, 'values'))
      },
    },
    remove: {
      parameters: ['at', 'count'],
      run(cells, change, args) {
        const sorted = SortedItems.toEdit(cells)
        const { items } = sorted
        const at = indexArgument(args, 'at', items.length, items.length)
        const count = integerArgument(args, 'count', { min: 0 })
        if (at + count > items.length) {
          throw new SkeinError(
            'out_of_range',
            `${count} items at index ${at} are out of range for a list of ${items.length}`,
            {
              at,
              count,
              length: items.length,
            },
          )
        }
        if (count === 0) return
        for (const { tail } of items.slice(at, at + count)) {
          change.remove(valueHead + tail)
          change.remove(positionHead + tail)
        }
        removeOrphans(sorted, change)
      },
    },
    /** `to` is the index of the item after the move. */
    move: {
      parameters: ['from', 'to'],
      run(cells, change, args) {
        const sorted = SortedItems.toEdit(cells)
        const { items } = sorted
        const from = indexArgument(args, 'from', items.length, items.length - 1)
        const to = indexArgument(args, 'to', items.length, items.length - 1)
        if (from === to) return
        const { origin, seq } = change
        const { id, tail } = items[from] as Item
        const moved = positionBetween(...gap(items, to < from ? to : to + 1), {
          origin,
          seq,
          index: change.nextIndex(),
        })
        change.putBytes(positionHead + tail, encodePosition(moved, id))
        removeOrphans(sorted, change)
      },
    },
  },
  read(cells) {
    return SortedItems.read(cells)
  },
  load: (cells, hasTime) => SortedItems.load(cells, hasTime),
  isLoaded: (cells) => SortedItems.isLoaded(cells),
  slice: (cells, from, to) => SortedItems.slice(cells, from, to),
  bookmark(cells, at) {
    const item = SortedItems.of(cells).items[at]
    return item && bookmarkOf(item)
  },
  indexAfter(cells, bookmark) {
    const { items } = SortedItems.of(cells)
    const place = placeOf(bookmark)
    return place && firstIndex(items.length, (at) => compareItems(items[at] as Item, place) > 0)
  },
  isContested(cells) {
    return SortedItems.isContested(cells)
  },
}
