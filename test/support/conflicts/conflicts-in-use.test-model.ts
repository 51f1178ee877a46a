/**
 * The part of the oracle for conflicts that is about entries which agents keep writing. It checks these promises:
 *
 * 7. A conflict that any node has listed stays open until it is decided, or its rule is withdrawn. An ordinary write does
 *    not end it. Where a write must end it, because it deletes the entry or repairs an invariant, or because the entry
 *    expires, that is recorded like a decision, with the author and the values that lost. If the rule requires a person,
 *    no other agent can end it in any of these ways.
 * 8. It reaches its targets, policies and resolvers within a bounded time, however often its entry changes.
 * 9. It can be decided while its entry is in use: a write to a field that is neither in dispute nor overwritten by the
 *    decision does not make the decision stale.
 * 10. Its size is bounded. If hidden values must be dropped, the conflict says how many.
 * 11. A caller that has read an entry writes what it changed. A transaction that has not read it writes what it names.
 * 12. No policy or bulk decision discards a write that was made after the collision had merged. A person who picks the
 *     other side is shown what that discards. Two such writes that are concurrent are a collision of their own.
 */
import { isDeepStrictEqual } from 'node:util'
import { isFields } from '../../../src/base/encoding/value.ts'
import type { Choice, EntryOperation } from '../../../src/conflicts/record/choice.ts'
import { DerivedConflict } from '../../../src/conflicts/record/derived-conflict.ts'
import { conflictId } from '../../../src/conflicts/record/subject.ts'
import type { Resolution } from '../../../src/conflicts/resolve/decisions.ts'
import type { Conflict, ConflictReason } from '../../../src/conflicts/resolve/evidence.ts'
import type { ConflictRule } from '../../../src/conflicts/rules/rule-interface.ts'
import { sameDot } from '../../../src/crdt/cell-model-and-merge.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import { claim } from '../../../src/crdt/types/claim.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { register } from '../../../src/crdt/types/register.ts'
import { covers, type Dot, type ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import type { Committed } from '../../../src/replica/replica.ts'
import {
  bytesOf,
  cellOf,
  cellValueOf,
  collide,
  emptyObject,
  fieldOf,
  has,
  hasExpired,
  hasSameValues,
  isAboutRivals,
  isEqual,
  isOverwritten,
  nameOf,
  namesOf,
  overlap,
  readEntries,
  shownValues,
  valuesOfSide,
  without,
  type Cell,
  type CellValue,
  type Observed,
  type Reading,
  type Reporter,
  type Write,
} from './observed-values.test-model.ts'
import { modelledKinds } from './rule-violations.test-model.ts'

/** One operation of an application's write, as its caller states it. */
export interface Operation {
  readonly key: string
  /** Undefined for the deletion of the entry. */
  readonly type: 'record' | 'register' | 'claim' | undefined
  readonly op: string
  readonly args: Readonly<Record<string, unknown>>
  readonly ttlMs?: number
}

/** A conflict as a decider was shown it, with the values of its entries. */
export interface Showing {
  readonly conflict: Conflict
  readonly values: Reading
  readonly vector: ReadonlyVector
  readonly rules: Uint8Array
}

/** What the rest of the oracle knows. */
interface Knowledge {
  readonly report: Reporter
  /** Every delta, by the name of its dot. */
  readonly writes: ReadonlyMap<string, Write>
  list(node: Observed): readonly Conflict[]
  /** Whether a `field` rule compares the values of this cell. */
  isCompared(node: Observed, cell: Cell): boolean
}

/** One reason for which a conflict is open. Rival values are one reason for each rule and top-level field. */
interface Ground {
  readonly name: string
  readonly conflict: Conflict
  readonly reason: ConflictReason
  readonly field: Cell | undefined
  readonly values: readonly CellValue[]
  /** False if the conflict names only some of its many fields, and this is not among them. */
  readonly isCertain: boolean
}

/** What a node has listed last, and what it has applied since. */
interface Listing {
  readonly grounds: readonly Ground[]
  readonly live: Reading
  readonly vector: ReadonlyVector
  readonly rules: Uint8Array
  readonly ruleList: readonly ConflictRule[]
  readonly deltas: Delta[]
  hasMergedSnapshot: boolean
}

interface Decision extends Dot {
  readonly id: string
  readonly seen: ReadonlyVector
  readonly keys: readonly string[]
  readonly grounds: readonly string[]
  /** The rules whose findings it has settled. */
  readonly reasons: readonly string[]
  readonly choice: Choice
  readonly rules: Uint8Array
}

/** The reason that agents give for a decision that they make as `resolveAll` does. */
export const bulkReason: string = 'in bulk'
/** The documented bound on the hidden values of a field. */
export const maxHiddenValues: number = 64

export class InUseOracle {
  readonly #known: Knowledge
  readonly #report: Reporter
  readonly #listings = new WeakMap<Observed, Listing>()
  readonly #decisions: Decision[] = []
  /** For each application's write, the conflicts on its entries that its node listed. */
  readonly #listedAtWrite = new Map<string, readonly Conflict[]>()
  /** The hidden values that writes have dropped, each with the first write that did. */
  readonly #dropped = new Map<string, { readonly key: string; readonly by: Dot }>()
  /** For each open conflict, since when it has waited and how often it has changed since. Undefined once it was reached. */
  readonly #waits = new Map<string, { readonly sinceMs: number; readonly revisions: Set<string> } | undefined>()
  /** Whether a conflict that kept changing has reached a target, a policy or a resolver. */
  hasProgressed: boolean = false
  /** The operations of the write that is being made. */
  #operations: readonly Operation[] = []

  constructor(known: Knowledge) {
    this.#known = known
    this.#report = known.report
  }

  /** Makes an application's write. `conditional` has the keys whose versions it is based on. */
  write(
    node: Observed,
    operations: readonly Operation[],
    conditional: readonly string[],
    isListingFinal: boolean,
    write: () => Committed<void>,
  ): Committed<void> {
    const keys = [...new Set(operations.map(({ key }) => key))]
    const listed = this.#known.list(node).filter((conflict) => conflict.keys.some((key) => keys.includes(key)))
    const before = readEntries(node, keys)
    this.#operations = operations
    let committed: Committed<void>
    try {
      committed = write()
    } finally {
      this.#operations = []
    }
    const { dot } = committed
    if (dot === undefined) return committed
    const after = readEntries(node, keys)
    // A read shows a hidden value once its rival has expired.
    const isUncovered = (value: CellValue): boolean =>
      before.some((other) => isEqual(other, value)) &&
      before.some((other) => overlap(other, value) && hasExpired(node, other))
    const isChange = (value: CellValue): boolean =>
      sameDot(value, dot) && !isShownIn(before, value) && !isUncovered(value)
    for (const operation of operations) {
      // One operation on an entry may take back what another has done.
      if (operations.some((other) => other !== operation && other.key === operation.key)) continue
      if (conditional.includes(operation.key)) this.#checkHandedBack(node, operation, dot, before)
      else if (operations.length > 1 && after.some(isChange)) this.#checkNamedFields(node, operation, dot)
    }
    this.#listedAtWrite.set(nameOf(dot), listed)
    if (listed.length > 0 && isListingFinal) this.#checkWrite(node, operations, dot, listed, before)
    return committed
  }

  /** Whether the write that is being made deletes or removes something of a conflict that requires a person. */
  isRemovingFrom({ needsPerson, keys, sides }: Conflict): boolean {
    const removesFrom = (operation: Operation): boolean =>
      keys.includes(operation.key) &&
      (operation.type === undefined ||
        shownValues(sides).some((value) => removes(operation, value) || expiresIn(operation, value)))
    return needsPerson && this.#operations.some(removesFrom)
  }

  /** Property 11. A write that gives a value another lifetime changes it. A claim rewrites its fence, even on deletion. */
  #checkHandedBack(node: Observed, { key, type, op, ttlMs }: Operation, dot: Dot, before: Reading): void {
    if (ttlMs !== undefined || before.some((value) => hasExpired(node, value))) return
    const kept = type === record.name && op === 'set' ? before : before.filter(({ expires }) => expires === 0)
    for (const value of readEntries(node, [key]))
      if (sameDot(value, dot) && value.type !== claim.id && value.bytes !== emptyObject && isShownIn(kept, value))
        this.#report.violate('repeated values', `${node.name}: a value that was read is written again: ${value.id}`)
  }

  /** Property 11. A field that is already in dispute may keep the value that it shows. */
  #checkNamedFields(node: Observed, operation: Operation, dot: Dot): void {
    const after = readEntries(node, [operation.key])
    for (const leaf of leavesOf(operation).filter(({ bytes }) => bytes !== emptyObject)) {
      if (after.some((value) => overlap(value, leaf) && sameDot(value, dot))) continue
      if (!this.#known.list(node).some(({ sides }) => shownValues(sides).some((value) => overlap(value, leaf))))
        this.#report.violate('repeated values', `${node.name}: a transaction does not write ${namesOf(leaf).join('.')}`)
    }
  }

  /** Properties 7 and 10, on the node that knew the conflict when it wrote. */
  #checkWrite(
    node: Observed,
    operations: readonly Operation[],
    dot: Dot,
    listed: readonly Conflict[],
    before: Reading,
  ): void {
    const after = readEntries(node, [...new Set(operations.map(({ key }) => key))])
    const still = this.#known.list(node)
    const stillOpen = new Set(still.flatMap(groundsOf).map(({ name }) => name))
    const label = `${node.name}: the write ${nameOf(dot)}`
    const mayEnd = (value: CellValue): boolean =>
      operations.some((operation) => removes(operation, value)) ||
      before.some((live) => live.id === value.id && hasExpired(node, live))
    for (const { name, conflict, reason, field, values } of listed.flatMap(certainGroundsOf)) {
      if (isInvariant(reason) || reason.kind === 'claim' || values.some(mayEnd)) continue
      // A write that expires before a hidden value is a removal of it.
      const expiresFirst = (value: Reading[number]): boolean =>
        after.some(
          (own) =>
            sameDot(own, dot) && overlap(own, value) && own.expires > 0 && own.expires < (value.expires || Infinity),
        )
      if (before.some((value) => value.isHidden && has(values, value) && expiresFirst(value))) continue
      if (conflict.keys.some((key) => operations.some((each) => each.key === key && deletes(each, after)))) continue
      // A known gap: a write of an object grants what a `{}` had asked for. That ending must still be recorded.
      const written = after.filter((value) => sameDot(value, dot))
      if (field !== undefined && values.some((value) => isGranted(value, written))) continue
      this.#report.count(`an ordinary write meets an open conflict of kind ${reason.kind}`)
      if (!stillOpen.has(name)) {
        this.#report.violate('lasting conflicts', `${label} ends the ${reason.rule} conflict: ${conflict.summary}`)
        continue
      }
      if (field === undefined || !after.some((value) => sameDot(value, dot) && overlap(value, field))) continue
      this.#report.count('an ordinary write changes a disputed field')
      // A value that a pick has rejected is in no dispute, although a stale write may still show it.
      const wasPicked = (value: CellValue): boolean =>
        this.#decisions.some(
          ({ id, choice, seen }) => id === conflict.id && choice.kind === 'pick' && covers(seen, value),
        )
      const isStale = conflict.reasons.some(({ kind }) => kind === 'stale')
      // A deletion or a stale write also shows the equal values of a field, of which none is lost.
      const hasRival = (value: CellValue): boolean =>
        before.some((other) => collide(other, value) && !isEqual(other, value))
      const hidden = before.filter(
        (value) => value.isHidden && hasRival(value) && overlap(value, field) && !(isStale && wasPicked(value)),
      )
      // A write may take a value out of the entry if a pick has rejected it, provided that the conflict still shows it.
      const moved = still
        .flatMap(({ sides }) => shownValues(sides))
        .filter((value) => overlap(value, field) && wasPicked(value))
      const lost = without(without(hidden, after), moved).filter((value) => has(values, value) || conflict.isTruncated)
      const left = after.filter((value) => value.isHidden && overlap(value, field))
      if (left.some(({ path }) => left.filter((value) => value.path === path).length > maxHiddenValues))
        this.#report.violate('bounded conflicts', `${label} leaves ${left.length} hidden values in ${field.key}`)
      if (lost.length === 0) continue
      if (left.length + without(moved, after).length < maxHiddenValues) {
        this.#report.violate('lasting conflicts', `${label} replaces the hidden value ${lost[0]?.id}`)
        continue
      }
      this.#report.count('a write drops hidden values')
      for (const { id, key } of lost) if (!this.#dropped.has(id)) this.#dropped.set(id, { key, by: dot })
      const { droppedValues = 0, advice = '' } = still.find(({ id }) => id === conflict.id) ?? {}
      if (droppedValues < conflict.droppedValues + lost.length || !advice.includes(String(droppedValues))) {
        const counts = `drops ${lost.length} values after ${conflict.droppedValues}, and the conflict says ${droppedValues}`
        this.#report.violate('bounded conflicts', `${label} ${counts}: ${advice}`)
      }
    }
  }

  applied(node: Observed, delta: Delta): void {
    this.#listings.get(node)?.deltas.push(delta)
  }

  restarted(earlier: Observed, node: Observed): void {
    const listing = this.#listings.get(earlier)
    if (listing !== undefined) this.#listings.set(node, listing)
  }

  merged(node: Observed): void {
    const listing = this.#listings.get(node)
    if (listing !== undefined) listing.hasMergedSnapshot = true
  }

  /** Property 7: compares what a node lists with what it listed last. Call it when the node has no work pending. */
  follow(node: Observed): void {
    const last = this.#listings.get(node)
    if (last?.deltas.length === 0 && !last.hasMergedSnapshot) return
    const { space, rules } = node.layer
    const listed = this.#known.list(node)
    this.#listings.set(node, {
      grounds: listed.flatMap(certainGroundsOf),
      live: readEntries(node, [...new Set(listed.flatMap(({ keys }) => keys))]),
      vector: new Map(space.vector),
      rules: rules.set.bytes,
      ruleList: rules.inForce.rules,
      deltas: [],
      hasMergedSnapshot: false,
    })
    const open = listed.flatMap(groundsOf)
    // What awaits a person stays open under that rule. The lenient rules that had found the same need no record.
    const continues = (ground: Ground, earlier: Ground): boolean =>
      ground.name === earlier.name ||
      (ground.conflict.id === earlier.conflict.id &&
        requiresPerson(node, ground.reason) &&
        !requiresPerson(node, earlier.reason) &&
        ground.field?.path === earlier.field?.path &&
        (ground.field !== undefined || ground.reason.kind === earlier.reason.kind))
    for (const earlier of last?.grounds ?? [])
      if (!open.some((ground) => continues(ground, earlier))) this.#checkEnd(node, earlier, last as Listing)
  }

  #checkEnd(node: Observed, { name, conflict, reason, field, values }: Ground, last: Listing): void {
    const { space, rules, index, decisions } = node.layer
    const isNew = (dot: Dot): boolean => covers(space.vector, dot) && !covers(last.vector, dot)
    const onSubject = this.#decisions.filter((decision) => decision.id === conflict.id && isNew(decision))
    if (this.#decisions.some((decision) => isNew(decision) && decision.grounds.includes(name))) return
    // A later write has kept a decided deletion open. The decision is on record, and had seen the update that it continues.
    const originals = conflict.sides.flatMap((side) => side.values.map(({ original }) => original?.dot))
    const hadDecided = (decision: Decision): boolean =>
      covers(space.vector, decision) &&
      decision.grounds.includes(name) &&
      originals.some((dot) => dot !== undefined && covers(decision.seen, dot))
    if (reason.kind === 'delete' && this.#decisions.some(hadDecided)) return
    // The same for a field, if someone who did not have this rule yet has decided its collision again.
    const hasSeenUnderOtherRules = ({ seen, rules: then }: Decision, dots: readonly Dot[]): boolean =>
      !isDeepStrictEqual(then, rules.set.bytes) && dots.every((dot) => covers(seen, dot))
    // The decider need not have seen a later write, provided that it has survived.
    const survivors = conflict.sides
      .flatMap((side) => side.values)
      .filter((value) => has(readEntries(node, [value.key]), cellValueOf(value)))
    const collision = values.map(
      (value) => survivors.find((each) => cellValueOf(each).id === value.id)?.original?.dot ?? value,
    )
    if (this.#decisions.some(hadDecided) && onSubject.some((each) => hasSeenUnderOtherRules(each, collision))) return
    // A decision that accepts an entry as it is also covers those of its values that only newer rules dispute.
    const accepts = (decision: Decision): boolean =>
      ['keep-both', 'dismiss'].includes(decision.choice.kind) && hasSeenUnderOtherRules(decision, values)
    if (!requiresPerson(node, reason) && onSubject.some(accepts)) return
    const rule = rules.inForce.rules.find((each) => each.name === reason.rule)
    const causes = last.deltas.filter(({ writes, clears }) =>
      [...writes, ...clears].some(({ key }) => conflict.keys.includes(key)),
    )
    if (rule === undefined || (field !== undefined && !this.#known.isCompared(node, field))) return
    // New rules may have withdrawn the one for which the record kept these values. Of several, the last may bring back a rule.
    // A value that a pick has rejected counts only because of the record, although the entry still has it.
    const wasRejected = this.#decisions.some(
      ({ id, seen }) => id === conflict.id && values.every((value) => covers(seen, value)),
    )
    const wasKept =
      wasRejected || without(values, conflict.needsPerson ? readEntries(node, conflict.keys) : last.live).length > 0
    const declarations = last.deltas.filter((delta) => delta.reason === 'rules').length + Number(last.hasMergedSnapshot)
    if ((wasKept || declarations > 1) && !isDeepStrictEqual(last.rules, rules.set.bytes)) return
    // Two sets may give one name to different rules.
    const listedUnder = last.ruleList.find((each) => each.name === reason.rule)
    if (!isDeepStrictEqual(listedUnder, rule)) return

    const label = `${node.name}: the ${reason.rule} conflict "${conflict.summary}" has ended`
    const live = readEntries(node, conflict.keys)
    // If several changes came together, the earlier ones may have replaced values that were listed.
    const isOnlyChange = causes.length === 1 && !last.hasMergedSnapshot
    const laterWrites = conflict.sides.flatMap((side) => side.values.filter(({ original }) => original !== undefined))
    const collided = without(values, laterWrites.map(cellValueOf)).filter((value) => has(last.live, value))
    // A flaw shares its entry's conflict with other reasons, and is about the visible values of the fields that it names.
    const visible = last.live.filter(({ isHidden }) => !isHidden)
    const isOfReason = (value: CellValue): boolean =>
      !isInvariant(reason) ||
      conflict.reasons.length === 1 ||
      (reason.description.includes(namesOf(value)[0] ?? '') && has(visible, value))
    // A race also shows values that their own writers' sides have replaced since. Those are no rivals in a field.
    const hadRival = (value: CellValue): boolean =>
      field === undefined || last.live.some((other) => collide(value, other))
    const lost = isOnlyChange ? without(collided.filter(isOfReason).filter(hadRival), live) : []
    // A double claim has a record of its own, also while it is listed with the entry that the claim guards.
    const stored = index.read(
      reason.kind === 'claim' ? conflictId(space.id, ['claim', values[0]?.key ?? '']) : conflict.id,
    )
    const endings = (stored?.record.decisions ?? []).flatMap((decision) => {
      if (stored === undefined || !isEnding(decision.choice)) return []
      const decided = new DerivedConflict(stored.subject, 'closed', decision.reasons, stored.record)
      const { reasons, sides } = decisions.evidence(decided, node.nowMs())
      const shown = shownValues(sides).filter((value) => field === undefined || overlap(value, field))
      const isAbout = reasons.some((each) => each.rule === reason.rule) && shown.length > 0
      const isOwn = decision.origin === node.replica.origin && isNew(decision)
      const isSameIncident = isNew(decision) || shown.some((value) => has(values, value))
      return isAbout && isSameIncident ? [{ agent: decision.agent, isOwn, shown }] : []
    })
    // A stale write still shows a value that has lost to a pick. The record has that with the pick, not with the ending.
    const picks = (stored?.record.decisions ?? []).filter(({ choice }) => choice.kind === 'pick')
    const picked = picks.flatMap(({ reasons }) => reasons.flatMap(({ dispute }) => dispute?.values ?? []))
    const hasLostEarlier = (value: CellValue): boolean =>
      conflict.reasons.some(({ kind }) => kind === 'stale') &&
      picked.some((each) => sameDot(each, value) && each.key === value.key && each.path === value.path)
    const ending = endings.findLast(({ shown }) => without(lost, shown).every(hasLostEarlier))
    if (ending === undefined) {
      const problem = endings.length === 0 ? 'no decision is on record' : 'its record lacks values that lost'
      return this.#report.violate('lasting conflicts', `${label}, and ${problem}`)
    }
    this.#report.count(`the end of a conflict of kind ${reason.kind} is recorded`)
    if (causes.some((delta) => delta.reason === 'expired')) this.#report.count('an expiry ends a conflict')
    const authors = causes.map((delta) => (delta.reason === 'expired' ? 'skein' : delta.agent))
    if (last.live.some((value) => has(values, value) && hasExpired(node, value))) authors.push('skein')
    // A known gap: writes that followed a collision are evaluated together, so the author of such an ending is unknown.
    const isLaterWrite = (delta: Delta): boolean =>
      delta.clears.length === 0 &&
      delta.writes.every((write) => !isOverwritten(write) || write.value !== undefined) &&
      this.#listedAtWrite.get(nameOf(delta))?.some(({ id }) => id === conflict.id) === true
    if (reason.kind === 'field' && causes.some(isLaterWrite)) authors.push('skein')
    if (ending.isOwn && causes.length > 0 && !last.hasMergedSnapshot && !authors.includes(ending.agent))
      this.#report.violate('lasting conflicts', `${label} by ${authors.join()}, but its record names ${ending.agent}`)
    // A late write has reopened what was decided under this rule, and no value has joined it.
    const wasDecided = this.#decisions.some(
      (decision) =>
        covers(space.vector, decision) &&
        decision.id === conflict.id &&
        decision.reasons.includes(reason.rule) &&
        values.every((value) => covers(decision.seen, value)),
    )
    if (requiresPerson(node, reason) && !wasDecided && !rules.set.escalation.approvers.includes(ending.agent))
      this.#report.violate('lasting conflicts', `${label} by a write of ${ending.agent}, although it requires a person`)
  }

  /** Property 9: call this when a decision on what was `shown` is rejected as stale. */
  checkRejection(node: Observed, choice: Choice, shown: Showing, now: Showing): void {
    this.#report.count('a decision is rejected as stale')
    const isBehind = [...shown.vector].some(([origin, seq]) => !covers(now.vector, { origin, seq }))
    if (isBehind || this.#hasDisputeChanged(shown, now)) return
    if (choice.value !== undefined && !now.conflict.canWriteValue) return
    const isOverwrittenBy = overwrittenBy(choice, shown, now)
    if (!hasSameValues(shown.values.filter(isOverwrittenBy), now.values.filter(isOverwrittenBy))) return
    // A known gap: a revision shows only that the set of fields has changed, so an absent one may have been removed.
    const fieldsOf = ({ values }: Showing): Set<string> => new Set(values.map(({ key, path }) => key + path))
    const namesAbsentField = operationsOf(choice, shown.conflict).some(({ key, type, ...args }) =>
      leavesOf({ key, type, args }).some((leaf) => !now.values.some((value) => overlap(value, leaf))),
    )
    if (namesAbsentField && !isDeepStrictEqual(fieldsOf(shown), fieldsOf(now))) return
    const label = `${node.name} rejects ${JSON.stringify(choice)} on "${shown.conflict.summary}" as stale`
    const written = without(now.values, shown.values).map(({ id }) => id)
    this.#report.violate('decidable conflicts', `${label}, although only [${written.join(', ')}] was written since`)
  }

  #hasDisputeChanged(shown: Showing, now: Showing): boolean {
    const outline = ({ conflict, rules }: Showing): unknown => [
      rules,
      conflict.keys,
      conflict.reasons.map(({ rule }) => rule),
      certainGroundsOf(conflict)
        .map(({ name }) => name)
        .sort(),
      conflict.decisions.map(({ dot }) => dot),
      conflict.sides.map(({ name, canPick, range }) => JSON.stringify([name, canPick, range])).sort(),
      conflict.sides.flatMap(({ won }) => (won === undefined ? [] : nameOf(won.dot))).sort(),
    ]
    if (!isDeepStrictEqual(outline(shown), outline(now))) return true
    const [before, after] = [shownValues(shown.conflict.sides), shownValues(now.conflict.sides)]
    // The sides of a double claim are past tenures, but its revision also covers who holds the claim now.
    const holdersOf = ({ values, conflict }: Showing): unknown => [
      new Set(values.filter(({ type }) => type === claim.id).map(({ origin }) => origin)),
      conflict.current.flatMap(({ value }) =>
        isFields(value) && 'fence' in value ? [value['fence'], value['holder']] : [],
      ),
    ]
    if (!isDeepStrictEqual(holdersOf(shown), holdersOf(now))) return true
    // A violation that awaits a person shows its values from the record, after a write has replaced them.
    const isReplaced = (value: CellValue): boolean => has(shown.values, value) && !has(now.values, value)
    if (now.conflict.reasons.some(isInvariant) && before.some(isReplaced)) return true
    return !hasSameValues(before, after)
  }

  /** Properties 9 and 12: call this after a decision on what was `shown`. `now` is what it found. */
  decided(
    node: Observed,
    { choice, agent, reason }: Resolution,
    made: Dot & { readonly seen: ReadonlyVector },
    shown: Showing | undefined,
    now: Showing,
  ): void {
    const { conflict, values: before } = now
    const { id, keys } = conflict
    const remaining = this.#known
      .list(node)
      .flatMap((each) => (each.id === id ? each.reasons.map(({ rule }) => rule) : []))
    this.#decisions.push({
      ...made,
      id,
      keys,
      choice,
      rules: now.rules,
      grounds: groundsOf(conflict).map(({ name }) => name),
      reasons: conflict.reasons.map(({ rule }) => rule).filter((rule) => !remaining.includes(rule)),
    })
    const isAutomatic = /^(policy|resolver):/.test(agent) || reason === bulkReason
    if (isAutomatic) this.#reach(id, 'a policy')
    this.#waits.delete(id)
    const written = without(before, shown?.values ?? before)
    const disputed = shownValues(conflict.sides)
    if (written.length > 0) {
      const place = written.some((value) => has(disputed, value)) ? 'a disputed field' : 'another field'
      this.#report.count(`a decision is accepted after a write to ${place}`)
    }
    if (choice.kind !== 'pick') return

    const hasSeenCollision = (value: CellValue): boolean => {
      const { seen = new Map() } = this.#known.writes.get(nameOf(value)) ?? {}
      const listed = this.#listedAtWrite.get(nameOf(value))?.filter((each) => each.id === id) ?? []
      // The conflict that the writer's node listed may be an earlier one on the same entry.
      const isDecided = this.#decisions.some((each) => each.id === id && !sameDot(each, made) && !covers(seen, each))
      // A further deletion that was concurrent with the write makes it a side of a new collision.
      const isDeletedAgain = [...this.#known.writes.values()].some(
        ({ delta, seen: seenByDeleter }) =>
          delta.clears.some(({ key }) => key === value.key) &&
          covers(node.layer.space.vector, delta) &&
          !sameDot(delta, made) &&
          !sameDot(delta, value) &&
          !covers(seenByDeleter, value) &&
          !covers(seen, delta),
      )
      return listed
        .flatMap(certainGroundsOf)
        .some(({ reason: { kind }, values }) =>
          choice.side === 'deletion'
            ? kind === 'delete' && !isDecided && !isDeletedAgain
            : isAboutRivals({ kind }) && values.some((rival) => has(disputed, rival) && collide(rival, value)),
        )
    }
    const after = readEntries(node, keys)
    // A later write that a concurrent one hides has a collision of its own, which a pick of the visible value may decide.
    // No read changes, whether the loser stays hidden or is removed, as it is if the winner expires or it had lost before.
    const wasHiddenByKept = (value: CellValue): boolean =>
      before.some((kept) => !kept.isHidden && has(after, kept) && collide(kept, value))
    // Nor is a value discarded again that an earlier pick has rejected, and that has been hidden and undisputed since.
    const wasRejected = (value: Reading[number]): boolean =>
      value.isHidden &&
      !has(disputed, value) &&
      this.#decisions.some(
        (each) =>
          each.id === id &&
          each.choice.kind === 'pick' &&
          !sameDot(each, made) &&
          covers(now.vector, each) &&
          covers(each.seen, value),
      )
    const discarded = without(before, after).filter(
      (value) => isOverwritten(value) && hasSeenCollision(value) && !wasHiddenByKept(value) && !wasRejected(value),
    )
    if (isAutomatic && disputed.some(hasSeenCollision)) this.#report.count('a policy picks after a later write')
    if (discarded.length === 0) return
    const label = `${node.name}: ${agent} picks ${choice.side} in "${conflict.summary}"`
    if (isAutomatic)
      return this.#report.violate('discarded writes', `${label}, and discards the later write ${discarded[0]?.id}`)
    this.#report.count('an agent picks a side that discards a later write')
    const { discards = [] } = (shown ?? now).conflict.sides.find(({ name }) => name === choice.side) ?? {}
    // The decider may have read the conflict on a node that is ahead of this one, where a value was already replaced.
    const wasReplaced = (value: CellValue): boolean =>
      shown !== undefined && covers(shown.vector, value) && !has(shown.values, value)
    const unseen = without(discarded, discards.map(cellValueOf)).find((value) => !wasReplaced(value))
    if (unseen !== undefined)
      this.#report.violate('discarded writes', `${label}, and was not shown that this discards ${unseen.id}`)
  }

  /** Property 10, as far as it must hold in every state. */
  check(node: Observed, listed: readonly Conflict[]): void {
    const { vector } = node.layer.space
    for (const { droppedValues, keys, summary } of listed) {
      const dropped = [...this.#dropped.values()].filter(({ key }) => keys.includes(key))
      if (droppedValues > dropped.length)
        this.#report.violate('bounded conflicts', `${node.name}: ${dropped.length} values were dropped, but ${summary}`)
      const isUndecided = ({ by }: { readonly by: Dot }): boolean =>
        covers(vector, by) && !this.#decisions.some((decision) => decision.keys.some((key) => keys.includes(key)))
      if (!(droppedValues > 0) && dropped.some(isUndecided))
        this.#report.violate('bounded conflicts', `${node.name} does not say that values were dropped: ${summary}`)
    }
  }

  /**
   * Property 8: no conflict may be open for longer than `withinMs` before a target was notified, a policy has decided, or
   * a resolver was asked. Call this regularly, on nodes that are connected and have no faults.
   */
  checkProgress(node: Observed, monotonicMs: number, withinMs: number): void {
    const listed = this.#known.list(node)
    for (const { id, notifications, revision, summary } of listed) {
      if (!this.#waits.has(id)) this.#waits.set(id, { sinceMs: monotonicMs, revisions: new Set() })
      const isDecided = this.#decisions.some((each) => each.id === id && !covers(node.layer.space.vector, each))
      if (isDecided) this.#waits.delete(id)
      this.#waits.get(id)?.revisions.add(revision)
      if (notifications.some(({ state }) => state === 'done')) this.#reach(id, 'a target')
      const { sinceMs = monotonicMs } = this.#waits.get(id) ?? {}
      if (monotonicMs - sinceMs <= withinMs) continue
      const waited = `${monotonicMs - sinceMs} ms`
      this.#report.violate('timely conflicts', `${node.name}: no target, policy or resolver in ${waited}: ${summary}`)
    }
  }

  resolverAsked(id: string): void {
    this.#reach(id, 'a resolver')
  }

  #reach(id: string, what: string): void {
    const wait = this.#waits.get(id)
    if (wait === undefined) return
    this.#waits.set(id, undefined)
    if (wait.revisions.size < 2) return
    this.#report.count(`a conflict that keeps changing reaches ${what}`)
    this.hasProgressed = true
  }
}

