/**
 * Detects the conflicts of an update from a copy of a text that had missed some edits, such as the copy of an editor
 * that was offline. The write itself compared the update with the edit journal, and its record names the missed edits
 * that overlap it (`crdt/types/text-recording.ts`). Only the node that accepted the update raises the case.
 */
import { none } from '../../base/collections/short-lists.ts'
import { hasDot, rootPath } from '../../crdt/cell-model-and-merge.ts'
import type { Delta } from '../../crdt/delta.ts'
import { text } from '../../crdt/types/text.ts'
import { journalType, parseRecord, readRecords, type EditRecord } from '../../crdt/types/text-journal.ts'
import { dotName, plainDot } from '../dot-codec.ts'
import { caseHead, caseId, type Branch } from '../record/case.ts'
import { decisionHistoryId, latestDecisions } from '../record/decision-history.ts'
import type { Finding } from '../record/finding.ts'
import { Edits } from '../rules/delta-edits.ts'
import { watches, type ConflictRule } from '../rules/rule-interface.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'
import { DeltaTouches } from './delta-touches.ts'
import { branchOf, type RecordedCases } from './finding-builder.ts'

export function detectMissedEdits(
  space: SpaceView,
  rules: readonly ConflictRule[],
  recorded: RecordedCases,
  delta: Delta,
): readonly Finding[] {
  if (!delta.writes.some(({ type }) => type === journalType.id)) return none
  return delta.writes.flatMap(({ key: journal, type, path, value }) => {
    const own = type === journalType.id && value !== undefined ? parseRecord(path, { ...delta, value }) : undefined
    if (own?.overlap === undefined) return none
    const { key, dots } = own.overlap
    const missed = readRecords(space.entry(journal).cells(type)).filter((record) => hasDot(dots, record))
    return rules
      .filter((rule) => rule.kind === textOverlap && watches(rule, key))
      .map((rule): Finding => {
        const subject = [key]
        const after = latestDecisions(recorded.decisionHistory(decisionHistoryId(rule.name, subject))).map(plainDot)
        return {
          id: caseId(space.id, rule.name, subject, after),
          head: caseHead(rule, { subject }, after),
          branches: new Map(
            [...missed, own].map((record) => [dotName(record), branchOfRecord(space, rule, key, record)]),
          ),
          ancestors: new Map(),
          others: new Map(),
        }
      })
  })
}

/** Builds a branch from the edit's delta or, if that has been pruned from the log, from its record alone. */
function branchOfRecord(space: SpaceView, rule: ConflictRule, key: string, record: EditRecord): Branch {
  const { origin, seq, time, agent } = record
  const head = { origin, seq, time, agent, reason: undefined, prevHashHigh: 0, prevHashLow: 0 }
  const edits = new Edits(space.delta(record) ?? { ...head, context: none, clears: none, writes: none })
  const bare = {
    bucket: key,
    act: 'put',
    key,
    type: text.id,
    path: rootPath,
    value: undefined,
    supersedes: none,
  } as const
  return branchOf(edits, [new DeltaTouches(edits).on(rule, key)[0] ?? bare])
}
