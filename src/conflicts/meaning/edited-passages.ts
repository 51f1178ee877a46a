/**
 * Reconstructs the passages of a text that a set of edits changed: how each reads after the merge, and how it would read
 * if only one writer's edits were kept. A passage is a line or paragraph, or several if an edit joined or split them.
 *
 * Yjs keeps the position of a deleted character but not the character itself, which is recovered from the edit journal,
 * the log and the entry's cells. If none of them has it, an ellipsis replaces the deleted text.
 */
import { firstIndex } from '../../base/collections/binary-search.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import { binOf } from '../../crdt/type-helpers/materialized-document.ts'
import { yjs } from '../../rich-text/libraries.ts'
import { materializeText } from '../../crdt/types/text/materialized-text.ts'
import { text } from '../../crdt/types/text/text.ts'
import { elementAround } from '../../crdt/types/text/yjs-blocks.ts'
import {
  idsOf,
  listItems,
  splitAt,
  structsIn,
  typeIn,
  valuesOfKey,
  withDeletedContent,
  type YjsDocument,
} from '../../crdt/types/text/yjs-deleted-content.ts'
import { UnitRanges, type UnitRange } from '../../crdt/types/text/yjs-id-ranges.ts'
import type { EditRanges } from '../../crdt/types/text/yjs-revert.ts'
import type { SharedType } from '../../rich-text/yjs-text-roots.ts'
import { plainDot } from '../../crdt/dot-codec.ts'
import { editOfDelta, type LoggedEdit, type TextEdit } from './load-text-edits.ts'
import { byTime } from '../rules/finding.ts'
import type { Passage, PassageSide } from './passage.ts'

/** Characters of the changed part of a passage, in a request to a resolver or detector. */
export const maxPassageLength = 65_536

/** Consecutive ids that share the same history: no edit inserted or deleted only some of them. */
interface Run {
  readonly range: UnitRange
  /** The characters. Empty for anything but text, and undefined for deleted content that is no longer known. */
  readonly text: string | undefined
  readonly isLive: boolean
  /** True if one of the edits inserted or deleted the run. */
  readonly isChanged: boolean
  /** The nested type that contains the run, if that type is deleted or one of the edits inserted it. */
  readonly parent: Run | undefined
  /** Set on a nested type, such as a paragraph element. */
  readonly isType?: true
}

/** Separates the blocks of a passage. No Yjs client has its id. */
const blockStart: Run = { range: [-1, 0, 1], text: '', isLive: true, isChanged: false, parent: undefined, isType: true }

/** Maximum characters of context kept before and after the edits in a long line. */
const contextLength = 1_000

/**
 * Returns the passages that these deltas edited. An edit is left out if another writer saw it and then edited its
 * characters, because both writers share it. Throws `too_large` if the document does not fit in memory.
 */
export function passagesOf(entry: Entry, deltas: readonly Delta[]): Passage[] {
  const all = deltas.flatMap((delta) => editOfDelta(entry.key, delta) ?? [])
  const buildsOn = (later: LoggedEdit, { writer, inserted }: LoggedEdit): boolean =>
    later.writer !== writer &&
    (inserted.all().some((range) => later.deleted.overlaps(range)) ||
      later.updates
        .flatMap(({ sections }) => sections.flatMap(({ structs }) => structs))
        .some(({ left, right }) => [left, right].some((unit) => unit !== undefined && inserted.has(unit))))
  return describeEdits(
    entry,
    all.filter((edit) => !all.some((other) => buildsOn(other, edit))),
    [],
  )
}

/** Returns a passage for each block that the edits changed. `saved` holds Yjs updates with deleted content. */
export function describeEdits(entry: Entry, edits: readonly LoggedEdit[], saved: readonly Uint8Array[]): Passage[] {
  if (edits.length === 0) return []
  const logged = edits.flatMap(({ updates }) => updates.map(({ bytes }) => bytes))
  const edited = new EditedText(entry, edits, [...saved, ...logged])
  return edited.blocks.map((block) => new EditedPassage(edited, [block], block.edits, () => true).describe(() => true))
}

/** A block that some edits changed, or several adjacent ones if the edits created or removed their boundaries. */
export interface EditedBlock<Edit extends TextEdit> {
  readonly runs: readonly Run[]
  /** Counts all blocks that have text, so that adjacent ones have consecutive numbers. */
  readonly position: number
  /** Oldest first. */
  readonly edits: Edit[]
}

