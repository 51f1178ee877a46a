/**
 * The `race` rule: two conditional writes of one entry succeeded, and neither had seen the other. The finding describes
 * what each writer did instead of citing its values, which may be equal or long overwritten. Two different decisions on
 * one conflict are reported in the same form. See `histories/races.txt`.
 */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asFields, asList, asString } from '../../base/encoding/value.ts'
import { listText } from '../../base/text/format.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { othersOf, winsType, type Win } from '../../crdt/wins.ts'
import { isUserKey, cite, type Timed, type CitedValue } from './finding.ts'
import { isLastWriteWins } from './last-write-wins.ts'
import { defineRule } from './rule-interface.ts'

export const race = defineRule({
  name: 'race',
  description: 'two conditional writes both won',
  severity: 'medium',
  advice:
    'Check whether work was done twice or an update was lost. Correct or compensate that, or accept the entries as they are.',
  hasExternalEffects: true,
  inspect: ({ entry: { key }, racers, lastWriteWins }) => {
    if (racers.length === 0 || areHolders(racers) || isLastWriteWins(lastWriteWins, { key })) return none
    const cited = racers.map((win) => {
      const { keys, hasMore } = othersOf(win, racers)
      return winnerOf(key, win, {
        did: effectText(win),
        keys,
        fields: win.fields,
        ...(hasMore && { isTruncated: true }),
      })
    })
    const others = cited.flatMap((citedValue) => deedOf(citedValue).keys)
    return [{ cited, keys: [...new Set([key, ...others])], heldKeys: [key] }]
  },
})

export const rivalDecisions = defineRule({
  name: 'decisions',
  description: 'one conflict was decided twice, in different ways',
  severity: 'medium',
  advice: 'Both decisions have been applied. Accept the entries as they are, or correct them.',
  hasExternalEffects: true,
})

/** Reports whether a race is one for a claim, which is for the `claim` rule to report. */
export function areHolders(racers: readonly Win[]): boolean {
  return racers.length > 0 && racers.every(({ tenure }) => tenure !== undefined)
}

/** What a winner did. */
export interface Deed {
  readonly did: string
  /** The other entries that it wrote. */
  readonly keys: readonly string[]
  /** The first fields of a record that it changed. */
  readonly fields?: readonly string[]
  readonly isTruncated?: true
}

export const deletedText = 'deleted it'

function effectText({ effect, fields, tenure }: Win): string {
  if (tenure !== undefined) return 'held it'
  if (effect === 'deleted') return deletedText
  if (effect === 'created') return 'created it'
  return fields.length > 0 ? `changed ${listText(fields, fields.length)}` : 'wrote it'
}

export function winnerOf(key: string, write: Timed & Pick<CitedValue, 'agent'>, deed: Deed): CitedValue {
  return cite({ key, type: winsType.id, path: rootPath }, { ...write, value: encodeValue(deed) })
}

export function isWinner({ type }: CitedValue): boolean {
  return type === winsType.id
}

/** Decodes what a winner did. The description may be missing for lack of room, or be malformed by a faulty peer. */
export function deedOf({ value }: CitedValue): Deed {
  const { did, keys, fields, isTruncated } = asFields(value && tryDecodeValue(value))
  return {
    did: asString(did) ?? 'wrote it',
    keys: asList(keys).filter(isUserKey),
    fields: asList(fields).filter((name) => typeof name === 'string'),
    ...((isTruncated === true || value === undefined) && { isTruncated: true }),
  }
}

export function spansEntries({
  keys,
  isTruncated,
}: {
  readonly keys: readonly string[]
  readonly isTruncated?: boolean | undefined
}): boolean {
  return keys.length > 0 || isTruncated === true
}
