/** Finds the conflicts of one space, has their cases written, and reports what happens to them. */
import type { Delta } from '../crdt/delta.ts'
import { timeToMs } from '../crdt/clock.ts'
import type { Dot } from '../crdt/dot.ts'
import { SkeinError } from '../base/errors.ts'
import { valueIn } from '../base/msgpack.ts'
import { none } from '../base/short-lists.ts'
import type { Cells } from '../crdt/type.ts'
import { record } from '../crdt/types/record.ts'
import { operationCalled } from '../crdt/types/all-types.ts'
import { purgePrefix, purgeType, type Purge } from '../replica/purge-record.ts'
import type { Applied, Committed } from '../replica/replica.ts'
import type { MergedEntry } from '../replica/space-observer.ts'
import type { Space } from '../replica/space.ts'
import { isSystemKey } from '../replica/system-keys.ts'
import { taskPrefix } from '../tasks/task.ts'
import type { Audit, AuditFact } from './record/audit.ts'
import { doubtsOver, metBelowLog, ownSide, type OwnSide } from './find/below-log.ts'
import { keysOf, type Case } from './record/case.ts'
import { auditDetails, changedCells, changesOf, type ConflictEvent } from './record/case-events.ts'
import { worldFacts } from './record/world-facts.ts'
import { CaseWriter, author } from './case-writer.ts'
import { ChangeDetails, withDeletedValues } from './find/change-details.ts'
import type { ConflictJobs } from './decide/conflict-jobs.ts'
import type { ConflictsConfig } from './conflicts.ts'
import { dotName } from './dots.ts'
import { Contention } from './find/contention.ts'
import { DecisionRepairs } from './decide/decision-repairs.ts'
import { Finder } from './find/finder.ts'
import { Invariants } from './find/invariants.ts'
import { SubjectCases } from './find/state-cases.ts'
import { UncheckedMerges, unchecked } from './find/unchecked.ts'
import type { Finding } from './record/finding.ts'
import { Findings } from './record/findings.ts'
import { HeldEntries } from './record/held-entries.ts'
import { caseIdOf, rulesKey } from './keys.ts'
import { PendingGroups } from './meaning/pending-groups.ts'
import { includesAgent } from './decide/policy.ts'
import { Questions, isQuestion, reasonIn, taskOf } from './decide/questions.ts'
import { isSameSet, rulesType, type RuleSet } from './rule-set.ts'
import { SpaceCases } from './decide/space-cases.ts'
import { ActiveRules } from './active-rules.ts'
import { deltaAt, sawUpTo, ruleView } from './rules/space-view.ts'

interface SpaceConflictsConfig extends ConflictsConfig {
  readonly space: Space
  readonly audit: Audit
  readonly jobs: ConflictJobs
  /** Asks for a call of `write` at this time. */
  wake(atMs: number): void
  /** Asks for a call of `repairs.write` in this step. */
  needsRepair(): void
}

export class SpaceConflicts {
  readonly #config: SpaceConflictsConfig
  readonly rules: ActiveRules
  readonly cases: SpaceCases
  readonly held: HeldEntries
  readonly writer: CaseWriter
  readonly questions: Questions
  readonly repairs: DecisionRepairs
  readonly groups: PendingGroups
  readonly invariants: Invariants
  readonly #unchecked = new UncheckedMerges()
  readonly #findings: Findings
  readonly #contention: Contention
  readonly #details = new ChangeDetails()
  #finder!: Finder
  /** This node's side of the snapshot that is being merged. */
  #merging: { readonly with: MergedEntry['theirVector']; readonly own: OwnSide } | undefined

