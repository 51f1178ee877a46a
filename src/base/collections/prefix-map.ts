/** Finds the items that are registered for a prefix of a key, in time that is logarithmic in the number of prefixes. */
import { firstIndex } from './binary-search.ts'
import { none } from './short-lists.ts'

interface Node<Item> {
  readonly prefix: string
  /** The node of the longest other prefix of `prefix`. */
  readonly parent: Node<Item> | undefined
  /** Includes those of the parent. */
  readonly items: readonly Item[]
}

export class PrefixMap<Item> {
  readonly #positions: ReadonlyMap<Item, number>
  /** Sorted by prefix. */
  readonly #nodes: Node<Item>[] = []

  constructor(items: readonly Item[], prefixesOf: (item: Item) => readonly string[]) {
    this.#positions = new Map(items.map((item, at) => [item, at]))
    const byPrefix = new Map<string, Item[]>()
    for (const item of items) for (const prefix of prefixesOf(item)) byPrefix.getOrInsert(prefix, []).push(item)
    for (const prefix of [...byPrefix.keys()].sort()) {
      const parent = this.#find(prefix)
      this.#nodes.push({ prefix, parent, items: this.#union([parent?.items ?? none, byPrefix.get(prefix) ?? none]) })
    }
  }

  /** Returns the items for a key, in the order in which the constructor got them. */
  on(key: string): readonly Item[] {
    return this.#find(key)?.items ?? none
  }

  /** Like `on`, for the items of any of the keys. */
  onAny(keys: Iterable<string>): readonly Item[] {
    const lists = new Set<readonly Item[]>()
    for (const key of keys) lists.add(this.on(key))
    const [first = none] = lists
    return lists.size < 2 ? first : this.#union([...lists])
  }

  /** Every prefix of a key is also a prefix of the last node that sorts before the key. */
  #find(key: string): Node<Item> | undefined {
    const nodes = this.#nodes
    let node = nodes[firstIndex(nodes.length, (at) => (nodes[at] as Node<Item>).prefix > key) - 1]
    while (node !== undefined && !key.startsWith(node.prefix)) node = node.parent
    return node
  }

  #union(lists: readonly (readonly Item[])[]): readonly Item[] {
    const positionOf = (item: Item): number => this.#positions.get(item) as number
    return [...new Set(lists.flat())].sort((a, b) => positionOf(a) - positionOf(b))
  }
}
