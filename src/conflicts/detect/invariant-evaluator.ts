/**
 * Evaluates the invariants of one space. Each change to an invariant's index queues the affected subjects, such as a
 * unique value or a reference, for checking. The checks run right after the delta is applied. During a snapshot merge
 * they wait until the merge is complete, because an entry may be merged before the entry that it refers to. A local
 * write is checked before it is committed.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import { cellKey, type ChangeSet } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import type { IndexDefinition, Posting, SecondaryIndex, TermsChange } from '../../replica/secondary-index.ts'
import type { IndexObserver } from '../../replica/space-indexes.ts'
import type { Space } from '../../replica/space.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import type { SpaceCases } from '../resolve/space-cases.ts'
import { dotName, plainDot } from '../dot-codec.ts'
import { caseHead, type Case, type CaseHead } from '../record/case.ts'
import type { Finding } from '../record/finding.ts'
import { Edits, deletionOf, rebuildDeltas, touchOf } from '../rules/delta-edits.ts'
import type { IndexedState, Invariant, Subject, InvariantViolation } from '../rules/invariant-interface.ts'
import { byTime, isExcepted, type ConflictRule } from '../rules/rule-interface.ts'
import { hadSeen, ruleView, type SpaceView } from '../rules/space-view.ts'
import { branchOf } from './finding-builder.ts'
import { StagedState, committedState, stagedEntries, type StagedEntry } from './invariant-state.ts'
import { SubjectCases, addBranch, addWitness, type Evidence } from './invariant-cases.ts'

interface ActiveInvariant {
  readonly rule: ConflictRule
  readonly invariant: Invariant
  readonly definition: IndexDefinition
}

type Check =
  | { readonly kind: 'subject'; readonly active: ActiveInvariant; readonly subject: Subject }
  /**
   * Checks every entry that refers to the entry `parent`. If the check takes several steps, `next` is the index
   * position at which it resumes.
   */
  | { readonly kind: 'children'; readonly active: ActiveInvariant; readonly parent: string; next?: Posting }

interface InvariantsHost {
  readonly space: Space
  readonly cases: SpaceCases
  found(finding: Finding, isOwn: boolean, nowMs: number): void
  /**
   * Called when an invariant violation has ended. `id` identifies its conflict, which may not have been written as a
   * case yet.
   */
  ended(id: string): void
  /** Requests a call to `check`. */
  wake(): void
  /** Asks the driver to run the index scans and to re-examine every case. */
  rescan(): void
}

/** What a transaction does to the invariants. */
export interface Admission {
  /**
   * The transaction records a duplicate of an effect that has already happened. It must be accepted, whatever else it
   * violates.
   */
  readonly recordsEffect: boolean
  readonly error: SkeinError | undefined
  /** Reports whether the transaction ends the invariant violation that caused the given case. */
  repairs(head: CaseHead): boolean
}

/**
 * `maxChecksPerStep` bounds the work of one state machine step. When `maxQueuedChecks` checks are queued, the queue is
 * dropped and a full index scan is started instead. `maxRemovals` bounds the size of `Invariants.#removals`. Untuned.
 */
const maxChecksPerStep = 500
const maxQueuedChecks = 100_000
const maxRemovals = 4096
/** How often queued checks poll for the end of a snapshot merge. Untuned. */
const snapshotPollMs = 100

export class Invariants implements IndexObserver {
  readonly #host: InvariantsHost
  readonly #view: SpaceView
  #active: readonly ActiveInvariant[] = none
  readonly #queue = new Map<string, Check>()
  /**
   * The number of checks that index scans have queued since the queue was last empty. These checks do not count against
   * `maxQueuedChecks`. Exceeding that limit starts a new scan, so a large scan would otherwise restart itself forever.
   */
  #scannedChecks = 0
  /**
   * Remembers recent removals, so that a case can show the removal that caused a violation, such as the deletion of a
   * referenced entry. The key is a rule and a scope (see `Invariant.removalScope`), and the value is the latest delta
   * that removed something in that scope. A removal is forgotten when a writer that has seen it writes to the same
   * scope.
   */
  readonly #removals = new Map<string, Dot>()

