/**
 * The `bound` rule: a number, such as a stock level, must stay between `min` and `max`. The settings select what is
 * bounded:
 *
 * - By default, each entry separately. The rule's index lists only the entries that are out of bounds.
 * - With `keys`, the sum of those entries.
 * - With `together`, the sum of all entries under the prefix.
 * - With `by`, the sum of each group of records that agree in those fields. A group exists while any record has its
 *   values, even one that `where` leaves out, so that it can fall below `min`.
 *
 * With `count`, each record is 1. Without `by` or `keys`, all records are then one group. The index maintains the sums.
 */
import { boolean, number } from '../../base/schema.ts'
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { valueAt, type Value } from '../../base/encoding/value.ts'
import { listText } from '../../base/text/format.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { counter } from '../../crdt/types/counter.ts'
import { register } from '../../crdt/types/register.ts'
import type { Where } from '../../handles/where-filter.ts'
import type { IntervalSearch, IntervalStart } from '../../replica/indexes/interval-tree.ts'
import { fixedPoint, fromFixedPoint, sumOfTerms, type IndexTerm } from '../../replica/indexes/secondary-index.ts'
import { liveValues } from './entry-state.ts'
import { byTime, isUserKey, valueExcerpt, type CitedValue, type Contest } from './finding.ts'
import type { EntryFlaw, IndexedState, Invariant, InvariantViolation, ViolationKey } from './invariant-interface.ts'
import { checkLoser } from './loser-setting.ts'
import {
  defineRule,
  fieldName,
  fieldNameList,
  invalidSetting,
  loserSetting,
  nonEmptyStringList,
  recordFilter,
  watches,
  type ConflictRule,
} from './rule-interface.ts'
import { groupText, recordsIn, Selection, shownRegister, subjectValues } from './rule-record.ts'

/** Entries that the conflict of a group, or of a whole prefix, names and holds: the youngest. */
export const maxNamedEntries = 16

interface Settings {
  readonly keys?: readonly string[]
  readonly together?: boolean
  readonly by?: readonly string[]
  readonly field?: string
  readonly count?: boolean
  readonly where?: Where
  readonly min?: number
  readonly max?: number
}

export const bound = defineRule({
  name: 'bound',
  version: 2,
  description: 'a sum is out of bounds',
  severity: 'high',
  hold: true,
  advice: 'Revert one of the changes, or widen the bound. Each change was within the bound on its own.',
  hasSideForEachRecord: true,
  settings: {
    'keys?': nonEmptyStringList,
    'together?': boolean,
    'by?': fieldNameList,
    'field?': fieldName,
    'count?': boolean,
    'where?': recordFilter,
    'min?': number,
    'max?': number,
    'loser?': loserSetting,
  },
  firstSettings: ['keys', 'together', 'field', 'min', 'max'],
  check: (settings) => {
    const { keys, together, by, field, count, where, min, max } = settings as Settings
    if (together === false || (together === true && keys !== undefined))
      throw invalidSetting('together', 'true, and not combined with keys')
    if (by !== undefined && (keys ?? together) !== undefined)
      throw invalidSetting('by', 'used without keys and together')
    if (count === false || (count === true && field !== undefined))
      throw invalidSetting('count', 'true, and not combined with field')
    if ((by ?? where) !== undefined && (field ?? count) === undefined)
      throw invalidSetting('field or count', 'set, because by and where apply to records')
    if (min === undefined && max === undefined) throw invalidSetting('min or max', 'set')
    const isSumOfRecords = count === true || (field !== undefined && (keys ?? together ?? by) !== undefined)
    if (settings['loser'] !== undefined && (max === undefined || !isSumOfRecords))
      throw invalidSetting('loser', 'used only with a max for several records')
    const addsNothing = field !== undefined && valueAt(settings['loser'], field.split('.')) === 0
    if (!addsNothing) checkLoser(settings, [by ?? none, field ?? none].flat())
  },
  checkEffect: (settings, rule) => {
    const { keys, count = false, where, min = -Infinity, max = Infinity } = settings as Settings
    const unwatched = keys?.find((key) => !watches(rule, key))
    if (unwatched !== undefined) throw invalidSetting('keys', `under the prefix of the rule, unlike ${unwatched}`)
    if (keys !== undefined && new Set(keys).size < keys.length)
      throw invalidSetting('keys', 'different from each other')
    if (min > max) throw invalidSetting('min', 'at most max')
    // Without a filter, every group that exists has a record that counts.
    const leastCount = where === undefined && keys === undefined ? 1 : 0
    if (count && min > -Infinity && min <= leastCount)
      throw invalidSetting('min', `more than ${leastCount}, or left out, because the count cannot be less`)
  },
  invariant: (rule) => new Bound(rule).invariant(),
})