/** Whether a decision on record is the note of a write that ended the conflict. */
function isEnding({ kind, value, operations }: Choice): boolean {
  return kind === 'write' && value === undefined && operations === undefined
}

/** Whether a value is `{}`, and one of the written values is a field inside it, or `{}` again. */
function isGranted(value: CellValue, written: readonly CellValue[]): boolean {
  const isInside = (other: CellValue): boolean => overlap(value, other) && namesOf(other).length > namesOf(value).length
  return value.bytes === emptyObject && written.some((other) => isInside(other) || isEqual(other, value))
}

function requiresPerson({ layer }: Observed, { rule }: ConflictReason): boolean {
  return layer.rules.set.rules.some(({ name, needsPerson }) => name === rule && needsPerson)
}

function isInvariant({ kind }: ConflictReason): boolean {
  return modelledKinds.includes(kind) || kind === 'schema'
}

const groundsOfConflicts = new WeakMap<Conflict, readonly Ground[]>()

function groundsOf(conflict: Conflict): readonly Ground[] {
  let grounds = groundsOfConflicts.get(conflict)
  if (grounds === undefined) {
    const shown = shownValues(conflict.sides)
    grounds = conflict.reasons.flatMap((reason) => groundsOfReason(conflict, reason, shown))
    groundsOfConflicts.set(conflict, grounds)
  }
  return grounds
}

