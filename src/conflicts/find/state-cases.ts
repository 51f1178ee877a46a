/**
 * Assigns a violation detected on the state to a case. No pair of deltas exists whose common past would identify the
 * case, so the subject's decision history does: an open case absorbs the finding, and a decision covers the writes that
 * its author had seen.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import type { Value } from '../../base/value.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/dot.ts'
import { hasDot, sameDot } from '../../crdt/merge-cell.ts'
import { record } from '../../crdt/types/record.ts'
import type { SpaceCases } from '../decide/space-cases.ts'
import { dotName, plainDot } from '../dots.ts'
import { evidenceAgent } from '../keys.ts'
import { caseId, decisionHadSeen, type Ancestor, type Branch, type BranchPart, type Case } from '../record/case.ts'
import { latestDecisions, threadId } from '../record/thread.ts'
import { Edits, rebuildDeltas, touchOf, type LiveCell } from '../rules/edits.ts'
import { sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { ancestorOf, branchOf } from './finding-builder.ts'

export interface CaseName {
  readonly id: string
  readonly after: readonly Dot[]
}

/** The cases of one subject. */
export class SubjectCases {
  readonly #space: SpaceView
  readonly #cases: SpaceCases
  readonly #rule: string
  readonly #subject: readonly Value[]
  readonly #thread: ReturnType<SpaceCases['thread']>

  constructor(space: SpaceView, cases: SpaceCases, rule: string, subject: readonly Value[]) {
    this.#space = space
    this.#cases = cases
    this.#rule = rule
    this.#subject = subject
    this.#thread = cases.thread(threadId(rule, subject))
  }

  #nameAfter(after: readonly Dot[]): CaseName {
    return { id: caseId(this.#space.id, this.#rule, this.#subject, after), after: after.map(plainDot) }
  }

  /** The cases of the last decisions. */
  #decided(): readonly Case[] {
    const ids = new Set(latestDecisions(this.#thread).flatMap(({ caseId: id }) => id ?? none))
    return [...ids].sort().flatMap((id) => this.#cases.read(id) ?? none)
  }

  /** Returns the open cases, including those that are only pending findings on this node. */
  open(): readonly Case[] {
    const { id } = this.#nameAfter(latestDecisions(this.#thread))
    const next = this.#cases.exists(id) ? this.#cases.read(id) : undefined
    return [...(next === undefined ? none : [next]), ...this.#decided()].filter(({ state }) => state === 'open')
  }

  /**
   * Returns the case for a violation with these witnesses. Returns undefined if a decision has accepted the violation:
   * its author had seen all witnesses, or `isNoWorse` holds for those that came later.
   */
  caseFor(
    witnesses: readonly Dot[],
    isNoWorse?: (later: readonly Dot[], decided: readonly Case[]) => boolean,
  ): CaseName | undefined {
    const [open] = this.open()
    if (open !== undefined) return open
    const last = latestDecisions(this.#thread)
    const decided = this.#decided()
    const decisions = decided.flatMap((conflict) => conflict.decisions.filter((decision) => hasDot(last, decision)))
    const later = witnesses.filter(
      (dot) => !decisions.some((decision) => sameDot(decision, dot) || decisionHadSeen(decision, dot)),
    )
    // A case that closed because its violation had ended accepts nothing.
    const isAccepted = decisions.some(({ agent }) => agent !== evidenceAgent)
    if (isAccepted && (later.length === 0 || isNoWorse?.(later, decided) === true)) return undefined
    // A writer that had not seen a decision reopens its case, as the writer's own node would.
    const seen = this.#thread.filter((dot) =>
      later.every((write) => dot.seq <= sawUpTo(this.#space, write, dot.origin)),
    )
    return this.#nameAfter(latestDecisions(seen))
  }
}

export interface Evidence {
  readonly branches: Map<string, Branch>
  readonly ancestors: Map<string, Ancestor>
}

/**
 * Adds the branch of a delta that `rebuildDeltas` reconstructed from witnesses. Prefers the logged delta, which has
 * more detail, if it is available.
 */
export function addWitness(evidence: Evidence, space: SpaceView, rebuilt: Delta): void {
  const logged = space.delta(rebuilt)
  const delta = logged?.time === rebuilt.time ? logged : withLiveFields(space, rebuilt)
  const touches = rebuilt.writes.map((write) => {
    const { key, type, path } = write
    const original = delta.writes.find((other) => other.key === key && other.type === type && other.path === path)
    // With a note, the branch also shows the other fields that the delta wrote to the record.
    return { ...touchOf(original ?? write, key), note: true }
  })
  addBranch(evidence, space, branchOf(new Edits(delta), touches))
}

/** Adds a branch, and the values that it replaced as far as the log has them. */
export function addBranch({ branches, ancestors }: Evidence, space: SpaceView, branch: Branch): void {
  branches.set(dotName(branch), branch)
  for (const part of branch.parts) {
    for (const dot of part.over) {
      const ancestor = ancestors.size < limits.caseBranches ? ancestorOf(space.delta(dot), part) : undefined
      if (ancestor === undefined) continue
      const isOtherCell = ({ key, type, path }: BranchPart): boolean =>
        key !== part.key || type !== part.type || path !== part.path
      const parts = [...(ancestors.get(dotName(dot))?.parts.filter(isOtherCell) ?? none), ...ancestor.parts]
      ancestors.set(dotName(dot), { ...ancestor, parts: parts.slice(0, limits.caseParts) })
    }
  }
}

/** Adds the other fields that the records still have from the same delta. */
function withLiveFields(space: SpaceView, delta: Delta): Delta {
  const keys = new Set(delta.writes.filter(({ type }) => type === record.id).map(({ key }) => key))
  const cells = [...keys].flatMap((key) =>
    Array.from(space.entry(key).cells(record.id).all(), ([path, all]): LiveCell => {
      return { key, type: record.id, path, siblings: all.filter((sibling) => sameDot(sibling, delta)) }
    }),
  )
  return { ...delta, writes: [...delta.writes, ...(rebuildDeltas(cells)[0]?.writes ?? none)] }
}
