/**
 * How the record of a conflict holds the reports of agents. Each author has a finding and a verdict of its own, so no
 * agent's raise or withdrawal overwrites that of another. Authors of the same report share its mark, which consists of
 * the name of the report and a generation. The mark stays the same while the report is open, and triage and
 * notifications hold for that long.
 */
import { none } from '../../base/collections/short-lists.ts'
import { fromBinaryString } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Path } from '../../crdt/cell-model-and-merge.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { byStrictness, distinctCited, type Reason } from '../rules/finding.ts'
import { raised } from '../rules/meaning.ts'
import { readFinding, recordPath, type ConflictRecord } from './conflict-record.ts'

export interface AgentReport extends Reason {
  readonly mark: string
}

export interface StoredReport {
  readonly path: Path
  readonly report: AgentReport
}

const generationDigits = 8

export function isAgentReport(reason: Reason): reason is AgentReport {
  return reason.rule.kind === raised && reason.mark !== undefined
}

/** Returns the mark under which a report opens. Nodes that have the same decisions derive the same one. */
export function nextMark({ decisions }: ConflictRecord, name: string): string {
  return `${name}.${digestOf(decisions.map(dotName)).slice(0, generationDigits)}`
}

export function hasName({ mark }: AgentReport, name: string): boolean {
  return mark.startsWith(`${name}.`)
}

export function reportPath(mark: string, agent: string): Path {
  return recordPath('found', `${mark} ${agent}`)
}

export function isAuthor({ path, report }: StoredReport, agent: string): boolean {
  return path === reportPath(report.mark, agent)
}

/** Returns the finding of each author, including any that a concurrent decision has accepted. */
export function listReports(record: ConflictRecord): readonly StoredReport[] {
  return record.list('found').flatMap(([path, siblings]) => {
    const report = readFinding(siblings).find(isAgentReport)
    return report === undefined ? none : { path, report }
  })
}

/** Names each author of an open report among `reasons`, with the severity that it gives. */
export function authorsOf(record: ConflictRecord, reasons: readonly Reason[]): readonly Value[] {
  if (!reasons.some(isAgentReport)) return none
  return listReports(record)
    .filter(({ report }) => !record.accepts(report))
    .map(({ path, report }) => [fromBinaryString(path), report.rule.severity])
}

/** Combines the findings of each report's authors into one reason, with the highest severity and all cited values. */
export function mergeReports(reasons: readonly Reason[]): readonly Reason[] {
  if (!reasons.some(isAgentReport)) return reasons
  const groups = Map.groupBy(reasons, (reason) => (isAgentReport(reason) ? reason.mark : reason))
  return Array.from(groups.values(), (group) => {
    const strictest = group.toSorted((a, b) => byStrictness(a.rule, b.rule))[0] as Reason
    return group.length === 1 ? strictest : { ...strictest, cited: distinctCited(group.flatMap(({ cited }) => cited)) }
  })
}
