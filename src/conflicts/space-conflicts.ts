/**
 * Coordinates conflict handling for one space: detects conflicts, has their cases written, and reports what happens to
 * them.
 */
import type { Delta } from '../crdt/delta.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import type { Dot } from '../crdt/version-vector.ts'
import { SkeinError } from '../base/errors.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { none } from '../base/collections/short-lists.ts'
import type { Cells } from '../crdt/crdt-type-interface.ts'
import { record } from '../crdt/types/record.ts'
import { requireOperation } from '../crdt/types/all-types.ts'
import { declaredIndexes, defineFieldIndex, indexesKey } from '../replica/field-indexes.ts'
import { purgePrefix, purgeType, type Purge } from '../replica/purge-record.ts'
import type { AppliedDelta, Committed } from '../replica/replica.ts'
import type { MergedEntry } from '../replica/space-observer-interface.ts'
import type { Space } from '../replica/space.ts'
import { isSystemKey, taskPrefix } from '../base/reserved-keys.ts'
import { taskListingIndex } from '../tasks/dispatcher/task-listing-index.ts'
import type { Audit, AuditFact } from './record/audit-log.ts'
import {
  detectAmbiguousOverwrites,
  detectSnapshotConflicts,
  collectLocalDeltas,
  type LocalDeltas,
} from './detect/snapshot-conflicts.ts'
import { keysOf, type Case } from './record/case.ts'
import { auditDetails, changedCells, changesOf, type ConflictEvent } from './record/case-events.ts'
import { resourceAuditFacts } from './record/resource-audit-facts.ts'
import { CaseWriter, caseAuthor, isPolicyAgent } from './case-writer.ts'
import { ChangeDetails, withDeletedValues } from './detect/replaced-values.ts'
import type { ConflictJobs } from './resolve/conflict-jobs.ts'
import type { ConflictsConfig } from './replica-conflict-manager.ts'
import { dotName } from './dot-codec.ts'
import { Contention } from './detect/concurrency-filter.ts'
import { DecisionRepairs } from './resolve/decision-race-repairs.ts'
import { ConflictDetector } from './detect/detector.ts'
import { Invariants } from './detect/invariant-evaluator.ts'
import { SubjectCases } from './detect/invariant-cases.ts'
import { UncheckedMerges, uncheckedMergeRule } from './detect/unchecked-merges.ts'
import type { Finding } from './record/finding.ts'
import { Findings } from './record/pending-findings.ts'
import { protectsEntries, type HeldEntries } from './record/held-entries.ts'
import { caseIdOf, rulesKey } from './system-keys.ts'
import { PendingGroups } from './meaning/unexamined-entry-groups.ts'
import { includesAgent } from './resolve/escalation-policy.ts'
import { TaskEscalations, isTaskEscalation, escalationReason, escalatedTaskKey } from './resolve/task-escalations.ts'
import { isSameRuleSet, rulesType, type RuleSet } from './rule-set.ts'
import { SpaceCases } from './resolve/space-cases.ts'
import { ActiveRules } from './active-rules.ts'
import { deltaAt, sawUpTo, ruleView } from './rules/space-view.ts'

interface SpaceConflictsConfig extends ConflictsConfig {
  readonly space: Space
  readonly audit: Audit
  readonly jobs: ConflictJobs
  /** Requests a call to `write` at this time. */
  wake(atMs: number): void
  /** Requests a call to `repairs.write` in this step. */
  needsRepair(): void
}

export class SpaceConflicts {
  readonly #config: SpaceConflictsConfig
  readonly rules: ActiveRules
  readonly cases: SpaceCases
  readonly held: HeldEntries
  readonly writer: CaseWriter
  readonly escalations: TaskEscalations
  readonly repairs: DecisionRepairs
  readonly groups: PendingGroups
  readonly invariants: Invariants
  readonly #unchecked = new UncheckedMerges()
  readonly #findings: Findings
  readonly #contention: Contention
  readonly #details = new ChangeDetails()
  #detector!: ConflictDetector
  /**
   * For the snapshot that is being merged: the sender's version vector, and the deltas on this node that the sender had
   * not seen.
   */
  #merging: { readonly with: MergedEntry['theirVector']; readonly own: LocalDeltas } | undefined