  constructor(host: InvariantsHost) {
    this.#host = host
    this.#view = ruleView(host.space)
  }

  /** Call this when declared rules are first read, and when they change. */
  use(rules: readonly ConflictRule[]): void {
    this.#active = rules.flatMap((rule) => {
      const invariant = rule.kind.invariant?.(rule)
      if (invariant === undefined) return none
      const signature = digestOf([rule.kind.name, rule.name, rule.prefix, rule.except, rule.settings])
      const terms: Invariant['terms'] = (entry, ...rest) =>
        isExcepted(rule, entry.key) ? none : invariant.terms(entry, ...rest)
      return [{ rule, invariant, definition: { ...invariant, terms, signature } }]
    })
    for (const [name, check] of this.#queue) {
      const active = this.#withSignature(check.active.definition.signature)
      if (active === undefined) this.#queue.delete(name)
      else this.#queue.set(name, { ...check, active })
    }
  }

  /** The indexes that the invariants need. They must be defined before the next change to the space. */
  get definitions(): readonly IndexDefinition[] {
    return this.#active.map(({ definition }) => definition)
  }

  #withSignature(signature: string): ActiveInvariant | undefined {
    return this.#active.find(({ definition }) => definition.signature === signature)
  }

  #indexOf({ definition }: ActiveInvariant): SecondaryIndex {
    return this.#host.space.indexes.find(definition.signature) as SecondaryIndex
  }

  #stateOf(active: ActiveInvariant): IndexedState {
    return committedState(this.#host.space, this.#indexOf(active))
  }

  #invariantFor({ rule: name, kind }: Pick<CaseHead, 'rule' | 'kind'>): ActiveInvariant | undefined {
    return this.#active.find(({ rule }) => rule.name === name && rule.kind.name === kind)
  }

  /**
   * True if some rule detects duplicate external effects. Such an effect cannot be undone, so a transaction that
   * records one is always accepted. This holds even if an open conflict blocks writes to its entries, or if it violates
   * other invariants.
   */
  get tracksEffects(): boolean {
    return this.#active.some(({ rule }) => rule.kind.hasExternalEffects === true)
  }

  get hasBacklog(): boolean {
    return this.#queue.size > 0
  }

  scanNeeded(): void {
    this.#host.rescan()
  }

  indexed(index: SecondaryIndex, key: string, change: TermsChange, isScanned: boolean): void {
    const active = this.#withSignature(index.definition.signature)
    if (active === undefined) return
    const subjects = active.invariant.subjects(key, change, this.#stateOf(active))
    if (this.#queue.size === 0) this.#scannedChecks = 0
    if (isScanned) this.#scannedChecks += subjects.length
    for (const subject of subjects) this.#queueSubject(active, subject)
  }

  existenceChanged(key: string): void {
    for (const active of this.#active) {
      if (!isReferenced(active, key) || this.#indexOf(active).count(key) === 0) continue
      this.#enqueue(`children ${digestOf([active.rule.name, key])}`, { kind: 'children', active, parent: key })
    }
  }

  built(index: SecondaryIndex): void {
    const active = this.#withSignature(index.definition.signature)
    // Re-examine all cases. No case can close while the index is incomplete, so some violations may have ended in the
    // meantime.
    this.#host.rescan()
    const subject = active?.invariant.sumSubject
    if (active !== undefined && subject !== undefined) this.#queueSubject(active, subject)
  }

  /**
   * Checks the invariant again after one of its cases has closed. The node that closed the case may not have received
   * changes that violate the invariant again.
   */
  closed(conflict: Case): void {
    const active = this.#invariantFor(conflict)
    if (active !== undefined && conflict.state === 'closed') this.#queueSubject(active, conflict.subject)
  }

  #queueSubject(active: ActiveInvariant, subject: Subject): void {
    this.#enqueue(digestOf([active.rule.name, subject]), { kind: 'subject', active, subject })
  }

  #enqueue(name: string, check: Check): void {
    if (this.#queue.size >= maxQueuedChecks + this.#scannedChecks) {
      this.#queue.clear()
      this.#host.space.indexes.rescan()
    }
    this.#queue.set(name, check)
    this.#host.wake()
  }

  /** Returns when `check` next has work to do. */
  wakeAt(nowMs: number): number {
    if (this.#queue.size === 0) return Infinity
    return this.#host.space.snapshotMerge === undefined ? nowMs : nowMs + snapshotPollMs
  }

  /**
   * Checks the invariants that a delta may have violated. Any conflicts found are stored in the same batch as the
   * delta.
   */
  applied(delta: Delta, isOwn: boolean, nowMs: number): void {
    if (this.#active.length === 0) return
    for (const active of this.#active) this.#noteRemovals(active, delta)
    // Check immediately only if the delta changed user data. Writing a system entry, such as a case, must not itself
    // raise another case, so after such a delta the queued checks wait for the next step.
    if (delta.clears.length > 0 || delta.writes.some(({ key }) => !isSystemKey(key))) this.check(nowMs, isOwn)
  }

  #noteRemovals({ rule, invariant }: ActiveInvariant, delta: Delta): void {
    if (invariant.removalScope === undefined) return
    const removed = [...delta.clears, ...delta.writes.filter(({ value }) => value === undefined)]
    for (const { key, value } of this.#removals.size === 0 ? none : delta.writes) {
      const name = `${rule.name} ${invariant.removalScope(key)}`
      const removal = value && this.#removals.get(name)
      if (removal !== undefined && hadSeen(delta, this.#view.seen(delta.origin), removal)) this.#removals.delete(name)
    }
    for (const { key } of removed) {
      const scope = isSystemKey(key) ? undefined : invariant.removalScope(key)
      if (scope === undefined) continue
      this.#removals.delete(`${rule.name} ${scope}`)
      this.#removals.set(`${rule.name} ${scope}`, plainDot(delta))
      if (this.#removals.size > maxRemovals) this.#removals.delete(this.#removals.keys().next().value as string)
    }
  }

  /** Runs a bounded number of the queued checks, and none while a snapshot is being merged. */
  check(nowMs: number, isOwn: boolean = false): void {
    const { space } = this.#host
    if (this.#queue.size === 0 || space.snapshotMerge !== undefined) return
    let left = maxChecksPerStep
    for (const [name, check] of this.#queue) {
      if (left <= 0) return
      const { active } = check
      const subjects =
        check.kind === 'subject' ? [check.subject] : space.indexes.guarded(() => this.#nextChildren(check))
      if (check.kind === 'subject' || subjects === undefined || check.next === undefined) this.#queue.delete(name)
      for (const subject of subjects ?? none) this.#checkSubject(active, subject, isOwn, nowMs)
      left -= check.kind === 'children' && check.next !== undefined ? maxChecksPerStep : (subjects?.length ?? 1)
    }
    // Mark the space as changed, so that its index catalog is stored again. The catalog records whether checks are
    // queued, and the queue is now empty.
    space.touch()
  }

  #nextChildren(check: Check & { readonly kind: 'children' }): readonly Subject[] {
    const postings = this.#indexOf(check.active).postings(check.parent, maxChecksPerStep + 1, check.next)
    const children = [...postings]
    const [next] = children.splice(maxChecksPerStep)
    if (next === undefined) delete check.next
    else check.next = next
    // Remove duplicate keys. The index lists a log entry once for each item that refers to the parent, but one check
    // covers the whole log.
    return [...new Set(children.map(([child]) => child))].map((child) => [check.parent, child])
  }

  #checkSubject(active: ActiveInvariant, subject: Subject, isOwn: boolean, nowMs: number): void {
    const { space, cases } = this.#host
    const violation = space.indexes.guarded(() => active.invariant.violation(subject, this.#stateOf(active)))
    const subjectCases = new SubjectCases(this.#view, cases, active.rule.name, subject)
    if (violation === undefined) {
      for (const conflict of subjectCases.open())
        if (this.closeReason(conflict) !== undefined) this.#host.ended(conflict.id)
      return
    }
    const finding = this.#findingOf(active, subject, violation, subjectCases)
    if (finding !== undefined) this.#host.found(finding, isOwn, nowMs)
  }

  #findingOf(
    active: ActiveInvariant,
    subject: Subject,
    violation: InvariantViolation,
    subjectCases: SubjectCases,
  ): Finding | undefined {
    const { rule, invariant } = active
    const { cases } = this.#host
    const cells = violation.witnesses()
    const writes = rebuildDeltas(cells)
      .toSorted(byTime)
      .slice(-(limits.caseBranches - 1))
    const removalDot = this.#removals.get(`${rule.name} ${violation.removalScope ?? '\u0000'}`)
    const removal = removalDot && this.#view.delta(removalDot)
    const dots = removal === undefined ? writes : [...writes, removal]
    const name = subjectCases.caseFor(dots, (later, decided) => {
      if (removal !== undefined && hasDot(later, removal)) return false
      const laterCells = cells
        .map((cell) => ({ ...cell, siblings: cell.siblings.filter((sibling) => hasDot(later, sibling)) }))
        .filter(({ siblings }) => siblings.length > 0)
      const branches = decided.flatMap((conflict) => conflict.branches).sort(byTime)
      return invariant.isNoWorse?.(laterCells, branches, subject, this.#stateOf(active)) === true
    })
    if (name === undefined || cases.isFull(name.id)) return undefined
    const { id, after } = name
    const others = new Map(dots.filter((dot) => cases.has(id, dot)).map((dot) => [dotName(dot), plainDot(dot)]))
    const evidence: Evidence = { branches: new Map(), ancestors: new Map() }
    for (const delta of writes) if (!others.has(dotName(delta))) addWitness(evidence, this.#view, delta)
    if (removal !== undefined && !others.has(dotName(removal)))
      addRemoval(evidence, this.#view, invariant, violation, removal)
    return evidence.branches.size === 0
      ? undefined
      : { id, head: caseHead(rule, { subject }, after), ...evidence, others }
  }

  /**
   * Returns the reason why a case can be closed. Returns undefined while the violation lasts, or while a snapshot merge
   * or index build is incomplete. Always returns undefined for a rule about external effects, whose cases do not close
   * automatically.
   */
  closeReason(head: CaseHead): string | undefined {
    const { space } = this.#host
    const active = this.#invariantFor(head)
    if (active === undefined || active.rule.kind.hasExternalEffects === true) return undefined
    if (space.snapshotMerge !== undefined || !this.#indexOf(active).isBuilt) return undefined
    const holds = space.indexes.guarded(
      () => active.invariant.violation(head.subject, this.#stateOf(active)) === undefined,
    )
    return holds === true ? 'the violation has ended' : undefined
  }

  /** Evaluates the state that a transaction would produce. Returns undefined if the space has no invariants. */
  admission(change: ChangeSet): Admission | undefined {
    if (this.#active.length === 0) return undefined
    const { space } = this.#host
    const entries = stagedEntries(change)
    return space.indexes.guarded(() => {
      const states = new Map(
        this.#active.map((active) => [active, new StagedState(space, this.#indexOf(active), entries)]),
      )
      let recordsEffect = false
      let error: SkeinError | undefined
      for (const [active, state] of states) {
        const isEffect = active.rule.kind.hasExternalEffects === true
        const isIncomplete = space.snapshotMerge !== undefined || !this.#indexOf(active).isBuilt
        // While the index is incomplete, it may be missing an earlier receipt for the same external effect. Treat every
        // new receipt as a possible duplicate.
        if (isEffect && isIncomplete)
          recordsEffect ||= state.changes.some(({ before, after }) => after.length > before.length)
        const worsened =
          space.snapshotMerge === undefined || isEffect
            ? this.#findWorsenedViolation(active, state, entries)
            : undefined
        if (worsened !== undefined && isEffect) recordsEffect = true
        else if (worsened !== undefined) error ??= violationError(space, active.rule, worsened, entries)
      }
      const repairs = (head: CaseHead): boolean => {
        const active = this.#invariantFor(head)
        if (active === undefined || active.rule.kind.hasExternalEffects === true || !this.#indexOf(active).isBuilt)
          return false
        return active.invariant.violation(head.subject, states.get(active) as StagedState) === undefined
      }
      return { recordsEffect, error, repairs }
    })
  }

  #findWorsenedViolation(
    active: ActiveInvariant,
    state: StagedState,
    entries: ReadonlyMap<string, StagedEntry>,
  ): InvariantViolation | undefined {
    const { invariant } = active
    const subjects = state.changes.flatMap((change) => invariant.subjects(change.key, change, state))
    for (const entry of entries.values()) {
      if (!isReferenced(active, entry.key) || entry.types().length > 0) continue
      for (const { key } of state.members(entry.key)) subjects.push([entry.key, key])
    }
    if (subjects.length === 0) return undefined
    for (const subject of new Map(subjects.map((each) => [digestOf(each), each])).values()) {
      const after = invariant.violation(subject, state)
      if (after === undefined) continue
      const before = invariant.violation(subject, this.#stateOf(active))
      if (before === undefined || after.degree > before.degree) return after
      for (const name of after.occurrences ?? none) if (before.occurrences?.has(name) !== true) return after
    }
    return undefined
  }
}

function commonPrefix([first = '', ...others]: readonly string[]): string {
  let prefix = ''
  for (const character of first) {
    if (!others.every((key) => key.startsWith(character, prefix.length))) break
    prefix += character
  }
  return prefix
}

function isReferenced({ invariant: { referencedPrefix } }: ActiveInvariant, key: string): boolean {
  return referencedPrefix !== undefined && key.startsWith(referencedPrefix)
}

function addRemoval(
  evidence: Evidence,
  space: SpaceView,
  invariant: Invariant,
  { removalScope }: InvariantViolation,
  delta: Delta,
): void {
  const isInScope = ({ key }: { readonly key: string }): boolean =>
    !isSystemKey(key) && invariant.removalScope?.(key) === removalScope
  const touches = [
    ...delta.clears.filter(isInScope).map(({ key, type }) => deletionOf(key, type, key)),
    ...delta.writes
      .filter((write) => write.value === undefined && isInScope(write))
      .map((write) => touchOf(write, cellKey(write.type, write.path))),
  ]
  const branch = branchOf(new Edits(delta), touches)
  const written = evidence.branches.get(dotName(delta))
  const parts = [...(written?.parts ?? none), ...branch.parts].slice(0, limits.caseParts)
  addBranch(evidence, space, { ...(written ?? branch), parts })
}

function violationError(
  space: Space,
  rule: ConflictRule,
  violation: InvariantViolation,
  entries: ReadonlyMap<string, StagedEntry>,
): SkeinError {
  const { keys, message } = violation
  const key = keys.find((candidate) => entries.has(candidate))
  const other = keys.find((candidate) => candidate !== key)
  const details = {
    rule: rule.name,
    ...(key !== undefined && { key }),
    ...(other !== undefined && { other }),
    space: space.name,
    prefix: violation.prefix ?? commonPrefix(keys),
  }
  return new SkeinError('constraint_violation', `the write violates rule ${rule.name}: ${message}`, details)
}
