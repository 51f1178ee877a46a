/**
 * Decides which case an invariant violation belongs to. If the violated subject, such as a duplicated value, has an
 * open case, the violation joins that case. If an earlier decision was made with knowledge of the violating writes, no
 * case is needed.
 *
 * Otherwise the case id is derived from the earlier decisions on the subject. It cannot be derived from the common past
 * of two deltas, as for other conflicts, because a violation is a property of the state.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { hasDot, sameDot } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import type { SpaceCases } from '../resolve/space-cases.ts'
import { dotName, plainDot } from '../dot-codec.ts'
import { evidenceAgent } from '../system-keys.ts'
import { caseId, decisionHadSeen, type Ancestor, type Branch, type BranchPart, type Case } from '../record/case.ts'
import { latestDecisions, decisionHistoryId } from '../record/decision-history.ts'
import { Edits, rebuildDeltas, touchOf, type LiveCell } from '../rules/delta-edits.ts'
import { sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { ancestorOf, branchOf } from './finding-builder.ts'

export interface CaseName {
  readonly id: string
  readonly after: readonly Dot[]
}

/** Looks up the cases about one subject of an invariant, such as one duplicated value. */
export class SubjectCases {
  readonly #space: SpaceView
  readonly #cases: SpaceCases
  readonly #rule: string
  readonly #subject: readonly Value[]
  readonly #history: ReturnType<SpaceCases['decisionHistory']>

  constructor(space: SpaceView, cases: SpaceCases, rule: string, subject: readonly Value[]) {
    this.#space = space
    this.#cases = cases
    this.#rule = rule
    this.#subject = subject
    this.#history = cases.decisionHistory(decisionHistoryId(rule, subject))
  }

  #nameAfter(after: readonly Dot[]): CaseName {
    return { id: caseId(this.#space.id, this.#rule, this.#subject, after), after: after.map(plainDot) }
  }

  /** Returns the cases in which the latest decisions about this subject were made. */
  #decided(): readonly Case[] {
    const ids = new Set(latestDecisions(this.#history).flatMap(({ caseId: id }) => id ?? none))
    return [...ids].sort().flatMap((id) => this.#cases.read(id) ?? none)
  }

  /** Returns the subject's open cases, including any that this node has detected but not yet written. */
  open(): readonly Case[] {
    const { id } = this.#nameAfter(latestDecisions(this.#history))
    const next = this.#cases.exists(id) ? this.#cases.read(id) : undefined
    return [...(next === undefined ? none : [next]), ...this.#decided()].filter(({ state }) => state === 'open')
  }

  /**
   * Returns the case to which a violation belongs. `witnesses` are the dots of the live values that violate the
   * invariant.
   *
   * Returns undefined if an earlier decision already tolerates the violation, so that no case is needed. A decision
   * does so if its author had seen all the violating values, or if `isNoWorse` reports that the values written since
   * are harmless.
   */
  caseFor(
    witnesses: readonly Dot[],
    isNoWorse?: (later: readonly Dot[], decided: readonly Case[]) => boolean,
  ): CaseName | undefined {
    const [open] = this.open()
    if (open !== undefined) return open
    const last = latestDecisions(this.#history)
    const decided = this.#decided()
    const decisions = decided.flatMap((conflict) => conflict.decisions.filter((decision) => hasDot(last, decision)))
    const later = witnesses.filter(
      (dot) => !decisions.some((decision) => sameDot(decision, dot) || decisionHadSeen(decision, dot)),
    )
    // A decision by a person or agent means that the violation is tolerated, and is not reported again. A decision by
    // `evidenceAgent` does not count. That agent only closes a case automatically after its violation has ended, so a
    // new violation must still be reported.
    const isAccepted = decisions.some(({ agent }) => agent !== evidenceAgent)
    if (isAccepted && (later.length === 0 || isNoWorse?.(later, decided) === true)) return undefined
    // Derive the case id from the decisions that every writer of the new violating values had seen, so that this node
    // computes the same id as those writers. If a writer had missed a decision, this yields the id of the case that was
    // decided, and that case reopens.
    const seen = this.#history.filter((dot) =>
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
 * Adds a write that violates an invariant to the evidence, as one side (branch) of the case. `rebuilt` is a partial
 * delta, reconstructed from the write's live values. The original delta has more detail, so it is used instead if the
 * log still has it.
 */
export function addWitness(evidence: Evidence, space: SpaceView, rebuilt: Delta): void {
  const logged = space.delta(rebuilt)
  const delta = logged?.time === rebuilt.time ? logged : withLiveFields(space, rebuilt)
  const touches = rebuilt.writes.map((write) => {
    const { key, type, path } = write
    const original = delta.writes.find((other) => other.key === key && other.type === type && other.path === path)
    // Setting `note` makes the branch also show the other fields that the delta wrote to the record.
    return { ...touchOf(original ?? write, key), note: true }
  })
  addBranch(evidence, space, branchOf(new Edits(delta), touches))
}

/**
 * Adds a branch to the evidence. The values that the branch superseded are added as ancestors if they are still in the
 * log.
 */
export function addBranch({ branches, ancestors }: Evidence, space: SpaceView, branch: Branch): void {
  branches.set(dotName(branch), branch)
  for (const part of branch.parts) {
    for (const dot of part.supersedes) {
      const ancestor = ancestors.size < limits.caseBranches ? ancestorOf(space.delta(dot), part) : undefined
      if (ancestor === undefined) continue
      const isOtherCell = ({ key, type, path }: BranchPart): boolean =>
        key !== part.key || type !== part.type || path !== part.path
      const parts = [...(ancestors.get(dotName(dot))?.parts.filter(isOtherCell) ?? none), ...ancestor.parts]
      ancestors.set(dotName(dot), { ...ancestor, parts: parts.slice(0, limits.caseParts) })
    }
  }
}

/**
 * Extends a partial delta, which was rebuilt from some of its live values, with the other live fields that it wrote to
 * the same records.
 */
function withLiveFields(space: SpaceView, delta: Delta): Delta {
  const keys = new Set(delta.writes.filter(({ type }) => type === record.id).map(({ key }) => key))
  const cells = [...keys].flatMap((key) =>
    Array.from(space.entry(key).cells(record.id).all(), ([path, all]): LiveCell => {
      return { key, type: record.id, path, siblings: all.filter((sibling) => sameDot(sibling, delta)) }
    }),
  )
  return { ...delta, writes: [...delta.writes, ...(rebuildDeltas(cells)[0]?.writes ?? none)] }
}
