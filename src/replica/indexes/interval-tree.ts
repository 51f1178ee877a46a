/**
 * Finds the intervals that cover a point, in time logarithmic in their number, whatever their lengths. Each tree is a
 * B+ tree that is sorted by start and key, and whose inner pages hold the greatest end below each child (Cormen et al.,
 * Introduction to Algorithms, "Interval trees"). Pages are split when full and removed when empty, but never merged.
 */
import { none } from '../../base/collections/short-lists.ts'
import { assertIntact } from '../rows/assert-intact.ts'

/** A place in the order of a tree. The empty key comes before all intervals with that start. */
export interface IntervalStart {
  readonly start: number
  readonly key: string
}

/** The range of the entry `key`. It includes its start, and excludes its end. */
export interface Interval extends IntervalStart {
  readonly end: number
}

export interface IntervalSearch {
  /** Returns the last interval before a position that ends after `point`, apart from those of ignored keys. */
  lastReaching(
    tree: string,
    before: IntervalStart,
    point: number,
    isIgnored: (key: string) => boolean,
  ): Interval | undefined
  /** Returns the first interval after a position, apart from those of ignored keys. */
  firstAfter(tree: string, after: IntervalStart, isIgnored: (key: string) => boolean): Interval | undefined
}

/** An interval of a leaf. In an inner page: the first position in the page `child`, and the greatest end below it. */
export interface PageItem extends Interval {
  readonly child: number | undefined
}

export type IntervalPage = readonly PageItem[]

/** A root is named by its tree, and any other page by a number. */
export interface PageStore {
  get(name: string | number): IntervalPage | undefined
  set(name: string | number, page: IntervalPage | undefined): void
  /** Returns a number that no page has. */
  allocate(): number
}

/** A change rewrites one page on each level, so pages are small. 100,000 intervals need up to five levels. */
const maxPageItems = 32

export function compareStarts(a: IntervalStart, b: IntervalStart): number {
  if (a.start !== b.start) return a.start < b.start ? -1 : 1
  return a.key === b.key ? 0 : a.key < b.key ? -1 : 1
}

export class IntervalTrees implements IntervalSearch {
  readonly #pages: PageStore

  constructor(pages: PageStore = pagesInMemory()) {
    this.#pages = pages
  }

  add(tree: string, { start, key, end }: Interval): void {
    const item = { start, key, end, child: undefined }
    this.#editTree(tree, item, (leaf) => leaf.toSpliced(lastIndexUpTo(leaf, item) + 1, 0, item))
  }

  remove(tree: string, position: IntervalStart): void {
    this.#editTree(tree, position, (leaf) => {
      const at = leaf.findIndex((item) => compareStarts(item, position) === 0)
      assertIntact(at >= 0, 'an interval of an index is not in its page')
      return leaf.toSpliced(at, 1)
    })
  }

  lastReaching(
    tree: string,
    before: IntervalStart,
    point: number,
    isIgnored: (key: string) => boolean,
  ): Interval | undefined {
    const search = (page: IntervalPage): Interval | undefined => {
      for (let at = lastIndexUpTo(page, before); at >= 0; at--) {
        const item = page[at] as PageItem
        if (item.end <= point || compareStarts(item, before) === 0) continue
        const found = this.#searchItem(item, search, isIgnored)
        if (found !== undefined) return found
      }
      return undefined
    }
    return search(this.#pages.get(tree) ?? none)
  }

  firstAfter(tree: string, after: IntervalStart, isIgnored: (key: string) => boolean): Interval | undefined {
    const search = (page: IntervalPage): Interval | undefined => {
      for (const item of page.slice(Math.max(0, lastIndexUpTo(page, after)))) {
        if (item.child === undefined && compareStarts(item, after) <= 0) continue
        const found = this.#searchItem(item, search, isIgnored)
        if (found !== undefined) return found
      }
      return undefined
    }
    return search(this.#pages.get(tree) ?? none)
  }

  #searchItem(
    item: PageItem,
    search: (page: IntervalPage) => Interval | undefined,
    isIgnored: (key: string) => boolean,
  ): Interval | undefined {
    if (item.child !== undefined) return search(this.#page(item.child))
    return isIgnored(item.key) ? undefined : item
  }

  #page(number: number): IntervalPage {
    const page = this.#pages.get(number)
    assertIntact(page !== undefined, 'a page of an interval index has no row')
    return page
  }

  #editTree(tree: string, position: IntervalStart, editLeaf: (leaf: IntervalPage) => IntervalPage): void {
    const edited = this.#edit(this.#pages.get(tree) ?? none, position, editLeaf)
    const root = edited.length > maxPageItems ? this.#store(this.#pages.allocate(), edited) : edited
    this.#pages.set(tree, root.length === 0 ? undefined : root)
  }

  /** Edits the leaf to which a position belongs, stores the pages below this one, and returns what this one becomes. */
  #edit(page: IntervalPage, position: IntervalStart, editLeaf: (leaf: IntervalPage) => IntervalPage): IntervalPage {
    const at = Math.max(0, lastIndexUpTo(page, position))
    const child = page[at]?.child
    if (child === undefined) return editLeaf(page)
    return page.toSpliced(at, 1, ...this.#store(child, this.#edit(this.#page(child), position, editLeaf)))
  }

  /** Returns the items that stand for the page in its parent: none if it is empty, and two if it had to be split. */
  #store(number: number, page: IntervalPage): readonly PageItem[] {
    if (page.length > maxPageItems) {
      const [left, right] = [page.slice(0, maxPageItems / 2), page.slice(maxPageItems / 2)]
      return [...this.#store(number, left), ...this.#store(this.#pages.allocate(), right)]
    }
    const [first] = page
    this.#pages.set(number, first && page)
    if (first === undefined) return none
    const end = page.reduce((max, item) => Math.max(max, item.end), first.end)
    return [{ start: first.start, key: first.key, end, child: number }]
  }
}

/** Returns -1 if all items come after the position. */
function lastIndexUpTo(page: IntervalPage, position: IntervalStart): number {
  return page.findLastIndex((item) => compareStarts(item, position) <= 0)
}

function pagesInMemory(): PageStore {
  const pages = new Map<string | number, IntervalPage | undefined>()
  let lastNumber = 0
  return {
    get: (name) => pages.get(name),
    set: (name, page) => void pages.set(name, page),
    allocate: () => ++lastNumber,
  }
}
