/**
 * The `custom` rule: a function supplied by the space's owner decides whether two changes conflict. Rules refer to it
 * by name and version, and nodes that do not have it list the rule as not evaluated. The function receives only data:
 * the current values of the entries that the rule names, and the two changes, older first.
 */
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/encoding/value.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { valueOfPath } from '../../crdt/types/cell-helpers.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { touchesOfEntries, type Edits } from './delta-edits.ts'
import { byTime, defineRule } from './rule-interface.ts'
import type { ConflictRule, ConcurrentWrite, RuleVerdict, Touch, Values } from './rule-interface.ts'
import { integer } from '../../base/schema.ts'
import { nonEmptyString, nonEmptyStringList } from './common-setting-schemas.ts'

/** What one writer did to the entries that the rule names. */
export interface ConcurrentChange {
  readonly agent: string
  /** Wall-clock milliseconds. */
  readonly at: number
  /** A write without a value is a removal. `path` is the field path for a record, and the cell path for other types. */
  readonly writes: readonly {
    readonly key: string
    readonly type: string
    readonly path: Value
    readonly value?: Value
  }[]
  readonly deleted: readonly string[]
}

/** The argument of a custom rule function: two concurrent changes that may conflict. */
export interface ConflictCandidate {
  /** The value of each entry by its key, as a plain read shows it, or null if there is none. */
  readonly entries: { readonly [key: string]: Value }
  readonly changes: readonly [ConcurrentChange, ConcurrentChange]
}

/** The custom functions that are registered on a node. */
export interface CustomFunctions {
  has(name: string, version: number): boolean
  /** Returns one result per candidate. Throws if the function does not produce one. */
  run(name: string, version: number, candidates: readonly ConflictCandidate[]): readonly boolean[]
}

export const custom = defineRule({
  name: 'custom',
  description: 'a custom function found two incompatible changes',
  severity: 'medium',
  advice: 'Check the purpose of the rule. Its name identifies the function that detected the conflict.',
  readsCurrentValues: true,
  openWhile: 'sides-live',
  settings: {
    function: nonEmptyString,
    functionVersion: { ...integer, minimum: 1 },
    'keys?': nonEmptyStringList,
  },
  touches: (edits, rule) => {
    const bucketOf = (key: string): string => (rule.settings['keys'] === undefined ? key : '')
    const touches = touchesOfEntries(edits, rule, bucketOf)
    // Arrange for the custom function to be called once per pair of deltas, not once per pair of changes. Only the
    // first change in each group of compared entries (bucket) gets a `note`, which describes everything that the delta
    // did to those entries. Changes without a note are never compared, and serve only as evidence.
    return [...Map.groupBy(touches, ({ bucket }) => bucket).values()].flatMap((all) => {
      const [first, ...others] = all as [Touch, ...Touch[]]
      return [{ ...first, note: changeOf(edits, new Set(all.map(({ key }) => key))) }, ...others]
    })
  },
  classify: ({ note }) => (note === undefined ? undefined : 0),
  evaluate: (a, b, rule, values) =>
    a.touch.note === undefined || b.touch.note === undefined ? undefined : evaluateAll([a], b, rule, values)[0],
  evaluateAll,
})

/**
 * Compares one write with all its concurrent writes in a single call to the sandbox. After a partition, hundreds of
 * writes may be concurrent with a single one.
 */
function evaluateAll(
  others: readonly ConcurrentWrite[],
  own: ConcurrentWrite,
  rule: ConflictRule,
  values: Values,
): readonly (RuleVerdict | undefined)[] {
  const keys = (rule.settings['keys'] as readonly string[] | undefined) ?? [own.touch.key]
  const results = values.custom?.(rule, () => {
    const entries = readEntries(keys, values)
    return others.map((other) => buildCandidate(other, own, entries))
  })
  return others.map((_, at) => (results?.[at] === true ? { subject: keys } : undefined))
}

export function customFunctionOf({ settings }: ConflictRule): readonly [name: string, version: number] {
  return [settings['function'] as string, settings['functionVersion'] as number]
}

/** Describes a delta's changes to these entries. Returns null if the result is too large to pass to a function. */
function changeOf({ puts, drops, deletions }: Edits, keys: ReadonlySet<string>): Value {
  const writes = [...puts, ...drops]
    .filter(({ key }) => keys.has(key))
    .map(({ key, type, path, value }): Value => {
      const decoded = value && tryDecodeValue(value)
      const location = path === rootPath ? null : (valueOfPath(path) ?? null)
      return { key, type: typeOf(type)?.name ?? '', path: location, ...(decoded !== undefined && { value: decoded }) }
    })
  const change = { writes, deleted: deletions.map(({ key }) => key).filter((key) => keys.has(key)) }
  return fits(change, limits.customBytes / 4) ? change : null
}

/** Whether a value can be passed to a function: it is not too large, and not nested too deeply. */
function fits(value: Value | ConflictCandidate, maxBytes: number): boolean {
  try {
    return encodeValue(value).length <= maxBytes
  } catch {
    return false
  }
}

function readEntries(keys: readonly string[], values: Values): ConflictCandidate['entries'] {
  const entries: Record<string, Value> = {}
  for (const key of keys) {
    const entry = values.entry(key)
    const type = typeOf(entry.types().at(-1) ?? 0)
    entries[key] = type === undefined ? null : ((type.read(entry.cells(type.id)).value ?? null) as Value)
  }
  return entries
}

/** Builds the function's argument, or returns undefined if it would be too large. */
function buildCandidate(
  a: ConcurrentWrite,
  b: ConcurrentWrite,
  entries: ConflictCandidate['entries'],
): ConflictCandidate | undefined {
  if (a.touch.note === null || b.touch.note === null) return undefined
  const changes = [a, b].sort(byTime).map(({ agent, time, touch: { note } }) => {
    return { agent, at: timeToMs(time), ...(note as unknown as Pick<ConcurrentChange, 'writes' | 'deleted'>) }
  })
  const candidate = { entries, changes: changes as [ConcurrentChange, ConcurrentChange] }
  return fits(candidate, limits.customBytes) ? candidate : undefined
}
