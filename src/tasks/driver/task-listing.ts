/** Reads the tasks of a space through their index, or from a scan of all tasks while the index is being built. */
import { taskPrefix } from '../../base/reserved-keys.ts'
import { utf8Binary } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import type { SortedIndex } from '../../replica/indexes/sorted-index.ts'
import type { Space } from '../../replica/space.ts'
import {
  sortKeyOfChange,
  sortKeyOfState,
  taskListingIndex,
  taskOf,
  taskSections,
} from '../dispatcher/task-listing-index.ts'
import type { Task } from '../task-record.ts'
import type { TaskState } from '../task-view.ts'
import type { EntryScans } from '../../node/storage/entry-scans.ts'
import { FirstItems, rangeAfter, startingWith, type Visitor } from '../../node/storage/sorted-scan.ts'

/** Returns false to end the listing. */
type TaskVisitor = (key: string, task: Task | undefined) => boolean

const caller = 'tasks'

export class TaskListing {
  readonly #scans: Pick<EntryScans, 'view'>
  readonly #space: Space

  constructor(scans: Pick<EntryScans, 'view'>, space: Space) {
    this.#scans = scans
    this.#space = space
  }

  get #index(): SortedIndex | undefined {
    return this.#space.indexes.sorted.find(
      ({ definition, isReadable }) => definition === taskListingIndex && isReadable,
    )
  }

  /** Visits the tasks that a starting node must load. Returns false, and visits none, if the index is not built. */
  unfinished(visit: TaskVisitor): Promise<boolean> {
    return this.#scans.view(this.#space, taskPrefix, {}, async (view) => {
      const index = this.#index
      if (index === undefined) return false
      await view.scan({ index, ranges: [startingWith(taskSections.unfinished)] }, parsing(visit))
      return true
    })
  }

  /** Visits, in key order after the key `after`, a superset of the tasks that are in this state. */
  byKey(prefix: string, state: TaskState | undefined, after: string | undefined, visit: TaskVisitor): Promise<void> {
    return this.#scans.view(this.#space, prefix, { caller }, (view) => {
      const index = state && this.#index
      const head = state !== undefined && index !== undefined ? sortKeyOfState(state) : ''
      const position = after === undefined ? undefined : head + utf8Binary(after)
      const range = rangeAfter(startingWith(head + utf8Binary(prefix)), position, false)
      return view.scan({ index, ranges: [range] }, parsing(visit))
    })
  }

  /** Visits the most recently changed tasks first: at least as many as one page examines. */
  latest(prefix: string, visit: TaskVisitor): Promise<void> {
    return this.#scans.view(this.#space, prefix, { caller }, async (view) => {
      const index = this.#index
      if (index !== undefined)
        return view.scan({ index, ranges: [startingWith(taskSections.changed)], isReversed: true }, parsing(visit))
      const newest = new FirstItems<StoredEntry>(limits.pageScanned, true)
      await view.scan({ ranges: view.keys }, (key, read) => {
        const entry = read()
        newest.add(sortKeyOfChange(entry) + utf8Binary(key), entry)
        return true
      })
      for (const [, entry] of newest.sorted()) {
        if (!visit(entry.key, taskOf(entry))) return
        await view.pause()
      }
    })
  }
}

function parsing(visit: TaskVisitor): Visitor {
  return (key, read) => visit(key, taskOf(read()))
}
