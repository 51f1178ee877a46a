/**
 * Detects conflicts as deltas are applied. If a delta's writer had not seen every delta on this node, the delta's
 * changes are compared with those of the concurrent deltas. Some rules also compare a write with earlier writes that
 * the writer's node had already received, because an agent may act on a stale read.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Bases } from '../../crdt/based-on.ts'
import { sameDot } from '../../crdt/cell-model-and-merge.ts'
import type { Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type ReadonlyVector } from '../../crdt/version-vector.ts'
import type { CaseHead } from '../record/case.ts'
import { isDecision } from '../record/case-paths.ts'
import { DeltaTouches, candidateOf, touchesOf, type Candidate } from './delta-touches.ts'
import { Edits, rebuildDeltas, type LiveCell } from '../rules/delta-edits.ts'
import type { Finding } from '../record/finding.ts'
import { FindingBuilder, type RecordedCases } from './finding-builder.ts'
import { readConcurrentValues } from '../rules/compare-concurrent-values.ts'
import type { ConflictRule, RuleKind, Touch } from '../rules/rule-interface.ts'
import { hadSeen, type SpaceView, type Unseen } from '../rules/space-view.ts'
import { deletion } from '../rules/deletion.ts'
import type { ContentionLevel } from './concurrency-filter.ts'
import { Removals } from './recent-removals.ts'
import { liveWritesSince, unseenChanges } from './unseen-changes.ts'
import { detectMissedEdits } from './missed-text-edits.ts'
import { DeltaWindow } from './delta-window.ts'

/**
 * Comparisons that conflict detection makes for one delta, across everything that the delta writes. They take a few
 * tens of milliseconds. Untuned.
 */
const maxDeltaPairs = 20_000

/**
 * Maximum number of an entry's cells that are searched for values whose deltas have been pruned from the log. Most
 * records have fewer cells. Untuned.
 */
const maxLiveCells = 1024
/**
 * Maximum number of entry keys in the cache of full cases, which are cases that have reached their limit on branches.
 * Untuned.
 */
const maxCachedFullCases = 4096

export class ConflictDetector {
  readonly #space: SpaceView
  readonly #rules: readonly ConflictRule[]
  readonly #recorded: RecordedCases
  readonly #window: DeltaWindow
  /** The rules that check whether a write was based on a stale read. */
  readonly #readingRules: readonly ConflictRule[]
  /** True if every rule compares only changes to the same entry. */
  readonly #isPerEntry: boolean
  /** Caches the ids of the cases that have reached their limit on branches, by entry key and rule. */
  readonly #fullCases = new Map<string, Map<ConflictRule, string>>()
  readonly removals: Removals

  constructor(space: SpaceView, rules: readonly ConflictRule[], recorded: RecordedCases) {
    this.#space = space
    this.#rules = rules
    this.#recorded = recorded
    this.#readingRules = rules.filter(({ kind }) => kind.declaredReads !== undefined)
    this.#isPerEntry = rules.every(({ kind }) => kind.isPerEntry === true)
    this.#window = new DeltaWindow(space, rules)
    this.removals = new Removals(space)
  }

  /** The number of comparisons that could not be made because one side had been pruned from the log. */
  get missed(): number {
    return this.#window.missed
  }

  /** Drops cached deltas. Call this when the logs change other than by a new delta. */
  forget(): void {
    this.#window.clear()
  }

