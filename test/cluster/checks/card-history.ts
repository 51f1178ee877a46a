/** What the checks of conflicts and of decisions share: everything that a history says about each card. */
import type { FieldValue, Fields, ListedConflict } from '../history.ts'
import { byKey, finalListing, isOk, mayBeDone, of, type Of, type Operation } from './operations.ts'

export interface CardHistory {
  readonly key: string
  /** Whatever their outcome. */
  readonly ops: readonly Operation[]
  /** These three have only operations that may have been done. */
  readonly writes: readonly Of<'set' | 'update'>[]
  readonly removals: readonly Of<'remove'>[]
  readonly decisions: readonly Of<'decide'>[]
  /** The reviews that showed a conflict, whether open or closed. */
  readonly reviews: readonly { readonly op: Operation; readonly conflict: ListedConflict }[]
  /** The card and its conflict at the end. */
  readonly value: Fields
  readonly conflict: ListedConflict | undefined
}

export function cardHistories(operations: readonly Operation[]): CardHistory[] {
  const listing = finalListing(operations)
  if (listing === undefined) return []
  return Array.from(byKey(of(operations, 'set', 'update', 'remove', 'review', 'decide')), ([key, ops]) => {
    const done = ops.filter(mayBeDone)
    return {
      key,
      ops,
      writes: of(done, 'set', 'update'),
      removals: of(done, 'remove'),
      decisions: of(done, 'decide'),
      reviews: of(ops, 'review').flatMap((op) => (op.result.conflict ? [{ op, conflict: op.result.conflict }] : [])),
      value: (listing.entries[key]?.value ?? {}) as Fields,
      conflict: listing.conflicts[key],
    }
  })
}

/** Returns the values that a write introduces, which are all but those that it repeats. */
export function newValues({ work }: Of<'set' | 'update'>): FieldValue[] {
  const read = work.f === 'update' ? work.read : {}
  return Object.entries(work.fields).flatMap(([field, value]) => (read[field] === value ? [] : [{ field, value }]))
}

/** Whether a write was acknowledged by the run of the node to which it was sent. No crash has then taken it back. */
export function isSettled(op: Operation): boolean {
  return isOk(op) && !op.hasMoved
}

/** Whether a conflict is only about the values of fields, whose writers may also have raced. */
export function isAboutFields({ kinds }: ListedConflict): boolean {
  return kinds.filter((kind) => kind !== 'race').join() === 'field'
}

export function isHidden({ current }: ListedConflict, { field, value }: FieldValue): boolean {
  return current[field] !== value
}

/** Returns the values that picking a side gives up: those of the other sides, in the fields in which it has one. */
export function rivalsOf({ values }: ListedConflict, side: string | undefined): FieldValue[] {
  const own = values.filter((each) => each.side === side)
  return values.filter((each) => each.side !== side && own.some(({ field }) => field === each.field))
}

/** Whether a decision that no caller made by its id picked a side: that of a policy, or one of many. */
export function isUnattended({ agent }: { readonly agent: string }): boolean {
  return agent.startsWith('policy:') || agent === 'bulk'
}
