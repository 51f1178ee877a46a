/** Finds the passages in a conflict about a text, and each writer's version of them. */
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { PassageSearch } from '../../base/text/passage-search.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { dotName, plainDot } from '../../crdt/dot-codec.ts'
import { materializeText } from '../../crdt/types/text/materialized-text.ts'
import { text } from '../../crdt/types/text/text.ts'
import {
  areConcurrent,
  hadSeenEdit,
  isDecision,
  shareBlock,
  type TextCollisions,
} from '../../crdt/types/text/text-collisions.ts'
import { EditJournal, savedContent, savedContentOf } from '../../crdt/types/text/text-journal.ts'
import { journalKey, journalType } from '../../crdt/types/text/text-sidecars.ts'
import { restorationsOf, splitRecord, type EditRecord } from '../../crdt/types/text/text-records.ts'
import { elementAround } from '../../crdt/types/text/yjs-blocks.ts'
import {
  charactersIn,
  decodeStructs,
  deletedIds,
  structAt,
  structsWithin,
  type YjsDocument,
} from '../../crdt/types/text/yjs-deleted-content.ts'
import { countUnits, subtractRanges, UnitRanges, type UnitRange } from '../../crdt/types/text/yjs-id-ranges.ts'
import type { Restoration } from '../../crdt/types/text/yjs-revert.ts'
import { yjs } from '../../rich-text/libraries.ts'
import {
  describeEdits,
  EditedPassage,
  EditedText,
  effectOn,
  maxPassageLength,
  unionOf,
  type EditedBlock,
  type VersionChanges,
} from '../meaning/edited-passages.ts'
import { editOfDelta, editOfRecord, type RecordedEdit } from '../meaning/load-text-edits.ts'
import { writeAt } from '../meaning/load-written-values.ts'
import { mergedVersion, type DisputedPassage, type Passage, type PassageSide } from '../meaning/passage.ts'
import type { DerivedConflict, Side } from '../record/derived-conflict.ts'
import { byTime } from '../rules/finding.ts'
import type { SpaceView } from '../rules/space-view.ts'

/** Text of this length that a writer deleted in one block and inserted in another counts as moved. */
const minMovedLength = 12
const passageIdDigits = 8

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

function deletedContent(space: SpaceView, key: string): Uint8Array[] {
  const { doc } = materializeText(space.entry(key).cells(text.id))
  return savedContentOf(space.entry(journalKey(key)).cells(journalType.id), deletedIds(doc))
}

type Block = EditedBlock<RecordedEdit>

export interface PassageVersion {
  /** Unique in its passage. */
  readonly name: string
  readonly writer: string
  readonly agent: string
  readonly side: Side | undefined
  readonly changes: VersionChanges<RecordedEdit>
}

export interface PassageDispute {
  readonly id: string
  readonly edited: EditedPassage<RecordedEdit>
  /** Ordered by their first edits. */
  readonly versions: readonly PassageVersion[]
  /** The version to keep if all are alike. */
  readonly sameEdit: PassageVersion | undefined
}

export class TextDispute {
  readonly text: EditedText<RecordedEdit>
  /** The edits that collide, and all others that their writers made while they were apart. Oldest first. */
  readonly edits: readonly RecordedEdit[]
  readonly passages: readonly PassageDispute[]
  /** The picks that contradict each other. The next pick reverts them too. */
  readonly crossed: readonly EditRecord[]
  readonly restored: readonly Restoration[]
  readonly #space: SpaceView
  readonly #conflict: DerivedConflict
  readonly #collisions: TextCollisions
  readonly #records: readonly EditRecord[]
  readonly #addsNewLines: (record: EditRecord) => boolean
  readonly #colliding = new Set<RecordedEdit>()

