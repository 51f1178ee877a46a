/**
 * Finds conflicts when a snapshot is merged because the logs no longer have the deltas. Values that the other side had not seen are
 * certainly concurrent, so the rules judge them as usual. A removal leaves no trace in a snapshot. If there may have been one concurrent
 * with a write of this side, the entry is reported, because nobody can tell.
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
import { Edits, deltasBehind, touchOf, type Put } from '../rules/edits.ts'
import { branchOf } from './finding-builder.ts'
import { deletion, hasFields } from '../rules/deletion.ts'
import { watches, type ConflictRule, type RuleKind, type Values } from '../rules/rule.ts'

/** Stands in for a rule in the cases of such entries. */
export const belowLog: Pick<RuleKind, 'name' | 'says' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'below-log',
  says: 'two histories met below the log, and whether a removal crossed a write cannot be told',
  severity: 'medium',
  safe: 'keep-both',
  decides: 'agent',
  advice: 'Check whether the entry is as it should be. The written value is shown.',
}

/** The deltas of this node that the other side had not seen. */
export interface OwnSide {
  readonly byKey: ReadonlyMap<string, readonly Delta[]>
  readonly isComplete: boolean
}

export function ownSide(
  { ownVector, theirVector }: Pick<MergedEntry, 'ownVector' | 'theirVector'>,
  read: (dot: Dot) => Delta | undefined,
): OwnSide {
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
        const known = byKey.get(key)
        if (known === undefined) byKey.set(key, [delta])
        else known.push(delta)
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

export function metBelowLog(
  { key, cells, theirVector }: MergedEntry,
  own: OwnSide,
  rules: readonly ConflictRule[],
  read: (dot: Dot) => Delta | undefined,
): UnnamedFinding[] {
  // Without a change here that the other side lacks, nothing is concurrent. This is the common case of catching up.
  if (own.isComplete && own.byKey.size === 0) return none
  const sides = cells.map((cell) => sidesOf(cell, key, theirVector, read))
  const logged = own.byKey.get(key) ?? none
  /** The deltas behind the values that a side still has: complete from the log, or else rebuilt from the values. */
  const behind = (live: (one: Sides) => Siblings): Delta[] =>
    deltasBehind(sides.map((one) => ({ ...one.cell, key, siblings: live(one) }))).map((delta) => read(delta) ?? delta)
  const unlogged = behind(({ ours: live }) => live.filter((dot) => !hasDot(logged, dot)))
  const ours = [...logged, ...unlogged].map((delta) => new DeltaTouches(new Edits(delta)))
  const theirs = behind((one) => one.theirs).map((delta) => new DeltaTouches(new Edits(delta)))
  const found = new Map<string, UnnamedFinding & { readonly branches: Map<string, Branch> }>()
  for (const rule of rules) {
    if (rule.kind.looksAtValues === true || !key.startsWith(rule.prefix)) continue
    for (const one of ours) for (const other of theirs) judge(found, rule, one, other)
  }
  const doubtful = isWatched(rules, key) ? doubtfulCells(sides, own.isComplete) : []
  const isDoubtful = (put: Put): boolean =>
    put.key === key && doubtful.some(({ cell }) => cell.type === put.type && cell.path === put.path)
  const branches = [...ours, ...theirs].flatMap(({ edits }) => branchOfPuts(edits, edits.puts.filter(isDoubtful)))
  return branches.length === 0 ? [...found.values()] : [...found.values(), doubtOn(key, branches, rules)]
}

/**
 * Findings for a delta that replaced values which were already removed here, if the log no longer tells by which delta. Entries for which
 * `found` has a deletion conflict are left out.
 */
export function doubtsOver(
  delta: Delta,
  writes: readonly CellWrite[],
  rules: readonly ConflictRule[],
  found: readonly Pick<UnnamedFinding, 'head'>[],
): UnnamedFinding[] {
  const edits = new Edits(delta)
  const isFound = (key: string): boolean =>
    found.some(({ head }) => head.kind === deletion.name && head.subject[0] === key)
  const puts = edits.puts.filter((put) => {
    return writes.includes(put) && hasFields(put.type) && isWatched(rules, put.key) && !isFound(put.key)
  })
  return Array.from(
    Map.groupBy(puts, ({ key }) => key),
    ([key, some]) => doubtOn(key, branchOfPuts(edits, some), rules),
  )
}

/** Whether a rule is about deletions of this entry. */
function isWatched(rules: readonly ConflictRule[], key: string): boolean {
  return deletionRuleFor(rules, key) !== undefined
}

function deletionRuleFor(rules: readonly ConflictRule[], key: string): ConflictRule | undefined {
  return rules.find((rule) => rule.kind === deletion && watches(rule, key))
}

function doubtOn(key: string, branches: readonly Branch[], rules: readonly ConflictRule[]): UnnamedFinding {
  const { name, safe, decides } = belowLog
  const { severity } = deletionRuleFor(rules, key) ?? belowLog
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
  /** The write replaced a value that the other side had seen and does not have any more. */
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
function doubtfulCells(sides: readonly Sides[], isComplete: boolean): Sides[] {
  const fields = sides.filter(({ cell: { type } }) => hasFields(type))
  const isEmptyThere = fields.some((one) => one.isRemovedThere) && fields.every(({ cell }) => cell.theirs.length === 0)
  const isEmptyHere = fields.some((one) => one.isRemovedHere) && fields.every(({ cell }) => cell.mine.length === 0)
  return fields.filter(
    ({ ours, theirs, isRemovedThere, isRemovedHere, cell }) =>
      (ours.length > 0 && (isRemovedThere || isEmptyThere)) ||
      // Removals on this side are in its log, and were judged, if the log is complete.
      (!isComplete && ((theirs.length > 0 && isEmptyHere) || (isRemovedHere && cell.merged.length > 0))),
  )
}

function judge(
  found: Map<string, UnnamedFinding & { readonly branches: Map<string, Branch> }>,
  rule: ConflictRule,
  one: DeltaTouches,
  other: DeltaTouches,
): void {
  for (const touch of touchesOf(one.edits, rule) ?? none) {
    const { bucket } = touch
    for (const rival of other.in(rule, bucket)) {
      const verdict = rule.kind.judge(candidateOf(touch, one), candidateOf(rival, other), rule, noValues)
      if (verdict === undefined) continue
      const name = JSON.stringify([rule.name, verdict.subject])
      const finding = found.get(name) ?? { head: caseHead(rule, verdict, []), branches: new Map<string, Branch>() }
      found.set(name, finding)
      for (const side of [one, other]) {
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
