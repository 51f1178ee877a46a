/**
 * Computes what applying a manifest changes in the stored record of an agent or a plan. Three versions of each field
 * are compared: the last applied manifest, the stored record, and the new manifest. If the stored record differs from
 * the last applied manifest, another writer has changed the field, and the field is left alone. A deployment pipeline
 * that applies a stale manifest therefore does not undo other writers' changes.
 */
import { asFields, asList, isObject, type Fields, type Value } from '@skein/core/base'
import { anyFields, boolean, integer, jsonValue, object, parseLenient, string, type ValueOf } from '@skein/core/schema'
import { isEqual } from '@skein/worker/drift'

export const fieldChange = object({
  field: { ...string, description: 'The path of the field, such as `runtime.memory`.' },
  'from?': jsonValue,
  'to?': jsonValue,
  'isSkipped?': {
    ...boolean,
    description:
      'Not applied, because another writer has changed it since the last apply, or it follows a subscription.',
  },
})
export type FieldChange = ValueOf<typeof fieldChange>

type Leaf = readonly [path: readonly string[], value: Value]
type Leaves = Map<string, Leaf>

/** The names of the fields that Skein itself stores in a record, beside the fields of the manifest. */
const annotations = ['host', 'from', 'now', 'deleting', 'applied', 'earlier', 'rollout'] as const

export function manifestFieldsOf(record: Fields): Fields {
  return Object.fromEntries(
    Object.entries(record).filter(([name]) => !(annotations as readonly string[]).includes(name)),
  )
}

/** Reports whether the record is that of an agent that was provisioned for a subscription. */
export function isHired(record: Fields): boolean {
  return asFields(record['billing'])['subscription'] !== undefined
}

/** Reports whether a field of the record, such as `billing.customer`, follows the agent's subscription. */
export function followsSubscription(record: Fields, field: string): boolean {
  return isHired(record) && /^(?:billing|plan|seats)(?:\.|$)/.test(field)
}

/**
 * Wraps fields in an array. A record stores an array as a single cell, so concurrent writes of two manifests are not
 * merged field by field.
 */
export function wrapInCell(fields: Fields): Value {
  return [fields]
}

export function unwrapCell(value: Value | undefined): Fields {
  return asFields(Array.isArray(value) ? (value as readonly Value[])[0] : undefined)
}

interface Comparison {
  readonly changes: readonly FieldChange[]
  /** The resulting record. */
  readonly record: Fields
}

/**
 * Compares a manifest with the record. `overwrite` lists the fields, such as `plan` or `runtime`, in which the manifest
 * overrides other writers' changes. A subscription always counts as another writer.
 */
export function compareManifest(record: Fields, file: Fields, overwrite: readonly string[] = []): Comparison {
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
    const isSubscribed = followsSubscription(record, field)
    const isChangedElsewhere = isSubscribed || (now.size > 0 && !isEqual(present, before))
    const isSkipped =
      isChangedElsewhere && !overwrite.some((prefix) => field === prefix || field.startsWith(`${prefix}.`))
    // A manifest need not repeat what the subscription sets.
    if (isSkipped && isSubscribed && desired === undefined) continue
    changes.push({
      field,
      ...(present !== undefined && { from: present }),
      ...(desired !== undefined && { to: desired }),
      ...(isSkipped && { isSkipped }),
    })
    if (isSkipped) continue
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
 * One revision of an agent or a plan, as stored in `.skein/history/<kind>/<id>`. `fields` is the record without its
 * annotations.
 */
export const revision = object({ number: integer, by: string, 'reason?': string, at: integer, fields: anyFields })
export type Revision = ValueOf<typeof revision>

/** The number of revisions retained per agent or plan. Older revisions are dropped. */
export const maxRevisions = 50

/**
 * Parses a revision log, oldest first. Concurrently written revisions may share a number, in which case the newer one
 * wins.
 */
export function parseRevisions(value: unknown): readonly Revision[] {
  return asList(value).flatMap((entry) => parseLenient(revision, entry) ?? [])
}
