/**
 * The `text` rule: two writers edited the same passage of a text. Merging keeps every character, but the sentence may
 * no longer make sense. Two edits conflict if:
 *
 * - both inserted at the same position,
 * - one inserted into a range that the other deleted, or
 * - they deleted overlapping but different ranges.
 *
 * The rule needs only the two edits, not the text, because characters in a Yjs text have permanent ids. An edit names
 * the ids that it deleted, and the ids on either side of each insertion. Writes to the keys of Yjs maps are left to the
 * `document` rule.
 */
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import { text } from '../../crdt/types/text.ts'
import { structKind, type Struct, type UnitId, type Update } from '../../crdt/types/yjs-check.ts'
import { bucketOf, withKeyPrefix, type Edits, type Put } from './delta-edits.ts'
import { defineRule, type Touch } from './rule-interface.ts'
import { UnitRanges, rangesOf, unitName, type UnitRange } from './yjs-id-ranges.ts'
import { isEdit, parseYjsUpdates } from './document.ts'

/** The two characters between which something was inserted. */
type Gap = readonly [left: UnitId, right: UnitId]

/**
 * What an edit did within one block, which is a range of `blockUnits` consecutive character ids from one Yjs client.
 */
interface BlockEdit {
  readonly gaps: Gap[]
  readonly deleted: UnitRange[]
  /** Everything that the edit deleted, in all blocks. */
  readonly all: UnitRanges
  readonly allName: string
}

/**
 * Deletions are indexed by blocks of this many consecutive character ids. Adjacent characters were usually typed one
 * after another, so a deletion usually spans few blocks. Untuned.
 */
const blockUnits = 1024

export const textOverlap = defineRule({
  name: 'text',
  version: 3,
  description: 'concurrent edits changed the same passage of a text',
  severity: 'low',
  advice: 'Review the merged passage, and correct it if necessary.',
  isPerEntry: true,
  touches: ({ puts }, { prefix }) => {
    const edits = withKeyPrefix(prefix, puts).filter((put) => put.type === text.id && isEdit(put))
    return [...Map.groupBy(edits, ({ key }) => key).values()].flatMap((entryPuts) =>
      touchesOf(entryPuts as [Put, ...Put[]]),
    )
  },
  // Put edits that deleted nothing in this block into class 1, whose members are never compared with each other. Two
  // edits can overlap within a block only if one of them deleted something. Two insertions at the same position are
  // still detected, because `touchesOf` lists each insertion position separately, in class 0.
  classify: ({ note }) => ((note as BlockEdit | undefined)?.deleted.length === 0 ? 1 : 0),
  evaluate: ({ touch: a }, { touch: b }) => {
    const [first, second] = [a.note, b.note] as unknown as readonly (BlockEdit | undefined)[]
    return first === undefined || second === undefined || overlap(first, second) ? { subject: [a.key] } : undefined
  },
  evaluateSuccessive: (earlier, later, key) => (editsOver(earlier, later, key) ? { subject: [key] } : undefined),
})

/**
 * Reports whether the later edit modified the result of the earlier edit. It did if it:
 * - deleted characters that the earlier edit inserted,
 * - inserted between two characters that the earlier edit inserted, or
 * - deleted the characters on both sides of a range that the earlier edit deleted.
 */
function editsOver(earlier: Edits, later: Edits, key: string): boolean {
  const updatesOf = ({ puts }: Edits): Update[] =>
    parseYjsUpdates(puts.filter((put) => put.key === key && put.type === text.id && isEdit(put)))
  const before = rangesOf(updatesOf(earlier))
  const updates = updatesOf(later)
  const { inserted, deleted, removed } = rangesOf(updates)
  const structs = updates.flatMap(({ sections }) => sections.flatMap((section) => section.structs))
  const isOfEarlier = (unit: UnitId): boolean => before.inserted.has(unit)
  return (
    removed.some((range) => before.inserted.overlaps(range)) ||
    insertionPoints(structs, inserted, removed.length > 0).gaps.some((gap) => gap.every(isOfEarlier)) ||
    before.removed.some(
      ([client, from, to]) => deleted.has({ client, clock: from - 1 }) && deleted.has({ client, clock: to }),
    )
  )
}

/**
 * Lists the places that a text edit changed, so that only edits to the same place are compared. There are two kinds of
 * place:
 *
 * - A position at which the edit inserted. Two edits that share a position always conflict.
 * - A block of `blockUnits` characters that the edit affected. Two edits that share a block are compared if one of them
 *   deleted characters there.
 */