/** What undos and decisions have done to a text since some edits. */
interface Reverted {
  /** Deleted content that is back in the document as a copy. */
  readonly restored: UnitRanges
  /** What decisions that contradict each other have inserted and deleted. */
  readonly crossed: EditRanges
  /** Further ranges at whose edges the runs must end. */
  readonly edges?: readonly UnitRange[]
}

const noIds = new UnitRanges([])

/** A text, with the blocks that some edits changed. */
export class EditedText<Edit extends TextEdit> {
  readonly key: string
  /** A private copy of the document, with its deleted content as far as that is known. */
  readonly doc: YjsDocument
  /** The Yjs updates from which the deleted content comes. */
  readonly updates: readonly Uint8Array[]
  readonly blocks: readonly EditedBlock<Edit>[]
  readonly reverted: Reverted

  constructor(
    entry: Entry,
    edits: readonly Edit[],
    saved: readonly Uint8Array[],
    reverted: Reverted = { restored: noIds, crossed: unionOf([]) },
  ) {
    const cells = entry.cells(text.id)
    const stored = [...cells.all()].flatMap(([, siblings]) => siblings.flatMap(({ value }) => binOf(value) ?? []))
    this.key = entry.key
    this.reverted = reverted
    this.updates = [...saved, ...stored]
    this.doc = withDeletedContent(materializeText(cells).doc, this.updates)
    const ranges = [...edits, reverted.crossed].flatMap(idsOfEdit)
    this.blocks = this.doc.transact((transaction) => {
      splitAt(transaction, [...ranges, ...reverted.restored.all(), ...(reverted.edges ?? [])])
      return changedBlocks<Edit>(this.doc, new UnitRanges(ranges))
    })
    assignEdits(this.blocks, edits)
  }
}

function idsOfEdit({ inserted, deleted }: EditRanges): UnitRange[] {
  return [...inserted.all(), ...deleted.all()]
}

/** Adds each edit to the blocks that it changed. */
function assignEdits<Edit extends TextEdit>(blocks: readonly EditedBlock<Edit>[], edits: readonly Edit[]): void {
  const changes = blocks.flatMap((block) =>
    block.runs.flatMap(({ isChanged, range }) => (isChanged ? { block, range } : [])),
  )
  const byClient = Map.groupBy(
    changes.sort((a, b) => a.range[1] - b.range[1]),
    ({ range }) => range[0],
  )
  for (const edit of edits.toSorted(byTime)) {
    for (const [client, from, to] of idsOfEdit(edit)) {
      const all = byClient.get(client) ?? []
      const indexOf = (clock: number): number => firstIndex(all.length, (at) => (all[at]?.range[1] ?? 0) >= clock)
      for (const { block } of all.slice(indexOf(from), indexOf(to)))
        if (block.edits.at(-1) !== edit) block.edits.push(edit)
    }
  }
}

/** The net effect of some edits on the text of a block, and whether they created or removed an element. */
export function effectOn(
  runs: readonly Run[],
  edits: readonly TextEdit[],
): Pick<PassageSide, 'inserted' | 'deleted'> & { readonly isStructural: boolean } {
  const own = unionOf(edits)
  const only = (these: UnitRanges, those: UnitRanges): Run[] =>
    runs.filter(({ range }) => these.overlaps(range) && !those.overlaps(range))
  const [inserted, deleted] = [only(own.inserted, own.deleted), only(own.deleted, own.inserted)]
  const read = (shown: readonly Run[]): string => textOf(shown).slice(0, maxPassageLength).toWellFormed()
  return {
    inserted: read(inserted),
    deleted: read(deleted),
    isStructural: [...inserted, ...deleted].some(({ isType }) => isType),
  }
}

/** What must be reverted to keep only one writer's version of a passage. */
export interface VersionChanges<Edit extends TextEdit> extends EditRanges {
  /** The edits that the version includes, and their deletions. */
  readonly kept: readonly Edit[]
  readonly upheld: readonly UnitRange[]
  /** False if some of its content is no longer stored. */
  readonly isKnown: boolean
}

/** Blocks that are shown and decided together. */
export class EditedPassage<Edit extends TextEdit> {
  /** Oldest first. */
  readonly edits: readonly Edit[]
  readonly #text: EditedText<Edit>
  readonly #runs: readonly Run[]
  readonly #areApart: (a: Edit, b: Edit) => boolean
  readonly #deletedBefore: (edit: Edit) => readonly UnitRange[]

