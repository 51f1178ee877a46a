/** The tasks of all spaces on a node. A space's tasks are loaded on first use. */
import { SkeinError } from '../../base/errors.ts'
import type { OriginId } from '../../crdt/dot.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Row, RowRange } from '../../base/rows.ts'
import type { Store } from '../../store/store.ts'
import type { SkeinNode } from '../node.ts'
import type { Observer } from '../observer-callbacks.ts'
import { taskPrefix } from '../../tasks/task.ts'
import { SpaceTasks } from './space-tasks.ts'
import { UnfinishedTasks } from './unfinished-tasks.ts'

/** The default retention of finished tasks. Those with a receipt are kept much longer. */
const defaultRetentionMs = 30 * 86_400_000

export class NodeTasks {
  /** The spaces whose tasks were used here. */
  readonly inUse: Map<Space, SpaceTasks> = new Map()
  readonly #node: SkeinNode
  readonly #observer: Observer | undefined
  readonly #store: Store
  readonly #unfinished = new Map<Space, UnfinishedTasks>()
  readonly keptMs: number
  /** The origin at startup. The node may later resume an earlier one. */
  readonly run: OriginId

  constructor(node: SkeinNode, observer: Observer | undefined, store: Store, keptMs: number = defaultRetentionMs) {
    this.#store = store
    this.keptMs = keptMs
    this.#node = node
    this.run = node.replica.origin
    this.#observer = observer
  }

  of(space: Space): SpaceTasks {
    const node = this.#node
    node.readable()
    if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted`)
    const existing = this.inUse.get(space)
    if (existing !== undefined) return existing
    const unfinished = this.#unfinishedOf(space, space.history.places)
    const tasks = new SpaceTasks(node, space, this.#observer, unfinished, (range) => this.#stored(range))
    this.inUse.set(space, tasks)
    return tasks
  }

  /** `changes` is the number of changes that the space had when the node started. */
  #unfinishedOf(space: Space, changes: number): UnfinishedTasks {
    let unfinished = this.#unfinished.get(space)
    if (unfinished === undefined)
      this.#unfinished.set(space, (unfinished = new UnfinishedTasks(this.#node.replica, this.#store, space, changes)))
    return unfinished
  }

  /** Scans a range after a flush, so that it includes the most recent changes. */
  async *#stored(range: RowRange): AsyncGenerator<readonly Row[]> {
    await this.#node.flush()
    yield* this.#store.range(range)
  }

  /** The number of exclusive tasks that are blocked on the arbiter. */
  get waitingForArbiter(): number {
    return [...this.inUse.values()].reduce((sum, { exclusive }) => sum + exclusive.waiting, 0)
  }

  /** The names of the open tasks of a space. */
  names(spaceName: string): Iterable<string> {
    const space = this.#node.replica.find(spaceName)
    return space === undefined ? [] : this.of(space).dispatcher.index.counts().keys()
  }

  /** `isOpen` is false while the node is closing, when changes from peers still arrive. */
  applied({ space, delta, place }: AppliedDelta, isOpen: boolean): void {
    const unfinished = this.#unfinishedOf(space, place - 1)
    unfinished.changed()
    const changed = [...delta.clears, ...delta.writes].map(({ key }) => key)
    const keys = new Set(changed.filter((key) => key.startsWith(taskPrefix)))
    if (keys.size === 0) return
    const inUse = isOpen ? this.inUse.get(space) : undefined
    if (inUse !== undefined) return inUse.changed(keys)
    for (const key of keys) unfinished.add(key)
  }

  /** The space was deleted or merged with a snapshot. */
  ended(space: Space): void {
    this.#unfinishedOf(space, Number.NaN).end()
    this.#unfinished.delete(space)
    if (!space.deleted) this.#unfinishedOf(space, Number.NaN)
    this.inUse.get(space)?.end()
    this.inUse.delete(space)
  }

  end(): void {
    for (const tasks of this.inUse.values()) tasks.end()
  }
}
