/**
 * Detects conflicts during a snapshot merge, when the logs no longer have the deltas. Values that the other side had
 * not seen are certainly concurrent, so the rules evaluate them as usual. A removal, however, leaves no trace in a
 * snapshot. If one may have been concurrent with a local write, the entry is reported, because the outcome cannot be
 * determined.
 */
import { none } from '../../base/short-lists.ts'
import { hasDot, type Sibling, type Siblings } from '../../crdt/merge-cell.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type Seen } from '../../crdt/dot.ts'
import type { MergedCell, MergedEntry } from '../../replica/space-observer.ts'
import { caseHead, type Branch, type CaseHead } from '../record/case.ts'
import type { UnnamedFinding } from '../record/finding.ts'
import { DeltaTouches, candidateOf, touchesOf } from './delta-touches.ts'
import { dotName } from '../dots.ts'
import { Edits, rebuildDeltas, touchOf, type Put } from '../rules/edits.ts'
import { branchOf } from './finding-builder.ts'
import { deletion, hasFields } from '../rules/deletion.ts'
import { watches, type ConflictRule, type RuleKind, type Values } from '../rules/rule.ts'

/** The pseudo-rule under which such entries are reported. */
export const snapshotMergeRule: Pick<RuleKind, 'name' | 'says' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'below-log',
  says: 'two histories met below the log, and whether a removal crossed a write cannot be told',
  severity: 'medium',
  safe: 'keep-both',
  decides: 'agent',
  advice: 'Check whether the entry is as it should be. The written value is shown.',
}

/** The deltas of this node that the other side had not seen. */
export interface LocalDeltas {
  readonly byKey: ReadonlyMap<string, readonly Delta[]>
  readonly isComplete: boolean
}

export function collectLocalDeltas(
  { ownVector, theirVector }: Pick<MergedEntry, 'ownVector' | 'theirVector'>,
  read: (dot: Dot) => Delta | undefined,
): LocalDeltas {
  const byKey = new Map<string, Delta[]>()
  let isComplete = true
  for (const [origin, last] of ownVector) {
    for (let seq = last; seq > (theirVector.get(origin) ?? 0); seq--) {
      const delta = read({ origin, seq })
      if (delta === undefined) {
        isComplete = false
        break
      }
      for (const key of new Set([...delta.writes, ...delta.clears].map((change) => change.key))) {
        const deltas = byKey.get(key)
        if (deltas === undefined) byKey.set(key, [delta])
        else deltas.push(delta)
      }
    }
  }
  return { byKey, isComplete }
}

/** The concurrent values of a cell, by side. */
interface Sides {
  readonly cell: MergedCell
  readonly ours: Siblings
  readonly theirs: Siblings
  /** A value was removed on this side, and nothing replaced it. */
  readonly isRemovedHere: boolean
  readonly isRemovedThere: boolean
}

export function detectSnapshotConflicts(
  { key, cells, theirVector }: MergedEntry,
  own: LocalDeltas,
  rules: readonly ConflictRule[],
  read: (dot: Dot) => Delta | undefined,
): UnnamedFinding[] {
  // Nothing is concurrent unless this node has a change that the other side is missing. This is the common case when
  // catching up.
  if (own.isComplete && own.byKey.size === 0) return none
  const sides = cells.map((cell) => sidesOf(cell, key, theirVector, read))
  const logged = own.byKey.get(key) ?? none
  /** The deltas behind the values that a side still has: complete from the log, or else rebuilt from the values. */
  const deltasOf = (live: (side: Sides) => Siblings): Delta[] =>
    rebuildDeltas(sides.map((side) => ({ ...side.cell, key, siblings: live(side) }))).map(
      (delta) => read(delta) ?? delta,
    )
  const unlogged = deltasOf(({ ours: live }) => live.filter((dot) => !hasDot(logged, dot)))
  const ours = [...logged, ...unlogged].map((delta) => new DeltaTouches(new Edits(delta)))
  const theirs = deltasOf((side) => side.theirs).map((delta) => new DeltaTouches(new Edits(delta)))
  const findings = new Map<string, UnnamedFinding & { readonly branches: Map<string, Branch> }>()
  for (const rule of rules) {
    if (rule.kind.looksAtValues === true || !key.startsWith(rule.prefix)) continue
    for (const local of ours) for (const remote of theirs) evaluateRule(findings, rule, local, remote)
  }
  const ambiguous = isWatched(rules, key) ? ambiguousCells(sides, own.isComplete) : []
  const isAmbiguous = (put: Put): boolean =>
    put.key === key && ambiguous.some(({ cell }) => cell.type === put.type && cell.path === put.path)
  const branches = [...ours, ...theirs].flatMap(({ edits }) => branchOfPuts(edits, edits.puts.filter(isAmbiguous)))
  return branches.length === 0 ? [...findings.values()] : [...findings.values(), ambiguousFinding(key, branches, rules)]
}

/**
 * Returns findings for a delta that replaced values already removed here, when the log no longer shows which delta
 * removed them. Skips entries for which `findings` already has a deletion conflict.
 */