function touchesOf(puts: readonly [Put, ...Put[]]): Touch[] {
  const [{ key, type, path }] = puts
  const updates = parseYjsUpdates(puts)
  const all = updates.flatMap(({ sections }) => sections.flatMap((section) => section.structs))
  const structs = all.filter(({ keyed }) => !keyed)
  const { inserted, removed } = rangesOf(updates)
  // In Yjs, a write to a map key deletes the key's previous value. Exclude those deletions, because they are not text
  // edits.
  const replaced = new UnitRanges(
    all.flatMap(({ keyed, left }): UnitRange[] => (keyed && left ? [[left.client, left.clock, left.clock + 1]] : [])),
  )
  const deleted = removed.flatMap((range) => replaced.without(range))
  const evidence = {
    inserted: structs
      .map((struct) => struct.text)
      .join('')
      .slice(0, limits.caseValueBytes / 4)
      // Replace lone surrogates, which cannot be stored. Truncation may have split a surrogate pair.
      .toWellFormed(),
    deleted: deleted.reduce((sum, [, from, to]) => sum + to - from, 0),
  }
  const touch = { act: 'put', key, type, path, value: encodeValue(evidence), supersedes: [] } as const
  const { positions, gaps } = insertionPoints(structs, inserted, deleted.length > 0)
  return [
    ...Array.from(positions, (position) => ({ ...touch, bucket: bucketOf(key, position) })),
    ...Array.from(blocksOf(gaps, deleted.slice(0, limits.textPieces)), ([block, edit]) => {
      return { ...touch, bucket: bucketOf(key, block), note: edit as unknown as Value }
    }),
  ]
}

/**
 * Returns the positions at which an edit inserted, ignoring insertions that directly follow the edit's own characters.
 * Appending to the end of the text changes no passage, so it is ignored too, unless the edit also deleted characters
 * (`isReplacing`).
 */
function insertionPoints(
  structs: readonly Struct[],
  own: UnitRanges,
  isReplacing: boolean,
): { readonly positions: ReadonlySet<string>; readonly gaps: readonly Gap[] } {
  const positions = new Set<string>()
  const gaps: Gap[] = []
  const isInsertion = ({ kind, left }: Struct): boolean =>
    kind !== structKind.gc && kind !== structKind.skip && (left === undefined || !own.has(left))
  for (const { left, right, parent } of structs.filter(isInsertion).slice(0, limits.textPieces)) {
    if (right === undefined && left !== undefined && !isReplacing) continue
    if (left !== undefined) positions.add(`behind ${unitName(left)}`)
    // The insertion starts a text, so identify the position by the text that contains it, because a document may have
    // several texts. Yjs names this parent only in a struct that has no neighbours.
    else if (parent !== undefined) positions.add(`in ${typeof parent === 'object' ? unitName(parent) : parent}`)
    if (right === undefined || own.has(right)) continue
    positions.add(`before ${unitName(right)}`)
    if (left !== undefined) gaps.push([left, right])
  }
  return { positions, gaps }
}

function blocksOf(gaps: readonly Gap[], deleted: readonly UnitRange[]): ReadonlyMap<string, BlockEdit> {
  const all = new UnitRanges(deleted)
  const allName = deleted.join(' ')
  const blocks = new Map<string, BlockEdit>()
  const blockAt = (client: number, clock: number): BlockEdit => {
    const name = `${client} ${Math.floor(clock / blockUnits)}`
    let block = blocks.get(name)
    if (block === undefined) blocks.set(name, (block = { gaps: [], deleted: [], all, allName }))
    return block
  }
  for (const gap of gaps) blockAt(gap[0].client, gap[0].clock).gaps.push(gap)
  for (const [client, from, to] of deleted) {
    for (let at = from; at < to && blocks.size < 2 * limits.textPieces;) {
      const next = Math.min(to, (Math.floor(at / blockUnits) + 1) * blockUnits)
      blockAt(client, at).deleted.push([client, at, next])
      at = next
    }
  }
  return blocks
}

function overlap(a: BlockEdit, b: BlockEdit): boolean {
  return insertedInto(a, b) || insertedInto(b, a) || deletedDifferently(a, b)
}

function insertedInto({ gaps }: BlockEdit, { all }: BlockEdit): boolean {
  return gaps.some(([left, right]) => all.has(left) && all.has(right))
}

/** Reports whether the two edits deleted overlapping but different ranges. */
function deletedDifferently(a: BlockEdit, b: BlockEdit): boolean {
  if (a.allName === b.allName) return false
  return a.deleted.some(([, from, to]) => b.deleted.some(([, start, end]) => from < end && start < to))
}
