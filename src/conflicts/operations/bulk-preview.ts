/** What a bulk choice would do to one conflict: the values before and after, and what would be lost. */
import { none } from '../../base/collections/short-lists.ts'
import { jsonOf } from '../../base/encoding/json.ts'
import { isStringArray, valueAt } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { boolean, listOf, object, oneOf, string, type ValueOf } from '../../base/schema.ts'
import { countText, listText } from '../../base/text/format.ts'
import { claim } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import {
  combineLeavesOpenText,
  fieldsText,
  isNamedIn,
  leavesOpenText,
  numberChangesText,
  numberNameOf,
  uncombinedText,
} from '../format.ts'
import { isDeletedSpace } from '../record/deleted-space-writes.ts'
import { severities } from '../rules/rule-interface.ts'
import { textOverlap } from '../rules/text.ts'
import { choiceFor, type BulkChoice } from '../resolve/bulk-choice.ts'
import type { Conflict, ConflictSide, DisputedValue, EntryPreview } from '../resolve/evidence.ts'
import type { DisputedNumber } from '../resolve/logged-evidence.ts'

const previewRow = object({
  key: string,
  field: { ...string, description: 'Empty if the row is about the whole entry.' },
  sides: { ...string, description: 'What the sides wrote, or what they did to a number.' },
  before: string,
  after: string,
  'loss?': { ...string, description: 'What the decision would give up.' },
  'isDeleted?': { ...boolean, description: 'The decision would delete the entry.' },
})

export interface PreviewRow extends ValueOf<typeof previewRow> {}

export const decisionPreview = object({
  space: string,
  id: string,
  severity: oneOf(severities),
  summary: string,
  rows: { ...listOf(previewRow), description: 'The values in dispute, as text for a person.' },
  'staysOpen?': { ...string, description: 'Why the choice would not end this conflict.' },
  'isPartial?': { ...boolean, description: 'With `staysOpen`: the choice is applied, and decides a part.' },
})

export interface DecisionPreview extends ValueOf<typeof decisionPreview> {}

/** Characters of one value. The conflict itself has the rest. */
const maxValueLength = 200

/** Reports whether a listed conflict must be read by its id, for passages, the sum of a long history, or `byAge`. */
export function needsDetails({ reasons, numbers = none, loser }: Conflict): boolean {
  const isUntraced = ({ combined, refusal }: DisputedNumber): boolean => combined === undefined && refusal === undefined
  return loser !== undefined || reasons.some(({ kind }) => kind === textOverlap.name) || numbers.some(isUntraced)
}

/** Without a choice, or with one that does not apply, the rows show the conflict as it is. */
export function previewDecision(conflict: Conflict, requested: BulkChoice | undefined): DecisionPreview {
  const { space, id, severity, summary } = conflict
  const refusal = requested && refusalOf(conflict, requested)
  const choice = refusal === undefined ? requested : undefined
  const deletions = deletionRows(conflict, choice)
  const others =
    conflict.loser === undefined
      ? [...fieldRows(conflict, choice), ...passageRows(conflict, choice)]
      : recordRows(conflict, conflict.loser, choice)
  const rows = [...deletions, ...others.filter(({ key }) => !deletions.some((deleted) => deleted.key === key))]
  const remainder = choice && remainderOf(conflict, choice)
  const preview = { space, id, severity, summary, rows }
  if (remainder !== undefined) return { ...preview, staysOpen: remainder, isPartial: true }
  return { ...preview, ...(refusal !== undefined && { staysOpen: refusal }) }
}

function refusalOf(conflict: Conflict, choice: BulkChoice): string | undefined {
  if (conflict.task !== undefined) return "a task escalation must be decided with one of the task's options"
  if (choice.kind === 'combine') {
    const named = conflict.numbers?.filter((number) => isCombined(number, choice)) ?? none
    if (named.length === 0) return `no race changed ${listText(choice.fields ?? none)} here`
    const refused = named.find(({ refusal }) => refusal !== undefined)
    return refused && `${refused.field} cannot be combined, because ${refused.refusal}`
  }
  try {
    const { side } = choiceFor(conflict, choice)
    const isPossible = side === undefined || conflict.sides.some(({ name, canPick }) => canPick && name === side)
    return isPossible ? undefined : `${side} is not a side that can be picked`
  } catch (error) {
    if (error instanceof SkeinError) return error.message
    throw error
  }
}

