/** Shows the versions of the passages in a conflict about a text, and keeps one of them. */
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { PassageSearch } from '../../base/text/passage-search.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { plainDot } from '../../crdt/dot-codec.ts'
import { applyUpdate } from '../../crdt/types/text/text-operations.ts'
import { materializeText } from '../../crdt/types/text/materialized-text.ts'
import { text } from '../../crdt/types/text/text.ts'
import { areConcurrent, isDecision, type TextCollisions } from '../../crdt/types/text/text-collisions.ts'
import { EditJournal, savedContentOf } from '../../crdt/types/text/text-journal.ts'
import { journalKey, journalType } from '../../crdt/types/text/text-sidecars.ts'
import { restorationsOf, splitRecord, type EditRecord } from '../../crdt/types/text/text-records.ts'
import { charactersIn, decodeStructs, deletedIds, structsWithin } from '../../crdt/types/text/yjs-deleted-content.ts'
import { subtractRanges, UnitRanges, type UnitRange } from '../../crdt/types/text/yjs-id-ranges.ts'
import { contentLost, revertEdits, type Restoration } from '../../crdt/types/text/yjs-revert.ts'
import {
  describeEdits,
  EditedPassage,
  EditedText,
  effectOn,
  maxPassageLength,
  unionOf,
  type EditedBlock,
} from '../meaning/edited-passages.ts'
import { editOfDelta, editOfRecord, type RecordedEdit } from '../meaning/load-text-edits.ts'
import { writeAt } from '../meaning/load-written-values.ts'
import type { Passage } from '../meaning/passage.ts'
import type { DerivedConflict, Side } from '../record/derived-conflict.ts'
import { byTime } from '../rules/finding.ts'
import type { SpaceView } from '../rules/space-view.ts'

/** Text of this length that a writer deleted in one block and inserted in another counts as moved. Untuned. */
const minMovedLength = 12

/** Returns the passages that the sides of a conflict edited in one text. `isDisputed`: the `text` rule found it there. */
export function passagesInText(
  space: SpaceView,
  conflict: DerivedConflict,
  key: string,
  isDisputed: boolean,
): Passage[] {
  if (isDisputed) return new TextDispute(space, conflict, key).describe()
  const edits = conflict.cited
    .filter((citedValue) => citedValue.key === key && citedValue.type === text.id)
    .flatMap((citedValue) => writeAt(space, citedValue, [key]) ?? none)
    .flatMap((delta) => editOfDelta(key, delta) ?? none)
  return edits.length === 0 ? [] : describeEdits(space.entry(key), edits, deletedContent(space, key))
}

/**
 * Stages the edit that keeps the version of the picked side in each of its passages. It reverts only what the other
 * writers did there while they were apart, so later edits stay. Throws `invalid_operation` if that version can no longer
 * be reconstructed.
 */
export function keepVersionInText(
  change: ChangeSet,
  space: SpaceView,
  conflict: DerivedConflict,
  key: string,
  picked: Side,
): void {
  const dispute = new TextDispute(space, conflict, key)
  const winner = dispute.edits.findLast((edit) => hasDot(picked.values, edit))
  if (winner === undefined) return
  const changes = dispute.passages.flatMap((passage) => {
    if (passage.edits.some(({ writer }) => writer === winner.writer)) return passage.changesToKeep(winner.writer)
    // The pick chooses no version of this passage, but closes the conflict that shows its vanished text.
    return passage.writersOfVanished.map((writer) => ({
      ...passage.changesToKeep(writer),
      inserted: new UnitRanges(none),
      upheld: none,
    }))
  })
  // With only two sides, picking one is a decision against the other's text.
  const losesText = dispute.stranded().some(({ agent }) => agent === winner.agent || conflict.sides.length > 2)
  if (losesText || !changes.every(({ isKnown }) => isKnown)) throw contentLost()
  const { update, restored } = revertEdits(dispute.text.doc, unionOf(changes), dispute.restored)
  const revert = { restored, agent: winner.agent, undone: [], upheld: changes.flatMap(({ upheld }) => upheld) }
  change.run(
    space.entry(key),
    text,
    { parameters: [], run: (cells, own) => applyUpdate(cells, own, { bytes: update, revert }) },
    {},
  )
}

function deletedContent(space: SpaceView, key: string): Uint8Array[] {
  const { doc } = materializeText(space.entry(key).cells(text.id))
  return savedContentOf(space.entry(journalKey(key)).cells(journalType.id), deletedIds(doc))
}

type Block = EditedBlock<RecordedEdit>

