/**
 * The `custom` rule: a function supplied by the space's owner decides whether two changes conflict. Rules refer to it
 * by name and version, and nodes that do not have it list the rule as not evaluated. The function receives only data:
 * the current values of the entries that the rule names, and the two changes, older first.
 */
import { encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/value.ts'
import { timeToMs } from '../../crdt/clock.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { valueOfPath } from '../../crdt/types/reading.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { touchesOfEntries, type Edits } from './edits.ts'
import { byTime, defineRule } from './rule.ts'
import type { ConflictRule, ConcurrentWrite, RuleKind, RuleVerdict, Touch, Values } from './rule.ts'
import { integer } from '../../base/schema.ts'
import { nonEmptyString, nonEmptyStringList } from './settings.ts'

/** What one writer did to the entries that the rule names. */
export interface MeetingChange {
  readonly agent: string
  /** Wall-clock milliseconds. */
  readonly at: number
  /** A write without a value removed one. The path is that of a record's field, or what the type uses instead. */
  readonly writes: readonly {
    readonly key: string
    readonly type: string
    readonly path: Value
    readonly value?: Value
  }[]
  readonly deleted: readonly string[]
}

/** The argument of a custom rule function: two concurrent changes that may conflict. */
export interface Meeting {
  /** The value of each entry by its key, as a plain read shows it, or null if there is none. */
  readonly entries: { readonly [key: string]: Value }
  readonly changes: readonly [MeetingChange, MeetingChange]
}

/** The custom functions that are registered on a node. */
export interface CustomFunctions {
  has(name: string, version: number): boolean
  /** Returns one result per candidate. Throws if the function does not produce one. */
  run(name: string, version: number, meetings: readonly Meeting[]): readonly boolean[]
}

export const custom: RuleKind = defineRule({
  name: 'custom',
  says: "a function of the owner's own found two changes that cannot both stand",
  severity: 'medium',
  advice: 'See what the rule is for. Its name says which function found this.',
  looksAtValues: true,
  lastsWhile: 'sides-live',
  settings: {
    function: nonEmptyString,
    functionVersion: { ...integer, minimum: 1 },
    'keys?': nonEmptyStringList,
  },
  touches: (edits, rule) => {
    const bucketOf = (key: string): string => (rule.settings['keys'] === undefined ? key : '')
    const touches = touchesOfEntries(edits, rule, bucketOf)
    // The first touch in each bucket represents everything that the delta did there.
    return [...Map.groupBy(touches, ({ bucket }) => bucket).values()].flatMap((all) => {
      const [first, ...others] = all as [Touch, ...Touch[]]
      return [{ ...first, note: changeOf(edits, new Set(all.map(({ key }) => key))) }, ...others]
    })
  },
  sort: ({ note }) => (note === undefined ? undefined : 0),
  judge: (a, b, rule, values) =>
    a.touch.note === undefined || b.touch.note === undefined ? undefined : judgeAll([a], b, rule, values)[0],
  judgeAll,
})

/** Evaluates all candidates in one call. After a partition, hundreds of writes may be concurrent with a single one. */
function judgeAll(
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

/** Null if the change is too large for a function. */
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
function fits(value: Value | Meeting, maxBytes: number): boolean {
  try {
    return encodeValue(value).length <= maxBytes
  } catch {
    return false
  }
}

function readEntries(keys: readonly string[], values: Values): Meeting['entries'] {
  const entries: Record<string, Value> = {}
  for (const key of keys) {
    const entry = values.entry(key)
    const type = typeOf(entry.types().at(-1) ?? 0)
    entries[key] = type === undefined ? null : ((type.read(entry.cells(type.id)).value ?? null) as Value)
  }
  return entries
}

/** Builds the function's argument, or returns undefined if it would be too large. */
function buildCandidate(a: ConcurrentWrite, b: ConcurrentWrite, entries: Meeting['entries']): Meeting | undefined {
  if (a.touch.note === null || b.touch.note === null) return undefined
  const changes = [a, b].sort(byTime).map(({ agent, time, touch: { note } }) => {
    return { agent, at: timeToMs(time), ...(note as unknown as Pick<MeetingChange, 'writes' | 'deleted'>) }
  })
  const candidate = { entries, changes: changes as [MeetingChange, MeetingChange] }
  return fits(candidate, limits.customBytes) ? candidate : undefined
}
