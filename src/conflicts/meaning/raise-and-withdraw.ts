/**
 * An agent raises a report about a set of entries, and withdraws it when the problem is gone. The conflict's id depends
 * only on the keys, so any number of copies of a program can do this after each change. `../record/agent-reports.ts`
 * describes what the record holds.
 *
 * | The report is | A raise | A withdrawal |
 * | --- | --- | --- |
 * | open, and the caller is an author | updates the caller's reason, severity and values, if they differ | removes the caller |
 * | open, by others | adds the caller as an author | does nothing |
 * | accepted with these values and at least this severity, as by `keep-both` or `dismiss` | does nothing | does nothing |
 * | new, withdrawn or corrected, or accepted with older values or a lower severity | opens it, under a new mark | does nothing |
 */
import { limits } from '../../base/limits.ts'
import { listOf, object, oneOf, string, type ValueOf } from '../../base/schema.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { dot } from '../../crdt/entry-version.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Committed, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import {
  hasName,
  isAgentReport,
  isAuthor,
  listReports,
  nextMark,
  reportPath,
  type AgentReport,
} from '../record/agent-reports.ts'
import { changesEntries } from '../record/choice.ts'
import { ConflictRecord, ConflictRecordWriter, isMoreSevereReport, readFinding } from '../record/conflict-record.ts'
import { DerivedConflict } from '../record/derived-conflict.ts'
import { parseReasons, reasonsValue } from '../record/reason-codec.ts'
import { conflictId, type Subject } from '../record/subject.ts'
import { addVerdict, hasRoomForVerdict, readVerdict, removeVerdict } from '../record/verdicts.ts'
import type { Reason } from '../rules/finding.ts'
import { raised } from '../rules/meaning.ts'
import { plainRule, severities, type Severity } from '../rules/rule-interface.ts'
import { checkRoomForReport, citeWrites, reportedId, subjectOfReport } from './raise-conflict.ts'

interface Withdrawal {
  /** Sorted, and without duplicates. */
  readonly keys: readonly string[]
  readonly agent: string
  readonly reason: string | undefined
}

interface Raise extends Withdrawal {
  readonly reason: string
  /** Different writes of the same entries are different reports in one conflict. */
  readonly dots: readonly Dot[] | undefined
  readonly severity: Severity | undefined
}

interface OpenConflicts {
  open(id: string): DerivedConflict | undefined
}

function subjectOf(space: Space, keys: readonly string[]): Subject {
  return subjectOfReport(reportedId(space.id, raised.name, keys, []), keys)
}

function unchanged(id: string): Committed<string> {
  return { result: id, dot: undefined, batch: 0 }
}

/** Writes at most one delta, and returns the id of the conflict. Throws `not_found` as `citeWrites` does. */
export function raiseReport(replica: Replica, space: Space, raise: Raise, nowMs: number): Committed<string> {
  const { keys, dots, agent, reason, severity = raised.severity } = raise
  const subject = subjectOf(space, keys)
  const record = ConflictRecord.read(space, conflictId(space.id, subject))
  const finding = asStored({ rule: { ...plainRule(raised), severity }, keys, cited: citeWrites(space, keys, dots) })
  const name = reportedId(space.id, raised.name, keys, dots ?? [])
  const reports = marksToRaise(record, name, finding, agent)
    .map((mark): AgentReport => ({ ...finding, mark }))
    .filter((report) => admitsAuthor(record, report, agent) && !isRepetition(record, report, raise))
  if (reports.length === 0) return unchanged(record.id)
  for (const { mark } of reports) checkRoomForReport(record, reportPath(mark, agent))
  return replica.transact(space, { nowMs, agent, reason }, (change) => {
    const writer = new ConflictRecordWriter(change, space, subject, keys)
    // A finding that outlived its decision would count again once the record has dropped that decision.
    for (const { path, report } of listReports(record)) if (record.accepts(report)) writer.remove(path)
    for (const report of reports) {
      writer.put(reportPath(report.mark, agent), reasonsValue([report]))
      addVerdict(writer, report.mark, agent, { reason })
    }
    return record.id
  })
}

/** The record holds a limited amount of evidence. What it would drop must not count as a difference. */
function asStored(finding: Reason): Reason {
  const [stored = finding] = parseReasons(reasonsValue([finding]))
  return stored
}

