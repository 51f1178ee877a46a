/**
 * Computes the changes that applying a manifest makes, by a three-way comparison of each field: the last applied
 * manifest, the record, and the new manifest. A field that another writer has changed since the last apply is left
 * alone, so a pipeline that applies a stale manifest does not undo other writers' work.
 */
import { isObject, asList, type Value, type Fields } from '../../src/base/value.ts'
import { isEqual } from '../../src/tasks/drift/difference.ts'
import { fieldsIn } from '../../src/tasks/drift/known.ts'
import {
  anyFields,
  parseLenient,
  jsonValue,
  object,
  string,
  boolean,
  integer,
  type ValueOf,
} from '../../src/base/schema.ts'

export const fieldChange = object({
  field: { ...string, description: 'Such as `runtime.memory`.' },
  'from?': jsonValue,
  'to?': jsonValue,
  'isLeft?': { ...boolean, description: 'Somebody else has changed it since the last apply.' },
})
export type FieldChange = ValueOf<typeof fieldChange>

type Leaf = readonly [path: readonly string[], value: Value]
type Leaves = Map<string, Leaf>

/** The annotations that Skein stores beside a manifest's fields. */
const annotations = ['host', 'from', 'now', 'deleting', 'applied', 'earlier', 'rollout'] as const

export function manifestFieldsOf(record: Fields): Fields {
  return Object.fromEntries(
    Object.entries(record).filter(([name]) => !(annotations as readonly string[]).includes(name)),
  )
}

/**
 * Wraps fields in an array, which is stored as a single cell, so that two manifests applied concurrently do not mix.
 */
export function wrapInCell(fields: Fields): Value {
  return [fields]
}

export function unwrapCell(value: Value | undefined): Fields {
  return fieldsIn(Array.isArray(value) ? (value as readonly Value[])[0] : undefined)
}

interface Comparison {
  readonly changes: readonly FieldChange[]
  /** The resulting record. */
  readonly record: Fields
}

/**
 * Compares a manifest with the record. `take` lists the fields, such as `plan` or `runtime`, in which the manifest
 * overrides other writers' changes.
 */
export function compareManifest(record: Fields, file: Fields, take: readonly string[] = []): Comparison {
  const [applied, now, next] = [unwrapCell(record['applied']), manifestFieldsOf(record), file].map(leavesOf) as [
    Leaves,
    Leaves,
    Leaves,
  ]
  const changes: FieldChange[] = []
  const result = new Map(now)
  for (const name of new Set([...now.keys(), ...next.keys()])) {
    const [before, present, desired] = [applied, now, next].map((leaves) => leaves.get(name)?.[1])
    if (isEqual(present, desired)) continue
    const field = (next.get(name) ?? now.get(name))?.[0].join('.') ?? ''
    const isChangedElsewhere = now.size > 0 && !isEqual(present, before)
    const isLeft = isChangedElsewhere && !take.some((prefix) => field === prefix || field.startsWith(`${prefix}.`))
    changes.push({
      field,
      ...(present !== undefined && { from: present }),
      ...(desired !== undefined && { to: desired }),
      ...(isLeft && { isLeft }),
    })
    if (isLeft) continue
    const leaf = next.get(name)
    if (leaf === undefined) result.delete(name)
    else result.set(name, leaf)
  }
  const annotated = Object.entries(record).filter(([name]) => !(name in manifestFieldsOf(record)))
  return {
    changes,
    record: {
      ...treeOf([...result.values()]),
      ...(Object.fromEntries(annotated) as Fields),
      applied: wrapInCell(file),
    },
  }
}

function leavesOf(fields: Fields): Leaves {
  const leaves: Leaves = new Map()
  const visit = (value: Value, path: readonly string[]): void => {
    if (isObject(value)) for (const [name, child] of Object.entries(value)) visit(child, [...path, name])
    else leaves.set(JSON.stringify(path), [path, value])
  }
  visit(fields, [])
  return leaves
}

function treeOf(leaves: readonly Leaf[]): Fields {
  const groups = Map.groupBy(leaves, ([path]) => path[0] ?? '')
  const fields = Array.from(groups, ([name, group]): [string, Value] => {
    const leaf = group.find(([path]) => path.length === 1)
    return [name, leaf?.[1] ?? treeOf(group.map(([path, value]) => [path.slice(1), value]))]
  })
  return Object.fromEntries(fields) as Fields
}

/**
 * One revision of an agent or a plan, as stored in `history/<kind>/<id>`. `fields` is the record without its
 * annotations.
 */
export const revision = object({ number: integer, by: string, 'reason?': string, at: integer, fields: anyFields })
export type Revision = ValueOf<typeof revision>

/** Older revisions are dropped. */
export const maxRevisions = 50

/**
 * Parses a revision log, oldest first. Concurrently written revisions may share a number, in which case the newer one
 * wins.
 */
export function parseRevisions(value: unknown): readonly Revision[] {
  return asList(value).flatMap((entry) => parseLenient(revision, entry) ?? [])
}
