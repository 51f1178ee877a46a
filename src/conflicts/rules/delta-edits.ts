/** Reads the values that a delta wrote, and the paths of record fields. */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Path, Siblings, TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { record } from '../../crdt/types/record.ts'
import { isReservedKey, isSystemKey, reservedPrefix } from '../../base/reserved-keys.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'

export interface Put extends CellWrite {
  readonly value: Uint8Array
}

export interface LiveCell {
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  readonly siblings: Siblings
}

/** Returns the values that one delta wrote to entries of applications. */
export function putsOf(delta: Delta): readonly Put[] {
  return delta.writes.filter(
    (write): write is Put =>
      write.value !== undefined && write.type !== notesTypeId && !isSystemKey(write.key) && !isReservedField(write),
  )
}

/** Reports whether a cell is one of Skein's own fields in an application's record, such as the embedding of a memory. */
export function isReservedField({ type, path }: Pick<CellWrite, 'type' | 'path'>): boolean {
  return type === record.id && path.includes(reservedPrefix) && isReservedKey(fieldNamesOf(path)[0] ?? '')
}

/** Reconstructs partial deltas from the live siblings that they wrote. */
export function rebuildDeltas(cells: readonly LiveCell[]): readonly Delta[] {
  const deltas = new Map<string, Delta & { readonly writes: CellWrite[] }>()
  for (const { key, type, path, siblings } of cells) {
    for (const { origin, seq, time, agent, value, expires } of siblings) {
      const name = `${origin} ${seq}`
      let delta = deltas.get(name)
      if (delta === undefined) {
        const head = { origin, seq, time, prevHashHigh: 0, prevHashLow: 0, context: [], agent, reason: undefined }
        deltas.set(name, (delta = { ...head, clears: [], writes: [] }))
      }
      delta.writes.push({ key, type, path, value, expires, supersedes: [] })
    }
  }
  return [...deltas.values()]
}

/** The number of nesting levels that a conflict and its notifications add when they embed a value. */
const wrapperDepth = 8

/** Returns the value, or its digest if it is nested too deeply to be shown in a conflict. */
export function nestable(value: Value): Value {
  return isDeeper(value, limits.valueDepth - wrapperDepth) ? digestOf(value) : value
}

function isDeeper(value: Value, maxDepth: number): boolean {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return false
  return maxDepth === 0 || Object.values(value).some((child: Value) => isDeeper(child, maxDepth - 1))
}
