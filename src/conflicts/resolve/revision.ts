/**
 * The revision of a conflict says what a decider was shown. It changes with each write to one of the entries, but a
 * decision is stale only if the dispute has changed since, or something that the decision would overwrite.
 *
 * Its parts are separated by periods: a digest of the dispute followed by one of the entries, a digest of which fields
 * exist, the newest value of each origin, and a digest of each disputed field that has been removed. Typing in a document
 * changes none of them, or a conflict could not be decided while people type, and a claim counts only with its holder.
 */
import { none } from '../../base/collections/short-lists.ts'
import { fromBinaryString } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { summarizeCells } from '../../crdt/entry-summary.ts'
import { liveValuesOf } from '../../crdt/field-notes.ts'
import type { Field } from '../../crdt/field-overlap.ts'
import { SiblingSummary } from '../../crdt/sibling-summary.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { claim } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { authorsOf } from '../record/agent-reports.ts'
import type { Choice } from '../record/choice.ts'
import { deletionSide, type DerivedConflict } from '../record/derived-conflict.ts'
import { deletedSpace } from '../rules/deleted-space.ts'
import { deletion } from '../rules/deletion.ts'
import { cellNameOf, keysOf } from '../rules/finding.ts'
import { race } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { question } from '../rules/task-escalation.ts'
import { lossesOf } from './losers.ts'
import { fieldPicks } from './pick.ts'
import { sideOf, targetsOfOperation, valueCellOf } from './stage-decision.ts'

type Entries = Pick<SpaceView, 'entry'>

const disputeDigits = 10
const digestDigits = 6
/**
 * Origins that a revision names, those of disputed values first. A value of any other counts as unseen, unless no entry
 * has changed.
 */
const maxOrigins = 64
/** Removed fields that a revision names. Any other counts as removed since, unless the same fields exist. */
const maxRemovedFields = 64

export function revisionOf(space: Entries, conflict: DerivedConflict): string {
  const { state, keys, signature } = conflict
  if (state === 'closed' || conflict.rule.kind === question || conflict.rule.kind === deletedSpace) return signature
  const entries = keys.map((key) => space.entry(key))
  const contested = keysOf(conflict.reasons.filter(({ rule }) => rule.kind !== race))
  const holders = entries.map((entry): Value => {
    // A claim that a winner has merely taken on the side may change hands.
    if (!contested.includes(entry.key)) return null
    const { fence, holder } = claim.read(entry.cells(claim.id)).value
    return [fence, holder]
  })
  const values = new SiblingSummary()
  for (const entry of entries) values.join(summaryOf(entry, conflict))
  const disputed = new Set(conflict.disputes.flatMap((dispute) => dispute.values.map(({ origin }) => origin)))
  const heads = Array.from(values.heads)
    .sort(([a], [b]) => Number(disputed.has(b)) - Number(disputed.has(a)) || (a < b ? -1 : 1))
    .slice(0, maxOrigins)
    .map(([origin, seq]) => shortDigest(origin) + seq.toString(36))
  const dispute = digestOf([signature, holders, ...authorsOf(conflict.record, conflict.reasons)]).slice(
    0,
    disputeDigits,
  )
  const parts = [...heads, ...removedFields(space, conflict)]
  return [dispute + shortDigest(values.digest), shortDigest(entries.map(shapeOf)), ...parts].join('.')
}

/** Names the disputed fields that have no value, as in a conflict that awaits a person although its cause is gone. */
function removedFields(space: Entries, { reasons }: DerivedConflict): readonly string[] {
  const removed = reasons.flatMap(({ isKept, cited }) => (isKept === true ? cited : none))
  const cells = new Map(removed.map((value) => [cellNameOf(value), value]))
  return Array.from(cells)
    .slice(0, maxRemovedFields)
    .flatMap(([name, cell]) => (liveValuesOf(space.entry(cell.key), cell).length === 0 ? shortDigest(name) : none))
}

function shortDigest(value: Value): string {
  return digestOf(value).slice(0, digestDigits)
}

/** Summarizes the values of an entry that a revision covers. Against a deletion, those include the edits of a document. */
function summaryOf(entry: Entry, conflict: DerivedConflict): SiblingSummary {
  const isCovered = (type: TypeId): boolean =>
    type !== claim.id && (typeOf(type)?.isDocument !== true || conflict.reasonsOf(deletion).length > 0)
  const summary = new SiblingSummary()
  for (const type of entry.types().filter(isCovered)) summary.join(summarizeCells(type, entry.cells(type)))
  return summary
}

/** Changes when something is removed from the entry, which the dots of the remaining values need not show. */
function shapeOf(entry: Entry): Value {
  return [entry.types(), Array.from(entry.cells(record.id).all(), ([path]) => fromBinaryString(path))]
}

/** Reports whether a choice that was made on the revision `seen` can still be applied. */
export function isCurrent(
  space: Entries,
  conflict: DerivedConflict,
  choice: Choice,
  seen: string,
  present: string,
): boolean {
  if (seen === present) return true
  const [, shape, ...parts] = seen.split('.')
  if (shape === undefined || seen.slice(0, disputeDigits) !== present.slice(0, disputeDigits)) return false
  if (choice.side !== undefined && sideOf(conflict, choice) === undefined) return false
  const heads = parts.filter((part) => part.length > digestDigits)
  const seqs = new Map(
    heads.map((head) => [head.slice(0, digestDigits), Number.parseInt(head.slice(digestDigits), 36)]),
  )
  const wasSeen = ({ origin, seq }: Dot): boolean => seq <= (seqs.get(shortDigest(origin)) ?? 0)
  const hasSameShape = shape === present.split('.')[1]
  return targetsOf(conflict, choice).every(({ key, field, removed }) => {
    if (removed !== undefined) return removed.every(wasSeen)
    const entry = space.entry(key)
    const values =
      field === undefined
        ? Array.from(summaryOf(entry, conflict).heads, ([origin, seq]) => ({ origin, seq }))
        : liveValuesOf(entry, field)
    if (!values.every(wasSeen)) return false
    if (hasSameShape || field === undefined) return hasSameShape
    // A field without a value may have been removed since, unless the revision names it.
    return values.length > 0 || parts.includes(shortDigest(cellNameOf({ ...field, key })))
  })
}

/** What a decision overwrites: some values, or else one field, or else the whole entry. */
interface Target {
  readonly key: string
  readonly field?: Field
  readonly removed?: readonly Dot[]
}

function targetsOf(conflict: DerivedConflict, choice: Choice): readonly Target[] {
  if (choice.kind === 'write') {
    if (choice.operations !== undefined) return choice.operations.flatMap(targetsOfOperation)
    const cell = valueCellOf(conflict)
    return cell === undefined ? conflict.keys.map((key) => ({ key })) : [{ key: cell.key, field: cell }]
  }
  const side = choice.kind === 'pick' ? sideOf(conflict, choice) : undefined
  if (side === undefined) return none
  if (side === deletionSide) return [{ key: conflict.subject[1] }]
  return [
    ...lossesOf(conflict, side).flatMap(targetsOfOperation),
    ...fieldPicks(conflict, side).map(({ dispute: { key }, removed }) => ({ key, removed })),
  ]
}
