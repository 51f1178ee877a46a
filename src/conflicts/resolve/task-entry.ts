/** Returns an accessor for a task's record within a change. */
import type { ChangeSet } from '../../crdt/change-set.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import type { Space } from '../../replica/space.ts'
import type { TaskEntry } from '../../tasks/task-transitions.ts'

export function taskEntry(change: ChangeSet, space: Pick<Space, 'entry'>, key: string): TaskEntry {
  const entry = space.entry(key)
  const run = (operation: string, args: Readonly<Record<string, unknown>>): void => {
    change.run(entry, record, requireOperation(record, operation), args)
  }
  return {
    key,
    read: () => record.read(change.cells(entry, record)),
    set: (fields) => run('set', { fields }),
    unset: (paths) => run('unset', { paths }),
    other: (key) => taskEntry(change, space, key),
  }
}