  /**
   * A writer's version lacks the edits of other writers that `areApart` from one of its own. It also lacks what was
   * `deletedBefore` its first edit, even if one of those others has deleted that too.
   */
  constructor(
    edited: EditedText<Edit>,
    blocks: readonly EditedBlock<Edit>[],
    edits: readonly Edit[],
    areApart: (a: Edit, b: Edit) => boolean,
    deletedBefore: (edit: Edit) => readonly UnitRange[] = () => [],
  ) {
    this.#deletedBefore = deletedBefore
    this.edits = edits
    this.#text = edited
    this.#runs = blocks.flatMap(({ runs }) => [blockStart, ...runs])
    this.#areApart = areApart
  }

  changesToKeep(writer: string): VersionChanges<Edit> {
    const written = this.edits.filter((edit) => edit.writer === writer)
    const { kept = [], rejected = [] } = Object.groupBy(this.edits, (edit) =>
      edit.writer !== writer && written.some((each) => this.#areApart(each, edit)) ? 'rejected' : 'kept',
    )
    const { restored, crossed } = this.#text.reverted
    const others = unionOf([...rejected, crossed])
    // Clients resend each other's edits, so the same ids may be among the kept and the rejected ones.
    const own = unionOf([...written, withoutIds(unionOf(kept), unionOf(rejected))])
    const unwanted = withoutIds(others, own).inserted
    const absent = new UnitRanges(written.slice(0, 1).flatMap(this.#deletedBefore))
    const returning = new Set<Run>()
    for (const run of this.#runs) {
      const { range, isLive, parent } = run
      const isParentBack = parent !== undefined && returning.has(parent)
      if (isLive || (parent !== undefined && !parent.isLive && !isParentBack)) continue
      // The writer's insertions into a paragraph that another writer deleted were deleted with it.
      const isWanted = others.deleted.overlaps(range) || (isParentBack && own.inserted.overlaps(range))
      const staysDeleted = [own.deleted, absent, unwanted, restored].some((ids) => ids.overlaps(range))
      if (isWanted && !staysDeleted) returning.add(run)
    }
    const rangesIn = (ids: UnitRanges): UnitRange[] =>
      this.#runs.flatMap(({ range }) => (ids.overlaps(range) ? [range] : []))
    const deleted = [...returning]
    // Unknown content inside a deleted type has no position, and so is not among the runs.
    const hasHoles = (): boolean =>
      others.deleted
        .all()
        .some((range) => structsIn(this.#text.doc, range).some((struct) => struct instanceof yjs().GC))
    return {
      inserted: new UnitRanges(rangesIn(unwanted)),
      deleted: new UnitRanges(deleted.map(({ range }) => range)),
      kept,
      upheld: rangesIn(own.deleted),
      isKnown: deleted.every((run) => run.text !== undefined) && !(deleted.some(({ isType }) => isType) && hasHoles()),
    }
  }

  /** Returns the ids in this passage that are among `ids`, in document order. */
  within(ids: UnitRanges): UnitRange[] {
    return this.#runs.flatMap(({ range, isChanged }) => (isChanged && ids.overlaps(range) ? [range] : []))
  }

  /**
   * Reports whether these versions have the same content. Only characters are compared, so versions in which different
   * marks or elements remain are not alike.
   */
  areAlike(versions: readonly EditRanges[]): boolean {
    const contentOf = ({ text: characters, isChanged, range }: Run): string =>
      characters || (isChanged ? `\0${range.join()}\0` : '')
    const contents = versions.map((changes) =>
      this.#runs
        .filter((run) => remainsAfter(changes, run))
        .map(contentOf)
        .join(''),
    )
    return new Set(contents).size === 1
  }

  /** `isListed` selects the edits that appear in the `dots` of a side. */
  describe(isListed: (edit: Edit) => boolean): Passage {
    const runs = this.#runs
    const first = runs.findIndex(({ isChanged }) => isChanged)
    const last = runs.findLastIndex(({ isChanged }) => isChanged)
    const isLive = (run: Run): boolean => run.isLive
    const context = (part: readonly Run[]): string => textOf(part.filter(isLive))
    const before = { text: context(runs.slice(0, first)).slice(-contextLength) }
    const after = context(runs.slice(last + 1)).slice(0, contextLength)
    const version = (isShown: (run: Run) => boolean): string => {
      const shown = [before, ...runs.slice(first, last + 1).filter(isShown), { text: after }]
      return textOf(shown)
        .slice(0, maxPassageLength + 2 * contextLength)
        .toWellFormed()
    }
    const sides = Array.from(
      Map.groupBy(this.edits, ({ writer }) => writer),
      ([writer, edits]): PassageSide => {
        const { inserted, deleted } = effectOn(runs, edits)
        const changes = this.changesToKeep(writer)
        return {
          agent: (edits[0] as TextEdit).agent,
          dots: edits.filter((edit, at) => isListed(edit) && edit.time !== edits[at + 1]?.time).map(plainDot),
          text: version((run) => remainsAfter(changes, run)),
          inserted,
          deleted,
        }
      },
    )
    return { key: this.#text.key, merged: version(isLive), sides }
  }
}

function remainsAfter(reverted: EditRanges, { isLive, range }: Run): boolean {
  return isLive ? !reverted.inserted.overlaps(range) : reverted.deleted.overlaps(range)
}

export function unionOf(edits: readonly EditRanges[]): EditRanges {
  return {
    inserted: new UnitRanges(edits.flatMap(({ inserted }) => inserted.all())),
    deleted: new UnitRanges(edits.flatMap(({ deleted }) => deleted.all())),
  }
}

function withoutIds(these: EditRanges, those: EditRanges): EditRanges {
  const rest = (ids: keyof EditRanges): UnitRanges =>
    new UnitRanges(these[ids].all().flatMap((range) => those[ids].without(range)))
  return { inserted: rest('inserted'), deleted: rest('deleted') }
}

/** Joins the characters of runs. Nested types begin a new line. */
function textOf(runs: readonly Pick<Run, 'text' | 'isType'>[]): string {
  let joined = ''
  let isNewLine = false
  for (const { text: characters = '…', isType } of runs) {
    if (isType) isNewLine = joined !== ''
    if (characters === '' || (characters === '…' && joined.endsWith('…'))) continue
    joined += (isNewLine ? '\n' : '') + characters
    isNewLine = false
  }
  return joined
}

/**
 * Returns each block that contains changed ids, as yet without its edits. A block ends at the edges of an element, and
 * in a plain text at a line break that is not itself among the changes.
 */
function changedBlocks<Edit extends TextEdit>(doc: YjsDocument, changed: UnitRanges): EditedBlock<Edit>[] {
  const { ContentDeleted, ContentString } = yjs()
  const blocks: EditedBlock<Edit>[] = []
  let runs: Run[] = []
  let position = 0
  const endBlock = (): void => {
    if (runs.some(({ isChanged }) => isChanged)) blocks.push({ runs, position: position++, edits: [] })
    else if (runs.some((run) => run.text !== '')) position++
    runs = []
  }
  const visit = (type: SharedType, parent: Run | undefined): void => {
    const items = listItems(type)
    const isOneBlock = parent !== undefined || items.some((item) => elementAround(item) !== undefined)
    for (const item of [...items, ...[...type._map.values()].flatMap(valuesOfKey)]) {
      const { content } = item
      const child = typeIn(item)
      const range = idsOf(item)
      const run = { range, text: '', isLive: !item.deleted, isChanged: changed.overlaps(range), parent }
      if (child !== undefined) {
        // Lexical keeps the properties of a run of text in a map before it.
        const isInline = item.parentSub === null && child instanceof yjs().Map && type instanceof yjs().Text
        if (!isOneBlock && !isInline) endBlock()
        runs.push(isInline ? run : { ...run, isType: true })
        visit(child, run.isChanged || !run.isLive ? runs.at(-1) : parent)
        if (!isOneBlock && !isInline) endBlock()
      } else if (item.parentSub !== null) {
        // The values of map keys are left to the `document` rule, unless their map as a whole is among the changes.
        if (parent === undefined) continue
        if (content.isCountable()) runs.push(run)
        else if (run.isChanged && item.right === null) runs.push({ ...run, text: undefined })
      } else if (run.isChanged) {
        const characters = content instanceof ContentString ? content.str : ''
        runs.push({ ...run, text: content instanceof ContentDeleted ? undefined : characters })
      } else if (run.isLive && content instanceof ContentString) {
        for (const [at, line] of (isOneBlock ? [content.str] : content.str.split('\n')).entries()) {
          if (at > 0) endBlock()
          runs.push({ ...run, text: line })
        }
      }
    }
  }
  for (const root of [...doc.share.keys()].sort()) {
    visit(doc.share.get(root) as SharedType, undefined)
    endBlock()
  }
  return blocks
}