  constructor(config: SpaceConflictsConfig) {
    this.#config = config
    const { space, replica, rows } = config
    this.#findings = new Findings(space, replica, rows)
    this.rules = new ActiveRules(space, (error) => config.failed?.(error))
    this.escalations = new TaskEscalations(space)
    this.cases = new SpaceCases(space, replica, this.#findings, this.rules, this.escalations, (conflict) =>
      this.invariants.closeReason(conflict),
    )
    this.invariants = new Invariants({
      space,
      cases: this.cases,
      found: (finding, isOwn, nowMs) => this.#addFinding(finding, isOwn, nowMs),
      ended: (id) => this.#violationEnded(id),
      wake: () => config.wake(-Infinity),
      rescan: () => config.requestWork({ kind: 'rescan', space }),
    })
    this.repairs = new DecisionRepairs(space, replica, this.cases)
    this.#contention = new Contention(space)
    this.held = this.cases.held
    this.writer = new CaseWriter(config, this.cases, this.#findings, (head) => this.#detector.agree(head))
    const notify = (): void => config.requestWork({ kind: 'detect', space })
    this.groups = new PendingGroups({ space, replica, detectors: config.capabilities?.detectors, notify })
    const hasRules = this.rules.refresh()
    this.#useRules()
    // Re-examine the cases of any space that has data, even if it has no rules, because task escalations need no rules.
    if (hasRules || space.vector.size > 0) config.requestWork({ kind: 'rescan', space })
  }

  get space(): Space {
    return this.#config.space
  }

  /**
   * Returns the number of conflicts detected but not yet written, the number of skipped comparisons, and the names of
   * the rules that this node does not evaluate.
   */
  get stats(): { readonly pending: number; readonly missed: number; readonly notEvaluated: readonly string[] } {
    const missed = this.groups.missed + this.#unchecked.missed
    const notEvaluated = [...this.rules.set.notEvaluated, ...this.groups.notEvaluated]
    return { pending: this.#findings.size, missed: this.#detector.missed + missed, notEvaluated }
  }

  /** Returns the highest sequence number of `origin` that the writer of a delta had seen, as far as the log shows. */
  sawUpTo(dot: Dot, origin: Dot['origin']): number {
    return sawUpTo(ruleView(this.space), dot, origin)
  }

  /**
   * Declares a rule set. The call has no effect if the set's version is older than the current one, or if the set has
   * already lost to a concurrently declared one.
   *
   * Throws if the set has the current version but different rules. Accepting it would let two applications replace each
   * other's rules forever.
   */
  declare(declared: RuleSet, nowMs: number, agent: string): Committed<'declared' | 'known' | 'older'> {
    const { set, lost } = this.rules
    const unchanged = { dot: undefined, batch: 0 }
    if (set.version > declared.version || lost.some((other) => isSameRuleSet(other, declared))) {
      this.rules.reportLost(declared)
      return { result: 'older', ...unchanged }
    }
    const { version } = declared
    if (set.version === version) {
      if (isSameRuleSet(set, declared)) return { result: 'known', ...unchanged }
      const message = `rules: ${this.space.name} already has different rules with version ${version}; increase the version`
      throw new SkeinError('invalid_argument', message, { version })
    }
    return this.#config.replica.transact(this.space, { nowMs, agent, reason: 'rules' }, (change) => {
      change.run(this.space.entry(rulesKey), rulesType, requireOperation(rulesType, 'declare'), { set: declared })
      return 'declared' as const
    })
  }

