/**
 * Detects conflicts during a snapshot merge, when the logs no longer have the deltas. If each side has a value that the
 * other side had not seen, the two values are certainly concurrent, so the rules evaluate them as usual. A removal,
 * however, leaves no trace in a snapshot. If a removal may have been concurrent with a local write, the entry is
 * reported, because the correct outcome cannot be determined.
 */
import { none } from '../../base/collections/short-lists.ts'
import { hasDot, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type Seen } from '../../crdt/version-vector.ts'
import type { MergedCell, MergedEntry } from '../../replica/space-observer-interface.ts'
import { caseHead, type Branch, type CaseHead } from '../record/case.ts'
import type { UnnamedFinding } from '../record/finding.ts'
import { DeltaTouches, candidateOf, touchesOf } from './delta-touches.ts'
import { dotName } from '../dot-codec.ts'
import { Edits, rebuildDeltas, touchOf, type Put } from '../rules/delta-edits.ts'
import { branchOf } from './finding-builder.ts'
import { deletion, hasFields } from '../rules/deletion.ts'
import { watches, type ConflictRule, type RuleKind } from '../rules/rule-interface.ts'

/** The pseudo-rule for reporting an entry whose removal may have been concurrent with a write. */
export const snapshotMergeRule: Pick<RuleKind, 'name' | 'description' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'below-log',
  description: 'a delete may have been concurrent with this write; the deltas needed to decide have been pruned',
  severity: 'medium',
  safe: 'keep-both',
  decides: 'agent',
  advice: 'Check that the entry is correct. The written value is currently visible.',
}

/**
 * The deltas on this node that the snapshot's sender had not seen. `isComplete` is false if the log has pruned some of
 * them.
 */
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

/**
 * The concurrent values of one cell in a snapshot merge. `ours` come from this node, and `theirs` from the snapshot's
 * sender.
 */
interface Sides {
  readonly cell: MergedCell
  readonly ours: Siblings
  readonly theirs: Siblings
  /**
   * True if this node removed a value without replacing it. `isRemovedThere` is true if the snapshot's sender did so.
   */
  readonly isRemovedHere: boolean
  readonly isRemovedThere: boolean
}

export function detectSnapshotConflicts(
  entry: MergedEntry,
  own: LocalDeltas,
  rules: readonly ConflictRule[],
  read: (dot: Dot) => Delta | undefined,
): UnnamedFinding[] {
  // Nothing is concurrent unless this node has a change that the snapshot's sender is missing. A node that is merely
  // catching up usually has none.
  if (own.isComplete && own.byKey.size === 0) return none
  const { key, cells, theirVector } = entry
  const sides = cells.map((cell) => sidesOf(cell, key, theirVector, read))
  const logged = own.byKey.get(key) ?? none
  /**
   * Returns the deltas that wrote the values which `live` selects. Each delta is read from the log if possible, and
   * otherwise rebuilt from its values.
   */
  const deltasOf = (live: (side: Sides) => Siblings): Delta[] =>
    rebuildDeltas(sides.map((side) => ({ ...side.cell, key, siblings: live(side) }))).map(
      (delta) => read(delta) ?? delta,
    )
  const unlogged = deltasOf(({ ours: live }) => live.filter((dot) => !hasDot(logged, dot)))
  const ours = [...logged, ...unlogged].map((delta) => new DeltaTouches(new Edits(delta)))
  const theirs = deltasOf((side) => side.theirs).map((delta) => new DeltaTouches(new Edits(delta)))
  const findings = new Map<string, UnnamedFinding & { readonly branches: Map<string, Branch> }>()
  for (const rule of rules) {
    if (!key.startsWith(rule.prefix)) continue
    for (const local of ours) for (const remote of theirs) evaluateRule(findings, rule, local, remote)
  }
  const ambiguous = isWatched(rules, key) ? ambiguousCells(sides, own.isComplete) : []
  const isAmbiguous = (put: Put): boolean =>
    put.key === key && ambiguous.some(({ cell }) => cell.type === put.type && cell.path === put.path)
  const branches = [...ours, ...theirs].flatMap(({ edits }) => branchOfPuts(edits, edits.puts.filter(isAmbiguous)))
  return branches.length === 0 ? [...findings.values()] : [...findings.values(), ambiguousFinding(key, branches, rules)]
}

/**
 * Reports writes that may have been concurrent with a removal, in cases where the removal has been pruned from the log
 * and cannot be compared. Each of `writes` belongs to `delta`, and overwrote a value that this node had already
 * removed. An entry is skipped if `findings` already has a deletion conflict for it.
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
  /**
   * Reports whether this local write overwrote a value that the snapshot's sender has removed. The sender has removed a
   * value if its version vector covers the value but its snapshot does not contain it.
   */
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

/**
 * Returns the cells in which one side of the merge wrote a value while the other side may have concurrently removed the
 * cell or the whole entry.
 */
function ambiguousCells(sides: readonly Sides[], isComplete: boolean): Sides[] {
  const fields = sides.filter(({ cell: { type } }) => hasFields(type))
  const isEmptyThere =
    fields.some((field) => field.isRemovedThere) && fields.every(({ cell }) => cell.theirs.length === 0)
  const isEmptyHere = fields.some((field) => field.isRemovedHere) && fields.every(({ cell }) => cell.mine.length === 0)
  return fields.filter(
    ({ ours, theirs, isRemovedThere, isRemovedHere, cell }) =>
      (ours.length > 0 && (isRemovedThere || isEmptyThere)) ||
      // A local removal is ambiguous only if the local log is incomplete. A complete log contains the removal, so the
      // rules have already evaluated it.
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
      const verdict = rule.kind.evaluate(candidateOf(touch, local), candidateOf(remoteTouch, remote), rule)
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