/** Says what a choice leaves undecided although it applies. */
function remainderOf(conflict: Conflict, choice: BulkChoice): string | undefined {
  if (choice.fields !== undefined) {
    const others = combineLeavesOpenText(conflict, choice.fields)
    return others && `combining ${listText(choice.fields)} ${others}`
  }
  if (choice.kind === 'keep-once') {
    const differing = conflict.passages?.filter(({ isSameEdit }) => !isSameEdit).length ?? 0
    if (differing > 0)
      return `the sides made different edits in ${countText(differing, 'passage')}; decide it by its id`
    return conflict.reasons.find(({ kind }) => kind !== textOverlap.name)?.description
  }
  const picked = pickedSide(conflict, choice)
  if (picked?.leavesOpen === undefined) return undefined
  if (choice.kind === 'pick') return `picking ${picked.name} ${leavesOpenText(picked)}`
  // `keep-first` and `keep-last` go on with the further records.
  if (conflict.loser !== undefined) return undefined
  const fields = rivalsByField(conflict)
  const isComplete = winnersOf(conflict, choice, fields).size === fields.length
  return isComplete ? undefined : 'a further pick would discard a later write; decide it by its id'
}

function isCombined({ field }: DisputedNumber, { fields = none }: BulkChoice): boolean {
  return isNamedIn(fields, field)
}

function pickedSide(conflict: Conflict, choice: BulkChoice | undefined): ConflictSide | undefined {
  const picked = choice && choiceFor(conflict, choice).side
  return conflict.sides.find(({ name }) => name === picked)
}

function deletionRows(conflict: Conflict, choice: BulkChoice | undefined): PreviewRow[] {
  const rowOf = (key: string, before: string): PreviewRow => ({
    key,
    field: '',
    sides: '',
    before,
    after: '(deleted)',
    isDeleted: true,
  })
  if (isDeletedSpace(conflict) && choice?.kind === 'dismiss')
    return conflict.keys.map((key) => rowOf(key, '(written to the deleted space)'))
  const result = pickedSide(conflict, choice)?.result ?? none
  return conflict.current
    .filter(({ key, exists }) => exists && result.some((after) => after.key === key && !after.exists))
    .map(({ key, value }) => rowOf(key, shownValue(value)))
}

/** In a conflict between records, each row is one record. */
function recordRows(
  conflict: Conflict,
  loser: NonNullable<Conflict['loser']>,
  choice: BulkChoice | undefined,
): PreviewRow[] {
  const picked = pickedSide(conflict, choice)
  const { keys = none, count = 0 } = picked?.losers ?? {}
  // The keys of the losers are cut short only if all other records lose.
  const loses = (side: ConflictSide): boolean => (count > keys.length ? side !== picked : keys.includes(side.key ?? ''))
  return conflict.sides.map((side) => ({
    key: side.key ?? '',
    field: 'record',
    sides: `by ${side.agent}`,
    before: 'as it is',
    after: loses(side) ? fieldsText(loser) : 'as it is',
  }))
}

interface SideValue extends DisputedValue {
  readonly side: ConflictSide
}

/** The values that the sides have in one field, oldest first. Never empty. */
type Rivals = readonly SideValue[]

function namesOf({ type, path }: DisputedValue): readonly string[] {
  if (type === claim.name) return ['holder']
  return type === record.name && isStringArray(path) ? path : none
}

function rivalsByField({ sides }: Conflict): Rivals[] {
  const values = sides
    .flatMap((side) => side.values.map((value) => ({ ...value, side })))
    .filter(({ type }) => type === record.name || type === register.name || type === claim.name)
    .sort((a, b) => a.at - b.at)
  return Array.from(Map.groupBy(values, ({ key, path }) => JSON.stringify([key, path])).values())
}

/** Returns the side that wins each field. `keep-first` and `keep-last` pick again for as long as fields are left. */
function winnersOf(conflict: Conflict, choice: BulkChoice, fields: readonly Rivals[]): Map<Rivals, ConflictSide> {
  const winners = new Map<Rivals, ConflictSide>()
  let picked = pickedSide(conflict, choice)
  while (picked !== undefined) {
    for (const rivals of fields)
      if (!winners.has(rivals) && rivals.some(({ side }) => side === picked)) winners.set(rivals, picked)
    if (choice.kind === 'pick') break
    const newestFirst = fields
      .flatMap((rivals) => (winners.has(rivals) ? none : rivals))
      .filter(({ side }) => side.canPick)
      .sort((a, b) => (a.original ?? a).at - (b.original ?? b).at)
      .reverse()
    const next = [...new Set(newestFirst.map(({ side }) => side))].at(choice.kind === 'keep-last' ? 0 : -1)
    const isDiscarded = ({ key, path }: DisputedValue): boolean =>
      newestFirst.some((value) => value.key === key && fullText(value.path) === fullText(path))
    picked = next?.discards?.some(isDiscarded) === true ? undefined : next
  }
  return winners
}

