/**
 * The order in which a node takes ready tasks.
 *
 * An outage goes unnoticed for some seconds, so two busy nodes must never be heading for the same task. Each works on its
 * own share, and on its part of the *surplus* of the others: the tasks that their owner will not reach within a minute.
 * The whole share of a node without workers is surplus. The nodes that keep up divide it by rendezvous hashing.
 */
import { ranksFirst } from '../base/rendezvous.ts'
import type { QueuedTask, ReadyQueue } from './ready-queue.ts'
import type { TaskShares } from './task-shares.ts'
import type { WorkerPace } from './worker-pace.ts'

/** The workers of other nodes may have started together with ours, behind a partition that takes this long to detect. */
const startupMs = 10_000
/**
 * In the search for the longest-waiting task, one that is left to another node counts as this much younger. This is the
 * last resort for the share of a dead node, and for tasks that their owner's workers cannot run.
 */
const otherShareHandicapMs = 300_000
/** How far a node searches a surplus for its part, which bounds the cost of a pick. */
const maxSearchDepth = 256

interface OrderContext {
  readonly node: string
  readonly shares: TaskShares
  readonly pace: WorkerPace
  /** The tasks for whose turn a worker of this node is already waiting. */
  readonly reserved: ReadonlySet<string>
}

/** Describes one moment. Every queue must have a task that is not reserved. */
export class TaskOrder {
  readonly #context: OrderContext
  readonly #queues: readonly ReadyQueue[]
  readonly #nowMs: number

  constructor(context: OrderContext, queues: readonly ReadyQueue[], nowMs: number) {
    this.#context = context
    this.#queues = queues
    this.#nowMs = nowMs
  }

  /**
   * Returns the most urgent task, or with `isFair` the one that has waited longest. The share of an unreachable node is
   * taken from its end. Its owner works from the front, so the two repeat nothing until they meet.
   */
  next(isFair: boolean): string | undefined {
    const { shares } = this.#context
    const notCutOff = this.#queues.filter(({ traits }) => shares.contactWith(traits.owner) !== 'cut-off')
    const available = notCutOff.length > 0 ? notCutOff : this.#queues
    const priority = Math.min(...available.map(({ traits }) => traits.priority))
    const queues = isFair ? available : available.filter(({ traits }) => traits.priority === priority)
    const [own] = this.#ownTasks(queues, 1)
    const oldestFirst = queues.toSorted(byAge)
    if (own !== undefined) {
      const overdue = isFair && oldestFirst.find(({ sinceMs }) => sinceMs + otherShareHandicapMs < own.sinceMs)
      return overdue ? this.#nextOf(overdue) : own.key
    }
    const isDue = ({ traits }: ReadyQueue): boolean => ['reachable', 'gone'].includes(shares.contactWith(traits.owner))
    const queue = oldestFirst.find(isDue) ?? oldestFirst[0]
    return queue && this.#nextOf(queue)
  }

  #nextOf(queue: ReadyQueue): string | undefined {
    const { reserved } = this.#context
    return this.#isTakenFromFront(queue) ? queue.first(reserved) : queue.last(reserved)
  }

  /** Returns up to `count` tasks that are likely to follow one of `owner`, if all queues have the same priority. */
  upcoming(owner: string, count: number): readonly QueuedTask[] {
    const own = this.#ownTasks(this.#queues, count)
    if (own.length > 0 || owner === this.#context.node) return own
    const queues = this.#queues.filter((queue) => this.#isTakenFromFront(queue))
    return oldest(
      queues.flatMap((queue) => queue.front(count, this.#context.reserved)),
      count,
    )
  }

  #isTakenFromFront({ traits }: ReadyQueue): boolean {
    return this.#context.shares.contactWith(traits.owner) === 'reachable'
  }

  /** Returns the oldest `count` tasks of this node's share and of its part of the surplus. */
  #ownTasks(queues: readonly ReadyQueue[], count: number): readonly QueuedTask[] {
    const { node, reserved } = this.#context
    const ownQueues = queues.filter(({ traits }) => traits.owner === node)
    const share = oldest(
      ownQueues.flatMap((queue) => queue.front(count, reserved)),
      count,
    )
    const headMs = share[0]?.sinceMs ?? Infinity
    if (this.#isStarting(headMs)) return share
    const lagging = queues.filter((queue) => this.#surplus(queue, headMs).next().done !== true)
    let found = share
    for (const queue of queues) {
      const part = this.#ownPart(queue, lagging, found[count - 1]?.sinceMs ?? Infinity, count)
      if (part.length > 0) found = oldest([...found, ...part], count)
    }
    return found
  }

  /** Whether this node has only just begun to work, and is still busy with the backlog that it found. */
  #isStarting(headMs: number): boolean {
    const { node, pace } = this.#context
    const sinceMs = Math.min(...this.#queues.map(({ traits }) => pace.sinceMs(traits.name, node)))
    return this.#nowMs < sinceMs + startupMs && headMs <= sinceMs
  }

  /** Returns up to `count` tasks of a queue's surplus that fall to this node, and became ready before `untilMs`. */
  #ownPart(queue: ReadyQueue, lagging: readonly ReadyQueue[], untilMs: number, count: number): readonly QueuedTask[] {
    const part: QueuedTask[] = []
    let helpers: readonly string[] | undefined
    for (const task of this.#surplus(queue, untilMs)) {
      helpers ??= this.#helpers(queue, lagging)
      if (ranksFirst(this.#context.node, helpers, task.key)) part.push(task)
      if (part.length === count) break
    }
    return part
  }

  /** Returns the nodes that divide a queue's surplus. One that is cut off may have begun its part before it noticed. */
  #helpers({ traits: { name, owner } }: ReadyQueue, lagging: readonly ReadyQueue[]): readonly string[] {
    const { shares, pace } = this.#context
    const behind = new Set(lagging.filter(({ traits }) => traits.name === name).map(({ traits }) => traits.owner))
    const isPresent = (node: string): boolean => ['reachable', 'cut-off'].includes(shares.contactWith(node))
    return pace.nodes(name).filter((node) => node !== owner && !behind.has(node) && isPresent(node))
  }

  /** Yields the start of a queue's surplus, as far as it became ready before `untilMs`. */
  *#surplus({ traits: { name, owner }, tasks }: ReadyQueue, untilMs: number): Generator<QueuedTask, void, void> {
    const { node, shares, pace, reserved } = this.#context
    if (owner === node || shares.contactWith(owner) !== 'reachable') return
    const kept = pace.expectedTasks(name, owner, this.#nowMs)
    if (tasks.size <= kept) return
    let position = 0
    for (const [key, sinceMs] of tasks) {
      if (sinceMs >= untilMs || ++position > kept + maxSearchDepth) return
      if (position > kept && !reserved.has(key)) yield { key, sinceMs }
    }
  }
}

function byAge(a: { readonly sinceMs: number }, b: { readonly sinceMs: number }): number {
  return a.sinceMs - b.sinceMs
}

function oldest(tasks: readonly QueuedTask[], count: number): readonly QueuedTask[] {
  return tasks.toSorted(byAge).slice(0, count)
}
