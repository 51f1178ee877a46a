/** The values that a space declares to be free of conflicts, such as heartbeats and caches: their last write wins. */
import type { Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { check, invalid, listOf, object, parseLenient, type Schema } from '../../base/schema.ts'
import type { Path, TypeId } from '../../crdt/cell-model-and-merge.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { record } from '../../crdt/types/record.ts'

/** A field of any record, with dots between nested names; one whole entry; or all entries under a key prefix. */
export type LastWriteWins =
  | string
  | { readonly key: string; readonly prefix?: never }
  | { readonly prefix: string; readonly key?: never }

const name: Schema<string> = { type: 'string', maxLength: limits.keyBytes }

const item: Schema<LastWriteWins> = {
  ...(object({ 'key?': { ...name, minLength: 1 }, 'prefix?': name }) as Schema<never>),
  type: ['string', 'object'],
  minLength: 1,
  maxLength: limits.keyBytes,
  minProperties: 1,
  maxProperties: 1,
}

export const lastWriteWinsList: Schema<readonly LastWriteWins[]> = {
  ...listOf(item),
  description:
    'The values in which concurrent writes are no conflict: a field, such as `updatedAt` or `value.updatedAt`, an entry `{key}`, or all entries under `{prefix}`.',
}

function isWellFormed(value: LastWriteWins): boolean {
  return typeof value === 'string' || (Object.keys(value).length === 1 && Object.values(value)[0] !== undefined)
}

/** Validates an untrusted declaration. `label` names it in the error. */
export function checkLastWriteWins(declared: readonly LastWriteWins[], label: string): void {
  check(lastWriteWinsList, declared, label)
  const at = declared.findIndex((value) => !isWellFormed(value))
  if (at >= 0) throw invalid(`${label}[${at}]`, 'must be the name of a field, { key } or { prefix }')
  const prefix = declared.find((value) => typeof value === 'string' && /[/*]$/.test(value)) as string | undefined
  if (prefix === undefined) return
  const meant = lastWriteWinsText({ prefix: prefix.replace(/\*+$/, '') })
  throw invalid(`${label}[${declared.indexOf(prefix)}]`, `must be the name of a field; for keys, declare ${meant}`)
}

/** Decodes stored items. One with a member that this version does not know may be narrower, and is skipped. */
export function parseLastWriteWins(stored: readonly unknown[]): LastWriteWins[] {
  return stored.filter(
    (value): value is LastWriteWins => parseLenient(item, value) !== undefined && isWellFormed(value as LastWriteWins),
  )
}

export function lastWriteWinsValue(value: LastWriteWins): Value {
  if (typeof value === 'string') return value
  return value.key !== undefined ? { key: value.key } : { prefix: value.prefix }
}

/** Returns an item as it is written in a program. Equal items have equal texts. */
export function lastWriteWinsText(value: LastWriteWins): string {
  if (typeof value === 'string') return JSON.stringify(value)
  return value.key !== undefined
    ? `{ key: ${JSON.stringify(value.key)} }`
    : `{ prefix: ${JSON.stringify(value.prefix)} }`
}

/** Reports whether the last write wins in a cell or, without `type` and `path`, in the whole entry. */
export function isLastWriteWins(
  declared: readonly LastWriteWins[],
  { key, type, path }: { readonly key: string; readonly type?: TypeId; readonly path?: Path },
): boolean {
  return declared.some((value) => {
    if (typeof value !== 'string') return value.key !== undefined ? key === value.key : key.startsWith(value.prefix)
    return type !== undefined && path !== undefined && isInField(value, type, path)
  })
}

/** Reports whether a cell is this field of a record, or lies inside it. Dots separate nested names. */
export function isInField(field: string, type: TypeId, path: Path): boolean {
  const names = type === record.id ? fieldNamesOf(path) : []
  return names.some((_, at) => field === names.slice(0, at + 1).join('.'))
}
