/**
 * Records a contradiction that a detector reports. Such a report is identified by its entries and writes, so repeated
 * reports, even from both sides of a partition, are one. A report about one entry is part of that entry's conflict. A
 * report that has been decided opens nothing. `raise-and-withdraw.ts` builds the reports of agents from the same parts.
 */
import { none } from '../../base/collections/short-lists.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { rootPath, type Path } from '../../crdt/cell-model-and-merge.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import type { Delta } from '../../crdt/delta.ts'
import { text } from '../../crdt/types/text/text.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Committed, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { conflictId, type Subject } from '../record/subject.ts'
import { cite, type CitedValue } from '../rules/finding.ts'
import { citedEdits } from '../rules/text.ts'
import { dotName, plainDot } from '../../crdt/dot-codec.ts'
import { ConflictRecord, ConflictRecordWriter, findingPath } from '../record/conflict-record.ts'
import { addVerdict, hasRoomForVerdict, readVerdict, type VerdictInput } from '../record/verdicts.ts'
import { isReservedField } from '../rules/delta-edits.ts'
import type { ConflictRule } from '../rules/rule-interface.ts'
import { ruleView } from '../rules/space-view.ts'
import { liveWrites, writeAt, type WriteSource } from './load-written-values.ts'

export interface ContradictionReport {
  readonly rule: ConflictRule
  readonly keys: readonly string[]
  /** The writes that contradict each other. */
  readonly dots: readonly Dot[]
  /** The values in dispute. The default is everything that `dots` wrote to the entries. */
  readonly cited?: readonly CitedValue[] | undefined
  readonly agent: string
  readonly verdict: VerdictInput
}

export function reportedId(space: string, rule: string, keys: readonly string[], dots: readonly Dot[]): string {
  return digestOf([space, rule, [...new Set(keys)].sort(), [...new Set(dots.map(dotName))].sort()])
}

export function subjectOfReport(report: string, keys: readonly string[]): Subject {
  const [key] = keys
  return key !== undefined && keys.every((other) => other === key) ? ['entry', key] : ['report', report]
}

/** Reports whether a report is on record, open or decided. */
export function isReported(space: Space, rule: ConflictRule, report: string, keys: readonly string[]): boolean {
  const record = ConflictRecord.read(space, conflictId(space.id, subjectOfReport(report, keys)))
  const reason = { rule, mark: report, cited: none }
  return record.get(findingPath(reason)).length > 0 || record.accepts(reason)
}

/** Writes the report and the verdict in one delta, and returns the id of the conflict. Throws as `citeWrites` does. */
export function raiseConflict(
  replica: Replica,
  space: Space,
  report: ContradictionReport,
  nowMs: number,
): Committed<string> {
  const { rule, keys, dots, agent, verdict } = report
  const cited = report.cited ?? citeWrites(space, keys, dots)
  const reason = { rule, keys, cited, mark: reportedId(space.id, rule.name, keys, dots) }
  const subject = subjectOfReport(reason.mark, keys)
  const id = conflictId(space.id, subject)
  const record = ConflictRecord.read(space, id)
  const isRepetition = readVerdict(record, reason.mark, agent) !== undefined
  if (record.accepts(reason) || isRepetition || !hasRoomForVerdict(record, reason.mark, agent))
    return { result: id, dot: undefined, batch: 0 }
  checkRoomForReport(record, findingPath(reason))
  return replica.transact(space, { nowMs, agent, reason: verdict.reason }, (change) => {
    const writer = new ConflictRecordWriter(change, space, subject, keys)
    writer.addFinding(reason)
    addVerdict(writer, reason.mark, agent, verdict)
    return id
  })
}

/** Throws `too_large` if the record is full, unless it already has a finding at `path`. */
export function checkRoomForReport(record: ConflictRecord, path: Path): void {
  const limit = limits.conflictCandidates
  if (record.list('found').length >= limit && record.get(path).length === 0)
    throw new SkeinError('too_large', `conflict ${record.id} already has ${limit} reports: decide it first`, { limit })
}

/**
 * Returns what the named writes wrote to the entries. The default is the newest live writes of each entry. Throws
 * `not_found` unless each write changed one of the entries, and each entry was changed by one of the writes.
 */
export function citeWrites(
  space: Space,
  keys: readonly string[],
  named: readonly Dot[] | undefined,
): readonly CitedValue[] {
  const perEntry = limits.conflictWrites / limits.raisedKeys
  // The node's own fields, such as the embedding of a memory, cannot be cited.
  const isCitable = ({ writes }: Delta): boolean => !writes.every(isReservedField)
  const dots =
    named ?? keys.flatMap((key) => liveWrites(space.entry(key)).filter(isCitable).slice(-perEntry).map(plainDot))
  const byWrite = dots.map((dot) => citeWrite(ruleView(space), dot, keys))
  const untouched = keys.find((key) => !byWrite.flat().some((citedValue) => citedValue.key === key))
  if (untouched !== undefined) {
    const problem = named === undefined ? 'does not exist' : 'must be changed by one of the dots'
    throw new SkeinError('not_found', `raise: entry ${untouched} ${problem}`, { key: untouched })
  }
  // The record keeps a limited number of values, so each write gets an equal share.
  return byWrite.flatMap((all) => all.slice(0, Math.max(1, Math.floor(limits.conflictWrites / dots.length))))
}

function citeWrite(source: WriteSource, dot: Dot, keys: readonly string[]): readonly CitedValue[] {
  const delta = writeAt(source, dot, keys)
  const cited = delta === undefined ? none : keys.flatMap((key) => changesOf(delta, key))
  if (cited.length > 0) return cited
  // Use the same error whether the dot is unknown or wrote to other entries, so that the caller learns nothing about
  // writes to other entries.
  const message = `raise: ${dotName(dot)} must be a write to one of the entries, and must still be known to this node`
  throw new SkeinError('not_found', message, { dot: dotName(dot) })
}

function changesOf(delta: Delta, key: string): readonly CitedValue[] {
  const writes = delta.writes.filter(
    (write) => write.key === key && write.type !== notesTypeId && !isReservedField(write),
  )
  if (writes.some(({ type }) => type === text.id)) return [citedEdits().citeTextEdit(key, delta)]
  const deletions = writes.length > 0 ? none : delta.clears.filter((clear) => clear.key === key)
  return [
    ...writes.map((write) => cite(write, { ...delta, value: write.value })),
    ...deletions.map(({ type }) => cite({ key, type, path: rootPath }, { ...delta, value: undefined })),
  ]
}
