/** The cases of one space. Reads them, records their triage by operators and agents, and writes decisions. */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import type { Dot, ReadonlyVector } from '../../crdt/version-vector.ts'
import { hasDot, sameDot } from '../../crdt/cell-model-and-merge.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import type { Committed, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import { decideTask } from '../../tasks/decisions.ts'
import { isFull, isUndecided, keysOf, readCase, type Branch, type Case, type CaseDecision } from '../record/case.ts'
import { valueOfCell } from '../record/case-cells.ts'
import { dotPath, headPath } from '../record/case-paths.ts'
import { caseType, hasBranches, type DecisionInput } from '../record/case-crdt-type.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import { plainDot } from '../dot-codec.ts'
import { buildEvidence, type Conflict } from './evidence.ts'
import type { Finding } from '../record/finding.ts'
import type { Findings } from '../record/pending-findings.ts'
import { caseKey, evidenceAgent, queueKey, decisionHistoryKey } from '../system-keys.ts'
import {
  includesAgent,
  isReservedAgent,
  nextPolicyStep,
  type PolicyStep,
  type EscalationPolicy,
} from './escalation-policy.ts'
import { isTaskEscalation, taskEntry, escalatedTaskKey, type TaskEscalations } from './task-escalations.ts'
import { readTriageState, jobNames, queueType, type TriageState, type ProposalInput } from '../record/case-triage.ts'
import { parseJobStatus, setJobStatus, jobStatusPath, type JobStatusUpdate } from '../record/job-status.ts'
import { isDeletedSpace, resolveRescued } from '../record/deleted-space-writes.ts'
import { listVerdicts } from '../record/raised-case-verdicts.ts'
import { checkChoice, checkRevision, stageDecision } from './stage-decision.ts'
import { snapshotMergeRule } from '../detect/snapshot-conflicts.ts'
import { ConflictsByKey } from '../record/conflicts-by-key.ts'
import { HeldEntries } from '../record/held-entries.ts'
import type { RuleSet } from '../rule-set.ts'
import { ruleKind } from '../rules/all-rules.ts'
import { byTime, watches, type ConflictRule } from '../rules/rule-interface.ts'
import { ruleView, type SpaceView } from '../rules/space-view.ts'
import {
  currentBranches,
  hasConflictingValues,
  hasViolationEnded,
  isOverwritten,
  revisionWithEntries,
  unrecordedBranches,
} from './disputed-cells.ts'
import { conflictGroupKey } from './notification-batching.ts'
import { actionTask, readCompensation } from './external-tasks.ts'
import { isTextCase, passagesOfCase } from './text-versions.ts'
import { Recurrences } from './recurrences.ts'
import { decisionHistoryId, readDecisionHistory, type HistoryDecision } from '../record/decision-history.ts'

/**
 * Origins in the version vector that is recorded with a decision on a conflict. The most recent writers are kept. Each
 * origin takes 20 bytes in every decision. Untuned.
 */
const maxDecisionOrigins = 64

interface Resolution extends Pick<CaseDecision, 'choice' | 'revision' | 'agent' | 'reason'> {
  /** The decision comes from a policy, which may decide what requires a human if it names the rule. */
  readonly automatic?: true
}

/** An operation on the triage record (the queue entry) of an open case. */
export interface QueueChange {
  readonly name: 'acknowledge' | 'assign' | 'snooze' | 'propose'
  readonly args: (conflict: Case) => Readonly<Record<string, unknown>>
  readonly agent: string
  readonly reason: string | undefined
}

/** Who records the outcome of an external task, why and when. `proposal` is set if the task called a resolver. */
interface Outcome {
  readonly agent: string
  readonly reason: string | undefined
  readonly nowMs: number
  readonly proposal?: ProposalInput | undefined
}

interface RulesInForce {
  readonly set: RuleSet
}

/** Maximum size of the cache of cases that have reached their limit on branches. Untuned. */
const maxCachedFullCases = 4096

export class SpaceCases {
  readonly #space: Space
  readonly #replica: Replica
  readonly #findings: Findings
  readonly #rules: RulesInForce
  readonly escalations: TaskEscalations
  readonly held: HeldEntries
  /** The open cases by the keys of their entries, excluding task escalations. */
  readonly openByKey: ConflictsByKey = new ConflictsByKey()
  readonly #view: SpaceView & { readonly name: string }
  /**
   * Caches the cases that have reached their limit on branches. Maps each case id to the version of the case's entry at
   * the time of the check. The cached result is valid until that version changes.
   */
  readonly #fullAt = new Map<string, number>()
  readonly #violationEnded: (conflict: Case) => string | undefined
  readonly #recurrences = new Recurrences()

