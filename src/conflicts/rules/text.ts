/**
 * The `text` rule: two writers edited the same passage of a text. Either both inserted at the same position, one
 * inserted into what the other deleted, or they deleted overlapping but different ranges. Merging keeps every
 * character, but the sentence may no longer make sense.
 *
 * Characters in a Yjs text have permanent ids, so the two edits alone suffice: the rule compares the characters between
 * which each inserted, and those that each deleted. Values under keys are left to the `document` rule.
 */
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/msgpack.ts'
import type { Value } from '../../base/value.ts'
import { text } from '../../crdt/types/text.ts'
import { structKind, type Struct, type UnitId, type Update } from '../../crdt/types/yjs-check.ts'
import { bucketOf, withKeyPrefix, type Edits, type Put } from './edits.ts'
import { defineRule, type RuleKind, type Touch } from './rule.ts'
import { UnitRanges, rangesOf, unitName, type UnitRange } from './unit-ranges.ts'
import { isEdit, parseYjsUpdates } from './document.ts'

/** The two characters between which something was inserted. */
type Gap = readonly [left: UnitId, right: UnitId]

/** What an edit did in one block of characters. */
interface BlockEdit {
  readonly gaps: Gap[]
  readonly deleted: UnitRange[]
  /** Everything that the edit deleted, in all blocks. */
  readonly all: UnitRanges
  readonly allName: string
}

/**
 * Deletions are indexed by blocks of this many characters. Adjacent characters were usually typed consecutively.
 * Untuned.
 */
const blockUnits = 1024

export const textOverlap: RuleKind = defineRule({
  name: 'text',
  version: 3,
  says: 'two concurrent edits changed one passage of a text',
  severity: 'low',
  advice: 'Read the passage as it is now, and write it as it should be.',
  isPerEntry: true,
  touches: ({ puts }, { prefix }) => {
    const edits = withKeyPrefix(prefix, puts).filter((put) => put.type === text.id && isEdit(put))
    return [...Map.groupBy(edits, ({ key }) => key).values()].flatMap((entryPuts) =>
      touchesOf(entryPuts as [Put, ...Put[]]),
    )
  },
  // Insert-only edits conflict only if both inserted at the same position, which has its own bucket.
  sort: ({ note }) => ((note as BlockEdit | undefined)?.deleted.length === 0 ? 1 : 0),
  judge: ({ touch: a }, { touch: b }) => {
    const [first, second] = [a.note, b.note] as unknown as readonly (BlockEdit | undefined)[]
    return first === undefined || second === undefined || overlap(first, second) ? { subject: [a.key] } : undefined
  },
  judgeSuccessive: (earlier, later, key) => (editsOver(earlier, later, key) ? { subject: [key] } : undefined),
})

/**
 * Reports whether the later edit deleted characters that the earlier one had inserted, inserted between two of them, or
 * deleted the characters on both sides of what the earlier one had deleted.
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
 * Returns one touch for each position where the edit inserted, and one for each block that it affected. Two edits that
 * share a position conflict outright, and two that share a block are compared if one of them deleted characters there.
 * Edits elsewhere in the text are not compared.
 */
function touchesOf(puts: readonly [Put, ...Put[]]): Touch[] {
  const [{ key, type, path }] = puts
  const updates = parseYjsUpdates(puts)
  const all = updates.flatMap(({ sections }) => sections.flatMap((section) => section.structs))
  const structs = all.filter(({ keyed }) => !keyed)
  const { inserted, removed } = rangesOf(updates)
  // A write to a key removes the value that the key had.
  const replaced = new UnitRanges(
    all.flatMap(({ keyed, left }): UnitRange[] => (keyed && left ? [[left.client, left.clock, left.clock + 1]] : [])),
  )
  const deleted = removed.flatMap((range) => replaced.without(range))
  const evidence = {
    inserted: structs
      .map((struct) => struct.text)
      .join('')
      .slice(0, limits.caseValueBytes / 4)
      // The text may contain half a surrogate pair, which could not be stored.
      .toWellFormed(),
    deleted: deleted.reduce((sum, [, from, to]) => sum + to - from, 0),
  }
  const touch = { act: 'put', key, type, path, value: encodeValue(evidence), over: [] } as const
  const { places, gaps } = insertionPoints(structs, inserted, deleted.length > 0)
  return [
    ...Array.from(places, (place) => ({ ...touch, bucket: bucketOf(key, place) })),
    ...Array.from(blocksOf(gaps, deleted.slice(0, limits.textPieces)), ([block, edit]) => {
      return { ...touch, bucket: bucketOf(key, block), note: edit as unknown as Value }
    }),
  ]
}

/**
 * Returns the positions at which the edit inserted, except directly after its own insertions. Appending to the text
 * changes no passage, unless the edit `isReplacing` characters.
 */
function insertionPoints(
  structs: readonly Struct[],
  own: UnitRanges,
  isReplacing: boolean,
): { readonly places: ReadonlySet<string>; readonly gaps: readonly Gap[] } {
  const places = new Set<string>()
  const gaps: Gap[] = []
  const isPlace = ({ kind, left }: Struct): boolean =>
    kind !== structKind.gc && kind !== structKind.skip && (left === undefined || !own.has(left))
  for (const { left, right, parent } of structs.filter(isPlace).slice(0, limits.textPieces)) {
    if (right === undefined && left !== undefined && !isReplacing) continue
    if (left !== undefined) places.add(`behind ${unitName(left)}`)
    // A document has several texts. Only a struct without neighbours names the one that it begins.
    else if (parent !== undefined) places.add(`in ${typeof parent === 'object' ? unitName(parent) : parent}`)
    if (right === undefined || own.has(right)) continue
    places.add(`before ${unitName(right)}`)
    if (left !== undefined) gaps.push([left, right])
  }
  return { places, gaps }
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
