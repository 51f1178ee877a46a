/**
 * Presents one delta to the conflict rules as values put, values dropped and entries deleted. These changes are hidden
 * from the rules:
 *
 * - changes to system entries, and the repairs of `decision-race-repairs.ts`,
 * - changes to Skein's own fields in an application's record, such as the embedding of a memory,
 * - the removal of an expired value, because the expiry was set when the value was written,
 * - removals by a decision, because they only discard the losing side.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { none } from '../../base/collections/short-lists.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { rootPath, type Path, type Siblings, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { log } from '../../crdt/types/log.ts'
import { valueOfPath } from '../../crdt/types/cell-helpers.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import { isReservedKey, isSystemKey, reservedPrefix } from '../../base/reserved-keys.ts'
import { evidenceAgent, reopenedReason, restoreAgent } from '../system-keys.ts'
import { isDecision } from '../record/case-paths.ts'
import type { ConflictRule, Touch } from './rule-interface.ts'

export interface Put extends CellWrite {
  readonly value: Uint8Array
}

/** The fields that a delta wrote to one object: a record, or an object in a register, log or set. */
interface WrittenObject {
  readonly key: string
  get(field: string): Value | undefined
  /** The write that holds a field. A record has a cell for each field; elsewhere one cell holds the whole object. */
  putOf(field: string): Put
}

export interface LiveCell {
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  readonly siblings: Siblings
}

export class Edits {
  readonly delta: Delta
  readonly puts: readonly Put[]
  readonly drops: readonly CellWrite[]
  /** Entries that the delta deleted, or in which it deleted all cells of one type. */
  readonly deletions: readonly { readonly key: string; readonly type: TypeId }[]
  #rows: readonly WrittenObject[] | undefined = undefined
  #written: readonly Touch[] | undefined = undefined

  constructor(delta: Delta) {
    const puts: Put[] = []
    const drops: CellWrite[] = []
    const isRepair = delta.agent === evidenceAgent || (delta.agent === restoreAgent && delta.reason === reopenedReason)
    for (const write of isRepair ? none : delta.writes) {
      if (isSystemKey(write.key) || isReservedField(write)) continue
      if (write.value !== undefined) puts.push(write as Put)
      else if (delta.reason !== 'expired') drops.push(write)
    }
    this.delta = delta
    this.puts = puts
    this.drops = drops.length > 0 && isDecision(delta) ? none : drops
    // A delta that both clears an entry and writes to it is not a deletion. It replaces the content, as when a document
    // is compacted or a log is trimmed.
    this.deletions = delta.clears.filter(({ key }) => !isSystemKey(key) && !puts.some((put) => put.key === key))
  }

  get rows(): readonly WrittenObject[] {
    return (this.#rows ??= writtenObjects(this.puts))
  }

  /**
   * The values that the delta wrote, as changes that a rule can compare. Changes to the same entry share a `bucket`,
   * and so are compared with each other. Many rules need nothing else.
   */
  get written(): readonly Touch[] {
    return (this.#written ??= this.puts.map((put) => touchOf(put, put.key)))
  }
}

function isReservedField({ type, path }: CellWrite): boolean {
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

/** The number of nesting levels that a case and its notifications add when they embed a value. */
const wrapperDepth = 8

/** Returns the value, or its digest if it is nested too deeply to be recorded in a case. */
export function nestable(value: Value): Value {
  return isDeeper(value, limits.valueDepth - wrapperDepth) ? digestOf(value) : value
}

function isDeeper(value: Value, maxDepth: number): boolean {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return false
  return maxDepth === 0 || Object.values(value).some((child: Value) => isDeeper(child, maxDepth - 1))
}

/** Recently decoded paths. Most deltas write to the same few fields. */
const namesByPath = new Map<Path, readonly string[]>()
const maxCachedPaths = 1024

/** Returns the field names in the path of a record's field, or an empty list for other paths. */
export function fieldNamesOf(path: Path): readonly string[] {
  let names = namesByPath.get(path)
  if (names !== undefined) return names
  const value = valueOfPath(path)
  names = Array.isArray(value) && value.every((name) => typeof name === 'string') ? (value as string[]) : none
  if (namesByPath.size >= maxCachedPaths) namesByPath.clear()
  namesByPath.set(path, names)
  return names
}

export function withKeyPrefix<Keyed extends { readonly key: string }>(
  prefix: string,
  all: readonly Keyed[],
): readonly Keyed[] {
  return prefix === '' || all.length === 0 ? all : all.filter(({ key }) => key.startsWith(prefix))
}

class WrittenRecord implements WrittenObject {
  readonly key: string
  readonly puts: Put[] = []

  constructor(key: string) {
    this.key = key
  }

  get(field: string): Value | undefined {
    const put = this.#find(field)
    return put && tryDecodeValue(put.value)
  }

  putOf(field: string): Put {
    return this.#find(field) as Put
  }

  #find(field: string): Put | undefined {
    return this.puts.find(({ path }) => isField(path, field))
  }
}

function writtenObjects(puts: readonly Put[]): WrittenObject[] {
  const rows: WrittenObject[] = []
  const records = new Map<string, WrittenRecord>()
  for (const put of puts) {
    const { key, type, path, value } = put
    if (type === record.id) {
      let row = records.get(key)
      if (row === undefined) {
        row = new WrittenRecord(key)
        records.set(key, row)
        rows.push(row)
      }
      row.puts.push(put)
    } else if (type === register.id || type === log.id || type === set.id) {
      const object = type === set.id ? valueOfPath(path) : tryDecodeValue(value)
      if (!isObject(object)) continue
      rows.push({ key, get: (field) => (Object.hasOwn(object, field) ? object[field] : undefined), putOf: () => put })
    }
  }
  return rows
}

/** Returns the puts to one record field or, if `field` is undefined, to registers. */
export function writtenTo(field: string | undefined, { written }: Edits, prefix: string): readonly Touch[] {
  return withKeyPrefix(prefix, written).filter(({ type, path }) =>
    field === undefined ? type === register.id && path === rootPath : type === record.id && isField(path, field),
  )
}

/** Reports whether a path is this top-level field of a record. */
export function isField(path: Path, field: string): boolean {
  const names = fieldNamesOf(path)
  return names.length === 1 && names[0] === field
}

/**
 * Returns a delta's writes to the keys of a map, such as `'plan-1'` in `basedOn: { 'plan-1': version }`. The map is the
 * record field named by the rule's `field` setting. Each result has the map key (`name`) and the write that set it.
 */
export function putsInMap(
  { puts }: Edits,
  { prefix, settings }: ConflictRule,
): { readonly put: Put; readonly name: string }[] {
  return puts.flatMap((put) => {
    if (put.type !== record.id || !put.key.startsWith(prefix)) return none
    const [field, name, ...deeper] = fieldNamesOf(put.path)
    return field === settings['field'] && name !== undefined && deeper.length === 0 ? [{ put, name }] : none
  })
}

export function touchOf(write: CellWrite, bucket: string): Touch {
  const { key, type, path, value, supersedes } = write
  return { bucket, act: value === undefined ? 'drop' : 'put', key, type, path, value, supersedes }
}

export function deletionOf(key: string, type: TypeId, bucket: string): Touch {
  return { bucket, act: 'delete', key, type, path: '', value: undefined, supersedes: [] }
}

export function bucketOf(first: string, ...others: readonly string[]): string {
  let bucket = first
  for (const part of others) bucket += `\u0000${part}`
  return bucket
}