  constructor(space: SpaceView, conflict: DerivedConflict, key: string) {
    const journal = space.entry(journalKey(key)).cells(journalType.id)
    const { records, collisions } = EditJournal.of(journal)
    this.#space = space
    this.#conflict = conflict
    this.#collisions = collisions
    const disputed = [...collisions.disputed]
    const agents = new Set(disputed.map(({ agent }) => agent))
    // One agent name may be in use on both sides. Tell those writers apart by their node, and an editor from an agent.
    const namesakes = agents.size === 1 ? agents : agentsOnBothSides(collisions)
    const writerOf = ({ agent, origin, missed }: EditRecord): string =>
      namesakes.has(agent) ? `${agent} ${origin} ${missed.length > 0}` : agent
    const isApart = (record: EditRecord): boolean =>
      record.lost.length > 0 || disputed.some((other) => this.#areApart(record, other))
    const addsNewLines = testForNewLines(materializeText(space.entry(key).cells(text.id)).doc, journal, collisions)
    this.#addsNewLines = addsNewLines
    this.#records = records
    this.edits = records
      .filter(
        (record) => collisions.disputed.has(record) || (!record.isSync && agents.has(record.agent) && isApart(record)),
      )
      .filter((record) => !addsNewLines(record))
      .flatMap((record) => {
        const edits = splitRecord(record)
          .filter(isApart)
          .map((write) => editOfRecord(write, writerOf(write)))
        if (collisions.disputed.has(record)) for (const edit of edits) this.#colliding.add(edit)
        return edits
      })
      .sort(byTime)
    const crossed = records.filter((record) => isDecision(record) && !collisions.isSettled(record, record))
    this.crossed = crossed
    this.restored = restorationsOf(records.filter((record) => !crossed.includes(record)))
    // What a client sends on connecting may repeat the deletions of the other side.
    const { deleted } = unionOf(this.edits)
    const deletions = records.filter(
      (record) =>
        !record.isSync && record.revert === undefined && record.deleted.some((range) => deleted.overlaps(range)),
    )
    this.text = new EditedText(space.entry(key), this.edits, deletedContent(space, key), {
      restored: new UnitRanges(this.restored.map(({ source }) => source)),
      crossed: unionOf(crossed.map((record) => editOfRecord(record, ''))),
      edges: deletions.flatMap((record) => record.deleted),
    })
    const decisions = records.filter((record) => isDecision(record) && !crossed.includes(record))
    const rejected = new UnitRanges(
      subtractRanges(
        decisions.flatMap((record) => record.deleted),
        this.text.reverted.restored.all(),
      ),
    )
    this.passages = this.#findPassages(deletions).map((edited) => this.#disputeOver(edited, rejected))
  }

  #collide(a: RecordedEdit, b: RecordedEdit): boolean {
    return a.writer !== b.writer && this.#collisions.collide(a.record, b.record)
  }

  hasCollision(edits: readonly RecordedEdit[]): boolean {
    return edits.some((edit) => edits.some((other) => this.#collide(edit, other)))
  }

  /** `rejected` is what earlier decisions have removed. */
  #disputeOver(edited: EditedPassage<RecordedEdit>, rejected: UnitRanges): PassageDispute {
    const versions = this.#versionsOf(edited, rejected)
    // Two clients that were offline have the same edits in all their passages, so the id includes the place.
    const { inserted, deleted } = unionOf(edited.edits)
    const [place = none] = [...edited.within(inserted), ...edited.within(deleted)]
    const writes = [...edited.edits, ...this.crossed].map(dotName).sort()
    const id = digestOf([writes, place.slice(0, 2), versions.map(({ name }) => name)]).slice(0, passageIdDigits)
    // Deciders in a partition must not each remove the copy that the other keeps. So all prefer the same version: the
    // one that needs the least text restored, and then the oldest.
    const restoredBy = ({ changes }: PassageVersion): number => countUnits(changes.deleted.all())
    const [preferred] = versions.toSorted((a, b) => restoredBy(a) - restoredBy(b))
    const areAlike = edited.areAlike(versions.map(({ changes }) => changes))
    return { id, edited, versions, sameEdit: areAlike ? preferred : undefined }
  }

  #versionsOf(edited: EditedPassage<RecordedEdit>, rejected: UnitRanges): PassageVersion[] {
    const all = [...Map.groupBy(edited.edits, ({ writer }) => writer).values()]
    // A third writer's edit may arrive after a decision between two. The version that lost then is no longer on offer.
    const standing = all.filter((edits) => {
      const own = unionOf(edits)
      const inserted = subtractRanges(edited.within(own.inserted), own.deleted.all())
      return inserted.length === 0 || inserted.some((range) => rejected.without(range).length > 0)
    })
    const names = new Set([mergedVersion])
    return (standing.length > 0 ? standing : all).map((edits) => {
      const { writer, agent, origin } = edits[0] as RecordedEdit
      const sides = this.#conflict.sides.filter((side) => side.agent === agent)
      const side = sides.find(({ values }) => values.some((value) => value.origin === origin)) ?? sides[0]
      let name = side?.name ?? agent
      for (let count = 2; names.has(name); count++) name = `${agent}#${count}`
      names.add(name)
      return { name, writer, agent, side, changes: edited.changesToKeep(writer) }
    })
  }

