/** A queue of ready tasks that can be read from both ends. */

export interface QueuedTask {
  readonly key: string
  /** When it became ready. */
  readonly sinceMs: number
}

/** What the tasks of one queue have in common. */
export interface QueueTraits {
  readonly name: string
  /** The worker version that they require. */
  readonly version: number
  readonly priority: number
  /** The node in whose share they are. */
  readonly owner: string
}

export class ReadyQueue {
  readonly traits: QueueTraits
  /** When each task became ready, by key, in the order of their arrival. */
  readonly tasks: Map<string, number> = new Map()
  /** A copy of the keys, because a map cannot be read from its end. It is renewed when all of them have left. */
  #stack: string[] = []

  constructor(traits: QueueTraits) {
    this.traits = traits
  }

  /** When the first task became ready, or Infinity if there is none. */
  get sinceMs(): number {
    return this.tasks.values().next().value ?? Infinity
  }

  /** Returns the first `count` tasks that are not skipped. */
  front(count: number, skipped: ReadonlySet<string>): QueuedTask[] {
    const found = []
    for (const [key, sinceMs] of this.tasks) {
      if (found.length === count) break
      if (!skipped.has(key)) found.push({ key, sinceMs })
    }
    return found
  }

  first(skipped: ReadonlySet<string>): string | undefined {
    this.#stack.length = 0
    return this.front(1, skipped)[0]?.key
  }

  /** Returns the last of the tasks that were queued when this node began to take them from the end. */
  last(skipped: ReadonlySet<string>): string | undefined {
    const isFree = (key: string): boolean => this.tasks.has(key) && !skipped.has(key)
    this.#stack.length = this.#stack.findLastIndex((key) => this.tasks.has(key)) + 1
    if (this.#stack.findLast(isFree) === undefined) this.#stack = [...this.tasks.keys()]
    return this.#stack.findLast(isFree)
  }
}