/** What one entry adds to a sum. */
interface Share {
  /** The values of the `by` fields. */
  readonly group: readonly Value[]
  /** Undefined if the entry only belongs to the group. */
  readonly amount: number | undefined
  readonly flaw?: EntryFlaw
  cited(): readonly CitedValue[]
}

class Bound {
  readonly #prefix: string
  readonly #settings: Settings
  readonly #scope: 'entry' | 'keys' | 'together' | 'group'
  /** Undefined if the rule applies to counters and registers. */
  readonly #selection: Selection | undefined

  constructor({ prefix, settings }: ConflictRule) {
    const { keys, together, by, field, count, where } = settings as Settings
    this.#prefix = prefix
    this.#settings = settings
    if (keys !== undefined) this.#scope = 'keys'
    else if ((by ?? count) !== undefined) this.#scope = 'group'
    else this.#scope = together === true ? 'together' : 'entry'
    const fields = [by ?? none, field ?? none].flat()
    if ((field ?? count) !== undefined)
      this.#selection = new Selection({ fields, where, needsNoField: fields.length === 0 })
  }

  invariant(): Invariant {
    const scope = this.#scope
    const isAggregated = (key: string): boolean => isUserKey(key) && this.#isWatched(key)
    return {
      prefix: scope === 'keys' ? '' : this.#prefix,
      ...(scope === 'entry' ? { isPerEntry: true } : { takesTurns: true, isAggregated }),
      ...(scope === 'together' && { sumSubject: [this.#prefix] }),
      isWhole: true,
      partOf:
        this.#selection?.parts.partOf ??
        ((cell) => ([counter.id, register.id].includes(cell.charCodeAt(0)) ? '' : undefined)),
      read: (entry) => {
        const share = this.#isWatched(entry.key) ? this.#shareOf(entry) : undefined
        return share === undefined ? none : [share.flaw ?? none, this.#termsOf(entry.key, share)].flat()
      },
      subjects: (key, { before, after }, index) => {
        if (scope === 'entry') return [[key]]
        // While the index is built, its sums are partial. But the last entry that is added to one shows its total.
        const isAffected = ({ value }: IndexTerm): boolean => {
          const sumOfOwn = (terms: readonly IndexTerm[]): bigint =>
            sumOfTerms(terms.filter((term) => term.value === value))
          const sum = index.sum(value)
          return this.#excessOf(sum) > 0n || this.#excessOf(sum - sumOfOwn(after) + sumOfOwn(before)) > 0n
        }
        const terms = [...after, ...before].filter(({ range }) => range === undefined)
        if (scope === 'group') return terms.filter(isAffected).map(({ data }) => data as ViolationKey)
        return !index.isBuilt || terms.some(isAffected) ? [this.#settings.keys ?? [this.#prefix]] : none
      },
      violation: (subject, state) =>
        scope === 'entry' || scope === 'keys' ? this.#ofEntries(subject, state) : this.#ofIndex(subject, state),
    }
  }

  #isWatched(key: string): boolean {
    return this.#settings.keys?.includes(key) ?? key.startsWith(this.#prefix)
  }

  #excessOf(sum: bigint): bigint {
    const { min, max } = this.#settings
    if (min !== undefined && sum < fixedPoint(min)) return fixedPoint(min) - sum
    return max !== undefined && sum > fixedPoint(max) ? sum - fixedPoint(max) : 0n
  }

  #isTooLow(sum: bigint): boolean {
    const { min } = this.#settings
    return min !== undefined && sum < fixedPoint(min)
  }

  #shareOf(entry: Entry): Share | undefined {
    const selection = this.#selection
    if (selection === undefined) return shareOfNumber(entry)
    const { by = none, field } = this.#settings
    const shares = recordsIn(entry, '').flatMap((member): readonly Share[] => {
      const group = member.valuesOf(by)
      if (group === undefined) return none
      const share = { group: subjectValues(group), amount: undefined, cited: () => selection.cite(member) }
      if (!selection.includes(member)) return [share]
      if (field === undefined) return [{ ...share, amount: 1 }]
      const value = member.field(field) ?? null
      if (typeof value === 'number') return [{ ...share, amount: value }]
      return [value === null ? share : { ...share, flaw: selection.flaw(member, field, 'be a number') }]
    })
    return shares.find(({ amount, flaw }) => (amount ?? flaw) !== undefined) ?? shares[0]
  }

  #termsOf(key: string, share: Share): readonly IndexTerm[] {
    const { group, amount } = share
    const counts = amount !== undefined
    if (this.#scope === 'group') {
      if (!counts && this.#settings.min === undefined) return none
      const value = digestOf(group)
      return [{ value, data: group, ...(counts && { amount }) }, ageTermOf(value, share)]
    }
    if (!counts) return none
    if (this.#scope === 'keys') return [{ value: null, amount }]
    if (this.#scope === 'together') return [{ value: null, amount }, ageTermOf(null, share)]
    return this.#excessOf(fixedPoint(amount)) > 0n ? [{ value: key }] : none
  }

  /** Judges one entry, or those in `keys`. That needs no index. */
  #ofEntries([key]: ViolationKey, state: IndexedState): InvariantViolation | undefined {
    const keys = (this.#settings.keys ?? [key]).filter(isUserKey)
    const shares = keys.flatMap((each) => this.#shareOf(state.entry(each)) ?? none)
    const amounts = shares.flatMap(({ amount }) => amount ?? none)
    if (amounts.length === 0 && this.#scope === 'entry') return undefined
    const sum = amounts.reduce((total, amount) => total + fixedPoint(amount), 0n)
    const excess = this.#excessOf(sum)
    if (excess === 0n) return undefined
    const { field, count } = this.#settings
    const what = count === true ? `the number of records among ${listText(keys)}` : keys.join(' + ')
    const message = `${field === undefined ? '' : `${field} of `}${what} ${this.#requirementText(sum)}`
    const cited = (): readonly CitedValue[] => shares.flatMap((share) => share.cited())
    const contest = this.#scope === 'keys' && this.#contestOf(youngestFirst(cited()), sum, true, state)
    return { degree: excess, excess, keys, message, cited, ...(contest && { contest }) }
  }

  /** Judges a group, or all entries under the prefix. */
  #ofIndex(subject: ViolationKey, state: IndexedState): InvariantViolation | undefined {
    const value = this.#scope === 'group' ? digestOf(subject) : null
    if (!state.isBuilt || (value !== null && state.count(value) === 0)) return undefined
    const sum = state.sum(value)
    const excess = this.#excessOf(sum)
    if (excess === 0n) return undefined
    // Too low a sum can also be repaired by a member that does not count yet.
    const members = youngestMembers(state.intervals, value, this.#isTooLow(sum) ? 'all' : 'counting')
    const values = members.flatMap((key) => this.#shareOf(state.entry(key))?.cited() ?? none)
    const keys = youngestFirst(values).slice(0, maxNamedEntries)
    const contest = this.#contestOf(keys, sum, keys.length === members.length, state)
    const { by, field, count } = this.#settings
    const what = count === true ? 'the number of records' : `the sum${field === undefined ? '' : ` of ${field}`}`
    const scope = by === undefined ? `under "${this.#prefix}"` : `for ${groupText(by, subject)}`
    return {
      degree: excess,
      excess,
      keys,
      ...(contest && { contest }),
      prefix: this.#prefix,
      message: `${what} ${scope} ${this.#requirementText(sum)}`,
      cited: () => values.filter(({ key }) => keys.includes(key)),
    }
  }

  /**
   * As few of the youngest records lose as make the sum fit. `keys` has the youngest first, and `isComplete` if it has all
   * that count.
   */
  #contestOf(keys: readonly string[], sum: bigint, isComplete: boolean, state: IndexedState): Contest | undefined {
    const { max } = this.#settings
    if (max === undefined || this.#isTooLow(sum)) return undefined
    const amounts = new Map<string, bigint>()
    const amountOf = (key: string): bigint =>
      amounts.getOrInsertComputed(key, () => fixedPoint(this.#shareOf(state.entry(key))?.amount ?? 0))
    const plan = (kept: string): { readonly losers: readonly string[]; readonly fits: boolean } => {
      let excess = this.#excessOf(sum)
      const losers = new Set<string>()
      for (const key of keys) {
        if (excess <= 0n || key === kept || amountOf(key) <= 0n) continue
        losers.add(key)
        excess -= amountOf(key)
      }
      // A small record may fit after all, once an older and larger one has lost.
      for (const key of [...losers].toReversed()) {
        if (excess + amountOf(key) > 0n) continue
        losers.delete(key)
        excess += amountOf(key)
      }
      return { losers: [...losers], fits: excess <= 0n }
    }
    return {
      losersTo: (kept) => {
        const { losers, fits } = plan(kept)
        return fits || (!isComplete && amountOf(kept) <= fixedPoint(max)) ? losers : none
      },
      outlasts: (kept) => !plan(kept).fits,
    }
  }

  #requirementText(sum: bigint): string {
    const { min, max } = this.#settings
    return `must be ${this.#isTooLow(sum) ? `at least ${min}` : `at most ${max}`}, not ${fromFixedPoint(sum)}`
  }
}

/** The end of a member's range in the tree of ages says whether it counts. A search skips the others without reading them. */
const ageEnds = { idle: Number.MAX_SAFE_INTEGER, counting: Number.MAX_VALUE }

/** Lists a member of a sum by its age. The postings of a value are in the order of arrival, which differs between nodes. */
function ageTermOf(sum: string | null, share: Share): IndexTerm {
  const time = share.cited().reduce((newest, value) => Math.max(newest, value.time), 0)
  return { value: sum ?? '', range: [time, share.amount === undefined ? ageEnds.idle : ageEnds.counting] }
}

/** Returns one key more than a conflict names, if there are so many. */
function youngestMembers(ages: IntervalSearch, sum: string | null, which: 'all' | 'counting'): readonly string[] {
  const previous = (before: IntervalStart): IntervalStart | undefined =>
    ages.lastReaching(sum ?? '', before, which === 'all' ? 0 : ageEnds.idle, () => false)
  const keys: string[] = []
  let member = previous({ start: Infinity, key: '' })
  while (member !== undefined && keys.push(member.key) <= maxNamedEntries) member = previous(member)
  return keys
}

/** Returns the keys of these values. An entry is as old as the newest of its values. */
function youngestFirst(values: readonly CitedValue[]): readonly string[] {
  const sorted = values.toSorted((a, b) => byTime(b, a) || compareUtf8(b.key, a.key))
  return [...new Set(sorted.map(({ key }) => key))]
}

/** Returns the share of a counter or a register. */
function shareOfNumber(entry: Entry): Share | undefined {
  const cited = (): readonly CitedValue[] => [counter.id, register.id].flatMap((type) => liveValues(entry, type))
  if (entry.types().includes(counter.id))
    return { group: none, amount: counter.read(entry.cells(counter.id)).value, cited }
  const bytes = shownRegister(entry)?.value
  const value = (bytes && tryDecodeValue(bytes)) ?? null
  if (value === null) return undefined
  if (typeof value === 'number') return { group: none, amount: value, cited }
  const flaw = { message: `${entry.key} must be a number, not ${valueExcerpt(value)}`, cited }
  return { group: none, amount: undefined, flaw, cited }
}