function certainGroundsOf(conflict: Conflict): readonly Ground[] {
  return groundsOf(conflict).filter(({ isCertain }) => isCertain)
}

function groundsOfReason(conflict: Conflict, reason: ConflictReason, shown: readonly CellValue[]): Ground[] {
  // Properties 5 and 13 say when the last two are open.
  if (['deleted-space', 'race', 'decisions'].includes(reason.kind)) return []
  if (reason.kind === 'claim') {
    // A double claim is listed by itself, or as a part of the conflict of the entry that the claim guards.
    const values = shown.filter(({ type }) => type === claim.id)
    return [{ name: `${values[0]?.key} ${reason.rule}`, conflict, reason, field: undefined, values, isCertain: true }]
  }
  const name = `${conflict.id} ${reason.rule}`
  const all = shown.filter(isOverwritten)
  // The first entry is the subject. The others are premises.
  const own = all.filter(({ key }) => key === conflict.current[0]?.key)
  const values = reason.kind === 'delete' ? own : all
  if (!isAboutRivals(reason)) return [{ name, conflict, reason, field: undefined, values, isCertain: true }]
  const byField = Map.groupBy(own, (value) => namesOf(value)[0] ?? '')
  return [...byField].flatMap(([place, inField]) => {
    const field = fieldOf(inField[0] as Cell)
    // The other reasons of the conflict may show further values, so only the description tells the disputed fields.
    const isCertain = new RegExp(`\\b${namesOf(field)[0] ?? ''}\\b`).test(reason.description)
    const rivals = inField.filter((value) => inField.some((other) => collide(value, other)))
    if (rivals.length === 0 || !(isCertain || /\d+ more/.test(reason.description))) return []
    return [{ name: `${name} ${place}`, conflict, reason, field, values: rivals, isCertain }]
  })
}

