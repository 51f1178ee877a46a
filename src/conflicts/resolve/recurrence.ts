/** Finds the values that collide so often that their last write should probably win, and words the declaration. */
import { limits } from '../../base/limits.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { record } from '../../crdt/types/record.ts'
import type { ConflictLabel, ConflictRow } from '../detect/conflict-rows.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { field } from '../rules/field.ts'
import { cellNameOf, type Dispute, type Reason } from '../rules/finding.ts'
import { lastWriteWinsText, type LastWriteWins } from '../rules/last-write-wins.ts'
import { race } from '../rules/race.ts'
import { keyPrefixOf } from './notification-batching.ts'

/** Items in one suggestion. Untuned. */
const maxSuggested = 8
/** Open conflicts under one key prefix from which the prefix is suggested. Untuned. */
const minConflictsUnderPrefix = 20

function declarationText(values: readonly LastWriteWins[]): string {
  return `lastWriteWins: [${values.slice(0, maxSuggested).map(lastWriteWinsText).join(', ')}]`
}

/** Returns a sentence if a field or register keeps colliding. A value that another rule watches is no heartbeat. */
export function adviseOnRecurrence({ state, decides, reasons, record: stored }: DerivedConflict): string | undefined {
  if (state === 'closed' || decides === 'person' || reasons.some(({ rule }) => rule.kind === race)) return undefined
  const disputes = reasons.flatMap(({ rule, dispute }) => (rule.kind === field && dispute ? dispute : []))
  const cellsOf = (some: readonly Reason[]): ReadonlySet<string> =>
    new Set(some.flatMap(({ dispute }) => (dispute ? cellNameOf(dispute) : [])))
  const watched = cellsOf(reasons.filter(({ rule }) => rule.kind !== field))
  const decisions = stored.decisions.map((decision) => cellsOf(decision.reasons))
  const recurs = (dispute: Dispute): boolean => {
    const cell = cellNameOf(dispute)
    if (watched.has(cell)) return false
    const decided = decisions.filter((cells) => cells.has(cell))
    // One collision leaves at most one value of each origin in a cell.
    const ownValues = Map.groupBy(dispute.values, ({ origin, path }) => origin + path)
    const collisions = Math.max(...Array.from(ownValues.values(), ({ length }) => length))
    return decided.length + collisions > limits.repeatedConflicts
  }
  const values = [...new Map(disputes.map((each) => [cellNameOf(each), each])).values()]
    .filter(recurs)
    .map(({ key, type, path }) => (type === record.id ? fieldNamesOf(path).join('.') : { key }))
  if (values.length === 0) return undefined
  return `This keeps recurring. If the last write should win, declare ${declarationText(values)}.`
}

/** Returns a sentence for conflicts of the default `field` rule whose entries share a key prefix. */
export function adviseOnGroup(prefix: string): string {
  return `If those are caches or heartbeats, declare ${declarationText([{ prefix }])}.`
}

/** Reports whether that rule is the only reason. With a race as another, `lastWriteWins` would hide two winners. */
export function isDefaultFieldRule({ group, severity }: Pick<ConflictLabel, 'group' | 'severity'>): boolean {
  return group.startsWith(`${field.name}:`) && severity === 'low'
}

/** Returns a sentence if many entries of a space have a conflict under the default `field` rule and share a prefix. */
export function adviseOnPrefix(space: string, rows: Iterable<ConflictRow>): string | undefined {
  const counts = new Map<string, number>()
  for (const { label, subject } of rows) {
    const prefix = label !== undefined && isDefaultFieldRule(label) ? keyPrefixOf(subject[1]) : ''
    if (prefix !== '') counts.set(prefix, (counts.get(prefix) ?? 0) + 1)
  }
  const [prefix, count] = [...counts].reduce((most, next) => (next[1] > most[1] ? next : most), ['', 0])
  if (count < minConflictsUnderPrefix) return undefined
  return `${count} are concurrent writes under one prefix of ${space}. ${adviseOnGroup(prefix)}`
}
