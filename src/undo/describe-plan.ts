/** Turns a plan, which is in cells and bytes, into the rows of a report. */
import { none } from '../base/collections/short-lists.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import type { Value } from '../base/encoding/value.ts'
import { sizeText } from '../base/text/format.ts'
import type { Entry } from '../crdt/change-set.ts'
import type { Field } from '../crdt/field-overlap.ts'
import { fieldNamesOf, valueOfPath } from '../crdt/type-helpers/cell-helpers.ts'
import { typeOf } from '../crdt/types/all-types.ts'
import { counter } from '../crdt/types/counter.ts'
import { isPositionPath, list } from '../crdt/types/list.ts'
import { record } from '../crdt/types/record.ts'
import { set } from '../crdt/types/set.ts'
import type { EntryPlan, PlanFinding } from './entry-rule.ts'
import { causes, type UndoCause, type UndoChange, type UndoFinding } from './report.ts'
import { isReservedField } from '../conflicts/rules/delta-edits.ts'

export const maxShownBytes = 1024

/** Call it before the plan is applied. */
export function describeSteps(entry: Entry, { steps, increment }: EntryPlan): UndoChange[] {
  const { key } = entry
  if (steps.some(({ type }) => typeOf(type)?.isDocument === true)) return [{ key }]
  const count = increment === 0 ? undefined : counter.read(entry.cells(counter.id)).value
  const cells = steps.flatMap((step) => {
    if (
      step.value === step.supersedes[0] ||
      isReservedField(step) ||
      (step.type === list.id && isPositionPath(step.path))
    )
      return none
    const [from, to] = [shown(step, step.supersedes.at(-1)?.value), shown(step, step.value?.value)]
    return { key, ...fieldOf(step), ...(from !== undefined && { from }), ...(to !== undefined && { to }) }
  })
  return count === undefined ? cells : [...cells, { key, from: count, to: count + increment }]
}

export function describeFinding(entry: Entry, finding: PlanFinding): UndoFinding {
  const { cause, cell, writer } = finding
  const written = cell?.own.findLast(({ change }) => change.role === 'damage')?.value
  const before = shown(cell, finding.before)
  const damage = shown(cell, finding.damage ?? written?.value)
  const isCounter = cell === undefined && entry.types().includes(counter.id)
  const now = isCounter
    ? counter.read(entry.cells(counter.id)).value
    : shown(cell, cell && entry.cells(cell.type).get(cell.path).at(-1)?.value)
  return {
    ...findingOf(entry.key, cause),
    ...(cell && fieldOf(cell)),
    ...(before !== undefined && { before }),
    ...(damage !== undefined && { damage }),
    ...(now !== undefined && { now }),
    ...(writer !== undefined && { writer }),
  }
}

/** Lists a change that is not made. */
export function heldBack({ from, to, ...place }: UndoChange, cause: UndoCause, detail?: string): UndoFinding {
  return {
    ...findingOf(place.key, cause, detail),
    ...place,
    ...(to !== undefined && { before: to }),
    ...(from !== undefined && { damage: from, now: from }),
  }
}

export function findingOf(key: string, cause: UndoCause, detail?: string): UndoFinding {
  return { key, cause, reason: detail === undefined ? causes[cause] : `${causes[cause]}: ${detail}` }
}

/** Stands for a value that is too large to show. */
export function sizeNote(sizeBytes: number): string {
  return `(${sizeText(sizeBytes)})`
}

function fieldOf({ type, path }: Field): { readonly field?: string } {
  return type === record.id ? { field: fieldNamesOf(path).join('.') } : {}
}

function shown(cell: Field | undefined, bytes: Uint8Array | undefined): Value | undefined {
  if (bytes === undefined) return undefined
  if (bytes.length > maxShownBytes) return sizeNote(bytes.length)
  const value = tryDecodeValue(bytes)
  if (cell?.type !== set.id) return value
  return value === true ? valueOfPath(cell.path) : undefined
}
