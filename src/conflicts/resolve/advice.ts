/** What to do about a conflict, given the present state of its entries. Only advice on a claim depends on the clock. */
import { none } from '../../base/collections/short-lists.ts'
import { countText, listText } from '../../base/text/format.ts'
import { numberIn } from '../../crdt/number-changes.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { doubleClaim } from '../rules/double-claim.ts'
import { field } from '../rules/field.ts'
import { keysOf, type Reason } from '../rules/finding.ts'
import { race } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { adviseOnRecurrence } from './recurrence.ts'

export function adviseOnConflict(
  space: SpaceView,
  derived: DerivedConflict,
  isRepeated: boolean,
  nowMs: number,
): string {
  const recurrence = adviseOnRecurrence(derived)
  const next =
    isRepeated && recurrence === undefined && !derived.isContradictory
      ? 'This conflict keeps recurring. Find and fix its cause.'
      : adviseOnRule(space, derived, nowMs)
  const combine =
    hasRace(derived) && mayHaveNumbers(space, derived.subject[1])
      ? 'If the sides changed a count or an amount, combine it: keeping one side loses updates.'
      : none
  return [sinceThen(derived), combine, next, recurrence ?? none].flat().join(' ')
}

const hasRace = ({ reasons }: DerivedConflict): boolean => reasons.some(({ rule }) => rule.kind === race)

/** A record with more fields is assumed to have a number. */
const maxSearchedFields = 64

function mayHaveNumbers(space: SpaceView, key: string): boolean {
  let searched = 0
  for (const { id } of [record, register]) {
    for (const [, siblings] of space.entry(key).cells(id).all())
      if (++searched > maxSearchedFields || siblings.some(({ value }) => numberIn(value) !== undefined)) return true
  }
  return false
}

/** The evidence of a race expires, but its advice still holds. */
function isReport({ isKept, rule }: Reason): boolean {
  return isKept === true && rule.kind !== race
}

function adviseOnRule(space: SpaceView, derived: DerivedConflict, nowMs: number): string {
  const { kind } = derived.reasons.find((reason) => !isReport(reason))?.rule ?? {}
  if (kind === undefined)
    return 'No side can be picked, because the entries no longer have these values. Write what is right, or accept the entries as they are.'
  if (kind === doubleClaim) return adviseOnClaim(space, derived, nowMs)
  if (kind !== field || !hasRace(derived)) return kind.advice
  return derived.hasUnpickableRace
    ? `A pick would not undo what the loser wrote to other entries. ${race.advice}`
    : 'Check whether work was done twice. Pick a side only if what the others wrote in these fields may be lost.'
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
function sinceThen(derived: DerivedConflict): string[] {
  const later = new Set(derived.cited.flatMap(({ original, agent }) => (original === undefined ? none : agent)))
  const dropped = countDropped(derived)
  return [
    ...(later.size > 0 ? [`It has since been written by ${listText([...later])}.`] : none),
    ...(dropped > 0 ? [`At least ${countText(dropped, 'further value')} had to be dropped.`] : none),
    ...(derived.state === 'open' && derived.needsPerson && derived.reasons.some(({ isKept }) => isKept)
      ? ['A later write has removed the cause, but a person must still decide.']
      : none),
  ]
}