  #areApart(a: EditRecord, b: EditRecord): boolean {
    return areConcurrent(a, b) && !this.#collisions.isSettled(a, b)
  }

  /** `deletions` are the records that deleted some of what the edits deleted. */
  #findPassages(deletions: readonly EditRecord[]): EditedPassage<RecordedEdit>[] {
    const deletedBefore = ({ record }: RecordedEdit): UnitRange[] =>
      deletions.flatMap((other) => (shareBlock(record, other) && hadSeenEdit(record, other) ? other.deleted : none))
    const areApart = (a: RecordedEdit, b: RecordedEdit): boolean => this.#areApart(a.record, b.record)
    const collide = (a: RecordedEdit, b: RecordedEdit): boolean => this.#collide(a, b)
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
      const [rival = block] = changed.filter(hasRival).sort((a, b) => distance(a) - distance(b))
      if (rival !== block && !this.#endsNewLine(rival.position < block.position ? rival : block))
        groups.link(block, rival)
    }
    return groups.all().flatMap((blocks) => {
      const all = [...new Set(blocks.flatMap(({ edits }) => edits))].sort(byTime)
      const candidates = all.filter((edit) => this.#colliding.has(edit))
      const colliding = candidates.filter((edit) => candidates.some((other) => collide(edit, other)))
      // What a client sent on connecting, and that collides with nothing, may only repeat the other side's edits.
      const edits = all.filter((edit) =>
        edit.record.isSync ? colliding.includes(edit) : colliding.some((other) => areApart(edit, other)),
      )
      return edits.length === 0 ? none : [new EditedPassage(this.text, blocks, edits, areApart, deletedBefore)]
    })
  }

  /**
   * Reports whether the line break after a block came with a new line, and so has not split one. The edits before and
   * after it then only seem to collide: a new line has the name of its neighbour until all nodes have both.
   */
  #endsNewLine({ runs }: Block): boolean {
    const end = new UnitRanges(runs.slice(-1).map(({ range }) => range))
    return (
      end.all().some((range) => isAppendedText(this.text.doc, range)) ||
      this.#records.some((record) => record.inserted.some((range) => end.overlaps(range)) && this.#addsNewLines(record))
    )
  }

  describe(): DisputedPassage[] {
    const { cited } = this.#conflict
    const stranded = this.stranded().map(({ id, agent, characters }): DisputedPassage => {
      const dots = cited.filter((citedValue) => citedValue.agent === agent).map(plainDot)
      return {
        id,
        key: this.text.key,
        merged: '',
        isSameEdit: false,
        sides: [{ name: agent, agent, dots, text: characters, inserted: characters, deleted: '' }],
      }
    })
    const passages = this.passages.map(({ id, edited, versions, sameEdit }): DisputedPassage => {
      const { key, merged, sides: all } = edited.describe((edit) => hasDot(cited, edit))
      const writers = [...new Set(edited.edits.map(({ writer }) => writer))]
      const sides = versions.map(({ name, writer }) => ({ name, ...(all[writers.indexOf(writer)] as PassageSide) }))
      return { id, key, merged, isSameEdit: sameEdit !== undefined, sides }
    })
    return [...passages, ...stranded]
  }

  /** Returns the vanished text that is in no version of a passage, as when the journal no longer has its block. */
  stranded(): { readonly id: string; readonly agent: string; readonly characters: string }[] {
    const disputed = [...this.#collisions.disputed]
    const removals = disputed.filter(({ removed }) => removed.length > 0)
    const vanished = disputed.flatMap((record) => [
      ...(this.#collisions.isSettled(record, record) ? none : record.lost),
      ...removals.flatMap((removal) =>
        this.#areApart(record, removal) ? this.#collisions.vanished(record, removal) : none,
      ),
    ])
    if (vanished.length === 0) return []
    const shown = this.passages.flatMap(({ versions }) => versions.flatMap(({ changes }) => changes.deleted.all()))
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
        const id = digestOf([agent, characters.toWellFormed()]).slice(0, passageIdDigits)
        return { id, agent, characters: characters.slice(0, maxPassageLength).toWellFormed() }
      },
    )
      .filter(({ characters }) => characters !== '')
      .sort((a, b) => compareUtf8(a.agent, b.agent))
  }
}