  /** Processes an applied delta. Any conflicts that it causes are stored in the same batch as the delta. */
  applied(event: AppliedDelta, nowMs: number): void {
    const { delta, own, fault } = event
    const { deleted, orphanedWrites, replaced } = this.#details.take()
    if (delta.writes.some(({ key }) => isSystemKey(key))) this.#systemChanged(event, nowMs)
    const { rules } = this.rules.set
    if (fault !== undefined) return
    const cells = (key: string): Cells => this.space.entry(key).cells(record.id)
    for (const fact of resourceAuditFacts(delta, cells)) this.#audit({ ...fact, dot: dotName(delta) }, nowMs)
    for (const key of this.escalations.changedBy(delta)) this.#syncEscalations(key, own, nowMs)
    this.#entriesChanged(delta, nowMs)
    const contention = this.#contention.observe(delta, own)
    if (contention !== 'none') this.repairs.applied(delta, replaced)
    if (this.repairs.isPending) this.#config.needsRepair()
    this.groups.applied(delta)
    if (rules.length === 0) return
    this.#detector.removals.note(delta, event.localSeq, deleted)
    for (const finding of event.bases === undefined ? none : this.#detector.basedOn(delta, event.bases)) {
      this.#addFinding(finding, true, nowMs, withDeletedValues(finding, deleted))
    }
    this.invariants.applied(delta, own, nowMs)
    const findings = own ? this.#detector.wrote(delta) : this.#detector.applied(delta, contention)
    for (const finding of findings) this.#addFinding(finding, own, nowMs, withDeletedValues(finding, deleted))
    const mayBeUnchecked = contention !== 'none' || orphanedWrites.length > 0 || this.#unchecked.relatesEntries
    if (own || !mayBeUnchecked || !this.#detector.hasPrunedConcurrentDeltas(delta)) return
    this.#findings.addUnnamed(detectAmbiguousOverwrites(delta, orphanedWrites, rules, findings))
    this.#findings.addUnnamed(this.#unchecked.applied(ruleView(this.space), delta, findings))
    this.#config.wake(this.writer.wakeAt)
  }

  /**
   * Schedules a check of the open cases that involve the entries which a delta changed. The change may have ended those
   * conflicts.
   */
  #entriesChanged({ writes, clears }: Delta, nowMs: number): void {
    const { openByKey } = this.cases
    if (openByKey.size === 0) return
    for (const { key } of [...writes, ...clears]) {
      for (const id of openByKey.idsOn(key)) this.#config.jobs.entryChanged(this.space, id, nowMs)
    }
  }

