/** What to do about a conflict, given the present state of its entries. Advice on a claim depends on the clock, and that on numbers on the log. */
import { none } from '../../base/collections/short-lists.ts'
import { countText, listText, valueText } from '../../base/text/format.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { doubleClaim } from '../rules/double-claim.ts'
import { field } from '../rules/field.ts'
import { keysOf, type Reason } from '../rules/finding.ts'
import { race } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { earlierCorrection } from './earlier-correction.ts'
import type { DisputedNumber, LoggedEvidence } from './logged-evidence.ts'
import { contestOf, keyOfSide, lossesOf } from './losers.ts'
import { adviseOnLosingTransactions } from './losing-transactions.ts'
import { adviseOnRecurrence } from './recurrence.ts'

export function adviseOnConflict(
  space: SpaceView,
  derived: DerivedConflict,
  logged: LoggedEvidence,
  isRepeated: boolean,
  nowMs: number,
): string {
  const recurrence = adviseOnRecurrence(derived)
  const next =
    isRepeated && recurrence === undefined && !derived.isContradictory
      ? 'This conflict keeps recurring. Find and fix its cause.'
      : adviseOnRule(space, derived, nowMs)
  const afterPick = adviseOnLosingTransactions(derived)
  return [
    adviseOnNumbers(logged),
    sinceThen(space, derived),
    afterPick ?? next,
    adviseOnArrays(derived),
    recurrence ?? none,
  ]
    .flat()
    .join(' ')
}

export function adviseOnNumbers({
  numbers = none,
  policyRefusal,
}: {
  readonly numbers?: readonly DisputedNumber[] | undefined
  readonly policyRefusal?: string | undefined
}): readonly string[] {
  const refused = numbers.flatMap(({ field: name, refusal }) => (refusal === undefined ? none : name))
  const ofRefused = `This node cannot add up the changes of ${listText(refused)}. Work out what is right, and write it.`
  const ofOthers = 'If the sides added to a count or an amount, combine it: keeping one side loses updates.'
  return [
    policyRefusal ?? none,
    refused.length > 0 ? ofRefused : none,
    refused.length < numbers.length && policyRefusal === undefined ? ofOthers : none,
  ].flat()
}

/** Every write replaces a whole array, so a pick loses the items that the other sides added. */
function adviseOnArrays({ state, disputes }: DerivedConflict): readonly string[] {
  const arrays = disputes.filter(
    ({ type, values }) => type === record.id && values.every(({ value }) => value !== undefined && isArray(value)),
  )
  if (state === 'closed' || arrays.length === 0) return none
  const names = listText(arrays.map(({ path }) => fieldNamesOf(path).join('.')))
  return [
    `Arrays do not merge, so a pick loses what the others added to ${names}. To avoid such conflicts, keep the items in an object, each under its id.`,
  ]
}

/** Reports whether an encoded value begins with one of MessagePack's tags for arrays. */
function isArray([tag = 0]: Uint8Array): boolean {
  return (tag >= 0x90 && tag <= 0x9f) || tag === 0xdc || tag === 0xdd
}

const hasRace = ({ reasons }: DerivedConflict): boolean => reasons.some(({ rule }) => rule.kind === race)

/** The evidence of a race expires, but its advice still holds. */
function isReport({ isKept, rule }: Reason): boolean {
  return isKept === true && rule.kind !== race
}

function adviseOnRule(space: SpaceView, derived: DerivedConflict, nowMs: number): string {
  if (derived.isRewritten)
    return 'The entry has been created again, and may lack these edits or mix them with its old content. Correct it, and then accept it as it is.'
  const { rule, advice } = derived.reasons.find((reason) => !isReport(reason)) ?? {}
  const kind = rule?.kind
  if (kind === undefined)
    return 'No side can be picked, because the entries no longer have these values. Write what is right, or accept the entries as they are.'
  if (kind === doubleClaim) return adviseOnClaim(space, derived, nowMs)
  if (derived.reasons.some(({ contest }) => contest !== undefined)) return adviseOnRecords(derived)
  if (kind !== field || !hasRace(derived)) return advice ?? kind.advice
  return derived.hasUnpickableRace
    ? `A pick would not undo what the loser wrote to other entries, so the conflict would stay open. ${race.advice}`
    : 'Check whether work was done twice. Pick a side only if what the others wrote in these fields may be lost.'
}

/** Advises on a violation that spans entries. */
export function adviseOnRecords(derived: DerivedConflict): string {
  const { rule, reasons, sides, isBetweenEntries } = derived
  const { advice } = rule.kind
  if (!isBetweenEntries || reasons.every(({ contest }) => contest === undefined)) return advice
  const contest = contestOf(derived)
  if (contest === undefined)
    return `${advice} To pick a winner instead, give the rule the setting loser: the fields that a losing record gets, such as { status: 'waitlisted' }.`
  const oversized = sides.flatMap((side) => (lossesOf(derived, side).length === 0 ? keyOfSide(side) : none))
  if (oversized.length === sides.length) return advice
  const exception = oversized.length === 0 ? '' : ` The sum cannot fit with ${listText(oversized)}.`
  return `Pick the record to keep. A record that loses gets ${valueText(contest.loser)}, and is not deleted.${exception}`
}

function adviseOnClaim(space: SpaceView, { reasons }: DerivedConflict, nowMs: number): string {
  const ofClaims = reasons.filter(({ rule }) => rule.kind === doubleClaim)
  const claims = keysOf(ofClaims).map((key) => claim.read(space.entry(key).cells(claim.id)))
  const isHeld = ({ holder, until }: ClaimState): boolean => holder !== null && until >= nowMs
  if (claims.some(({ concurrent }) => concurrent.some(({ value }) => isHeld(value as ClaimState))))
    return doubleClaim.advice
  const state = claims.some(({ value }) => isHeld(value))
    ? 'The claim has one holder again.'
    : 'The claim has since been released or has expired, so no agent needs to stop.'
  const decision = ofClaims.length === reasons.length ? 'accept it as it is' : 'decide whose values count'
  return `${state} Check whether work was done twice, and then ${decision}.`
}

export function countDropped({ disputes }: DerivedConflict): number {
  return disputes.reduce((sum, { dropped }) => sum + dropped, 0)
}

/** Returns sentences about what has happened since the collision. */
function sinceThen(space: SpaceView, derived: DerivedConflict): string[] {
  const later = new Set(derived.cited.flatMap(({ original, agent }) => (original === undefined ? none : agent)))
  const dropped = countDropped(derived)
  const correction = earlierCorrection(space, derived)
  return [
    ...(correction === undefined
      ? none
      : [`A correction by ${correction.agent} has been applied already, so no policy accepts another.`]),
    ...(later.size > 0 ? [`It has since been written by ${listText([...later])}.`] : none),
    ...(dropped > 0 ? [`At least ${countText(dropped, 'further value')} had to be dropped.`] : none),
    ...(derived.state === 'open' && derived.needsPerson && derived.reasons.some(({ isKept }) => isKept)
      ? ['A later write has removed the cause, but a person must still decide.']
      : none),
  ]
}