  /** Detects the conflicts of a remote delta. */
  applied(delta: Delta, contention: ContentionLevel): readonly Finding[] {
    if (this.#isPerEntry && (contention === 'none' || (contention === 'puts' && this.#isSaturated(delta)))) {
      this.#window.idle()
      return none
    }
    const unseen = this.#space.unseen(delta.origin)
    if (unseen.length === 0) {
      this.#window.idle()
      return none
    }
    const edits = new Edits(delta)
    const touches = this.#window.touches(edits)
    const concurrent = touches.some(({ length }) => length > 0) ? this.#compare(edits, touches, unseen) : none
    if (this.#window.isNext(delta)) this.#window.follow(edits, touches)
    return concurrent
  }

  /**
   * Detects the conflicts of a local delta. No delta on this node is concurrent with it, but the agent that wrote it
   * may have acted on a stale read, or have edited a stale copy of a text.
   */
  wrote(delta: Delta): readonly Finding[] {
    const isNext = this.#window.isNext(delta)
    const missed = detectMissedEdits(this.#space, this.#rules, this.#recorded, delta)
    if (this.#readingRules.length === 0 && !isNext) return missed
    const edits = new Edits(delta)
    if (isNext) this.#window.follow(edits, this.#window.touches(edits))
    return [...missed, ...this.#compareWithKnown(edits)]
  }

  /**
   * Reports whether the detector can skip this delta, because each entry that it changes already has a case with the
   * maximum number of branches. This happens on a hot key. Deletion rules are not considered, so call this only if the
   * delta is not concurrent with a removal.
   */
  #isSaturated(delta: Delta): boolean {
    if (this.#fullCases.size === 0) return false
    const edits = new Edits(delta)
    return this.#rules.every(
      (rule) => rule.kind === deletion || touchesOf(edits, rule)?.every(({ key }) => this.#hasFullCase(rule, key)),
    )
  }

  #hasFullCase(rule: ConflictRule, key: string): boolean {
    const id = this.#fullCases.get(key)?.get(rule)
    return id !== undefined && this.#recorded.isFull(id)
  }

  #noteFullCase(rule: ConflictRule, key: string, id: string): void {
    if (this.#fullCases.size >= maxCachedFullCases) this.#fullCases.clear()
    this.#fullCases.set(key, (this.#fullCases.get(key) ?? new Map<ConflictRule, string>()).set(rule, id))
  }

  #compare(edits: Edits, touches: readonly (readonly Touch[])[], unseen: readonly Unseen[]): readonly Finding[] {
    const { delta } = edits
    const context = this.#space.seen(delta.origin)
    this.#window.cover(unseen)
    const seen = (dot: Dot): boolean => hadSeen(delta, context, dot)
    const live = this.#isPruned(unseen) ? new Map<string, readonly DeltaTouches[]>() : undefined
    let builder: FindingBuilder | undefined
    let left: number = maxDeltaPairs
    for (const [at, rule] of this.#rules.entries()) {
      for (const touch of touches[at] as readonly Touch[]) {
        if (this.#hasFullCase(rule, touch.key)) continue
        const logged = this.#window.unseen(at, touch, seen)
        const all = live === undefined ? logged : [...logged, ...this.#liveCandidates(live, rule, touch, seen)]
        if (all.length === 0) continue
        builder ??= new FindingBuilder(this.#space, this.#recorded, edits)
        const others = all.length > left ? all.slice(0, left) : all
        left -= others.length
        const isFound = this.#evaluate(builder, rule, others, candidateOf(touch, builder.own))
        const fullId = rule.kind.isPerEntry === true ? builder.takeFull() : undefined
        if (fullId !== undefined) this.#noteFullCase(rule, touch.key, fullId)
        // Count a missed comparison if a conflict may have gone undetected. There are two such situations:
        // - The delta used up `maxDeltaPairs`, so some candidates were not compared.
        // - The candidate list was cut off at `limits.casePairs`, and none of the listed candidates conflicted.
        if (others.length < all.length || (!isFound && all.length >= limits.casePairs)) this.#window.missed++
      }
    }
    return builder?.findings() ?? none
  }

  #evaluate(builder: FindingBuilder, rule: ConflictRule, others: readonly Candidate[], own: Candidate): boolean {
    let isFound = false
    for (const other of others) {
      const verdict = rule.kind.evaluate(other, own, rule)
      if (verdict === undefined) continue
      isFound = true
      builder.add(rule, verdict, other, own)
    }
    return isFound
  }

  /**
   * Reports whether this delta may be concurrent with deltas that have been pruned from the log. The check uses what
   * the delta's origin had seen at its latest write.
   */
  hasPrunedConcurrentDeltas({ origin }: Dot): boolean {
    return this.#isPruned(this.#space.unseen(origin))
  }

  #isPruned(unseen: readonly Unseen[]): boolean {
    return unseen.some(([origin, from]) => from < this.#space.floor(origin))
  }

  /**
   * Returns the changes that may conflict with the change `touch` but are no longer in the log. Their deltas have been
   * pruned, so they are rebuilt from the values that the entry still holds.
   */
  #liveCandidates(
    byKey: Map<string, readonly DeltaTouches[]>,
    rule: ConflictRule,
    touch: Touch,
    seen: (dot: Dot) => boolean,
  ): readonly Candidate[] {
    const { key, bucket } = touch
    const isCompared = (candidate: Touch): boolean =>
      rule.kind.classify === undefined || rule.kind.classify(candidate) !== undefined
    if (!isCompared(touch)) return none
    let deltas = byKey.get(key)
    if (deltas === undefined) {
      deltas = this.#liveDeltas(key, seen).map((delta) => new DeltaTouches(new Edits(delta)))
      byKey.set(key, deltas)
    }
    return deltas.flatMap((delta) => {
      const touches = delta.in(rule, bucket).filter(isCompared)
      return touches.map((match) => candidateOf(match, delta))
    })
  }

  /** Rebuilds, from an entry's live values, the pruned deltas that a writer had not seen. */
  #liveDeltas(key: string, seen: (dot: Dot) => boolean): readonly Delta[] {
    const isLost = (dot: Dot): boolean => !seen(dot) && this.#space.body(dot) === undefined
    const entry = this.#space.entry(key)
    const cells: LiveCell[] = []
    for (const type of entry.types()) {
      let remaining = maxLiveCells
      for (const [path, siblings] of entry.cells(type).all()) {
        if (remaining-- === 0) break
        cells.push({ key, type, path, siblings: siblings.filter(isLost) })
      }
    }
    return rebuildDeltas(cells)
  }

  /**
   * Detects stale reads in a local delta. The delta declares which versions its agent had read, and is compared with
   * any newer writes that this node had already received. Only the node that accepted the delta performs this check.
   */
  #compareWithKnown(edits: Edits): readonly Finding[] {
    const { delta } = edits
    // Skip decisions. The author of a decision has seen the conflict, and may deliberately rewrite other writers'
    // values.
    if (this.#readingRules.length === 0 || isDecision(delta)) return none
    const builder = new FindingBuilder(this.#space, this.#recorded, edits)
    let left: number = maxDeltaPairs
    const compare = (rule: ConflictRule, touch: Touch, dots: readonly Dot[]): void => {
      const own = candidateOf(touch, builder.own)
      for (const dot of dots) {
        const other = sameDot(dot, delta) ? builder.own : builder.deltaAt(dot)
        if (other === builder.own) continue
        const all = other?.in(rule, touch.bucket).map((otherTouch) => candidateOf(otherTouch, other)) ?? none
        if (other === undefined || all.length > left) this.#window.missed++
        this.#evaluate(builder, rule, all.slice(0, left), own)
        left = Math.max(0, left - all.length)
      }
    }
    for (const rule of this.#readingRules) {
      for (const { touch, key, saw } of rule.kind.declaredReads?.(edits, rule) ?? none) {
        compare(rule, touch, this.#changesSince(key, saw, builder))
      }
    }
    return builder.findings()
  }

  /** Reports whether the writers in a conflict have converged on the same value, leaving nothing to decide. */
  agree({ rule: name, target }: CaseHead): boolean {
    const rule = this.#rules.find((candidate) => candidate.name === name)
    if (rule?.kind.agree === undefined || target?.path === undefined) return false
    const { key, type, path } = target
    const values = readConcurrentValues(this.#space, { key, type, path })
    return values.length > 0 && rule.kind.agree(values, rule)
  }

  /**
   * Returns the writes that an entry received after a read, newest first. `saw` is the version vector of that read. If
   * there are no such writes but a value that was read has since been removed, returns the delta that removed the
   * value.
   */
  #changesSince(key: string, saw: ReadonlyVector, builder: FindingBuilder): readonly Dot[] {
    const { later, remaining } = liveWritesSince(this.#space.entry(key), saw)
    if (later.length === 0) {
      const removal = this.removals.of(key).at(-1)
      const isValueGone = [...saw].some(([origin, seq]) => (remaining.get(origin) ?? 0) < seq)
      return isValueGone && removal !== undefined && !covers(saw, removal) ? [removal] : none
    }
    return this.#rebuildPruned(key, saw, later.slice(0, limits.caseBranches), builder)
  }

  /**
   * Ensures that `builder` can read the deltas in `changes`. A delta that has been pruned from the log is rebuilt from
   * the entry's live values. Returns `changes` unchanged.
   */
  #rebuildPruned(key: string, saw: ReadonlyVector, changes: readonly Dot[], builder: FindingBuilder): readonly Dot[] {
    if (changes.some((dot) => this.#space.body(dot) === undefined)) {
      builder.provide(this.#liveDeltas(key, (dot) => covers(saw, dot)))
    }
    return changes
  }

  /**
   * Detects the conflicts of a local write that used `basedOn` to name the versions it had read. The write is compared
   * with the changes made since those reads. Only this node can do so: it applied those changes before the write, so to
   * other nodes they do not look concurrent.
   */
  basedOn(delta: Delta, bases: Bases): readonly Finding[] {
    const builder = new FindingBuilder(this.#space, this.#recorded, new Edits(delta))
    const budget = { pairs: maxDeltaPairs }
    for (const basis of bases.used) {
      const { key, heads } = basis
      const changes = unseenChanges(this.#space.entry(key), basis, this.removals)
      if (changes.length > limits.casePairs) this.#window.missed++
      for (const dot of this.#rebuildPruned(key, heads, changes.slice(0, limits.casePairs), builder)) {
        const other = builder.deltaAt(dot)
        if (other === undefined || budget.pairs <= 0) this.#window.missed++
        else if (!basis.knows(other.edits.delta)) this.#compareUnseen(builder, other, key, budget)
      }
    }
    return builder.findings()
  }

  /**
   * Compares the local delta with the changes that the delta `other` made to the entry `key`. The local writer had not
   * seen `other`.
   */
  #compareUnseen(builder: FindingBuilder, other: DeltaTouches, key: string, budget: { pairs: number }): void {
    const { own } = builder
    for (const rule of this.#rules) {
      const { evaluateSuccessive } = rule.kind
      const touches = other.on(rule, key)
      for (const touch of touches) {
        for (const mine of own.in(rule, touch.bucket)) {
          if (!areCompared(rule.kind, touch, mine) || budget.pairs-- <= 0) continue
          this.#evaluate(builder, rule, [candidateOf(touch, other)], candidateOf(mine, own))
        }
      }
      const [earlier, later] = [touches[0], evaluateSuccessive && own.on(rule, key)[0]]
      const verdict = earlier && later && evaluateSuccessive?.(other.edits, own.edits, key)
      if (verdict) builder.add(rule, verdict, candidateOf(earlier, other), candidateOf(later, own))
    }
  }
}

/**
 * Reports whether a kind of rule compares these two changes with each other, given the classes that it assigns to them.
 * See `TouchClass`.
 */
function areCompared(kind: RuleKind, a: Touch, b: Touch): boolean {
  if (kind.classify === undefined) return true
  const [first, second] = [kind.classify(a), kind.classify(b)]
  return first !== undefined && second !== undefined && (first === 0 || first !== second)
}
