/**
 * A caller that has read an entry writes what it changed. A transaction that has not read it writes what it names.
 *
 * Operations skip a value that the entry already has. But if Ann writes `x=1, y=0` and Bob `x=0, y=1`, both over zeros,
 * that would merge to `x=1, y=1`: half of each transaction, and no conflict. So the skipped values are written after all.
 */
import { isReservedKey } from '../base/reserved-keys.ts'
import { hasDot } from './cell-model-and-merge.ts'
import { cellKey, holdsOnly, type ChangeSet, type Entry } from './change-set.ts'
import type { CellWrite } from './delta.ts'
import { typeOf } from './types/all-types.ts'

/**
 * Writes the values that an application's transaction has named without reading or changing them. Call it after the last
 * operation. A transaction that changes nothing still writes nothing, so a loop that repeats its state is free.
 */
export function keepWhole(change: ChangeSet): void {
  const unread = change.entriesWithRepeats().filter(({ key }) => !change.hasRead(key) && !isReservedKey(key))
  if (unread.length === 0 || !changesAnything(change)) return
  for (const entry of unread) {
    for (const { type, path, present } of change.repeated(entry.key)) {
      if (present === undefined || change.wrote(entry, type, path)) continue
      // A later operation may have deleted the entry.
      if (hasDot(change.cells(entry, { id: type }).get(path), present))
        change.repair(entry, cellKey(type, path), [present], present.value.slice(), present.expires)
    }
  }
}

function changesAnything(change: ChangeSet): boolean {
  let isChanged = false
  change.eachChanged((entry, writes, isCleared) => {
    isChanged ||= isCleared || writes.some((write) => !repeatsVisibleValue(entry, write))
  })
  return isChanged
}

/** Operations stage such a write if the cell also has hidden values. */
function repeatsVisibleValue(entry: Entry, { type, path, value, expires }: CellWrite): boolean {
  if (value === undefined || typeOf(type)?.overwrites !== true) return false
  return holdsOnly(entry.cells(type).get(path).slice(-1), value, expires)
}
