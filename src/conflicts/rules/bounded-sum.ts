/**
 * The `bound` rule: a number, such as a stock level, must stay between `min` and `max`. The settings select what is
 * bounded:
 *
 * - By default, each entry separately. The rule's index lists only the entries that are out of bounds.
 * - With `keys`, the sum of those entries. The index maintains the sum.
 * - With `together`, the sum of all entries under the prefix. The index maintains the sum.
 */
import { number, boolean } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Path, Sibling, Siblings } from '../../crdt/cell-model-and-merge.ts'
import { counter } from '../../crdt/types/counter.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { fixedPoint, fromFixedPoint, sumOfTerms } from '../../replica/secondary-index.ts'
import { isField, type LiveCell } from './delta-edits.ts'
import {
  isUserKey,
  type IndexedState,
  type Invariant,
  type Subject,
  type DecidedBranch,
} from './invariant-interface.ts'
import { defineInvariant, type ConflictRule } from './rule-interface.ts'
import { fieldName, invalidSetting, nonEmptyStringList } from './common-setting-schemas.ts'

/**
 * Entries named by one conflict of a `bound` rule, which limits the sum of the values under a key prefix. The conflict
 * names the most recently changed entries, and blocks writes to those entries. Untuned.
 */
const maxBoundWitnesses = 16

interface Settings {
  readonly keys?: readonly string[]
  readonly together?: boolean
  readonly field?: string
  readonly min?: number
  readonly max?: number
}

export const bound = defineInvariant({
  name: 'bound',
  description: 'a sum is out of bounds',
  severity: 'high',
  safe: 'hold',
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
  const keysOf = ([key]: Subject, state: IndexedState): readonly string[] => {
    if (!together) return (keys ?? [key]).filter(isUserKey)
    return state
      .members(null)
      .slice(0, maxBoundWitnesses)
      .map((member) => member.key)
  }
  const sumOf = (subject: Subject, state: IndexedState): bigint | undefined => {
    if (together) return state.sum(null)
    const amounts = keysOf(subject, state).flatMap((key) => readAmount(state.entry(key), field) ?? none)
    return amounts.length === 0 && !isShared ? undefined : amounts.reduce((sum, next) => sum + fixedPoint(next), 0n)
  }
  const cellsOf = (entry: Entry): readonly LiveCell[] =>
    [counter.id, register.id, record.id].flatMap((type) =>
      Array.from(entry.cells(type).all(), ([path, siblings]) => ({ key: entry.key, type, path, siblings })).filter(
        ({ path }) => isCounted(type, path),
      ),
    )
  return {
    prefix: keys === undefined ? prefix : '',
    ...(together && { sumSubject: [prefix] }),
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
    removalScope: (key) => (!isWatched(key) ? undefined : isShared ? '' : key),
    violation: (subject, state) => {
      const sum = sumOf(subject, state)
      if (sum === undefined || excessOf(sum) === 0n) return undefined
      const involved = keysOf(subject, state)
      const subjectText = together ? `the sum under "${prefix}"` : involved.join(' + ')
      const limit = min !== undefined && sum < fixedPoint(min) ? `at least ${min}` : `at most ${max}`
      return {
        degree: excessOf(sum),
        keys: involved,
        ...(together && { prefix }),
        message: `${subjectText} must be ${limit}, but would be ${fromFixedPoint(sum)}`,
        witnesses: () => involved.flatMap((key) => cellsOf(state.entry(key))),
        removalScope: isShared ? '' : (involved[0] ?? ''),
      }
    },
    isNoWorse: (later, decided, subject, state) => {
      const sum = sumOf(subject, state) ?? 0n
      let decidedSum = sum
      for (const [key, cells] of Map.groupBy(later, (cell) => cell.key)) {
        const entry = state.entry(key)
        const earlier = entryBefore(key, cellsOf(entry), cells, decided)
        decidedSum += fixedPoint(readAmount(earlier, field) ?? 0) - fixedPoint(readAmount(entry, field) ?? 0)
      }
      return excessOf(sum) <= excessOf(decidedSum)
    },
  }
}

/**
 * Reconstructs the summed cells of an entry as they were when a conflict was decided. `later` lists the cells that have
 * changed since. Their old values are taken from the branches of the decided case.
 */
function entryBefore(
  key: string,
  live: readonly LiveCell[],
  later: readonly LiveCell[],
  decided: readonly DecidedBranch[],
): Entry {
  const cells = live.map((cell) => {
    const { type, path } = cell
    const isSame = (other: Pick<LiveCell, 'key' | 'type' | 'path'>): boolean =>
      other.key === key && other.type === type && other.path === path
    if (!later.some(isSame)) return cell
    const recorded = decided.flatMap((branch): Sibling[] => {
      const value = branch.parts.find(isSame)?.value
      return value === undefined ? [] : [{ ...branch, expires: 0, value }]
    })
    return { ...cell, siblings: recorded.slice(-1) }
  })
  const ofType = (type: number): Map<Path, Siblings> =>
    new Map(
      cells.flatMap((cell) => (cell.type === type && cell.siblings.length > 0 ? [[cell.path, cell.siblings]] : [])),
    )
  return { key, cells: (type) => new CellMap(key, ofType(type)), types: () => cells.map(({ type }) => type) }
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