/**
 * Returns a test for the records that only add whole lines to a plain text. Such lines are in no version of a passage,
 * even if they are next to it, so no pick removes them. That does not hold for a disputed line that was moved, for lines
 * that both sides inserted, and for those at a place that the other side deleted.
 */
function testForNewLines(
  doc: YjsDocument,
  journal: Cells,
  collisions: TextCollisions,
): (record: EditRecord) => boolean {
  const textOf = (record: EditRecord, ids: readonly UnitRange[]): string =>
    charactersIn(structsWithin(decodeStructs(savedContent(journal, record)), new UnitRanges(ids)))
  const linesOf = (record: EditRecord, ids: readonly UnitRange[]): string[] =>
    textOf(record, ids)
      .split('\n')
      .flatMap((line) => (line === '' ? none : `${record.agent}\n${line}`))
  const disputed = [...collisions.disputed]
  const cut = new Set(
    disputed.flatMap((record) => (record.inserted.length > 0 ? none : linesOf(record, record.deleted))),
  )
  const appends = (record: EditRecord): boolean =>
    record.changed.length === 0 &&
    !collisions.disputed.has(record) &&
    record.inserted.every((range) => isAppendedText(doc, range))
  const inserts = (record: EditRecord): boolean => {
    const [range, ...others] = record.inserted
    if (range === undefined || others.length > 0 || record.isEditor || record.isSync || !beginsLine(doc, range))
      return false
    const lines = textOf(record, record.inserted)
    const isRival = (other: EditRecord): boolean =>
      collisions.collide(record, other) && (other.inserted.length === 0 || textOf(other, other.inserted) === lines)
    return record.enclosing.length === 0 && lines.endsWith('\n') && !disputed.some(isRival)
  }
  return (record) =>
    record.deleted.length === 0 &&
    (appends(record) || inserts(record)) &&
    (cut.size === 0 || !linesOf(record, record.inserted).some((line) => cut.has(line)))
}

/** Reports whether a range is at the start of a line of the merged text. */
function beginsLine(doc: YjsDocument, [client, clock]: UnitRange): boolean {
  const { ContentString, Item } = yjs()
  const first = structAt(doc, { client, clock })
  if (!(first instanceof Item)) return false
  for (let item: typeof first.left = first; item !== null; item = item.left) {
    const characters = !item.deleted && item.content instanceof ContentString ? item.content.str : ''
    const before = item === first ? characters.slice(0, clock - first.id.clock) : characters
    if (before !== '') return before.endsWith('\n')
  }
  return true
}

/** Reports whether a range begins with characters that were written at the very end of a plain text. */
function isAppendedText(doc: YjsDocument, [client, clock]: UnitRange): boolean {
  const { ContentDeleted, ContentString, Item } = yjs()
  const item = structAt(doc, { client, clock })
  if (!(item instanceof Item) || item.rightOrigin !== null || elementAround(item) !== undefined) return false
  return item.content instanceof ContentString || item.content instanceof ContentDeleted
}

/** Returns the agents whose own edits collide. A person whose editor moves between nodes stays one writer. */
function agentsOnBothSides(collisions: TextCollisions): ReadonlySet<string> {
  const records = [...collisions.disputed].filter(({ isEditor, isSync }) => !isEditor && !isSync)
  const collide = (a: EditRecord, b: EditRecord): boolean => a.source !== b.source && collisions.collide(a, b)
  return new Set(
    Array.from(Map.groupBy(records, ({ agent }) => agent)).flatMap(([agent, own]) =>
      own.some((record) => own.some((other) => collide(record, other))) ? agent : none,
    ),
  )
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