  constructor(config: SpaceConflictsConfig) {
    this.#config = config
    const { space, replica, rows } = config
    this.#findings = new Findings(space, replica, rows)
    this.rules = new ActiveRules(space, config.custom, (error) => config.failed?.(error))
    this.questions = new Questions(space)
    this.cases = new SpaceCases(space, replica, this.#findings, this.rules, this.questions, (known) =>
      this.invariants.endedBecause(known),
    )
    this.invariants = new Invariants({
      space,
      cases: this.cases,
      found: (finding, isOwn, nowMs) => this.#found(finding, isOwn, nowMs),
      ended: (id) => this.#violationEnded(id),
      wake: () => config.wake(-Infinity),
      survey: () => config.workflow({ kind: 'survey', space }),
    })
    this.repairs = new DecisionRepairs(space, replica, this.cases)
    this.#contention = new Contention(space)
    this.held = new HeldEntries(space, replica, (id) => this.cases.read(id))
    this.writer = new CaseWriter(config, this.cases, this.#findings, (head) => this.#finder.agree(head))
    const notify = (): void => config.workflow({ kind: 'detect', space })
    this.groups = new PendingGroups({ space, replica, detectors: config.abilities?.detectors, notify })
    const hasRules = this.rules.refresh()
    this.#useRules()
    // A space without rules can have questions of tasks.
    if (hasRules || space.vector.size > 0) config.workflow({ kind: 'survey', space })
  }

  get space(): Space {
    return this.#config.space
  }

  /** Findings that are in no case yet, comparisons that were impossible, and rules that this node does not evaluate. */
  get stats(): { readonly pending: number; readonly missed: number; readonly notEvaluated: readonly string[] } {
    const missed = this.rules.missed + this.groups.missed + this.#unchecked.missed
    const notEvaluated = [...this.rules.notEvaluated, ...this.groups.notEvaluated]
    return { pending: this.#findings.size, missed: this.#finder.missed + missed, notEvaluated }
  }

  /** Up to which sequence the writer of a delta had seen another origin, as far as the log tells. */
  sawUpTo(dot: Dot, origin: Dot['origin']): number {
    return sawUpTo(ruleView(this.space), dot, origin)
  }

  /**
   * Declares rules. Older rules have no effect, nor do rules that lost to others before. Different rules with the present version are
   * refused. Otherwise two programs would replace each other's rules for ever.
   */
  declare(declared: RuleSet, nowMs: number, agent: string): Committed<'declared' | 'known' | 'older'> {
    const { set, lost } = this.rules
    const unchanged = { dot: undefined, batch: 0 }
    if (set.version > declared.version || lost.some((one) => isSameSet(one, declared))) {
      this.rules.reportLost(declared)
      return { result: 'older', ...unchanged }
    }
    const { version } = declared
    if (set.version === version) {
      if (isSameSet(set, declared)) return { result: 'known', ...unchanged }
      const what = `rules: ${this.space.name} has other rules with version ${version}`
      throw new SkeinError('invalid_argument', what, { version })
    }
    return this.#config.replica.transact(this.space, { nowMs, agent, reason: 'rules' }, (change) => {
      change.run(this.space.entry(rulesKey), rulesType, operationCalled(rulesType, 'declare'), { set: declared })
      return 'declared' as const
    })
  }

  /** A delta was applied. Its conflicts are stored in the batch that contains it. */
  applied(event: Applied, nowMs: number): void {
    const { delta, own, fault } = event
    const { deleted, overNothing, replaced } = this.#details.take()
    if (delta.writes.some(({ key }) => isSystemKey(key))) this.#systemChanged(event, nowMs)
    const { rules } = this.rules.set
    if (fault !== undefined) return
    const cells = (key: string): Cells => this.space.entry(key).cells(record.id)
    for (const fact of worldFacts(delta, cells)) this.#note({ ...fact, dot: dotName(delta) }, nowMs)
    for (const key of this.questions.changedBy(delta)) this.#lookAtTask(key, own, nowMs)
    this.#entriesChanged(delta, nowMs)
    const contention = this.#contention.observe(delta, own)
    if (contention !== 'none') this.repairs.applied(delta, replaced)
    if (this.repairs.isPending) this.#config.needsRepair()
    this.groups.applied(delta)
    if (rules.length === 0) return
    this.#finder.removals.note(delta, event.place, deleted)
    for (const finding of event.bases === undefined ? none : this.#finder.basedOn(delta, event.bases)) {
      this.#found(finding, true, nowMs, withDeletedValues(finding, deleted))
    }
    this.invariants.applied(delta, own, nowMs)
    const found = own ? this.#finder.wrote(delta) : this.#finder.applied(delta, contention)
    for (const finding of found) this.#found(finding, own, nowMs, withDeletedValues(finding, deleted))
    const mayBeUnchecked = contention !== 'none' || overNothing.length > 0 || this.#unchecked.relatesEntries
    if (own || !mayBeUnchecked || !this.#finder.lacksLog(delta)) return
    this.#findings.addUnnamed(doubtsOver(delta, overNothing, rules, found))
    this.#findings.addUnnamed(this.#unchecked.applied(ruleView(this.space), delta, found))
    this.#config.wake(this.writer.wakeAt)
  }

  /** Later writes may have ended the open cases on these entries. */
  #entriesChanged({ writes, clears }: Delta, nowMs: number): void {
    const { openByKey } = this.cases
    if (openByKey.size === 0) return
    for (const { key } of [...writes, ...clears]) {
      for (const id of openByKey.idsOn(key)) this.#config.jobs.entryChanged(this.space, id, nowMs)
    }
  }

