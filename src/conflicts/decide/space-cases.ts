/** The cases of one space. Reads them, records their triage by operators and agents, and writes decisions. */
import { digestOf } from '../../base/digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import type { Cells } from '../../crdt/type.ts'
import type { ChangeSet } from '../../crdt/change.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { Dot, ReadonlyVector } from '../../crdt/dot.ts'
import { hasDot, sameDot } from '../../crdt/merge-cell.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import type { Committed, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { decideTask } from '../../tasks/decisions.ts'
import { isFull, keysOf, readCase, type Branch, type Case, type CaseDecision } from '../record/case.ts'
import { dotPath, headPath, valueOfCell } from '../record/case-cells.ts'
import { caseType, hasBranches, type DecisionInput } from '../record/case-type.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import { plainDot } from '../dots.ts'
import { buildEvidence, type Conflict } from './evidence.ts'
import type { Finding } from '../record/finding.ts'
import type { Findings } from '../record/findings.ts'
import { caseKey, evidenceAgent, queueKey, threadKey } from '../keys.ts'
import { includesAgent, nextPolicyStep, type PolicyStep, type EscalationPolicy } from './policy.ts'
import { isTaskEscalation, taskEntry, escalatedTaskKey, type TaskEscalations } from './questions.ts'
import { readTriageState, jobNames, queueType, type Handling, type ProposalInput } from '../record/case-queue.ts'
import { markIn, markOperation, markPath, type JobStatusUpdate } from '../record/marks.ts'
import { isDeletedSpace, resolveRescued } from '../record/rescued.ts'
import { listVerdicts } from '../record/verdicts.ts'
import { checkChoice, checkRevision, stageDecision } from './resolve.ts'
import { snapshotMergeRule } from '../find/below-log.ts'
import { ConflictsByKey } from '../record/conflicts-by-key.ts'
import { ruleKind } from '../rules/all-rules.ts'
import { byTime, type ConflictRule } from '../rules/rule.ts'
import { ruleView, type SpaceView } from '../rules/space-view.ts'
import {
  currentBranches,
  hasViolationEnded,
  isOverwritten,
  revisionWithEntries,
  unrecordedBranches,
} from './dispute.ts'
import { conflictGroupKey } from './notice-groups.ts'
import { actionTask, readCompensation } from './outside-tasks.ts'
import { Recurrences } from './recurrences.ts'
import { threadId, readDecisionHistory, type ThreadDecision } from '../record/thread.ts'

interface Resolution extends Pick<CaseDecision, 'choice' | 'revision' | 'agent' | 'reason'> {
  /** The decision comes from a policy, which may decide even if the rule requires a human. */
  readonly automatic?: true
}

/** An operation on the queue entry of an open case. */
export interface QueueChange {
  readonly name: 'acknowledge' | 'assign' | 'snooze' | 'propose'
  readonly args: (conflict: Case) => Readonly<Record<string, unknown>>
  readonly agent: string
  readonly reason: string | undefined
}

/** The author of an outcome, and the proposal of a resolver. */
interface Outcome {
  readonly agent: string
  readonly reason: string | undefined
  readonly nowMs: number
  readonly proposal?: ProposalInput | undefined
}

interface RulesInForce {
  readonly set: { readonly workflow: EscalationPolicy; readonly rules: readonly ConflictRule[] }
}

/** Maximum size of the cache of full cases. Untuned. */
const maxCachedFullCases = 4096

export class SpaceCases {
  readonly #space: Space
  readonly #replica: Replica
  readonly #findings: Findings
  readonly #rules: RulesInForce
  readonly questions: TaskEscalations
  /** The open cases by the keys of their entries, excluding task escalations. */
  readonly openByKey: ConflictsByKey = new ConflictsByKey()
  readonly #view: SpaceView & { readonly name: string }
  /** For each case, the entry version at which it was last found to be full. */
  readonly #fullAt = new Map<string, number>()
  readonly #violationEnded: (conflict: Case) => string | undefined
  readonly #recurrences = new Recurrences()

  constructor(
    space: Space,
    replica: Replica,
    findings: Findings,
    rules: RulesInForce,
    questions: TaskEscalations,
    violationEnded: (known: Case) => string | undefined,
  ) {
    this.#violationEnded = violationEnded
    this.#space = space
    this.#view = { ...ruleView(space), name: space.name }
    this.#replica = replica
    this.#findings = findings
    this.#rules = rules
    this.questions = questions
  }

  get workflow(): EscalationPolicy {
    return this.#rules.set.workflow
  }

