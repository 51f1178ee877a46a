/**
 * Opens a case for a contradiction that an agent or a detector reports. The case id is derived from the reported
 * entries and writes, not from the reporter. Repeated reports, even from both sides of a partition, therefore produce
 * one case. A report does not reopen a case that has been decided.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { text } from '../../crdt/types/text.ts'
import type { Committed, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { SpaceCases } from '../resolve/space-cases.ts'
import { dotName, plainDot } from '../dot-codec.ts'
import { branchOf } from '../detect/finding-builder.ts'
import { caseKey } from '../system-keys.ts'
import { caseType } from '../record/case-crdt-type.ts'
import { caseId, type Branch, type CaseHead } from '../record/case.ts'
import type { Finding } from '../record/finding.ts'
import { verdictOperation, type VerdictInput } from '../record/raised-case-verdicts.ts'
import { deletionOf, Edits, touchOf } from '../rules/delta-edits.ts'
import type { ConflictRule, DisputeTarget, Touch } from '../rules/rule-interface.ts'
import { ruleView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'
import { liveWrites, writeAt, type WriteSource } from './load-written-values.ts'

export interface CaseReport extends Pick<CaseHead, 'rule' | 'kind' | 'severity' | 'decides'> {
  readonly keys: readonly string[]
  /** The writes that contradict each other. The default is the newest live writes of each entry. */
  readonly dots: readonly Dot[] | undefined
  readonly agent: string
  readonly verdict: VerdictInput
}

const textRule: ConflictRule = { ...textOverlap, kind: textOverlap, prefix: '', except: [], settings: {} }

function subjectOf(keys: readonly string[], dots: readonly Dot[]): readonly Value[] {
  return [[...new Set(keys)].sort(), [...new Set(dots.map(dotName))].sort()]
}

export function reportedId(space: string, rule: string, keys: readonly string[], dots: readonly Dot[]): string {
  return caseId(space, rule, subjectOf(keys, dots), none)
}

/**
 * Writes the case and the verdict in one delta, and returns the id of the case. Throws `not_found` unless each dot
 * changed one of the entries, and each entry was changed by one of the dots.
 */
export function raiseCase(
  replica: Replica,
  space: Space,
  cases: SpaceCases,
  report: CaseReport,
  nowMs: number,
): Committed<string> {
  const finding = findingOf(space, report)
  const { agent, verdict } = report
  if (cases.read(finding.id)?.state === 'closed') return { result: finding.id, dot: undefined, batch: 0 }
  return replica.transact(space, { nowMs, agent, reason: verdict.reason }, (change) => {
    cases.open(change, finding)
    change.run(space.entry(caseKey(finding.id)), caseType, verdictOperation, { verdict })
    return finding.id
  })
}

function findingOf(space: Space, report: CaseReport): Finding {
  const { rule, kind, severity, decides, keys } = report
  const source = ruleView(space)
  const perEntry = limits.caseBranches / limits.raisedKeys
  const dots = report.dots ?? keys.flatMap((key) => liveWrites(space.entry(key)).slice(-perEntry).map(plainDot))
  const branches = new Map(dots.map((dot) => [dotName(dot), branchAt(source, dot, keys)]))
  const parts = [...branches.values()].flatMap((branch) => branch.parts)
  const untouched = keys.find((key) => !parts.some((part) => part.key === key))
  if (untouched !== undefined) {
    const problem = report.dots === undefined ? 'does not exist' : 'must be changed by one of the dots'
    throw new SkeinError('not_found', `raise: entry ${untouched} ${problem}`, { key: untouched })
  }
  const subject = subjectOf(keys, dots)
  return {
    id: reportedId(space.id, rule, keys, dots),
    head: { rule, kind, severity, safe: 'keep-both', decides, subject, target: targetOf(parts), after: none },
    branches,
    ancestors: new Map(),
    others: new Map(),
  }
}

function branchAt(source: WriteSource, dot: Dot, keys: readonly string[]): Branch {
  const delta = writeAt(source, dot, keys)
  const edits = delta && new Edits(delta)
  const byKey = keys.map((key) => (edits === undefined ? none : touchesOf(edits, key)))
  // Put the first change to each entry at the front. A case records only a limited number of changes per branch, and
  // this order keeps as many entries as possible represented.
  const touches = [...byKey.flatMap((all) => all.slice(0, 1)), ...byKey.flatMap((all) => all.slice(1))]
  if (edits !== undefined && touches.length > 0) return branchOf(edits, touches)
  // Use the same error whether the dot is unknown or wrote to other entries, so that the caller learns nothing about
  // writes to other entries.
  const message = `raise: ${dotName(dot)} must be a write to one of the entries, and must still be known to this node`
  throw new SkeinError('not_found', message, { dot: dotName(dot) })
}

function touchesOf(edits: Edits, key: string): readonly Touch[] {
  const writes = [...edits.puts, ...edits.drops].filter((write) => write.key === key && write.type !== text.id)
  const textEdit = textOverlap.touches(edits, textRule).find((touch) => touch.key === key)
  return [
    ...writes.map((write) => touchOf(write, key)),
    ...(textEdit === undefined ? none : [textEdit]),
    ...edits.deletions.filter((deletion) => deletion.key === key).map(({ type }) => deletionOf(key, type, key)),
  ]
}

/**
 * Returns the register or record cell that all the given changes wrote, or undefined if there is no such single cell. A
 * decision on the case may write a value to that cell.
 */
function targetOf(parts: Branch['parts']): DisputeTarget | undefined {
  const { key, type, path } = parts[0] as Branch['parts'][number]
  const isOneCell = parts.every((part) => part.key === key && part.type === type && part.path === path)
  return isOneCell && (type === register.id || type === record.id) ? { key, type, path } : undefined
}