class TextDispute {
  readonly text: EditedText<RecordedEdit>
  /** The edits that collide, and all others that their writers made while they were apart. Oldest first. */
  readonly edits: readonly RecordedEdit[]
  readonly passages: readonly EditedPassage<RecordedEdit>[]
  readonly restored: readonly Restoration[]
  readonly #space: SpaceView
  readonly #conflict: DerivedConflict
  readonly #collisions: TextCollisions
  readonly #colliding = new Set<RecordedEdit>()

  constructor(space: SpaceView, conflict: DerivedConflict, key: string) {
    const { records, collisions } = EditJournal.of(space.entry(journalKey(key)).cells(journalType.id))
    this.#space = space
    this.#conflict = conflict
    this.#collisions = collisions
    const disputed = [...collisions.disputed]
    const agents = new Set(disputed.map(({ agent }) => agent))
    // If all sides have the same agent name, tell them apart by their node, and an editor from an agent.
    const writerOf = ({ agent, origin, missed }: EditRecord): string =>
      agents.size > 1 ? agent : `${origin} ${missed.length > 0}`
    const isApart = (record: EditRecord): boolean =>
      record.lost.length > 0 || disputed.some((other) => this.#areApart(record, other))
    this.edits = records
      .filter(
        (record) => collisions.disputed.has(record) || (!record.isSync && agents.has(record.agent) && isApart(record)),
      )
      .flatMap((record) => {
        const edits = splitRecord(record)
          .filter(isApart)
          .map((write) => editOfRecord(write, writerOf(write)))
        if (collisions.disputed.has(record)) for (const edit of edits) this.#colliding.add(edit)
        return edits
      })
      .sort(byTime)
    // The next pick also reverts picks that contradict each other.
    const crossed = records.filter((record) => isDecision(record) && !collisions.isSettled(record, record))
    this.restored = restorationsOf(records.filter((record) => !crossed.includes(record)))
    this.text = new EditedText(space.entry(key), this.edits, deletedContent(space, key), {
      restored: new UnitRanges(this.restored.map(({ source }) => source)),
      crossed: unionOf(crossed.map((record) => editOfRecord(record, ''))),
    })
    this.passages = this.#findPassages()
  }

  #areApart(a: EditRecord, b: EditRecord): boolean {
    return areConcurrent(a, b) && !this.#collisions.isSettled(a, b)
  }