/** An author has several marks if its copies reopened the report in a partition, after different decisions. */
function marksToRaise(record: ConflictRecord, name: string, finding: Reason, agent: string): readonly string[] {
  const open = listReports(record).filter(({ report }) => hasName(report, name) && !record.accepts(report))
  const own = open.filter((stored) => isAuthor(stored, agent))
  if (own.length > 0) return own.map(({ report }) => report.mark)
  if (open[0] !== undefined) return [open[0].report.mark]
  return isAccepted(record, name, finding) ? [] : [nextMark(record, name)]
}

/** A decision that changes the entries does not accept the problem. It attempts a repair, which may have failed. */
function isAccepted(record: ConflictRecord, name: string, finding: Reason): boolean {
  const acceptances = record.decisions.filter(({ choice }) => !changesEntries(choice))
  return acceptances
    .flatMap(({ reasons }) => reasons.filter(isAgentReport))
    .some((decided) => hasName(decided, name) && record.accepts({ ...finding, mark: decided.mark }, acceptances))
}

/** A report with the most authors still admits one that raises its severity, which can happen only a few times. */
function admitsAuthor(record: ConflictRecord, report: AgentReport, agent: string): boolean {
  if (hasRoomForVerdict(record, report.mark, agent)) return true
  const others = record.found.filter(({ mark }) => mark === report.mark)
  return others.every((other) => isMoreSevereReport(report, other))
}

/** Compares dots rather than values, because a node that has pruned its log cites fewer values of the same write. */
function isRepetition(record: ConflictRecord, report: AgentReport, { agent, reason }: Raise): boolean {
  const [stored] = readFinding(record.get(reportPath(report.mark, agent)))
  const writesOf = ({ cited }: Reason): string => [...new Set(cited.map(dotName))].sort().join()
  return (
    stored?.rule.severity === report.rule.severity &&
    writesOf(stored) === writesOf(report) &&
    readVerdict(record, report.mark, agent)?.reason === reason
  )
}

/**
 * Removes the agent's open reports about exactly these keys, and returns the id of the conflict. Every withdrawal is
 * recorded as an ending, even if other authors remain, because they may be withdrawing concurrently.
 */
export function withdrawReports(
  replica: Replica,
  space: Space,
  conflicts: OpenConflicts,
  { keys, agent, reason }: Withdrawal,
  nowMs: number,
): Committed<string> {
  const subject = subjectOf(space, keys)
  const record = ConflictRecord.read(space, conflictId(space.id, subject))
  const open = listReports(record).filter(({ report }) => !record.accepts(report))
  const own = open.filter((stored) => isAuthor(stored, agent)).map(({ report }) => report)
  if (own[0] === undefined) return unchanged(record.id)
  const isClosed = own.length === open.length && conflicts.open(record.id)?.reasons.every(isAgentReport) === true
  // The verdict is removed, so only the ending still says what was reported.
  const withdrew = `withdrew the report "${readVerdict(record, own[0].mark, agent)?.reason ?? ''}"`
  const description = reason === undefined ? withdrew : `${withdrew}: ${reason}`
  return replica.transact(space, { nowMs, agent, reason }, (change) => {
    const writer = new ConflictRecordWriter(change, space, subject, keys)
    for (const { mark } of own) {
      writer.remove(reportPath(mark, agent))
      removeVerdict(writer, mark, agent)
    }
    const ended = new DerivedConflict(subject, 'closed', own, record)
    writer.addEnding(ended, { agent, time: change.time, reason: description }, isClosed)
    return record.id
  })
}

const keyList = { ...listOf({ ...string, minLength: 1 }), minItems: 1, maxItems: limits.raisedKeys }

/** The arguments of `conflicts.raise`, which are the same in the library, over HTTP and on the stream. */
export const raiseFields = {
  space: string,
  keys: { ...keyList, description: 'The entries that contradict each other.' },
  'dots?': {
    ...listOf(dot),
    minItems: 1,
    maxItems: limits.conflictWrites,
    description: 'The writes that contradict each other. The default is the newest live writes of each entry.',
  },
  reason: { ...string, minLength: 1, description: 'Why they contradict each other.' },
  'severity?': oneOf(severities, 'The default is `medium`.'),
}
export const raiseSchema = object(raiseFields)
export interface RaiseArguments extends ValueOf<typeof raiseSchema> {}

export const withdrawFields = {
  space: string,
  keys: { ...keyList, description: 'The entries that the report names, in any order. They need not exist any more.' },
}
export const withdrawSchema = object(withdrawFields)
export interface WithdrawArguments extends ValueOf<typeof withdrawSchema> {}
