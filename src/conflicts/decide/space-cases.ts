/** The cases of one space: reads them, records what people and agents do about them, and writes decisions. */
import { digestOf } from '../../base/digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import type { Cells } from '../../crdt/type.ts'
import type { ChangeSet } from '../../crdt/change.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { Dot, ReadonlyVector } from '../../crdt/dot.ts'
import { hasDot, sameDot } from '../../crdt/merge-cell.ts'
import { operationCalled } from '../../crdt/types/all-types.ts'
import type { Committed, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { decideTask } from '../../tasks/decisions.ts'
import { isFull, keysOf, readCase, type Branch, type Case, type CaseDecision } from '../record/case.ts'
import { dotPath, headPath, valueOfCell } from '../record/case-cells.ts'
import { caseType, hasBranches, type DecisionInput } from '../record/case-type.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import { plainDot } from '../dots.ts'
import { evidenceOf, type Conflict } from './evidence.ts'
import type { Finding } from '../record/finding.ts'
import type { Findings } from '../record/findings.ts'
import { caseKey, evidenceAgent, queueKey, threadKey } from '../keys.ts'
import { includesAgent, stepOf, type PolicyStep, type Workflow } from './policy.ts'
import { isQuestion, taskEntry, taskOf, type Questions } from './questions.ts'
import { handlingOf, jobNames, queueType, type Handling, type ProposalInput } from '../record/case-queue.ts'
import { markIn, markOperation, markPath, type Marking } from '../record/marks.ts'
import { isDeletedSpace, settleRescued } from '../record/rescued.ts'
import { verdictsIn } from '../record/verdicts.ts'
import { checkChoice, checkRevision, settle } from './resolve.ts'
import { belowLog } from '../find/below-log.ts'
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
import { groupOf } from './notice-groups.ts'
import { actionTask, compensationIn } from './outside-tasks.ts'
import { Recurrences } from './recurrences.ts'
import { threadId, threadIn, type ThreadDecision } from '../record/thread.ts'

interface Resolution extends Pick<CaseDecision, 'choice' | 'revision' | 'agent' | 'reason'> {
  /** The decision comes from a policy. It may decide even if the rule requires a person. */
  readonly automatic?: true
}

/** An operation on the queue entry of an open case. */
export interface QueueChange {
  readonly name: 'acknowledge' | 'assign' | 'snooze' | 'propose'
  readonly args: (known: Case) => Readonly<Record<string, unknown>>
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
  readonly set: { readonly workflow: Workflow; readonly rules: readonly ConflictRule[] }
}

/** Untuned. */
const fullCasesKept = 4096

export class SpaceCases {
  readonly #space: Space
  readonly #replica: Replica
  readonly #findings: Findings
  readonly #rules: RulesInForce
  readonly questions: Questions
  /** The open cases by the keys of their entries, except for questions. */
  readonly openByKey: ConflictsByKey = new ConflictsByKey()
  readonly #view: SpaceView & { readonly name: string }
  /** The version of its entry at which a case was last found to be full. */
  readonly #fullAt = new Map<string, number>()
  readonly #violationEnded: (known: Case) => string | undefined
  readonly #recurrences = new Recurrences()

  constructor(
    space: Space,
    replica: Replica,
    findings: Findings,
    rules: RulesInForce,
    questions: Questions,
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

  get workflow(): Workflow {
    return this.#rules.set.workflow
  }

  /** Ids of findings that this node has not written into a case yet. */
  get pending(): readonly string[] {
    return [...this.#findings.ids()]
  }

  /** A case, together with what this node has found and not written yet. */
  read(id: string): Case | undefined {
    const known = readCase(id, this.#space.entry(caseKey(id)).cells(caseType.id), this.#findings.read(id))
    if (known === undefined || known.state === 'settled' || isQuestion(known) || isDeletedSpace(known)) return known
    const revision = revisionWithEntries(this.#view, known)
    const unrecorded = known.more ? unrecordedBranches(this.#view, known) : none
    if (unrecorded.length === 0) return { ...known, revision }
    const branches = [...known.branches, ...unrecorded].sort(byTime)
    return { ...known, revision, branches, unsettled: [...known.unsettled, ...unrecorded] }
  }

  /** Why an open case needs no decision any more. Undefined while it does, and always if the harm happened outside of Skein. */
  endedBecause(known: Case): string | undefined {
    if (known.state !== 'open') return undefined
    if (isQuestion(known)) return this.questions.asking(known) ? undefined : 'the task no longer asks this'
    const kind = known.kind === belowLog.name ? belowLog : ruleKind(known.kind)
    if (kind === undefined || 'actsOutside' in kind) return undefined
    // Contradictory decisions may both have changed the entries, which needs a look even if the invariant holds.
    if ('invariant' in kind) return known.contradictory ? undefined : this.#violationEnded(known)
    const rule = this.#rules.set.rules.find((candidate) => candidate.name === known.rule && candidate.kind === kind)
    const hasEnded = rule !== undefined && hasViolationEnded(this.#view, known, rule)
    // A full case stands for conflicts of its entry that it has not recorded.
    const mayHideOthers = rule?.kind.lastsWhile === 'values-conflict' && !known.contradictory && !hasEnded
    if (!mayHideOthers && isOverwritten(this.#view, known)) return 'later writes have replaced or deleted all sides'
    return hasEnded ? 'the violation has ended' : undefined
  }

  /** What the policies do next about a case. */
  step(known: Case, handling: Handling): PolicyStep {
    if (this.workflow.policies.length === 0) return { kind: 'nothing' }
    const queue = this.#space.entry(queueKey(known.id)).cells(queueType.id)
    const wasAsked = (resolver: string): boolean => {
      const name = jobNames.ask(resolver, known.revision)
      return (markIn(name, queue.get(markPath(name)))?.state ?? 'taken') !== 'taken'
    }
    const sides = (): readonly Branch[] => currentBranches(this.#view, known)
    return stepOf(known, keysOf(known), handling, this.workflow, this.repeats(known), { wasAsked, sides })
  }

  /**
   * Tells whether a dot belongs to a decision or restoration that changed an entry, and finds the decision if its case still
   * exists. Undefined if there are none, which is known without a read from the disk.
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
    change.run(this.#space.entry(decisionIndexKey(key)), caseType, operationCalled(caseType, 'wrote'), { id })
  }

  /** The case is on record, or this node has found it. */
  exists(id: string): boolean {
    return this.#findings.has(id) || this.isOnRecord(id)
  }

  isOnRecord(id: string): boolean {
    return (this.cells(id)?.get(headPath).length ?? 0) > 0
  }

  /**
   * Undefined if there is no such case. Most ids have none during a storm, and this is then known without a read from
   * the disk.
   */
  cells(id: string): Cells | undefined {
    const key = caseKey(id)
    return this.#space.mayHold(key) ? this.#space.entry(key).cells(caseType.id) : undefined
  }

  thread(id: string): readonly ThreadDecision[] {
    const key = threadKey(id)
    return this.#space.mayHold(key) ? threadIn(this.#space.entry(key).cells(caseType.id)) : none
  }

  /** The case, with what this node has found of it, has so many branches that no more are kept. */
  isFull(id: string): boolean {
    if (this.#findings.branches(id).length > limits.caseBranches) return true
    const cells = this.cells(id)
    if (cells?.version === undefined) return false
    // A hot key asks this with each write.
    if (this.#fullAt.get(id) === cells.version) return true
    if (!isFull(cells)) return false
    if (this.#fullAt.size >= fullCasesKept) this.#fullAt.clear()
    this.#fullAt.set(id, cells.version)
    return true
  }

  /** The branch is in the case, or in a finding that will be. */
  has(id: string, branch: Dot): boolean {
    const cells = this.cells(id)
    return hasDot(this.#findings.branches(id), branch) || (cells !== undefined && hasBranches(cells, [branch]))
  }

  /** `known` is the case, for a caller that has added to it. */
  evidence(id: string, nowMs: number, known: Case | undefined = this.read(id)): Conflict | undefined {
    if (known === undefined) return undefined
    const task = known.state === 'open' ? this.questions.asking(known) : undefined
    const handling = this.handling(known, nowMs)
    const isBlocking = known.state === 'open' && known.safe === 'hold' && this.endedBecause(known) === undefined
    const isEscalated = isBlocking && this.step(known, handling).kind === 'nothing'
    const evidence = evidenceOf(this.#view, known, { ...this.repetition(known), isEscalated }, handling, task)
    const verdicts = verdictsIn(this.#space.entry(caseKey(id)).cells(caseType.id))
    return verdicts.length === 0 ? evidence : { ...evidence, verdicts }
  }

  /** How often the subject was decided before, and how often a similar conflict was settled lately. */
  repetition(known: Case): { readonly repeats: number; readonly alike: number } {
    const alike = this.#recurrences.before(groupOf(known.rule, keysOf(known)), lastWriteMs(known))
    return { repeats: this.repeats(known), alike }
  }

  settled(known: Case, atMs: number): void {
    this.#recurrences.settled(groupOf(known.rule, keysOf(known)), lastWriteMs(known), atMs)
  }

  repeats({ rule, subject }: Pick<Case, 'rule' | 'subject'>): number {
    return this.thread(threadId(rule, subject)).length
  }

  /** What people and agents do about a case, and when it is due. */
  handling(known: Case, nowMs: number): Handling {
    const cells = this.#space.entry(caseKey(known.id)).cells(caseType.id)
    const queue = this.#space.entry(queueKey(known.id)).cells(queueType.id)
    const handling = handlingOf(known, cells, queue, this.workflow.dueMs, nowMs)
    const action = actionTask(known)
    const last = action && compensationIn(this.#space, action)
    if (last === undefined) return handling
    return { ...handling, compensations: [...handling.compensations.filter(({ key }) => key !== last.key), last] }
  }

  #openCase(id: string): Case {
    const known = this.read(id)
    if (known === undefined) throw new SkeinError('unknown_conflict', `there is no conflict ${id}`, { id })
    if (known.state === 'settled') throw settledError(id)
    return known
  }

  /** Changes the queue entry of an open case. Writes the case first if this node has found something that it lacks. */
  changeQueue(id: string, { name, agent, reason, args }: QueueChange, nowMs: number): Committed<void> {
    const known = this.#openCase(id)
    const given = { ...args(known), reason }
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      this.#writePending(change, id)
      change.run(this.#space.entry(queueKey(id)), queueType, operationCalled(queueType, name), given)
    })
  }

  /** Decides a case, in one delta. Repeating the same decision on the same revision has no effect. */
  resolve(id: string, resolution: Resolution, nowMs: number): Committed<'settled' | 'known'> {
    const { choice, revision, agent, reason, automatic } = resolution
    const isKnown = this.read(id)?.decisions.some(
      (one) => one.revision === revision && one.agent === agent && choiceDigest(one.choice) === choiceDigest(choice),
    )
    if (isKnown === true) return { result: 'known', dot: undefined, batch: 0 }
    const known = this.#openCase(id)
    checkRevision(known, revision)
    const { people } = this.workflow
    if (known.decides === 'person' && people.length > 0 && automatic !== true && !includesAgent(people, agent)) {
      const what = `conflict ${id} must be decided by a person, and ${agent} is not listed as one`
      throw new SkeinError('not_entitled', what, { id, agent })
    }
    checkChoice(known, choice)
    if (choice.kind === 'dismiss' && (reason ?? '').trim() === '') {
      throw new SkeinError('invalid_argument', 'resolve: to dismiss a conflict, give a reason')
    }
    if (choice.kind === 'write' && this.endedBecause(known) !== undefined) throw settledError(id)
    if (isDeletedSpace(known)) settleRescued(this.#replica, this.#space, id, choice, { nowMs, agent, reason })
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      if (isQuestion(known)) {
        const entry = taskEntry(change, this.#space, taskOf(known))
        decideTask(entry, `${choice.value as string | number}`, { agent, nowMs }, reason)
      } else {
        settle(change, this.#view, known, choice)
        for (const { entry } of Array.from(change.touched())) this.noteWrite(change, entry.key, id)
      }
      this.#writePending(change, id)
      this.decide(change, known, choice, reason)
      return 'settled' as const
    })
  }

  /** Records what came of a task outside, where version 0.2, the audit and listings read it. A resolver may propose something. */
  outcome(id: string, marking: Marking, { agent, reason, nowMs, proposal }: Outcome): Committed<void> {
    return this.#replica.transact(this.#space, { nowMs, agent, reason }, (change) => {
      const entry = this.#space.entry(queueKey(id))
      if (proposal !== undefined)
        change.run(entry, queueType, operationCalled(queueType, 'propose'), { proposal, reason })
      change.run(entry, queueType, markOperation, { marking })
    })
  }

  /** Closes a case that has ended: see `endedBecause`. */
  close(known: Case, reason: string, nowMs: number): void {
    this.#replica.transact(this.#space, { nowMs, agent: evidenceAgent, reason }, (change) => {
      this.#writePending(change, known.id)
      this.decide(change, known, { kind: 'dismiss' }, reason)
    })
  }

  #writePending(change: ChangeSet, id: string): void {
    const finding = this.#findings.read(id)
    if (finding !== undefined) this.open(change, finding)
  }

  /** Writes a finding into its case. */
  open(change: ChangeSet, finding: Finding): void {
    change.run(this.#space.entry(caseKey(finding.id)), caseType, operationCalled(caseType, 'open'), { finding })
  }

  /** Writes a decision into the case and into the thread of its subject. */
  decide(change: ChangeSet, known: Case, choice: Choice, reason: string | undefined): void {
    const { id, rule, subject, branches, decisions, revision } = known
    const decision: DecisionInput = {
      choice,
      reason,
      settles: branches.map(plainDot),
      seen: latestSeen(this.#space),
      over: decisions.map(plainDot),
      revision,
    }
    const thread = this.#space.entry(threadKey(threadId(rule, subject)))
    change.run(this.#space.entry(caseKey(id)), caseType, operationCalled(caseType, 'decide'), { decision })
    change.run(thread, caseType, operationCalled(caseType, 'note'), { id })
  }
}

/** The system entry that lists the decisions which changed an entry. */
function decisionIndexKey(key: string): string {
  return threadKey(digestOf(key))
}

function settledError(id: string): SkeinError {
  return new SkeinError('conflict_settled', `conflict ${id} is settled`, { id })
}

/** What this node has seen of the origins that wrote last. A branch that is found later most likely comes from one of them. */
function latestSeen({ logs }: Space): ReadonlyVector {
  const latest = [...logs.values()].sort((a, b) => b.time - a.time).slice(0, limits.decisionOrigins)
  return new Map(latest.flatMap(({ origin, seq }) => (seq > 0 ? [[origin, seq]] : [])))
}

function lastWriteMs({ branches }: Case): number {
  return timeToMs(branches.reduce((last, { time }) => Math.max(last, time), 0))
}
