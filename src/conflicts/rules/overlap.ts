/**
 * The `overlap` rule: two records of one group have ranges that overlap, such as two stays in one room.
 *
 * The ranges of a group are ordered by start, and then by key. A conflict is about a range that starts within an earlier
 * one, and names the last such one as its rival. So n ranges have fewer than n conflicts. Every range that overlaps
 * another is named by one: if it starts within none, the next range starts within it.
 *
 *     a  ──────────────────
 *     b     ──────              b has a conflict with a
 *     c        ─────            c has one with b, and with a once b is gone
 *     d               ──────    d has one with a
 */
import { none } from '../../base/collections/short-lists.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Where } from '../../handles/where-filter.ts'
import type { Interval, IntervalSearch, IntervalStart } from '../../replica/indexes/interval-tree.ts'
import { intervalsOf, type IndexTerm, type TermsChange } from '../../replica/indexes/secondary-index.ts'
import { isUserKey, valueExcerpt, type Contest } from './finding.ts'
import type { EntryFlaw, IndexedState, InvariantViolation, ViolationKey } from './invariant-interface.ts'
import { parseIsoTime } from './iso-time.ts'
import { checkLoser } from './loser-setting.ts'
import { defineRule, fieldName, fieldNameList, invalidSetting, loserSetting, recordFilter } from './rule-interface.ts'
import { groupText, Selection, subjectValues, type RuleRecord } from './rule-record.ts'

interface Settings {
  readonly by?: readonly string[]
  readonly start: string
  readonly end: string
  readonly where?: Where
}

/** `tree` names the group. */
type Range = Interval & { readonly tree: string }

/** The end of a range that has none. An index cannot store infinity. */
const openEnd = Number.MAX_VALUE

export const overlap = defineRule({
  name: 'overlap',
  description: 'two records have ranges that overlap',
  severity: 'high',
  advice: 'Move or shorten one of the two, or cancel it.',
  hasSideForEachRecord: true,
  settings: { 'by?': fieldNameList, start: fieldName, end: fieldName, 'where?': recordFilter, 'loser?': loserSetting },
  check: (settings) => {
    const { by = none, start } = settings as unknown as Settings
    checkLoser(settings, [...by, start])
  },
  checkEffect: ({ start, end }) => {
    if (start === end) throw invalidSetting('end', 'another field than start')
  },
  invariant: ({ prefix, settings }) => {
    const { by = none, start: startField, end: endField, where } = settings as unknown as Settings
    const selection = new Selection({ fields: [...by, startField, endField], where })

    const recordOf = (entry: Entry): RuleRecord | undefined =>
      selection.recordsIn(entry).find((selected) => selected.valuesOf([...by, startField]) !== undefined)

    function read(selected: RuleRecord): readonly (IndexTerm | EntryFlaw)[] {
      const [startValue = null, endValue = null] = [selected.field(startField), selected.field(endField)]
      const [start, end] = [pointOf(startValue), endValue === null ? openEnd : pointOf(endValue)]
      if (start === undefined || end === undefined) {
        const unreadable = [start === undefined ? startField : none, end === undefined ? endField : none].flat()
        return unreadable.map((field) => selection.flaw(selected, field, 'be a number or an ISO 8601 date or time'))
      }
      if (end < start)
        return [selection.flaw(selected, endField, `be at least ${startField}, ${valueExcerpt(startValue)}`)]
      // As in PostgreSQL, an empty range overlaps nothing.
      if (end === start) return none
      return [{ value: digestOf(subjectValues(selected.valuesOf(by) ?? none)), range: [start, end] }]
    }

    function rangeText(selected: RuleRecord): string {
      const [start = null, end = null] = [selected.field(startField), selected.field(endField)]
      return `${selected.key} is from ${valueExcerpt(start)} ${end === null ? 'on' : `to ${valueExcerpt(end)}`}`
    }

    function violationOf(key: string, rival: Interval, state: IndexedState): InvariantViolation {
      const records = [rival.key, key].flatMap((each) => recordOf(state.entry(each)) ?? none)
      const group = by.length === 0 ? '' : ` of ${groupText(by, records[0]?.valuesOf(by) ?? none)}`
      return {
        degree: 1,
        keys: [rival.key, key],
        // A decision that accepts one rival does not accept the next.
        mark: markOf(rival.key, key),
        message: `the ranges${group} must not overlap, but ${records.map(rangeText).join(', and ')}`,
        cited: () => records.flatMap((selected) => selection.cite(selected)),
      }
    }

    function contestOf(range: Range, rival: Interval, state: IndexedState): Contest {
      const { intervals } = state
      return {
        losersTo: (kept) => [kept === range.key ? rival.key : range.key],
        outlasts: (kept) =>
          kept === range.key && intervals.lastReaching(range.tree, rival, range.start, ignoresNone) !== undefined,
        *rivalsOf(key) {
          for (const { key: other } of overlapping(intervalsOf(key, state.terms(key))[0], intervals)) {
            const selected = recordOf(state.entry(other))
            if (selected !== undefined) yield { key: other, cited: selection.cite(selected), mark: markOf(key, other) }
          }
        },
        ranges: new Map([range, rival].map(({ key, start, end }) => [key, { start, ...(end < openEnd && { end }) }])),
      }
    }

    return {
      prefix,
      takesTurns: true,
      isAggregated: (key) => isUserKey(key) && key.startsWith(prefix),
      ...selection.parts,
      read: (entry) => {
        const selected = recordOf(entry)
        return selected === undefined ? none : read(selected)
      },
      subjects: (key, change, { intervals }) => affectedBy(key, change, intervals),
      violation: ([key], state) => {
        const [range] = isUserKey(key) ? intervalsOf(key, state.terms(key)) : none
        const rival = range && rivalOf(range, state.intervals)
        return range && rival && { ...violationOf(range.key, rival, state), contest: contestOf(range, rival, state) }
      },
      worsenedBy: (key, change, state) => {
        for (const { tree, start, end } of addedRanges(key, change)) {
          const rival = state.intervals.lastReaching(tree, { start: end, key: '' }, start, (other) => other === key)
          if (rival !== undefined) return violationOf(key, rival, state)
        }
        return undefined
      },
    }
  },
})

