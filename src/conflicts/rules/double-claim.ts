/**
 * The `claim` rule: a race for a claim. Two agents held it, and neither knew of the other. Taking a claim that is known
 * to have expired or to be released is no conflict.
 */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import type { Tenure } from '../../crdt/crdt-type-interface.ts'
import { claim } from '../../crdt/types/claim.ts'
import type { Win } from '../../crdt/wins.ts'
import { isUserKey, cite, type Finding } from './finding.ts'
import { areHolders } from './race.ts'
import { defineRule } from './rule-interface.ts'

export const doubleClaim = defineRule({
  name: 'claim',
  description: 'two agents held the same claim',
  severity: 'high',
  advice: 'Decide whose work counts. The other agent stops; review its work before discarding it.',
  hasExternalEffects: true,
})

export function findDoubleClaim(key: string, racers: readonly Win[]): readonly Finding[] {
  if (!areHolders(racers)) return none
  const cited = racers.map((win) => {
    const { holder, fence, from, until } = win.tenure as Tenure
    const value = encodeValue({ holder, fence, from, until })
    return cite({ key, type: claim.id, path: rootPath }, { ...win, agent: holder, value })
  })
  return [{ cited }]
}

const guardPatterns = [/^(?:lock|claim|lease)s?[/:](.+)$/s, /^(.+)[/:](?:lock|claim|lease)$/s]

/**
 * Returns the keys of the entries that a claim guards, by its name. A conflict over `lock/card/7` or `card/7/lock` is
 * part of the conflict of `card/7`, if that has one.
 */
export function guardedKeys(key: string): readonly string[] {
  return guardPatterns.map((pattern) => pattern.exec(key)?.[1]).filter(isUserKey)
}
