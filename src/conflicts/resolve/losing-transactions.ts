/**
 * A pick changes only disputed values. If a losing winner's transactions also wrote other entries, those writes stand, and
 * the race stays open until a correction or an acceptance ends it. Nothing is reversed automatically, because later writes
 * may build on them.
 */
import { none } from '../../base/collections/short-lists.ts'
import { listText } from '../../base/text/format.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import { deletionSide, DerivedConflict, type Side } from '../record/derived-conflict.ts'
import { doubleClaim } from '../rules/double-claim.ts'
import { keysOf, type CitedValue, type Reason } from '../rules/finding.ts'
import { deedOf, isWinner, race, spansEntries } from '../rules/race.ts'
import type { OpenDispute } from './pick.ts'

/** Returns the races, including those that only the record still shows. */
function racesOf({ reasons }: DerivedConflict): readonly Reason[] {
  return reasons.filter(({ rule }) => rule.kind === race)
}

/** A conditional deletion is listed on no side but `deletionSide`. */
export function winsOf({ cited, sides }: DerivedConflict, side: Side): readonly CitedValue[] {
  if (side !== deletionSide) return side.wins
  return cited.filter((each) => isWinner(each) && !sides.some(({ wins }) => wins.includes(each)))
}

/** Returns the other entries that these winners wrote. A double claim is left out, because a pick settles it. */
function otherWrites(conflict: DerivedConflict, wins: readonly CitedValue[]): { keys: string[]; isTruncated: boolean } {
  const claims = keysOf(conflict.reasonsOf(doubleClaim))
  const deeds = wins.map(deedOf)
  const keys = [...new Set(deeds.flatMap((deed) => deed.keys))].filter((key) => !claims.includes(key))
  return { keys, isTruncated: deeds.some(({ isTruncated }) => isTruncated) }
}

/** Returns the winners of other sides whose writes to other entries a pick would leave. */
function winsLeftBy(conflict: DerivedConflict, picked: Side): readonly CitedValue[] {
  const own = winsOf(conflict, picked)
  return racesOf(conflict)
    .flatMap(({ cited }) => cited)
    .filter((win) => !hasDot(own, win) && spansEntries(otherWrites(conflict, [win])))
}

/** Returns the races that a pick leaves open, because a losing transaction stands. */
export function racesLeftBy(conflict: DerivedConflict, picked: Side): readonly Reason[] {
  return winsLeftBy(conflict, picked).length > 0 ? racesOf(conflict) : none
}

/** Returns the winners that have lost the last pick of an open race, and whose writes to other entries stand. */
export function winsLeftByPick(conflict: DerivedConflict): readonly CitedValue[] {
  const { state, subject, record } = conflict
  const racers = racesOf(conflict).flatMap(({ cited }) => cited)
  const isRacer = (value: CitedValue): boolean => isWinner(value) && hasDot(racers, value)
  // To combine numbers says nothing about other entries.
  const pick = record.decisions.findLast(
    ({ choice, reasons }) => choice.kind !== 'combine' && reasons.some(({ cited }) => cited.some(isRacer)),
  )
  if (state === 'closed' || pick?.choice.kind !== 'pick') return none
  // The names of the sides depend on the values, which the pick has changed.
  const decided = new DerivedConflict(subject, 'closed', pick.reasons, record)
  const picked = decided.sides.find(({ name }) => name === pick.choice.side)
  return picked === undefined ? none : winsLeftBy(decided, picked).filter(isRacer)
}

/** Names the other entries that these winners wrote, for each of their sides. */
function describeWrites(conflict: DerivedConflict, wins: readonly CitedValue[]): { side: string; entries: string }[] {
  return conflict.sides.flatMap((side) => {
    const own = winsOf(conflict, side).filter((win) => hasDot(wins, win))
    const { keys, isTruncated } = otherWrites(conflict, own)
    // A caller's right to read a conflict is checked for its keys, of which a record may have fewer.
    const named = keys.filter((key) => conflict.keys.includes(key))
    const further = isTruncated || named.length < keys.length ? ['further entries'] : none
    return own.length === 0 ? none : { side: side.name, entries: listText([...named, ...further]) }
  })
}

/** Says which writes to other entries would keep the conflict open after a pick. */
export function describeWritesLeftBy(conflict: DerivedConflict, picked: Side): OpenDispute[] {
  return describeWrites(conflict, winsLeftBy(conflict, picked)).map(({ side, entries }) => ({
    what: `the writes to ${entries}`,
    sides: [side],
  }))
}

/** Says why a conflict is open after a pick, if that is because of a losing transaction. */
export function adviseOnLosingTransactions(conflict: DerivedConflict): string | undefined {
  const writes = describeWrites(conflict, winsLeftByPick(conflict))
  if (writes.length === 0) return undefined
  const standing = writes.map(({ side, entries }) => `what ${side} wrote to ${entries}`).join(', or ')
  return `The pick has not undone ${standing}. Correct those entries, or accept them as they are.`
}
