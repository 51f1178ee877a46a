/**
 * The `bound` rule: a number, such as a stock level, must stay between `min` and `max`. The settings select what is
 * bounded:
 *
 * - By default, each entry separately. The rule's index lists only the entries that are out of bounds.
 * - With `keys`, the sum of those entries. The index maintains the sum.
 * - With `together`, the sum of all entries under the prefix. The index maintains the sum.
 */
import { boolean, number } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Path } from '../../crdt/cell-model-and-merge.ts'
import { counter } from '../../crdt/types/counter.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { fixedPoint, fromFixedPoint, sumOfTerms } from '../../replica/indexes/secondary-index.ts'
import { isField } from '../../crdt/type-helpers/cell-helpers.ts'
import type { IndexedState, Invariant, ViolationKey } from './invariant-interface.ts'
import { defineRule, fieldName, invalidSetting, nonEmptyStringList, type ConflictRule } from './rule-interface.ts'
import { byTime, isUserKey, type CitedValue } from './finding.ts'
import { liveValues } from './entry-state.ts'

/**
 * Entries named by one conflict of a `bound` rule, which limits the sum of the values under a key prefix. The conflict
 * names the most recently changed entries, and blocks writes to those entries.
 */
const maxNamedEntries = 16

interface Settings {
  readonly keys?: readonly string[]
  readonly together?: boolean
  readonly field?: string
  readonly min?: number
  readonly max?: number
}

export const bound = defineRule({
  name: 'bound',
  description: 'a sum is out of bounds',
  severity: 'high',
  hold: true,
  advice: 'Revert one of the changes, or widen the bound. Each change was within the bound on its own.',
  settings: {
    'keys?': nonEmptyStringList,
    'together?': boolean,
    'field?': fieldName,
    'min?': number,
    'max?': number,
  },
  check: ({ keys, together, min, max }) => {
    if (together === false || (together === true && keys !== undefined))
      throw invalidSetting('together', 'true, and not combined with keys')
    if (min === undefined && max === undefined) throw invalidSetting('min or max', 'set')
  },
  invariant: boundInvariant,
})

function boundInvariant({ prefix, settings }: ConflictRule): Invariant {
  const { keys, together = false, field, min, max } = settings as Settings
  const isShared = together || keys !== undefined
  const isWatched = (key: string): boolean => keys?.includes(key) ?? key.startsWith(prefix)
  const isCounted = (type: number, path: Path): boolean =>
    type === register.id || (field === undefined ? type === counter.id : type === record.id && isField(path, field))
  const excessOf = (sum: bigint): bigint => {
    if (min !== undefined && sum < fixedPoint(min)) return fixedPoint(min) - sum
    return max !== undefined && sum > fixedPoint(max) ? sum - fixedPoint(max) : 0n
  }
  const involvedKeys = ([key]: ViolationKey, state: IndexedState): readonly string[] => {
    if (!together) return (keys ?? [key]).filter(isUserKey)
    const newestFirst = state
      .members(null)
      .flatMap(({ key }) => valuesOf(state.entry(key)))
      .sort((a, b) => byTime(b, a))
    return [...new Set(newestFirst.map(({ key }) => key))].slice(0, maxNamedEntries)
  }
  const sumOf = (subject: ViolationKey, state: IndexedState): bigint | undefined => {
    if (together) return state.sum(null)
    const amounts = involvedKeys(subject, state).flatMap((key) => readAmount(state.entry(key), field) ?? none)
    return amounts.length === 0 && !isShared ? undefined : amounts.reduce((sum, next) => sum + fixedPoint(next), 0n)
  }
  const valuesOf = (entry: Entry): readonly CitedValue[] =>
    [counter.id, register.id, record.id]
      .flatMap((type) => liveValues(entry, type))
      .filter(({ type, path }) => isCounted(type, path))
  return {
    prefix: keys === undefined ? prefix : '',
    ...(isShared ? { takesTurns: true, isSummed: (key) => isUserKey(key) && isWatched(key) } : { isPerEntry: true }),
    ...(together && { sumSubject: [prefix] }),
    isWhole: true,
    partOf: (cell) => (isCounted(cell.charCodeAt(0), cell.slice(1)) ? '' : undefined),
    terms: (entry) => {
      const amount = isWatched(entry.key) ? readAmount(entry, field) : undefined
      if (amount === undefined) return none
      if (isShared) return [{ value: null, amount }]
      return excessOf(fixedPoint(amount)) > 0n ? [{ value: entry.key }] : none
    },
    subjects: (key, { before, after }, index) => {
      if (!isShared) return [[key]]
      const sum = index.sum(null)
      const sums = sum === undefined ? none : [sum, sum - sumOfTerms(after) + sumOfTerms(before)]
      return sum === undefined || sums.some((total) => excessOf(total) > 0n) ? [keys ?? [prefix]] : none
    },
    violation: (subject, state) => {
      const sum = sumOf(subject, state)
      if (sum === undefined || excessOf(sum) === 0n) return undefined
      const involved = involvedKeys(subject, state)
      const subjectText = together ? `the sum under "${prefix}"` : involved.join(' + ')
      const limit = min !== undefined && sum < fixedPoint(min) ? `at least ${min}` : `at most ${max}`
      return {
        degree: excessOf(sum),
        excess: excessOf(sum),
        keys: involved,
        ...(together && { prefix }),
        message: `${subjectText} must be ${limit}, not ${fromFixedPoint(sum)}`,
        cited: () => involved.flatMap((key) => valuesOf(state.entry(key))),
      }
    },
  }
}

/** Returns an entry's contribution to the sum, or undefined if it holds no such number. */
function readAmount(entry: Entry, field: string | undefined): number | undefined {
  const types = entry.types()
  if (field === undefined && types.includes(counter.id)) return counter.read(entry.cells(counter.id)).value
  const type = field !== undefined && types.includes(record.id) ? record : register
  const stored = type.read(entry.cells(type.id)).value as Value | undefined
  const value = field === undefined ? stored : isObject(stored) ? stored[field] : undefined
  return typeof value === 'number' && Number.isFinite(value) ? value : undefined
}
