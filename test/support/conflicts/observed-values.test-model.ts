/** What the oracle for conflicts can see: the values of entries, the values that a conflict shows, and their history. */
import { binaryString } from '../../../src/base/encoding/bytes.ts'
import { encodeValue } from '../../../src/base/encoding/encode-value.ts'
import type { Value } from '../../../src/base/encoding/value.ts'
import type { Conflict, ConflictSide, DisputedValue } from '../../../src/conflicts/resolve/evidence.ts'
import type { SpaceConflicts } from '../../../src/conflicts/space-conflicts.ts'
import { pathOf, rootPath, sameDot, type Path, type TypeId } from '../../../src/crdt/cell-model-and-merge.ts'
import type { Entry } from '../../../src/crdt/change-set.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import { typeNamed } from '../../../src/crdt/types/all-types.ts'
import { valueOfPath } from '../../../src/crdt/type-helpers/cell-helpers.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { register } from '../../../src/crdt/types/register.ts'
import { covers, type Dot, type ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import type { Replica } from '../../../src/replica/replica.ts'

/** The first twelve promises in their order, then two that they rest on. The thirteenth counts as `lasting conflicts`. */
export type Property =
  | 'equal conflicts'
  | 'disputed cells'
  | 'later writes'
  | 'persons'
  | 'conditional writes'
  | 'withdrawn rules'
  | 'lasting conflicts'
  | 'timely conflicts'
  | 'decidable conflicts'
  | 'bounded conflicts'
  | 'repeated values'
  | 'discarded writes'
  | 'conflicts'
  | 'held'

export interface Reporter {
  violate(property: Property, message: string): void
  count(event: string): void
  /** False once a fault has voided the promises, for example because a dot no longer identifies one write. */
  isSound?(): boolean
  /** True once a clock has been wrong by more than the time for which wins are kept. */
  mayWinsExpire?(): boolean
}

/** One run of one node, with the space that is observed. */
export interface Observed {
  readonly name: string
  readonly replica: Replica
  readonly layer: SpaceConflicts
  /** The keys of all entries, including system entries. */
  keys(): Iterable<string>
  nowMs(): number
}

export interface Cell {
  readonly key: string
  readonly type: TypeId
  readonly path: Path
}

export interface CellValue extends Cell, Dot {
  /** Identifies the value among all that were ever written. */
  readonly id: string
  readonly bytes: string
}

export interface LiveValue extends CellValue {
  readonly agent: string
  readonly expires: number
  /** A read shows a rival in its place. */
  readonly isHidden: boolean
}

/** What an agent has read of an entry. */
export type Reading = readonly LiveValue[]

export interface Write {
  readonly delta: Delta
  readonly seen: ReadonlyVector
}

/** The bytes of `{}`, which marks a field as an object. */
export const emptyObject: string = '\x80'

export function cellOf(key: string, type: TypeId, names: readonly string[]): Cell {
  return { key, type, path: type === record.id ? pathOf(names) : rootPath }
}

export function idOf({ key, type, path }: Cell, dot: Dot): string {
  return `${key} ${type} ${JSON.stringify(valueOfPath(path))} ${nameOf(dot)}`
}

export function bytesOf(value: unknown): string {
  return binaryString(encodeValue(value as Value))
}

export function valuesOf(entry: Entry): Reading {
  const { key } = entry
  return entry.types().flatMap((type) => {
    const cells = entry.cells(type)
    const losers = type === record.id ? record.read(cells).concurrent : []
    const isHidden = (path: Path, dot: Dot): boolean =>
      type === register.id
        ? register.read(cells).concurrent.some((loser) => sameDot(loser.dot, dot))
        : losers.some((loser) => sameDot(loser.dot, dot) && pathOf((loser.value as { path: string[] }).path) === path)
    return [...cells.all()].flatMap(([path, siblings]) =>
      siblings.map(({ origin, seq, agent, value, expires }) => {
        const [cell, dot] = [
          { key, type, path },
          { origin, seq },
        ]
        const bytes = binaryString(value)
        return { ...cell, ...dot, id: idOf(cell, dot), agent, expires, bytes, isHidden: isHidden(path, dot) }
      }),
    )
  })
}

/** Returns the stored values of entries, including those that have expired and are not yet removed. */
export function readEntries({ layer: { space } }: Observed, keys: readonly string[]): Reading {
  return keys.flatMap((key) => valuesOf(space.entry(key)))
}

export function hasExpired(node: Observed, { expires }: LiveValue): boolean {
  return expires !== 0 && expires <= node.replica.wall.now(node.nowMs())
}

export function cellValueOf({ key, type: name, path, dot, value }: DisputedValue): CellValue {
  const type = typeNamed(name)?.id ?? 0
  const cell = { key, type, path: type === register.id ? rootPath : pathOf(path) }
  return { ...cell, ...dot, id: idOf(cell, dot), bytes: value === undefined ? '' : bytesOf(value) }
}

export function shownValues(sides: readonly ConflictSide[]): CellValue[] {
  return sides.flatMap(({ values }) => values.map(cellValueOf))
}

/** Returns the values of the side that has this name. */
export function valuesOfSide({ sides }: Conflict, name: string | undefined): CellValue[] {
  return shownValues(sides.filter((side) => side.name === name))
}

/** Whether a reason of this kind is about rival values. */
export function isAboutRivals({ kind }: { readonly kind: string }): boolean {
  return kind === 'field' || kind === 'exclusive'
}

export function listOpen({ index, decisions }: SpaceConflicts, nowMs: number): Conflict[] {
  return index.rows.sortedIds.flatMap((id) => {
    const conflict = index.open(id)
    return conflict === undefined ? [] : [decisions.evidence(conflict, nowMs)]
  })
}

export function nameOf({ origin, seq }: Dot): string {
  // The end of the node's id, and the epoch.
  return `${origin.slice(15)}-${seq}`
}

export function namesOf({ type, path }: Cell): readonly string[] {
  return type === record.id ? (valueOfPath(path) as string[]) : []
}

/** Returns the cell of the top-level field that holds this one. */
export function fieldOf(cell: Cell): Cell {
  return cellOf(cell.key, cell.type, namesOf(cell).slice(0, 1))
}

/** Whether a write to the cell replaces its value. The other types accumulate their writes. */
export function isOverwritten({ type }: Cell): boolean {
  return type === record.id || type === register.id
}

export function encloses(outer: Cell, inner: Cell): boolean {
  // Apart from the first byte, which is the number of names, the encoded names of a path follow each other.
  return outer.type === record.id && inner.path.startsWith(outer.path.slice(1), 1)
}

export function overlap(a: Cell, b: Cell): boolean {
  return a.key === b.key && a.type === b.type && (a.path === b.path || encloses(a, b) || encloses(b, a))
}

/** Whether a read can show only one of two values. An empty object does not hide the fields inside it. */
export function collide(a: CellValue, b: CellValue): boolean {
  if (!isOverwritten(a) || !overlap(a, b) || a.id === b.id) return false
  return a.path === b.path || (encloses(a, b) ? a : b).bytes !== emptyObject
}

export function isEqual(a: CellValue, b: CellValue): boolean {
  return a.key === b.key && a.path === b.path && a.bytes === b.bytes
}

export function pairsOf<T>(items: readonly T[]): (readonly [T, T])[] {
  return items.flatMap((a, at) => items.slice(at + 1).map((b) => [a, b] as const))
}

export function has(values: readonly CellValue[], { id }: CellValue): boolean {
  return values.some((value) => value.id === id)
}

export function without<T extends CellValue>(values: readonly T[], others: readonly CellValue[]): T[] {
  const ids = new Set(others.map(({ id }) => id))
  return values.filter(({ id }) => !ids.has(id))
}

export function hasSameValues(a: readonly CellValue[], b: readonly CellValue[]): boolean {
  return a.length === b.length && without(a, b).length === 0
}

export function areConcurrent(a: Write, b: Write): boolean {
  return !covers(a.seen, b.delta) && !covers(b.seen, a.delta)
}

export function touches({ delta }: Pick<Write, 'delta'>, cell: Cell): boolean {
  return delta.clears.some(({ key }) => key === cell.key) || delta.writes.some((write) => overlap(write, cell))
}