/** Returns the cells that an operation names, with their values. */
function leavesOf({
  key,
  type,
  args,
}: Pick<Operation, 'key' | 'args'> & { readonly type?: string | undefined }): (Cell & {
  readonly bytes: string
})[] {
  if (type === register.name) return [{ ...cellOf(key, register.id, []), bytes: bytesOf(args['value']) }]
  const below = (value: unknown, names: readonly string[]): ReturnType<typeof leavesOf> =>
    isFields(value) && (names.length === 0 || Object.keys(value).length > 0)
      ? Object.entries(value).flatMap(([name, field]) => below(field, [...names, name]))
      : [{ ...cellOf(key, record.id, names), bytes: bytesOf(value) }]
  return type === record.name ? below(args['fields'] ?? {}, []) : []
}

function isShownIn(reading: Reading, { key, path, bytes }: CellValue): boolean {
  return reading.some((value) => !value.isHidden && value.key === key && value.path === path && value.bytes === bytes)
}

/** Whether an operation asks for a value to be removed, rather than for another to take its place. */
function removes(operation: Operation, value: Cell): boolean {
  const { key, type, op, args } = operation
  if (key !== value.key) return false
  if (type === undefined) return true
  const isExact =
    args['exact'] === true && isFields((args['fields'] as Record<string, unknown>)[namesOf(value)[0] ?? ''])
  if (op === 'replace' || isExact) return !leavesOf(operation).some((leaf) => leaf.path === value.path)
  const paths = (args['paths'] ?? args['unset'] ?? []) as readonly (string | readonly string[])[]
  return paths.some((path) => overlap(cellOf(key, record.id, [path].flat()), value))
}