  #findPassages(): EditedPassage<RecordedEdit>[] {
    const areApart = (a: RecordedEdit, b: RecordedEdit): boolean => this.#areApart(a.record, b.record)
    const collide = (a: RecordedEdit, b: RecordedEdit): boolean =>
      a.writer !== b.writer && this.#collisions.collide(a.record, b.record)
    const { blocks: changed } = this.text
    const groups = new BlockGroups(changed)
    linkEdits(groups, changed)
    linkMoves(groups, changed)
    // A later line break may have come between two edits that collide.
    const placed = changed.flatMap((block) =>
      block.edits.flatMap((edit) => (this.#colliding.has(edit) ? { block, edit } : none)),
    )
    for (const [edit, places] of Map.groupBy(placed, (place) => place.edit)) {
      const hasRival = ({ edits }: Block): boolean => edits.some((other) => collide(edit, other))
      if (places.some(({ block }) => groups.of(block).some(hasRival))) continue
      const { block } = places[0] as (typeof placed)[number]
      const distance = ({ position }: Block): number => Math.abs(position - block.position)
      groups.link(block, changed.filter(hasRival).sort((a, b) => distance(a) - distance(b))[0] ?? block)
    }
    return groups.all().flatMap((blocks) => {
      const all = [...new Set(blocks.flatMap(({ edits }) => edits))].sort(byTime)
      const candidates = all.filter((edit) => this.#colliding.has(edit))
      const colliding = candidates.filter((edit) => candidates.some((other) => collide(edit, other)))
      // What a client sent on connecting, and that collides with nothing, may only repeat the other side's edits.
      const edits = all.filter((edit) =>
        edit.record.isSync ? colliding.includes(edit) : colliding.some((other) => areApart(edit, other)),
      )
      return edits.length === 0 ? none : [new EditedPassage(this.text, blocks, edits, areApart)]
    })
  }

  describe(): Passage[] {
    const { cited } = this.#conflict
    const stranded = this.stranded().map(({ agent, characters }): Passage => {
      const dots = cited.filter((citedValue) => citedValue.agent === agent).map(plainDot)
      return {
        key: this.text.key,
        merged: '',
        sides: [{ agent, dots, text: characters, inserted: characters, deleted: '' }],
      }
    })
    return [...this.passages.map((passage) => passage.describe((edit) => hasDot(cited, edit))), ...stranded]
  }

  /** Returns the vanished text that is in no version of a passage, as when the journal no longer has its block. */
  stranded(): { readonly agent: string; readonly characters: string }[] {
    const disputed = [...this.#collisions.disputed]
    const removals = disputed.filter(({ removed }) => removed.length > 0)
    const vanished = disputed.flatMap((record) => [
      ...(this.#collisions.isSettled(record, record) ? none : record.lost),
      ...removals.flatMap((removal) =>
        this.#areApart(record, removal) ? this.#collisions.vanished(record, removal) : none,
      ),
    ])
    if (vanished.length === 0) return []
    const shown = this.passages.flatMap((passage) =>
      [...new Set(passage.edits.map(({ writer }) => writer))].flatMap((writer) =>
        passage.changesToKeep(writer).deleted.all(),
      ),
    )
    // A client that resends the deletion of a block also names the text that vanished with it. If its node had that
    // deletion already, the record shows only the text.
    const isDeliberate = (record: EditRecord): boolean => !record.isSync
    const { records } = EditJournal.of(this.#space.entry(journalKey(this.text.key)).cells(journalType.id))
    const deleted = records.filter(isDeliberate).flatMap((record) => record.deleted)
    const { doc, authors } = materializeText(this.#space.entry(this.text.key).cells(text.id))
    const gone = deletedIds(doc)
    const rest = subtractRanges(vanished, [...shown, ...deleted, ...this.text.reverted.restored.all()]).flatMap(
      (range) => gone.within(range),
    )
    const structs = rest.length === 0 ? none : this.text.updates.flatMap(decodeStructs)
    return Array.from(
      Map.groupBy(rest, ([client]: UnitRange) => authors.ownerOf(client) ?? ''),
      ([agent, ranges]) => {
        const characters = charactersIn(structsWithin(structs, new UnitRanges(ranges)))
        return { agent, characters: characters.slice(0, maxPassageLength).toWellFormed() }
      },
    )
      .filter(({ characters }) => characters !== '')
      .sort((a, b) => compareUtf8(a.agent, b.agent))
  }
}

/** Disjoint sets of blocks. */
class BlockGroups {
  readonly #groups: Map<Block, Block[]>

  constructor(blocks: readonly Block[]) {
    this.#groups = new Map(blocks.map((block) => [block, [block]]))
  }

  of(block: Block): Block[] {
    return this.#groups.get(block) as Block[]
  }

  link(a: Block, b: Block): void {
    const [small, large] = [this.of(a), this.of(b)].sort((x, y) => x.length - y.length) as [Block[], Block[]]
    for (const block of small === large ? none : small) {
      large.push(block)
      this.#groups.set(block, large)
    }
  }

  /** Returns the groups, each in document order. */
  all(): Block[][] {
    return Array.from(new Set(this.#groups.values()), (group) => group.sort((a, b) => a.position - b.position))
  }
}

/** Links the blocks that one edit touched. What a client sends on connecting may be hours of work, and links nothing. */
function linkEdits(groups: BlockGroups, blocks: readonly Block[]): void {
  const lastBlocks = new Map<RecordedEdit, Block>()
  for (const block of blocks) {
    for (const edit of block.edits.filter(({ record }) => !record.isSync)) {
      groups.link(block, lastBlocks.get(edit) ?? block)
      lastBlocks.set(edit, block)
    }
  }
}

/** Links the blocks between which a writer moved text, which Yjs records as a deletion and an unrelated insertion. */
function linkMoves(groups: BlockGroups, blocks: readonly Block[]): void {
  const effects = blocks.flatMap((block) => {
    const byWriter = Map.groupBy(block.edits, ({ writer }) => writer)
    return Array.from(byWriter, ([writer, edits]) => ({
      block,
      writer,
      isShared: byWriter.size > 1,
      ...effectOn(block.runs, edits),
    }))
  })
  for (const own of Map.groupBy(effects, ({ writer }) => writer).values()) {
    for (const [at, from] of own.entries()) {
      const moved = from.deleted.trim()
      if (moved === '') continue
      // A split moves text into the new blocks that follow, and a join into the block before the removed ones.
      for (let next = at + 1; own[next]?.block.position === from.block.position + next - at; next++) {
        const to = own[next] as typeof from
        if (!to.isStructural || to.deleted !== '') break
        groups.link(from.block, to.block)
      }
      const before = own[at - 1]
      if (
        from.isStructural &&
        before?.block.position === from.block.position - 1 &&
        (before.inserted !== '' || before.isStructural)
      )
        groups.link(from.block, before.block)
      if (!from.isShared || moved.length < minMovedLength) continue
      const search = new PassageSearch(moved)
      const target = own.find(({ inserted }) => search.indexIn(inserted) >= 0)
      if (target !== undefined) groups.link(from.block, target.block)
    }
  }
}