export function detectAmbiguousOverwrites(
  delta: Delta,
  writes: readonly CellWrite[],
  rules: readonly ConflictRule[],
  findings: readonly Pick<UnnamedFinding, 'head'>[],
): UnnamedFinding[] {
  const edits = new Edits(delta)
  const isFound = (key: string): boolean =>
    findings.some(({ head }) => head.kind === deletion.name && head.subject[0] === key)
  const puts = edits.puts.filter((put) => {
    return writes.includes(put) && hasFields(put.type) && isWatched(rules, put.key) && !isFound(put.key)
  })
  return Array.from(
    Map.groupBy(puts, ({ key }) => key),
    ([key, keyPuts]) => ambiguousFinding(key, branchOfPuts(edits, keyPuts), rules),
  )
}

/** Reports whether a deletion rule covers this entry. */
function isWatched(rules: readonly ConflictRule[], key: string): boolean {
  return deletionRuleFor(rules, key) !== undefined
}

function deletionRuleFor(rules: readonly ConflictRule[], key: string): ConflictRule | undefined {
  return rules.find((rule) => rule.kind === deletion && watches(rule, key))
}

function ambiguousFinding(key: string, branches: readonly Branch[], rules: readonly ConflictRule[]): UnnamedFinding {
  const { name, safe, decides } = snapshotMergeRule
  const { severity } = deletionRuleFor(rules, key) ?? snapshotMergeRule
  const about = { subject: [key], target: undefined, after: [] }
  const head: CaseHead = { rule: name, kind: name, severity, safe, decides, ...about }
  return { head, branches: new Map(branches.map((branch) => [dotName(branch), branch])) }
}

function branchOfPuts(edits: Edits, puts: readonly Put[]): Branch[] {
  const touches = puts.map((put) => touchOf(put, ''))
  return puts.length === 0 ? [] : [branchOf(edits, touches)]
}

function sidesOf(cell: MergedCell, key: string, theirVector: Seen, read: (dot: Dot) => Delta | undefined): Sides {
  const { type, path, mine, merged } = cell
  const ours = mine.filter((sibling) => !hasDot(cell.theirs, sibling) && !covers(theirVector, sibling))
  const theirs = merged.filter((sibling) => !hasDot(mine, sibling))
  const isRemoved = (dot: Dot): boolean => covers(theirVector, dot) && !hasDot(cell.theirs, dot)
  /** Reports whether the write replaced a value that the other side had seen and no longer has. */
  const replacedRemoved = (sibling: Sibling): boolean =>
    read(sibling)?.writes.some((write) => {
      return write.key === key && write.type === type && write.path === path && write.supersedes.some(isRemoved)
    }) === true
  return {
    cell,
    ours,
    theirs,
    isRemovedThere: theirs.length === 0 && (mine.some(isRemoved) || ours.some(replacedRemoved)),
    isRemovedHere: ours.length === 0 && cell.theirs.some((dot) => !hasDot(mine, dot) && !hasDot(merged, dot)),
  }
}

/** Cells with a value that the other side may have removed concurrently, either alone or with the whole entry. */
function ambiguousCells(sides: readonly Sides[], isComplete: boolean): Sides[] {
  const fields = sides.filter(({ cell: { type } }) => hasFields(type))
  const isEmptyThere =
    fields.some((field) => field.isRemovedThere) && fields.every(({ cell }) => cell.theirs.length === 0)
  const isEmptyHere = fields.some((field) => field.isRemovedHere) && fields.every(({ cell }) => cell.mine.length === 0)
  return fields.filter(
    ({ ours, theirs, isRemovedThere, isRemovedHere, cell }) =>
      (ours.length > 0 && (isRemovedThere || isEmptyThere)) ||
      // If the local log is complete, it contains the local removals, and the rules have already evaluated them.
      (!isComplete && ((theirs.length > 0 && isEmptyHere) || (isRemovedHere && cell.merged.length > 0))),
  )
}

function evaluateRule(
  findings: Map<string, UnnamedFinding & { readonly branches: Map<string, Branch> }>,
  rule: ConflictRule,
  local: DeltaTouches,
  remote: DeltaTouches,
): void {
  for (const touch of touchesOf(local.edits, rule) ?? none) {
    const { bucket } = touch
    for (const remoteTouch of remote.in(rule, bucket)) {
      const verdict = rule.kind.judge(candidateOf(touch, local), candidateOf(remoteTouch, remote), rule, noValues)
      if (verdict === undefined) continue
      const name = JSON.stringify([rule.name, verdict.subject])
      const finding = findings.get(name) ?? { head: caseHead(rule, verdict, []), branches: new Map<string, Branch>() }
      findings.set(name, finding)
      for (const side of [local, remote]) {
        finding.branches.set(dotName(side.edits.delta), branchOf(side.edits, side.in(rule, bucket)))
      }
    }
  }
}

const noValues: Values = {
  entry: (): never => {
    throw new RangeError('rules about current values are not judged while entries are merged')
  },
}