function expiresIn(operation: Operation, value: Cell): boolean {
  return operation.ttlMs !== undefined && leavesOf(operation).some((leaf) => overlap(leaf, value))
}

/** Removing the last field of a record deletes it too. */
function deletes({ key, type }: Operation, after: Reading): boolean {
  return type === undefined || !after.some((value) => value.key === key)
}

/** Returns a test for the values that a choice would overwrite. */
function overwrittenBy(choice: Choice, { conflict, values }: Showing, now: Showing): (value: Cell) => boolean {
  const within = (cells: readonly Cell[]) => (value: Cell) => cells.some((cell) => overlap(cell, value))
  if (choice.side === 'deletion') return ({ key }) => conflict.keys.includes(key)
  const operations = operationsOf(choice, conflict)
  if (operations.length > 0)
    return within(operations.flatMap(({ key, type, ...args }) => leavesOf({ key, type, args })))
  if (choice.kind === 'pick') {
    const visible = values.filter(({ isHidden }) => !isHidden)
    const hiddenNow = now.values.filter(({ isHidden }) => isHidden)
    return within(valuesOfSide(conflict, choice.side).filter((value) => !has(visible, value) || has(hiddenNow, value)))
  }
  return choice.kind === 'write' ? within(shownValues(conflict.sides)) : () => false
}

/** Returns the operations of a correction, or those that a pick between records announces. */
function operationsOf({ operations = [], side }: Choice, { sides, loser }: Conflict): readonly EntryOperation[] {
  const losers = sides.find(({ name }) => name === side)?.losers?.keys
  return losers?.map((key) => ({ key, type: record.name, op: 'set', fields: loser ?? {} })) ?? operations
}