  /**
   * Handles the end of an invariant violation. A conflict that has not been written yet is dropped. If its case is
   * already recorded, `ConflictJobs` is asked to close the case.
   */
  #violationEnded(id: string): void {
    this.#findings.drop(id)
    if (this.held.has(id)) this.held.update(id)
    if (this.cases.isRecorded(id)) this.#config.jobs.watch(this.space, id)
  }

  /**
   * Opens a conflict for a task's current escalation, if it has one. Conflicts for the task's earlier escalations are
   * dropped or scheduled for closing.
   */
  #syncEscalations(key: string, isSoleWriter: boolean, nowMs: number): void {
    const { cases, escalations } = this
    const escalation = escalations.find(key, this.rules.set.rules)
    if (escalation !== undefined) {
      escalations.open.set(escalation.id, [key])
      this.#addFinding(escalation, isSoleWriter, nowMs)
    }
    for (const id of escalations.open.idsOn(key)) {
      if (id === escalation?.id) continue
      if (this.#findings.has(id)) this.#findings.drop(id)
      if (this.held.has(id)) this.held.update(id)
      if (cases.isRecorded(id)) this.#config.jobs.watch(this.space, id)
      else escalations.open.set(id, none)
    }
  }

  /** Returns the open conflict for a task's current escalation. */
  escalationOfTask(key: string, nowMs: number): Case | undefined {
    this.#syncEscalations(key, true, nowMs)
    const escalation = this.escalations.find(key, this.rules.set.rules)
    return escalation && this.cases.read(escalation.id)
  }

  /**
   * Records a detected conflict, unless it is already known. If the delta deleted an entry, `withDeleted` is a copy of
   * the finding that also contains the deleted values.
   */
  #addFinding(finding: Finding, isSoleWriter: boolean, nowMs: number, withDeleted?: Finding): void {
    if (!this.writer.isNew(finding)) return
    const { id, head, branches } = finding
    this.#audit({ what: 'found', id, rule: head.rule, agent: caseAuthor, details: [...branches.keys()] }, nowMs)
    this.writer.add(withDeleted ?? finding, isSoleWriter, withDeleted !== undefined, nowMs)
    if (protectsEntries(head)) this.held.update(id)
    this.#config.wake(this.writer.wakeAt)
  }

  /** Call this after a snapshot was merged. */
  merged(nowMs: number): void {
    this.#contention.reset()
    this.#detector.forget()
    this.#refreshRules(nowMs)
    this.#defineIndexes()
    this.writer.dropRecorded()
    for (const key of this.escalations.open.keys()) this.#syncEscalations(key, false, nowMs)
    this.#config.requestWork({ kind: 'rescan', space: this.space })
  }

  /**
   * Compares one entry of a snapshot with this node's copy of the entry. Any conflicts found are stored in the same
   * batch as the merge.
   */
  #compareMerged(entry: MergedEntry): void {
    if (isSystemKey(entry.key)) return
    this.groups.merged(entry)
    const { rules } = this.rules.set
    const escalation = entry.key.startsWith(taskPrefix) ? this.escalations.findMerged(entry, rules) : undefined
    if (escalation !== undefined) this.#findings.addUnnamed([escalation])
    this.#config.wake(this.writer.wakeAt)
    if (rules.length === 0) return
    this.repairs.merged(entry)
    if (this.repairs.isPending) this.#config.needsRepair()
    const read = (dot: Dot): Delta | undefined => deltaAt(this.space, dot)
    if (this.#merging?.with !== entry.theirVector) {
      this.#merging = { with: entry.theirVector, own: collectLocalDeltas(entry, read) }
    }
    const findings = detectSnapshotConflicts(entry, this.#merging.own, rules, read)
    this.#findings.addUnnamed([...findings, ...this.#unchecked.merged(entry, findings.length > 0)])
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
    const deltaRules = rules.filter(({ kind }) => kind.invariant === undefined)
    this.#detector = new ConflictDetector(ruleView(space), deltaRules, this.cases)
    this.#unchecked.use(this.rules.set)
    if (this.rules.set.version > 0) this.invariants.use(rules)
    this.#defineIndexes()
  }

  /** Adds the index of the space's tasks. It is kept from then on, also across restarts. Returns false if it exists. */
  indexTasks(): boolean {
    if (this.space.indexes.has(taskListingIndex.signature)) return false
    this.#defineIndexes(true)
    this.#requestBuild()
    return true
  }

  /** Sets all indexes of the space: those of its invariants, the declared ones, and that of its tasks. */
  #defineIndexes(hasTasks: boolean = this.space.indexes.has(taskListingIndex.signature)): void {
    const { space, invariants } = this
    const declared = declaredIndexes(space).map(defineFieldIndex)
    // The rules and the index declarations are entries too, but not data to index.
    const declarations = Number(this.rules.set.version > 0) + Number(declared.length > 0)
    const isEmpty = space.entries.count <= declarations && space.snapshotMerge === undefined
    const definitions = [...invariants.definitions, ...declared, ...(hasTasks ? [taskListingIndex] : [])]
    space.indexes.define(definitions, invariants, isEmpty)
  }

  #requestBuild(): void {
    const { space } = this
    if ((space.indexes.nextScan() ?? space.indexes.obsolete()) !== undefined)
      this.#config.requestWork({ kind: 'rescan', space })
  }

  #refreshRules(nowMs: number): void {
    if (this.rules.refresh()) {
      this.#useRules()
      this.#config.requestWork({ kind: 'rescan', space: this.space })
    }
    for (const set of this.rules.newlyLost()) {
      const { by, bytes } = set
      const reason = this.rules.reportLost(set)
      const details = tryDecodeValue(bytes) ?? null
      this.#audit({ what: 'rules-apart', agent: by.agent, reason, dot: dotName(by), details }, nowMs)
    }
  }

  #audit(fact: Pick<AuditFact, 'what' | 'agent' | 'details'> & Partial<AuditFact>, nowMs: number): void {
    const defaults = { space: this.space.name, id: '', rule: '', reason: undefined, revision: '', dot: undefined }
    this.#config.audit.append({ ...defaults, ...fact }, nowMs)
  }

  /** Handles a delta that changed rules, index declarations, purge records or cases. */
  #systemChanged(event: AppliedDelta, nowMs: number): void {
    const { space, cases, held, writer } = this
    const { delta, own } = event
    for (const { key } of delta.writes) {
      if (key === rulesKey) this.#refreshRules(nowMs)
      if (key === indexesKey) {
        this.#defineIndexes()
        this.#requestBuild()
      }
      if (!key.startsWith(purgePrefix)) continue
      for (const purge of purgeType.read(space.entry(key).cells(purgeType.id)).value.purges) this.purged(purge)
    }
    for (const [id, cells] of changedCells(space, delta.writes)) {
      writer.dropIfRecorded(id)
      const conflict = cells.size === 0 ? undefined : cases.read(id)
      this.#config.jobs.examine(space, id, conflict)
      if (cells.size === 0) continue
      if (!own) writer.caseArrived(nowMs)
      if (conflict === undefined) continue
      if (protectsEntries(conflict) || held.has(id)) held.update(id, conflict)
      if (conflict.decides === 'person' && conflict.state === 'closed') this.#resumePolicies(conflict)
      // Count the closed conflict in the recurrence statistics. Skip a conflict that `caseAuthor` closed: its writers
      // turned out to agree, so it did no harm.
      if (cells.has('decision') && conflict.state === 'closed' && delta.agent !== caseAuthor) {
        cases.noteClosed(conflict, timeToMs(delta.time))
      }
      if (isTaskEscalation(conflict) && conflict.state === 'closed') this.escalations.open.set(id, none)
      if (cells.has('decision')) this.invariants.closed(conflict)
      for (const change of changesOf(cells, conflict)) this.#report(event, change, conflict, nowMs)
    }
  }

  /** Schedules a check of the other cases on the entries of a closed case, whose policies have waited for it. */
  #resumePolicies(closed: Case): void {
    for (const key of keysOf(closed)) {
      for (const id of this.cases.openByKey.idsOn(key)) this.#config.jobs.examine(this.space, id)
    }
  }

  #report({ delta, own }: AppliedDelta, change: ConflictEvent['change'], conflict: Case, nowMs: number): void {
    const { id, rule, severity, revision } = conflict
    const { agent, reason } = delta
    const { name: space } = this.space
    const details = auditDetails(conflict, change, () => this.cases.triage(conflict, nowMs))
    this.#audit({ what: change, id, rule, agent, reason, revision, dot: dotName(delta), details }, nowMs)
    this.#config.event({
      space,
      id,
      rule,
      severity,
      keys: keysOf(conflict),
      ...escalationReason(conflict),
      change,
      local: own,
      ...(change === 'closed' && { by: this.deciderOf(agent) }),
      ...(change === 'closed' &&
        isTaskEscalation(conflict) && { waitedMs: nowMs - timeToMs(conflict.branches.at(-1)?.time ?? 0) }),
      ...(change === 'opened' && this.cases.repetition(conflict)),
    })
  }

  deciderOf(agent: string): NonNullable<ConflictEvent['by']> {
    if (isPolicyAgent(agent)) return 'policy'
    return includesAgent(this.rules.set.escalation.approvers, agent) ? 'person' : 'agent'
  }

  /**
   * Writes the cases that are due, unless `mustWait` is set. Returns true if more cases are due than fit in one delta.
   */
  write(nowMs: number, wallMs: number, mustWait: boolean): boolean {
    for (const finding of this.writer.takeUnnamed()) {
      if (isTaskEscalation(finding.head)) this.#syncEscalations(escalatedTaskKey(finding.head), false, nowMs)
      else if (finding.head.kind === uncheckedMergeRule.name) this.#addUncheckedFinding(finding, nowMs)
      else this.#addFinding(finding, false, nowMs)
    }
    this.invariants.check(nowMs)
    this.held.updateChanged()
    this.writer.scheduleLoaded(nowMs)
    return !mustWait && this.writer.write(nowMs, wallMs)
  }

  /**
   * Opens a case to report that some rules could not check a merge, because the deltas were no longer in the log. The
   * nodes on both sides of the merge add their reports to the same case, so one decision covers both.
   */
  #addUncheckedFinding(finding: Finding, nowMs: number): void {
    const { head, branches } = finding
    const name = new SubjectCases(ruleView(this.space), this.cases, head.rule, head.subject).caseFor([
      ...branches.values(),
    ])
    if (name !== undefined)
      this.#addFinding({ ...finding, id: name.id, head: { ...head, after: name.after } }, false, nowMs)
  }

  purged(purge: Purge): void {
    for (const key of purge.keys) this.space.indexes.forget(key)
    this.#detector.forget()
    for (const id of this.writer.purge(purge)) if (this.held.has(id)) this.held.update(id)
  }

  /** Call this when the space was deleted. Removes everything that is stored about it. */
  clear(): void {
    this.#findings.clear()
    this.held.clear()
    this.groups.clear()
  }
}
