/**
 * A compact in-memory form of a causal context. A causal context is the version vector of the deltas that one origin
 * had seen from other origins.
 *
 * Storing every context in full would take quadratic space, because restarts keep adding origins, and each new origin
 * has usually seen all earlier origins. Contexts therefore share structure. Each is a persistent radix tree that maps
 * an origin's local numeric id to a sequence number. An update copies only the tree nodes on the path to the changed
 * value.
 */

const width = 32
const bits = 5

/** Leaves hold sequence numbers, with 0 for unseen origins. The levels above hold child nodes. */
type Leaf = readonly number[]
type Branch = readonly (Tree | undefined)[]
type Tree = Leaf | Branch

/**
 * A dot whose origin is given as a numeric id, local to this node. In a list of changes to a causal context, the
 * sequence number 0 removes the origin.
 */
export type NumberedDot = readonly [number: number, seq: number]

const noLeaf: Leaf = Array.from({ length: width }, () => 0)
const noBranch: Branch = Array.from({ length: width }, () => undefined)

export class Context implements Iterable<NumberedDot> {
  static readonly none: Context = new Context(noLeaf, 0, 0)
  readonly size: number
  readonly #root: Tree
  /** Levels of branches above the leaves. */
  readonly #height: number

  private constructor(root: Tree, height: number, size: number) {
    this.#root = root
    this.#height = height
    this.size = size
  }

  get(number: number): number {
    if (number >= width ** (this.#height + 1)) return 0
    let tree: Tree | undefined = this.#root
    for (let shift = bits * this.#height; shift > 0; shift -= bits) {
      tree = (tree as Branch)[(number >>> shift) % width]
      if (tree === undefined) return 0
    }
    return (tree as Leaf)[number % width] as number
  }

  changedBy(changes: Iterable<NumberedDot>): Context {
    let root = this.#root
    let height = this.#height
    let size = this.size
    /** The tree nodes that this call has already copied. They are not shared, so they may be mutated in place. */
    const copied = new Set<Tree>()
    const mutable = <T extends Tree>(tree: T): T => {
      if (copied.has(tree)) return tree
      const copy = tree.slice() as Tree as T
      copied.add(copy)
      return copy
    }
    for (const [number, seq] of changes) {
      for (; number >= width ** (height + 1); height++) {
        const above = [...noBranch]
        above[0] = root
        copied.add(above)
        root = above
      }
      root = mutable(root)
      let tree: Tree = root
      for (let shift = bits * height; shift > 0; shift -= bits) {
        const branch = tree as (Tree | undefined)[]
        const at = (number >>> shift) % width
        tree = branch[at] = mutable(branch[at] ?? (shift === bits ? noLeaf : noBranch))
      }
      const leaf = tree as number[]
      const before = leaf[number % width] as number
      if (before === 0 && seq > 0) size++
      if (before > 0 && seq === 0) size--
      leaf[number % width] = seq
    }
    return root === this.#root ? this : new Context(root, height, size)
  }

  *[Symbol.iterator](): Generator<NumberedDot> {
    yield* iterateSeqs(this.#root, this.#height, 0)
  }

  /**
   * Returns the changes that turn this causal context into `other`. It skips the subtrees that both contexts share, so
   * comparing similar contexts is cheap.
   */
  changesTo(other: Context): NumberedDot[] {
    const changes: NumberedDot[] = []
    const height = Math.max(this.#height, other.#height)
    diffTrees(this.#rootAtHeight(height), other.#rootAtHeight(height), height, 0, changes)
    return changes
  }

  #rootAtHeight(height: number): Tree {
    let root = this.#root
    for (let at = this.#height; at < height; at++) {
      const above = [...noBranch]
      above[0] = root
      root = above
    }
    return root
  }
}

function* iterateSeqs(tree: Tree | undefined, height: number, base: number): Generator<NumberedDot> {
  if (tree === undefined) return
  for (let at = 0; at < width; at++) {
    const number = base * width + at
    if (height > 0) yield* iterateSeqs((tree as Branch)[at], height - 1, number)
    else if (tree[at] !== 0) yield [number, tree[at] as number]
  }
}

function diffTrees(
  from: Tree | undefined,
  to: Tree | undefined,
  height: number,
  base: number,
  into: NumberedDot[],
): void {
  if (from === to) return
  for (let at = 0; at < width; at++) {
    const number = base * width + at
    if (height > 0) {
      diffTrees((from as Branch | undefined)?.[at], (to as Branch | undefined)?.[at], height - 1, number, into)
      continue
    }
    const before = (from as Leaf | undefined)?.[at] ?? 0
    const after = (to as Leaf | undefined)?.[at] ?? 0
    if (before !== after) into.push([number, after])
  }
}
