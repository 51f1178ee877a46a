/** The queues of ready tasks, and the order in which a node serves them. */
import type { Shares } from './task-shares.ts'

/**
 * In the search for the longest-waiting task, one of another node's share counts as this much younger. That node is
 * probably about to take it, or has done so behind a partition that is not yet detected.
 */
const otherShareHandicapMs = 300_000

/** What the tasks of one queue have in common, besides their name. */
export interface QueueTraits {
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
  front(count: number, skipped: ReadonlySet<string>): { readonly key: string; readonly sinceMs: number }[] {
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

/**
 * Returns the task that `node` takes next: the most urgent one, of its own share first, or with `isFair` the one that has
 * waited longest. The share of a node that is cut off comes last, and is taken from its end. Its owner works from the
 * front, so the two repeat nothing until they meet. Every queue must have a task that is not skipped.
 */
export function pickTask(
  queues: readonly ReadyQueue[],
  node: string,
  shares: Shares,
  isFair: boolean,
  skipped: ReadonlySet<string>,
): string | undefined {
  const isOther = ({ traits }: ReadyQueue): boolean => traits.owner !== node
  const fairSinceMs = (queue: ReadyQueue): number => queue.sinceMs + (isOther(queue) ? otherShareHandicapMs : 0)
  const byAge = (a: ReadyQueue, b: ReadyQueue): number => fairSinceMs(a) - fairSinceMs(b)
  const byPriority = (a: ReadyQueue, b: ReadyQueue): number =>
    a.traits.priority - b.traits.priority || Number(isOther(a)) - Number(isOther(b)) || byAge(a, b)
  const sorted = queues.toSorted(isFair ? byAge : byPriority)
  const onThisSide = sorted.find((queue) => !isOther(queue) || !shares.isCutOff(queue.traits.owner))
  return onThisSide?.first(skipped) ?? sorted[0]?.last(skipped)
}
