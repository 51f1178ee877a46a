/**
 * The `claim` rule: two agents held one claim at the same time, each on its own side of a partition. Taking a claim
 * that has expired or was released is no conflict. The claim itself keeps the evidence; see `overlappingTenures`.
 */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { claim, overlappingTenures } from '../../crdt/types/claim.ts'
import { isUserKey, witnessOf, type Finding } from './finding.ts'
import { defineRule } from './rule-interface.ts'

export const doubleClaim = defineRule({
  name: 'claim',
  description: 'two agents held the same claim',
  severity: 'high',
  advice: 'Decide whose work counts. The other agent stops; review its work before discarding it.',
  hasExternalEffects: true,
})

export function findDoubleClaim(entry: Entry): readonly Finding[] {
  const { key } = entry
  const witnesses = overlappingTenures(entry.cells(claim.id)).map(({ write, owner, fence, fromMs, untilMs }) => {
    const value = encodeValue({ holder: owner, fence, from: fromMs, until: untilMs })
    return witnessOf({ key, type: claim.id, path: rootPath }, { ...write, agent: owner, value })
  })
  return witnesses.length === 0 ? none : [{ witnesses }]
}

const guardPatterns = [/^(?:lock|claim|lease)s?[/:](.+)$/s, /^(.+)[/:](?:lock|claim|lease)$/s]

/**
 * Returns the keys of the entries that a claim guards, by its name. A conflict over `lock/card/7` or `card/7/lock` is
 * part of the conflict of `card/7`, if that has one.
 */
export function guardedKeys(key: string): readonly string[] {
  return guardPatterns.map((pattern) => pattern.exec(key)?.[1]).filter(isUserKey)
}