/** A time counts as its milliseconds since 1970. */
function pointOf(value: Value): number | undefined {
  if (typeof value === 'string') return parseIsoTime(value)
  return typeof value === 'number' ? value : undefined
}

function ignoresNone(): boolean {
  return false
}

function rivalOf(range: Range, intervals: IntervalSearch): Interval | undefined {
  return intervals.lastReaching(range.tree, range, range.start, ignoresNone)
}

function markOf(key: string, other: string): string {
  return digestOf([key, other].sort())
}

/** Yields all other ranges that overlap this one. */
function* overlapping(range: Range | undefined, intervals: IntervalSearch): Generator<Interval, void, void> {
  if (range === undefined) return
  const previous = (before: IntervalStart): Interval | undefined =>
    intervals.lastReaching(range.tree, before, range.start, (key) => key === range.key)
  for (let other = previous({ start: range.end, key: '' }); other !== undefined; other = previous(other)) yield other
}

/** Returns the parts of an entry's range that it did not have before a change. Only these can add an overlap. */
function addedRanges(key: string, { before, after }: TermsChange): readonly Range[] {
  const [[old], [range]] = [intervalsOf(key, before), intervalsOf(key, after)]
  if (range === undefined) return none
  if (old?.tree !== range.tree) return [range]
  const earlier = { ...range, end: Math.min(range.end, old.start) }
  const later = { ...range, start: Math.max(range.start, old.end) }
  return [earlier, later].filter(({ start, end }) => start < end)
}

/**
 * Yields the entries whose conflicts a change may have begun: the entry itself, and the ranges whose rival it may have
 * become. The conflicts that named it before are evaluated anyway.
 */
function* affectedBy(key: string, change: TermsChange, intervals: IntervalSearch): Generator<ViolationKey, void, void> {
  const [[old], [range]] = [intervalsOf(key, change.before), intervalsOf(key, change.after)]
  if (range === undefined) return
  if (rivalOf(range, intervals) !== undefined) yield [key]
  if (old?.tree === range.tree && old.start === range.start && old.end >= range.end) return
  let next = intervals.firstAfter(range.tree, range, ignoresNone)
  while (next !== undefined && next.start < range.end) {
    yield [next.key]
    // The ranges that start within this one have a later rival.
    next = intervals.firstAfter(range.tree, { start: next.end, key: '' }, ignoresNone)
  }
}
