import type { TaskEntry } from '../task-transitions.ts'
import type { Fields } from '../../base/encoding/value.ts'
import type { EntryHandles } from './input-output.ts'

/** Returns a task's record as seen by a transaction. */
export function openTaskEntry(tx: Pick<EntryHandles, 'record'>, key: string): TaskEntry {
  const handle = tx.record(key)
  return {
    key,
    read: () => {
      const { exists, value = {}, concurrent } = handle.get()
      return exists ? { value: value as Fields, concurrent } : undefined
    },
    set: (fields) => handle.set(fields),
    unset: (paths) => handle.unset(...paths),
    other: (key) => openTaskEntry(tx, key),
  }
}