  /** Ids of findings that this node has not written into a case yet. */
  get pending(): readonly string[] {
    return [...this.#findings.ids()]
  }

  /** Reads a case, merged with this node's pending finding for it. */
  read(id: string): Case | undefined {
    const conflict = readCase(id, this.#space.entry(caseKey(id)).cells(caseType.id), this.#findings.read(id))
    if (
      conflict === undefined ||
      conflict.state === 'settled' ||
      isTaskEscalation(conflict) ||
      isDeletedSpace(conflict)
    )
      return conflict
    const revision = revisionWithEntries(this.#view, conflict)
    const unrecorded = conflict.more ? unrecordedBranches(this.#view, conflict) : none
    if (unrecorded.length === 0) return { ...conflict, revision }
    const branches = [...conflict.branches, ...unrecorded].sort(byTime)
    return { ...conflict, revision, branches, unsettled: [...conflict.unsettled, ...unrecorded] }
  }

  /**
   * Returns the reason why an open case no longer needs a decision. Returns undefined while it does, and always if the
   * harm was external.
   */
  endedBecause(conflict: Case): string | undefined {
    if (conflict.state !== 'open') return undefined
    if (isTaskEscalation(conflict)) return this.questions.asking(conflict) ? undefined : 'the task no longer asks this'
    const kind = conflict.kind === snapshotMergeRule.name ? snapshotMergeRule : ruleKind(conflict.kind)
    if (kind === undefined || 'actsOutside' in kind) return undefined
    // Contradictory decisions may both have changed the entries, which needs review even if the invariant holds.
    if ('invariant' in kind) return conflict.contradictory ? undefined : this.#violationEnded(conflict)
    const rule = this.#rules.set.rules.find((candidate) => candidate.name === conflict.rule && candidate.kind === kind)
    const hasEnded = rule !== undefined && hasViolationEnded(this.#view, conflict, rule)
    // A full case stands for conflicts of its entry that it has not recorded.
    const mayHideOthers = rule?.kind.lastsWhile === 'values-conflict' && !conflict.contradictory && !hasEnded
    if (!mayHideOthers && isOverwritten(this.#view, conflict)) return 'later writes have replaced or deleted all sides'
    return hasEnded ? 'the violation has ended' : undefined
  }

  /** What the policies do next about a case. */
  step(conflict: Case, handling: Handling): PolicyStep {
    if (this.workflow.policies.length === 0) return { kind: 'nothing' }
    const queue = this.#space.entry(queueKey(conflict.id)).cells(queueType.id)
    const wasAsked = (resolver: string): boolean => {
      const name = jobNames.ask(resolver, conflict.revision)
      return (markIn(name, queue.get(markPath(name)))?.state ?? 'taken') !== 'taken'
    }
    const sides = (): readonly Branch[] => currentBranches(this.#view, conflict)
    return nextPolicyStep(conflict, keysOf(conflict), handling, this.workflow, this.repeats(conflict), {
      wasAsked,
      sides,
    })
  }

  /**
   * Returns a lookup that tells whether a dot belongs to a decision or restoration that changed the entry, and finds
   * the decision if its case still exists. Returns undefined if there are no such dots, which needs no disk read.
   */
  decisionsThatWrote(
    key: string,
  ): ((dot: Dot) => { readonly decision: CaseDecision | undefined } | undefined) | undefined {
    const cells = this.#decisionIndex(key)
    if (cells === undefined) return undefined
    const decisionsById = new Map<string, readonly CaseDecision[]>()
    return (dot) => {
      const id = valueOfCell(cells.get(dotPath('decision', dot)))
      if (typeof id !== 'string') return undefined
      const decisions = decisionsById.get(id) ?? this.read(id)?.decisions ?? none
      decisionsById.set(id, decisions)
      return { decision: decisions.find((decision) => sameDot(decision, dot)) }
    }
  }

  /** The cases whose decisions have changed an entry. */
  decidedOn(key: string): readonly Case[] {
    const ids = new Set(Array.from(this.#decisionIndex(key)?.all() ?? none, ([, siblings]) => valueOfCell(siblings)))
    return [...ids].flatMap((id) => (typeof id === 'string' ? (this.read(id) ?? []) : []))
  }

  #decisionIndex(key: string): Cells | undefined {
    const indexKey = decisionIndexKey(key)
    const cells = this.#space.mayHold(indexKey) ? this.#space.entry(indexKey).cells(caseType.id) : undefined
    return cells?.empty === false ? cells : undefined
  }

  /** Records that this change alters an entry on behalf of a case. */
  noteWrite(change: ChangeSet, key: string, id: string): void {
    change.run(this.#space.entry(decisionIndexKey(key)), caseType, requireOperation(caseType, 'wrote'), { id })
  }

  /** Reports whether the case is recorded or pending as a finding on this node. */
  exists(id: string): boolean {
    return this.#findings.has(id) || this.isOnRecord(id)
  }

  isOnRecord(id: string): boolean {
    return (this.cells(id)?.get(headPath).length ?? 0) > 0
  }

  /**
   * Returns the cells of a case, or undefined if it does not exist. During a conflict storm most ids have no case, and
   * establishing that needs no disk read.
   */
  cells(id: string): Cells | undefined {
    const key = caseKey(id)
    return this.#space.mayHold(key) ? this.#space.entry(key).cells(caseType.id) : undefined
  }

  thread(id: string): readonly ThreadDecision[] {
    const key = threadKey(id)
    return this.#space.mayHold(key) ? readDecisionHistory(this.#space.entry(key).cells(caseType.id)) : none
  }

  /** Reports whether the case, including this node's pending finding, has reached its limit on branches. */
  isFull(id: string): boolean {
    if (this.#findings.branches(id).length > limits.caseBranches) return true
    const cells = this.cells(id)
    if (cells?.version === undefined) return false
    // Cached, because every write to a hot key triggers this check.
    if (this.#fullAt.get(id) === cells.version) return true
    if (!isFull(cells)) return false
    if (this.#fullAt.size >= maxCachedFullCases) this.#fullAt.clear()
    this.#fullAt.set(id, cells.version)
    return true
  }

  /** Reports whether the branch is in the case or in its pending finding. */
  has(id: string, branch: Dot): boolean {
    const cells = this.cells(id)
    return hasDot(this.#findings.branches(id), branch) || (cells !== undefined && hasBranches(cells, [branch]))
  }

  /** Builds the evidence for a case. A caller that has extended the case passes it as `conflict`. */
  evidence(id: string, nowMs: number, conflict: Case | undefined = this.read(id)): Conflict | undefined {
    if (conflict === undefined) return undefined
    const task = conflict.state === 'open' ? this.questions.asking(conflict) : undefined
    const handling = this.handling(conflict, nowMs)
    const isBlocking =
      conflict.state === 'open' && conflict.safe === 'hold' && this.endedBecause(conflict) === undefined
    const isEscalated = isBlocking && this.step(conflict, handling).kind === 'nothing'
    const evidence = buildEvidence(this.#view, conflict, { ...this.repetition(conflict), isEscalated }, handling, task)
    const verdicts = listVerdicts(this.#space.entry(caseKey(id)).cells(caseType.id))
    return verdicts.length === 0 ? evidence : { ...evidence, verdicts }
  }

  /** Returns how often the subject was decided before, and how often a similar conflict was resolved recently. */
  repetition(conflict: Case): { readonly repeats: number; readonly alike: number } {
    const alike = this.#recurrences.before(conflictGroupKey(conflict.rule, keysOf(conflict)), lastWriteMs(conflict))
    return { repeats: this.repeats(conflict), alike }
  }

  settled(conflict: Case, atMs: number): void {
    this.#recurrences.settled(conflictGroupKey(conflict.rule, keysOf(conflict)), lastWriteMs(conflict), atMs)
  }

  repeats({ rule, subject }: Pick<Case, 'rule' | 'subject'>): number {
    return this.thread(threadId(rule, subject)).length
  }

  /** Returns the triage state of a case: what operators and agents are doing about it, and when it is due. */
  handling(conflict: Case, nowMs: number): Handling {
    const cells = this.#space.entry(caseKey(conflict.id)).cells(caseType.id)
    const queue = this.#space.entry(queueKey(conflict.id)).cells(queueType.id)
    const handling = readTriageState(conflict, cells, queue, this.workflow.dueMs, nowMs)
    const action = actionTask(conflict)
    const last = action && readCompensation(this.#space, action)
    if (last === undefined) return handling
    return { ...handling, compensations: [...handling.compensations.filter(({ key }) => key !== last.key), last] }
  }

  #openCase(id: string): Case {
    const conflict = this.read(id)
    if (conflict === undefined) throw new SkeinError('unknown_conflict', `there is no conflict ${id}`, { id })
    if (conflict.state === 'settled') throw settledError(id)
    return conflict
  }

  /** Changes the queue entry of an open case. First writes any pending finding into the case. */
  changeQueue(id: string, { name, agent, reason, args }: QueueChange, nowMs: number): Committed<void> {
    const conflict = this.#openCase(id)
    const input = { ...args(conflict), reason }
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      this.#writePending(change, id)
      change.run(this.#space.entry(queueKey(id)), queueType, requireOperation(queueType, name), input)
    })
  }

  /** Decides a case, in one delta. Repeating the same decision on the same revision has no effect. */
  resolve(id: string, resolution: Resolution, nowMs: number): Committed<'settled' | 'known'> {
    const { choice, revision, agent, reason, automatic } = resolution
    const isDuplicate = this.read(id)?.decisions.some(
      (decision) =>
        decision.revision === revision &&
        decision.agent === agent &&
        choiceDigest(decision.choice) === choiceDigest(choice),
    )
    if (isDuplicate === true) return { result: 'known', dot: undefined, batch: 0 }
    const conflict = this.#openCase(id)
    checkRevision(conflict, revision)
    const { people } = this.workflow
    if (conflict.decides === 'person' && people.length > 0 && automatic !== true && !includesAgent(people, agent)) {
      const message = `conflict ${id} must be decided by a person, and ${agent} is not listed as one`
      throw new SkeinError('not_entitled', message, { id, agent })
    }
    checkChoice(conflict, choice)
    if (choice.kind === 'dismiss' && (reason ?? '').trim() === '') {
      throw new SkeinError('invalid_argument', 'resolve: to dismiss a conflict, give a reason')
    }
    if (choice.kind === 'write' && this.endedBecause(conflict) !== undefined) throw settledError(id)
    if (isDeletedSpace(conflict)) resolveRescued(this.#replica, this.#space, id, choice, { nowMs, agent, reason })
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      if (isTaskEscalation(conflict)) {
        const entry = taskEntry(change, this.#space, escalatedTaskKey(conflict))
        decideTask(entry, `${choice.value as string | number}`, { agent, nowMs }, reason)
      } else {
        stageDecision(change, this.#view, conflict, choice)
        for (const { entry } of Array.from(change.touched())) this.noteWrite(change, entry.key, id)
      }
      this.#writePending(change, id)
      this.decide(change, conflict, choice, reason)
      return 'settled' as const
    })
  }

  /**
   * Records the outcome of an external task where version 0.2, the audit log and listings read it. A resolver may
   * include a proposal.
   */
  outcome(id: string, marking: JobStatusUpdate, { agent, reason, nowMs, proposal }: Outcome): Committed<void> {
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      const entry = this.#space.entry(queueKey(id))
      if (proposal !== undefined)
        change.run(entry, queueType, requireOperation(queueType, 'propose'), { proposal, reason })
      change.run(entry, queueType, markOperation, { marking })
    })
  }

  /** Closes a case that has ended: see `endedBecause`. */
  close(conflict: Case, reason: string, nowMs: number): void {
    this.#replica.transact(this.#space, { nowMs, agent: evidenceAgent, reason }, (change) => {
      this.#writePending(change, conflict.id)
      this.decide(change, conflict, { kind: 'dismiss' }, reason)
    })
  }

  #writePending(change: ChangeSet, id: string): void {
    const finding = this.#findings.read(id)
    if (finding !== undefined) this.open(change, finding)
  }

  /** Writes a finding into its case. */
  open(change: ChangeSet, finding: Finding): void {
    change.run(this.#space.entry(caseKey(finding.id)), caseType, requireOperation(caseType, 'open'), { finding })
  }

  /** Writes a decision into the case and into the decision history of its subject. */
  decide(change: ChangeSet, conflict: Case, choice: Choice, reason: string | undefined): void {
    const { id, rule, subject, branches, decisions, revision } = conflict
    const decision: DecisionInput = {
      choice,
      reason,
      settles: branches.map(plainDot),
      seen: latestSeen(this.#space),
      over: decisions.map(plainDot),
      revision,
    }
    const thread = this.#space.entry(threadKey(threadId(rule, subject)))
    change.run(this.#space.entry(caseKey(id)), caseType, requireOperation(caseType, 'decide'), { decision })
    change.run(thread, caseType, requireOperation(caseType, 'note'), { id })
  }
}

/** The system entry that lists the decisions which changed an entry. */
function decisionIndexKey(key: string): string {
  return threadKey(digestOf(key))
}

function settledError(id: string): SkeinError {
  return new SkeinError('conflict_settled', `conflict ${id} is settled`, { id })
}

/**
 * Returns the version vector restricted to the most recent writers. A branch that is detected later most likely comes
 * from one of them.
 */
function latestSeen({ logs }: Space): ReadonlyVector {
  const latest = [...logs.values()].sort((a, b) => b.time - a.time).slice(0, limits.decisionOrigins)
  return new Map(latest.flatMap(({ origin, seq }) => (seq > 0 ? [[origin, seq]] : [])))
}

function lastWriteMs({ branches }: Case): number {
  return timeToMs(branches.reduce((last, { time }) => Math.max(last, time), 0))
}