function fieldRows(conflict: Conflict, choice: BulkChoice | undefined): PreviewRow[] {
  const { numbers = none, disputedKey = '' } = conflict
  const fields = rivalsByField(conflict)
  const winners = choice && winnersOf(conflict, choice, fields)
  const rivalsOf = ({ field }: DisputedNumber): Rivals | undefined =>
    fields.find((rivals) => rivals.some((value) => value.key === disputedKey && numberNameOf(value) === field))
  // A pick leaves the fields undecided in which its side has no value, and `combine` gives up nothing.
  const isDecided = (rivals: Rivals | undefined): boolean =>
    choice !== undefined &&
    choice.kind !== 'combine' &&
    (winners?.size === 0 || rivals === undefined || winners?.has(rivals) === true)
  const numberRows = numbers.map((number): PreviewRow => {
    const rivals = rivalsOf(number)
    const winner = rivals && winners?.get(rivals)
    const kept = rivals?.findLast(({ side }) => side === winner)?.value ?? number.value
    const isNamed = choice !== undefined && isCombined(number, choice)
    const after = isNamed ? number.combined : kept
    const loss = isDecided(rivals) ? uncombinedText(number, after) : undefined
    return {
      key: disputedKey,
      field: number.field,
      sides: number.changes.length > 0 ? numberChangesText(number) : writersText(rivals ?? none),
      before: shownValue(number.value, '(none)'),
      after: shownValue(after, isNamed ? '(too many changes to preview)' : '(none)'),
      ...(loss !== undefined && { loss }),
    }
  })
  const numeric = new Set(numbers.map(rivalsOf))
  const others = fields.filter((rivals) => !numeric.has(rivals))
  return [...numberRows, ...others.map((rivals) => valueRow(conflict, rivals, winners?.get(rivals), isDecided(rivals)))]
}

function valueRow(
  conflict: Conflict,
  rivals: Rivals,
  winner: ConflictSide | undefined,
  isDecided: boolean,
): PreviewRow {
  const newest = rivals.at(-1) as SideValue
  const { key, type } = newest
  const kept = rivals.findLast(({ side }) => side === winner) ?? newest
  const before = readField(conflict.current, newest)
  const after = readField(winner?.result ?? conflict.current, kept)
  const isContested = conflict.sides.filter(({ values }) => values.some((value) => value.key === key)).length > 1
  // Two long values may look the same once they are shortened.
  const isKept = (rival: SideValue): boolean =>
    rival.value === undefined ? rival === kept : fullText(rival.value) === fullText(after)
  const dropped = isDecided && isContested && type !== claim.name ? rivals.filter((rival) => !isKept(rival)) : none
  const absent = kept.omittedBytes > 0 ? undefined : '(none)'
  return {
    key,
    field: namesOf(newest).join('.') || 'value',
    sides: isContested ? writersText(rivals) : `by ${newest.agent}`,
    before: shownValue(before, absent),
    after: shownValue(after, absent),
    ...(dropped.length > 0 && { loss: `drops ${listText(dropped.map(({ value }) => shownValue(value)))}` }),
  }
}

/** Reads the field of `written` in its entry. An entry that is too large for a preview is taken to have that value. */
function readField(entries: readonly EntryPreview[], written: DisputedValue): unknown {
  const entry = entries.find(({ key }) => key === written.key)
  if (entry?.exists === false) return undefined
  if (entry?.value === undefined) return written.value
  const value = valueAt(entry.value, namesOf(written))
  return written.type === claim.name ? (value ?? undefined) : value
}

function writersText(rivals: Rivals): string {
  const texts = rivals.map(
    ({ agent, type, value }) => `${agent} ${type === claim.name ? 'held it' : shownValue(value)}`,
  )
  return [...new Set(texts)].join(', ')
}

function passageRows({ passages = none }: Conflict, choice: BulkChoice | undefined): PreviewRow[] {
  return passages.map(({ id, key, merged, isSameEdit, sides }) => {
    const kept = choice?.kind === 'keep-once' && isSameEdit ? sides[0] : sides.find(({ name }) => name === choice?.side)
    const dropped = kept === undefined ? none : sides.filter(({ text }) => text !== kept.text)
    return {
      key,
      field: `passage ${id}`,
      sides: isSameEdit
        ? `the same edit by ${listText(sides.map(({ name }) => name))}`
        : sides.map(({ name, text }) => `${name} ${shownValue(text)}`).join(', '),
      before: shownValue(merged),
      after: shownValue(kept?.text ?? merged),
      ...(dropped.length > 0 && { loss: `drops ${listText(dropped.map(({ text }) => shownValue(text)))}` }),
    }
  })
}

const fullText = (value: unknown): string | undefined =>
  value === undefined ? undefined : JSON.stringify(jsonOf(value))

function shownValue(value: unknown, absent: string = '(too long to show)'): string {
  const text = fullText(value) ?? absent
  return text.length > maxValueLength ? `${text.slice(0, maxValueLength).toWellFormed()}…` : text
}