  constructor(
    space: Space,
    replica: Replica,
    findings: Findings,
    rules: RulesInForce,
    escalations: TaskEscalations,
    violationEnded: (conflict: Case) => string | undefined,
  ) {
    this.#violationEnded = violationEnded
    this.#space = space
    this.#view = { ...ruleView(space), name: space.name }
    this.#replica = replica
    this.#findings = findings
    this.#rules = rules
    this.escalations = escalations
    this.held = new HeldEntries(space, replica, (id) => this.read(id))
  }

  get escalation(): EscalationPolicy {
    return this.#rules.set.escalation
  }

  /** The ids of the conflicts that this node has detected but not yet written into a case. */
  get pending(): readonly string[] {
    return [...this.#findings.ids()]
  }

  /** Cheaper than `read` for a case without a decision, which is what each write to a hot key finds. */
  isOpen(id: string): boolean {
    return isUndecided(this.#space.entry(caseKey(id)).cells(caseType.id)) || this.read(id)?.state === 'open'
  }

  /** Reads a case, including any branches that this node has detected but not yet written. */
  read(id: string): Case | undefined {
    const conflict = readCase(id, this.#space.entry(caseKey(id)).cells(caseType.id), this.#findings.read(id))
    if (conflict === undefined || conflict.state === 'closed' || isTaskEscalation(conflict) || isDeletedSpace(conflict))
      return conflict
    const revision = revisionWithEntries(this.#view, conflict)
    const unrecorded = conflict.isTruncated ? unrecordedBranches(this.#view, conflict) : none
    if (unrecorded.length === 0) return { ...conflict, revision }
    const branches = [...conflict.branches, ...unrecorded].sort(byTime)
    return { ...conflict, revision, branches, unresolved: [...conflict.unresolved, ...unrecorded] }
  }

  /**
   * Returns the reason why an open case no longer needs a decision, or undefined if it still does. A case about an
   * external effect needs one for as long as its rule is in force.
   */
  closeReason(conflict: Case): string | undefined {
    if (conflict.state !== 'open') return undefined
    if (isTaskEscalation(conflict))
      return this.escalations.escalatedTask(conflict) ? undefined : 'the task is no longer escalated'
    if (this.isWithdrawn(conflict)) return 'its rule was withdrawn'
    const reason = this.#endReason(conflict)
    return reason !== undefined && conflict.decides === 'person' && this.#wasPreempted(conflict) ? undefined : reason
  }

  /** Returns how writes have ended a conflict, or undefined if they have not. */
  #endReason(conflict: Case): string | undefined {
    const kind = conflict.kind === snapshotMergeRule.name ? snapshotMergeRule : ruleKind(conflict.kind)
    if (kind === undefined || 'hasExternalEffects' in kind) return undefined
    // Keep the case open if two concurrent decisions differ, even if the invariant holds again. Both decisions may have
    // changed the entries, so the result needs review.
    if ('invariant' in kind) return conflict.contradictory ? undefined : this.#violationEnded(conflict)
    const rule = this.#rules.set.rules.find((candidate) => candidate.name === conflict.rule && candidate.kind === kind)
    const hasEnded = rule !== undefined && hasViolationEnded(this.#view, conflict, rule)
    // Keep the case open while live values of the entry still conflict, even if every recorded branch has been
    // overwritten. A case records only a limited number of branches, so conflicting writes may be missing from it.
    const mayHideOthers = rule?.kind.openWhile === 'values-conflict' && !conflict.contradictory && !hasEnded
    if (!mayHideOthers && isOverwritten(this.#view, conflict)) return 'later writes have replaced or deleted all sides'
    return hasEnded ? 'the violation has ended' : undefined
  }

  /** Reports whether the rule that raised a case is no longer among the rules of the space. */
  isWithdrawn(conflict: Case): boolean {
    const { version, rules, notEvaluated } = this.#rules.set
    // During a snapshot merge, a case may arrive before the rules that raised it.
    if (version === 0 || this.#space.snapshotMerge !== undefined) return false
    // Task escalations and the pseudo-rules need no declaration.
    if (isTaskEscalation(conflict) || ruleKind(conflict.kind) === undefined) return false
    const isItsRule = ({ name, kind }: ConflictRule): boolean => name === conflict.rule && kind.name === conflict.kind
    return !rules.some(isItsRule) && !notEvaluated.includes(conflict.rule)
  }

  /**
   * Returns the name of another rule that reserves an entry of this case for a person, if any. A decision on this case
   * could end that rule's conflict. The live values are checked as well as the cases, because the other case may not
   * have arrived yet, or a person may have decided to keep both values.
   */
  #reservingRule(conflict: Case): string | undefined {
    const isReserved = (other: Case): boolean =>
      other.decides === 'person' && other.rule !== conflict.rule && this.closeReason(other) === undefined
    const rules = this.#rules.set.rules.filter(
      ({ name, decides, kind }) =>
        decides === 'person' && name !== conflict.rule && kind.openWhile === 'values-conflict',
    )
    for (const key of keysOf(conflict)) {
      const isViolated = (rule: ConflictRule): boolean =>
        watches(rule, key) && hasConflictingValues(this.#view, key, rule)
      const name = this.held.find(key, isReserved)?.rule ?? rules.find(isViolated)?.name
      if (name !== undefined) return name
    }
    return undefined
  }

  /**
   * Reports whether a policy has changed an entry of this case by deciding another conflict about one of its branches.
   * That happens in a partition, where the policy's node has not received all branches.
   */
  #wasPreempted(conflict: Case): boolean {
    const preempts = ({ agent, resolves }: CaseDecision): boolean =>
      agent !== evidenceAgent && isReservedAgent(agent) && resolves.some((dot) => hasDot(conflict.branches, dot))
    return keysOf(conflict).some((key) =>
      this.decidedOn(key).some(({ rule, decisions }) => rule !== conflict.rule && decisions.some(preempts)),
    )
  }

  /** Returns the next step that the policies prescribe for a case. */
  step(conflict: Case, triage: TriageState): PolicyStep {
    if (this.escalation.policies.length === 0 || conflict.state === 'closed') return { kind: 'nothing' }
    if (this.#reservingRule(conflict) !== undefined) return { kind: 'nothing' }
    const queue = this.#space.entry(queueKey(conflict.id)).cells(queueType.id)
    const wasCalled = (resolver: string): boolean => {
      const name = jobNames.ask(resolver, conflict.revision)
      return (parseJobStatus(name, queue.get(jobStatusPath(name)))?.state ?? 'taken') !== 'taken'
    }
    const sides = (): readonly Branch[] => currentBranches(this.#view, conflict)
    return nextPolicyStep(conflict, keysOf(conflict), triage, this.escalation, this.repeats(conflict), {
      wasCalled,
      sides,
    })
  }

  /**
   * Returns a function that looks up which decision wrote a value in the entry `key`, given the value's dot. The lookup
   * returns:
   *
   * - `{ decision }` if a decision wrote the value,
   * - `{ decision: undefined }` if the value was restored automatically, or if its case no longer exists,
   * - undefined for any other write.
   *
   * If no decision has changed the entry, this method returns undefined instead of a function, without reading the
   * disk.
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

  /** Returns the cases whose decisions have changed an entry. */
  decidedOn(key: string): readonly Case[] {
    const ids = new Set(Array.from(this.#decisionIndex(key)?.all() ?? none, ([, siblings]) => valueOfCell(siblings)))
    return [...ids].flatMap((id) => (typeof id === 'string' ? (this.read(id) ?? []) : []))
  }

  #decisionIndex(key: string): Cells | undefined {
    const indexKey = decisionIndexKey(key)
    const cells = this.#space.mayHold(indexKey) ? this.#space.entry(indexKey).cells(caseType.id) : undefined
    return cells?.empty === false ? cells : undefined
  }

  /**
   * Records that this transaction changes the entry `key` on behalf of case `id`, so that `decisionsThatWrote` can find
   * it.
   */
  noteWrite(change: ChangeSet, key: string, id: string): void {
    change.run(this.#space.entry(decisionIndexKey(key)), caseType, requireOperation(caseType, 'wrote'), { id })
  }

  /** Reports whether the case has been written, or has at least been detected on this node. */
  exists(id: string): boolean {
    return this.#findings.has(id) || this.isRecorded(id)
  }

  isRecorded(id: string): boolean {
    return (this.cells(id)?.get(headPath).length ?? 0) > 0
  }

  /**
   * Returns the cells of a case, or undefined if the case certainly does not exist. During a conflict storm most ids
   * have no case, and this method can tell so without reading the disk.
   */
  cells(id: string): Cells | undefined {
    const key = caseKey(id)
    return this.#space.mayHold(key) ? this.#space.entry(key).cells(caseType.id) : undefined
  }

  decisionHistory(id: string): readonly HistoryDecision[] {
    const key = decisionHistoryKey(id)
    return this.#space.mayHold(key) ? readDecisionHistory(this.#space.entry(key).cells(caseType.id)) : none
  }

  /**
   * Reports whether the case has reached its limit on branches, counting the branches that this node has detected but
   * not yet written.
   */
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

  /**
   * Reports whether the branch is recorded in the case, or has been detected on this node and is waiting to be written.
   */
  has(id: string, branch: Dot): boolean {
    const cells = this.cells(id)
    return hasDot(this.#findings.branches(id), branch) || (cells !== undefined && hasBranches(cells, [branch]))
  }

  /**
   * Builds the evidence for a case. By default the case is read by its id. To use a modified copy instead, such as the
   * result of `withFullValues`, pass it as `conflict`.
   */
  evidence(id: string, nowMs: number, conflict: Case | undefined = this.read(id)): Conflict | undefined {
    if (conflict === undefined) return undefined
    const task = conflict.state === 'open' ? this.escalations.escalatedTask(conflict) : undefined
    const triage = this.triage(conflict, nowMs)
    const isBlocking = conflict.state === 'open' && conflict.safe === 'hold' && this.closeReason(conflict) === undefined
    const isEscalated = isBlocking && this.step(conflict, triage).kind === 'nothing'
    const evidence = buildEvidence(this.#view, conflict, { ...this.repetition(conflict), isEscalated }, triage, task)
    const verdicts = listVerdicts(this.#space.entry(caseKey(id)).cells(caseType.id))
    return verdicts.length === 0 ? evidence : { ...evidence, verdicts }
  }

  /**
   * Like `evidence`, but an open conflict about a text also has the versions of its passages. They require a copy of
   * the document, which is too costly for a listing.
   */
  evidenceWithPassages(id: string, nowMs: number): Conflict | undefined {
    const conflict = this.read(id)
    const evidence = conflict && this.evidence(id, nowMs, conflict)
    if (evidence === undefined || conflict?.state !== 'open' || !isTextCase(conflict)) return evidence
    return { ...evidence, passages: passagesOfCase(this.#view, conflict) }
  }

  /** Returns how often the subject was decided before, and how often a similar conflict was resolved recently. */
  repetition(conflict: Case): { readonly repeats: number; readonly similar: number } {
    const similar = this.#recurrences.before(conflictGroupKey(conflict.rule, keysOf(conflict)), lastWriteMs(conflict))
    return { repeats: this.repeats(conflict), similar }
  }

  noteClosed(conflict: Case, atMs: number): void {
    this.#recurrences.noteClosed(conflictGroupKey(conflict.rule, keysOf(conflict)), lastWriteMs(conflict), atMs)
  }

  repeats({ rule, subject }: Pick<Case, 'rule' | 'subject'>): number {
    return this.decisionHistory(decisionHistoryId(rule, subject)).length
  }

  /** Returns the triage state of a case: what operators and agents are doing about it, and when it is due. */
  triage(conflict: Case, nowMs: number): TriageState {
    const cells = this.#space.entry(caseKey(conflict.id)).cells(caseType.id)
    const queue = this.#space.entry(queueKey(conflict.id)).cells(queueType.id)
    const triage = readTriageState(conflict, cells, queue, this.escalation.dueMs, nowMs)
    const action = actionTask(conflict)
    const last = action && readCompensation(this.#space, action)
    if (last === undefined) return triage
    return { ...triage, compensations: [...triage.compensations.filter(({ key }) => key !== last.key), last] }
  }

  #openCase(id: string): Case {
    const conflict = this.read(id)
    if (conflict === undefined) throw new SkeinError('not_found', `conflict ${id} does not exist`, { id })
    if (conflict.state === 'closed') throw closedError(id)
    return conflict
  }

  /**
   * Changes the triage record of an open case. The same delta first writes any branches that this node has detected but
   * not yet recorded.
   */
  changeQueue(id: string, { name, agent, reason, args }: QueueChange, nowMs: number): Committed<void> {
    const conflict = this.#openCase(id)
    const input = { ...args(conflict), reason }
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      this.#writePending(change, id)
      change.run(this.#space.entry(queueKey(id)), queueType, requireOperation(queueType, name), input)
    })
  }

  /** Decides a case, in one delta. Repeating the same decision on the same revision has no effect. */
  resolve(id: string, resolution: Resolution, nowMs: number): Committed<'closed' | 'known'> {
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
    if (automatic !== true) this.#checkApprover(conflict, choice, agent)
    checkChoice(conflict, choice)
    if (choice.kind === 'dismiss' && (reason ?? '').trim() === '') {
      throw new SkeinError('invalid_argument', 'resolve: dismiss requires a reason')
    }
    if (choice.kind === 'write' && this.closeReason(conflict) !== undefined) throw closedError(id)
    if (isDeletedSpace(conflict)) resolveRescued(this.#replica, this.#space, id, choice, { nowMs, agent, reason })
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      if (isTaskEscalation(conflict)) {
        const entry = taskEntry(change, this.#space, escalatedTaskKey(conflict))
        decideTask(entry, `${choice.value as string | number}`, { agent, nowMs }, reason)
      } else {
        stageDecision(change, this.#view, conflict, choice)
        for (const { entry } of Array.from(change.touched())) {
          if (!isSystemKey(entry.key)) this.noteWrite(change, entry.key, id)
        }
      }
      this.#writePending(change, id)
      this.decide(change, conflict, choice, reason)
      return 'closed' as const
    })
  }

  /** Throws if the space lists its approvers, and the choice decides what a rule reserves for them. */
  #checkApprover(conflict: Case, { kind }: Choice, agent: string): void {
    const { approvers } = this.escalation
    if (approvers.length === 0 || includesAgent(approvers, agent)) return
    const { id, decides } = conflict
    const other =
      decides !== 'person' && (kind === 'pick' || kind === 'write') ? this.#reservingRule(conflict) : undefined
    if (decides !== 'person' && other === undefined) return
    const cause = other === undefined ? '' : ` because of rule ${other}`
    const message = `conflict ${id} must be decided by a person${cause}, and ${agent} is not listed in approvers`
    throw new SkeinError('not_permitted', message, { id, agent })
  }

  /**
   * Records the outcome of a resolver or action task as a job status in the case's triage record. The audit log
   * and conflict listings read the outcome from there. A resolver's outcome may include a
   * proposal.
   */
  outcome(id: string, update: JobStatusUpdate, { agent, reason, nowMs, proposal }: Outcome): Committed<void> {
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      const entry = this.#space.entry(queueKey(id))
      if (proposal !== undefined)
        change.run(entry, queueType, requireOperation(queueType, 'propose'), { proposal, reason })
      change.run(entry, queueType, setJobStatus, { update })
    })
  }

  /** Dismisses a case that no longer needs a decision. `reason` comes from `closeReason`. */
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

  /** Writes a detected conflict into its case, creating the case if necessary. */
  open(change: ChangeSet, finding: Finding): void {
    change.run(this.#space.entry(caseKey(finding.id)), caseType, requireOperation(caseType, 'open'), { finding })
  }

  /** Writes a decision into the case and into the decision history of its subject. */
  decide(change: ChangeSet, conflict: Case, choice: Choice, reason: string | undefined): void {
    const { id, rule, subject, branches, decisions, revision } = conflict
    const decision: DecisionInput = {
      choice,
      reason,
      resolves: branches.map(plainDot),
      seen: latestSeen(this.#space),
      supersedes: decisions.map(plainDot),
      revision,
    }
    const decisionHistory = this.#space.entry(decisionHistoryKey(decisionHistoryId(rule, subject)))
    change.run(this.#space.entry(caseKey(id)), caseType, requireOperation(caseType, 'decide'), { decision })
    change.run(decisionHistory, caseType, requireOperation(caseType, 'note'), { id })
  }
}

/** Returns the key of the system entry that indexes the decisions which changed an entry. */
function decisionIndexKey(key: string): string {
  return decisionHistoryKey(digestOf(key))
}

function closedError(id: string): SkeinError {
  return new SkeinError('conflict_closed', `conflict ${id} is closed`, { id })
}

/**
 * Returns the version vector to store with a decision, which shows what the decision's author had seen. To bound its
 * size, the vector lists only the origins that wrote most recently. Any conflicting delta that is detected after the
 * decision most likely comes from one of them.
 */
function latestSeen({ logs }: Space): ReadonlyVector {
  const latest = [...logs.values()].sort((a, b) => b.time - a.time).slice(0, maxDecisionOrigins)
  return new Map(latest.flatMap(({ origin, seq }) => (seq > 0 ? [[origin, seq]] : [])))
}

function lastWriteMs({ branches }: Case): number {
  return timeToMs(branches.reduce((last, { time }) => Math.max(last, time), 0))
}