  /** A violation that is in no case yet is not raised. A case closes through the job loop. */
  #violationEnded(id: string): void {
    this.#findings.drop(id)
    if (this.held.has(id)) this.held.update(id)
    if (this.cases.isOnRecord(id)) this.#config.jobs.watch(this.space, id)
  }

  /** Raises what a task asks, and ends what it no longer asks. */
  #lookAtTask(key: string, isAlone: boolean, nowMs: number): void {
    const { cases, questions } = this
    const asked = questions.find(key, this.rules.set.rules)
    if (asked !== undefined) {
      questions.open.set(asked.id, [key])
      this.#found(asked, isAlone, nowMs)
    }
    for (const id of questions.open.idsOn(key)) {
      if (id === asked?.id) continue
      if (this.#findings.has(id)) this.#findings.drop(id)
      if (cases.isOnRecord(id)) this.#config.jobs.watch(this.space, id)
      else questions.open.set(id, none)
    }
  }

  /** The open conflict for what a task asks. */
  questionOf(key: string, nowMs: number): Case | undefined {
    this.#lookAtTask(key, true, nowMs)
    const asked = this.questions.find(key, this.rules.set.rules)
    return asked && this.cases.read(asked.id)
  }

  /** `withDeleted` also has the values that the delta deleted, if there are any. */
  #found(finding: Finding, isAlone: boolean, nowMs: number, withDeleted?: Finding): void {
    if (!this.writer.isNew(finding)) return
    const { id, head, branches } = finding
    this.#note({ what: 'found', id, rule: head.rule, agent: author, details: [...branches.keys()] }, nowMs)
    this.writer.add(withDeleted ?? finding, isAlone, withDeleted !== undefined, nowMs)
    if (head.safe === 'hold') this.held.update(id)
    this.#config.wake(this.writer.wakeAt)
  }

  /** Call this after a snapshot was merged. */
  merged(nowMs: number): void {
    this.#contention.reset()
    this.#finder.forget()
    this.#refreshRules(nowMs)
    this.writer.dropRecorded()
    for (const key of this.questions.open.keys()) this.#lookAtTask(key, false, nowMs)
    this.#config.workflow({ kind: 'survey', space: this.space })
  }

  /** Compares the content of a snapshot with this node's entry. The findings are stored in the batch of the merge. */
  #compareMerged(entry: MergedEntry): void {
    if (isSystemKey(entry.key)) return
    this.groups.merged(entry)
    const { rules } = this.rules.set
    const asked = entry.key.startsWith(taskPrefix) ? this.questions.findMerged(entry, rules) : undefined
    if (asked !== undefined) this.#findings.addUnnamed([asked])
    this.#config.wake(this.writer.wakeAt)
    if (rules.length === 0) return
    this.repairs.merged(entry)
    if (this.repairs.isPending) this.#config.needsRepair()
    const read = (dot: Dot): Delta | undefined => deltaAt(this.space, dot)
    if (this.#merging?.with !== entry.theirVector) {
      this.#merging = { with: entry.theirVector, own: ownSide(entry, read) }
    }
    const found = metBelowLog(entry, this.#merging.own, rules, read)
    this.#findings.addUnnamed([...found, ...this.#unchecked.merged(entry, found.length > 0)])
    this.#config.wake(this.writer.wakeAt)
  }

  #useRules(): void {
    const { space } = this
    const { rules } = this.rules.set
    this.groups.useRules(rules)
    space.observer = {
      ...this.#details.collectFor(rules),
      merged: (entry) => this.#compareMerged(entry),
      ...(rules.length === 0 && { mergedPrefix: taskPrefix }),
      mergedSystem: (key) => {
        const id = caseIdOf(key)
        if (id === undefined) return
        this.held.changed(id)
        this.#config.wake(-Infinity)
      },
    }
    const view = { ...ruleView(space), custom: this.rules.custom.bind(this.rules) }
    const overDeltas = rules.filter(({ kind }) => kind.invariant === undefined)
    this.#finder = new Finder(view, overDeltas, this.cases)
    this.#unchecked.use(this.rules.set)
    if (this.rules.set.version > 0) this.invariants.use(rules)
  }

  #refreshRules(nowMs: number): void {
    if (this.rules.refresh()) {
      this.#useRules()
      this.#config.workflow({ kind: 'survey', space: this.space })
    }
    for (const set of this.rules.newlyLost()) {
      const { by, bytes } = set
      const reason = this.rules.reportLost(set)
      const details = valueIn(bytes) ?? null
      this.#note({ what: 'rules-apart', agent: by.agent, reason, dot: dotName(by), details }, nowMs)
    }
  }

  #note(fact: Pick<AuditFact, 'what' | 'agent' | 'details'> & Partial<AuditFact>, nowMs: number): void {
    const usual = { space: this.space.name, id: '', rule: '', reason: undefined, revision: '', dot: undefined }
    this.#config.audit.append({ ...usual, ...fact }, nowMs)
  }

  /** A delta changed rules, purge records or cases. */
  #systemChanged(event: Applied, nowMs: number): void {
    const { space, cases, held, writer } = this
    const { delta, own } = event
    for (const { key } of delta.writes) {
      if (key === rulesKey) this.#refreshRules(nowMs)
      if (!key.startsWith(purgePrefix)) continue
      for (const purge of purgeType.read(space.entry(key).cells(purgeType.id)).value.purges) this.purged(purge)
    }
    for (const [id, cells] of changedCells(space, delta.writes)) {
      writer.dropIfRecorded(id)
      const known = cells.size === 0 ? undefined : cases.read(id)
      this.#config.jobs.look(space, id, known)
      if (cells.size === 0) continue
      if (!own) writer.caseArrived(nowMs)
      if (known === undefined) continue
      if (known.safe === 'hold' || held.has(id)) held.update(id, known)
      // Writers who agreed have caused no trouble, so their conflicts do not count as recurring.
      if (cells.has('decision') && known.state === 'settled' && delta.agent !== author) {
        cases.settled(known, timeToMs(delta.time))
      }
      if (isQuestion(known) && known.state === 'settled') this.questions.open.set(id, none)
      if (cells.has('decision')) this.invariants.closed(known)
      for (const change of changesOf(cells, known)) this.#report(event, change, known, nowMs)
    }
  }

  #report({ delta, own }: Applied, change: ConflictEvent['change'], known: Case, nowMs: number): void {
    const { id, rule, severity, revision } = known
    const { agent, reason } = delta
    const { name: space } = this.space
    const details = auditDetails(known, change, () => this.cases.handling(known, nowMs))
    this.#note({ what: change, id, rule, agent, reason, revision, dot: dotName(delta), details }, nowMs)
    this.#config.event({
      space,
      id,
      rule,
      severity,
      keys: keysOf(known),
      ...reasonIn(known),
      change,
      local: own,
      ...(change === 'settled' && { by: this.deciderOf(agent) }),
      ...(change === 'settled' &&
        isQuestion(known) && { waitedMs: nowMs - timeToMs(known.branches.at(-1)?.time ?? 0) }),
      ...(change === 'opened' && this.cases.repetition(known)),
    })
  }

  deciderOf(agent: string): NonNullable<ConflictEvent['by']> {
    if (agent.startsWith('policy:') || agent === author) return 'policy'
    return includesAgent(this.rules.set.workflow.people, agent) ? 'person' : 'agent'
  }

  /** Writes the cases whose turn has come, unless `mustWait`. Returns whether there are more than fit into one delta. */
  write(nowMs: number, wallMs: number, mustWait: boolean): boolean {
    for (const finding of this.writer.takeUnnamed()) {
      if (isQuestion(finding.head)) this.#lookAtTask(taskOf(finding.head), false, nowMs)
      else if (finding.head.kind === unchecked.name) this.#foundUnchecked(finding, nowMs)
      else this.#found(finding, false, nowMs)
    }
    this.invariants.check(nowMs)
    this.held.updateChanged()
    this.writer.planLoaded(nowMs)
    return !mustWait && this.writer.write(nowMs, wallMs)
  }

  /** Both sides of a merge report it. They share one case, and a decision by either covers the other's report. */
  #foundUnchecked(finding: Finding, nowMs: number): void {
    const { head, branches } = finding
    const name = new SubjectCases(ruleView(this.space), this.cases, head.rule, head.subject).caseFor([
      ...branches.values(),
    ])
    if (name !== undefined) this.#found({ ...finding, id: name.id, head: { ...head, after: name.after } }, false, nowMs)
  }

  purged(purge: Purge): void {
    for (const key of purge.keys) this.space.indexes.forget(key)
    this.#finder.forget()
    for (const id of this.writer.purge(purge)) if (this.held.has(id)) this.held.update(id)
  }

  /** Call this when the space was deleted. Removes everything that is stored about it. */
  clear(): void {
    this.#findings.clear()
    this.held.clear()
    this.groups.clear()
  }
}
