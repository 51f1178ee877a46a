/**
 * Reconstructs the passages of a text that a set of edits changed: how each reads after the merge, and how each writer
 * left it. A passage is a line, or several lines if an edit spans them.
 *
 * Yjs keeps the position of a deleted character but not the character itself, which is recovered from the edit that
 * inserted it. If that edit has since been compacted into a snapshot, an ellipsis replaces the deleted text.
 */
import { limits } from '../../base/limits.ts'
import { firstIndex } from '../../base/collections/binary-search.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { binOf, materializeDocument, isTooLarge } from '../../crdt/types/materialized-document.ts'
import { yjs } from '../../crdt/types/document-libraries.ts'
import { text, MaterializedText } from '../../crdt/types/text.ts'
import { checkUpdate, type Struct, type UnitId } from '../../crdt/types/yjs-check.ts'
import type { Conflict } from '../resolve/evidence.ts'
import { plainDot } from '../dot-codec.ts'
import { isEdit, parseYjsUpdates } from '../rules/document.ts'
import { Edits } from '../rules/delta-edits.ts'
import { byTime } from '../rules/rule-interface.ts'
import { rangesOf, UnitRanges, type UnitRange } from '../rules/yjs-id-ranges.ts'
import { writeAt, type WriteSource } from './load-written-values.ts'

/** What one writer did to a passage. */
export interface PassageSide {
  readonly agent: string
  /** The dots of this writer's edits to the passage, oldest first. */
  readonly dots: readonly Dot[]
  /** The passage as it would read with this writer's edits, but without those of the other writers. */
  readonly text: string
  readonly inserted: string
  readonly deleted: string
}

export interface Passage {
  readonly key: string
  /** The passage as it reads now. */
  readonly merged: string
  readonly sides: readonly PassageSide[]
}

interface TextEdit {
  readonly delta: Delta
  readonly inserted: UnitRanges
  readonly removed: UnitRanges
  /** The ids of the characters on either side of this edit's insertions. */
  readonly neighbours: readonly UnitId[]
}

/**
 * A sequence of consecutive characters that share the same history: no edit inserted or deleted only some of them.
 * `text` is undefined if the characters have been deleted.
 */
interface Run extends UnitId {
  readonly length: number
  readonly text: string | undefined
}

const lineBreak: Run = { client: -1, clock: 0, length: 1, text: '\n' }
/** Maximum characters of context kept before and after the edits in a long line. Untuned. */
const contextLength = 1_000

/**
 * Returns the passages that these deltas edited. An edit is left out if another writer saw it and then edited its
 * characters, because both writers share it. Throws `too_large` if the document does not fit in memory.
 */
export function passagesOf(entry: Entry, deltas: readonly Delta[]): Passage[] {
  const all = deltas.toSorted(byTime).flatMap((delta) => editOf(entry.key, delta) ?? [])
  const edits = all.filter((edit) => !all.some((other) => buildsOn(other, edit)))
  if (edits.length === 0) return []
  const runs = runsOf(materializeDocument(entry.cells(text.id), MaterializedText).doc, edits)
  let structs: ReturnType<typeof structsByClient> | undefined
  const textOf = (run: Run): string =>
    run.text ?? deletedText(run, (structs ??= structsByClient(entry)).get(run.client) ?? [])
  return spansOf(runs, edits).map((span) => {
    const inside = runs.slice(span.from, span.to + 1)
    const before = contextOf(runs, span.from, -1)
    const after = contextOf(runs, span.to, 1)
    const read = (isShown: (run: Run) => boolean): string =>
      inside.filter(isShown).map(textOf).join('').slice(0, limits.passageLength)
    const sides = Array.from(Map.groupBy(span.edits, writerOf).values(), (own): PassageSide => {
      const others = span.edits.filter((edit) => !own.includes(edit))
      const isLeft = (run: Run): boolean =>
        !inserts(others, run) && !removes(own, run) && (run.text !== undefined || removes(others, run))
      const deltas = own.map(({ delta }) => delta).sort(byTime)
      return {
        agent: (deltas[0] as Delta).agent,
        dots: deltas.map(plainDot),
        text: (before + read(isLeft) + after).toWellFormed(),
        inserted: read((run) => inserts(own, run) && !removes(own, run)).toWellFormed(),
        deleted: read((run) => removes(own, run) && !inserts(own, run)).toWellFormed(),
      }
    })
    return { key: entry.key, merged: (before + read((run) => run.text !== undefined) + after).toWellFormed(), sides }
  })
}

/** Returns the passages that the branches of a conflict edited, omitting texts that are too large to load. */
export function passagesOfCase(
  source: WriteSource,
  { keys, branches }: Pick<Conflict, 'keys' | 'branches'>,
): Passage[] {
  return keys.flatMap((key) => {
    const edited = branches.filter(({ changes }) => changes.some((part) => part.key === key && part.type === text.name))
    const deltas = edited.flatMap(({ dot }) => writeAt(source, dot, [key]) ?? [])
    try {
      return passagesOf(source.entry(key), deltas)
    } catch (error) {
      if (isTooLarge(error)) return []
      throw error
    }
  })
}

function editOf(key: string, delta: Delta): TextEdit | undefined {
  const updates = parseYjsUpdates(
    new Edits(delta).puts.filter((put) => put.key === key && put.type === text.id && isEdit(put)),
  )
  if (updates.length === 0) return undefined
  const { inserted, removed } = rangesOf(updates)
  const structs = updates.flatMap(({ sections }) => sections.flatMap((section) => section.structs))
  const neighbours = structs.slice(0, limits.textPieces).flatMap(({ left, right }) => [left ?? [], right ?? []].flat())
  return { delta, inserted, removed: new UnitRanges(removed.slice(0, limits.textPieces)), neighbours }
}

function writerOf({ delta: { origin, agent } }: TextEdit): string {
  return `${origin} ${agent}`
}

/**
 * Reports whether the edit `later` was made by a different writer who had seen the edit `earlier`. That is the case if
 * `later` deletes, or inserts next to, characters that `earlier` inserted.
 */
function buildsOn(later: TextEdit, earlier: TextEdit): boolean {
  if (writerOf(later) === writerOf(earlier)) return false
  const overlaps = (range: UnitRange): boolean =>
    earlier.inserted.without(range).reduce((sum, [, from, to]) => sum + to - from, 0) < range[2] - range[1]
  return later.neighbours.some((unit) => earlier.inserted.has(unit)) || later.removed.all().some(overlaps)
}

function inserts(edits: readonly TextEdit[], run: Run): boolean {
  return edits.some(({ inserted }) => inserted.has(run))
}

function removes(edits: readonly TextEdit[], run: Run): boolean {
  return edits.some(({ removed }) => removed.has(run))
}

/** Returns the characters of all texts in a document, in order, split into runs at the boundaries of each edit. */
function runsOf(doc: MaterializedText['doc'], edits: readonly TextEdit[]): Run[] {
  const { ContentDeleted, ContentString, ContentType } = yjs()
  const ranges = edits.flatMap(({ inserted, removed }) => [...inserted.all(), ...removed.all()])
  const cutsByClient = new Map<number, readonly number[]>()
  for (const [client, own] of Map.groupBy(ranges, ([owner]) => owner)) {
    cutsByClient.set(
      client,
      [...new Set(own.flatMap(([, from, to]) => [from, to]))].sort((a, b) => a - b),
    )
  }
  const runs: Run[] = []
  const visit = (first: MaterializedText['root']['_start']): void => {
    for (let item = first; item !== null; item = item.right) {
      const { content, deleted, id } = item
      if (content instanceof ContentType && !deleted) visit(content.type._start)
      if (!(content instanceof ContentString || content instanceof ContentDeleted)) continue
      const end = id.clock + item.length
      const cuts = cutsByClient.get(id.client) ?? []
      let cut = firstIndex(cuts.length, (at) => (cuts[at] as number) > id.clock)
      for (let clock = id.clock; clock < end; cut++) {
        const next = Math.min(cuts[cut] ?? end, end)
        const isLive = content instanceof ContentString && !deleted
        const liveText = isLive ? content.str.slice(clock - id.clock, next - id.clock) : undefined
        runs.push({ client: id.client, clock, length: next - clock, text: liveText })
        clock = next
      }
    }
    runs.push(lineBreak)
  }
  for (const root of [...doc.share.keys()].sort()) visit(doc.share.get(root)?._start ?? null)
  return runs
}

interface Span {
  readonly from: number
  to: number
  readonly edits: TextEdit[]
}

/**
 * Returns the ranges of `runs` that the edits changed, one per passage. Edits share a range unless an unchanged line
 * break separates them.
 */
function spansOf(runs: readonly Run[], edits: readonly TextEdit[]): Span[] {
  const located = edits.flatMap((edit): Span[] => {
    const isChanged = (run: Run): boolean => edit.inserted.has(run) || edit.removed.has(run)
    const from = runs.findIndex(isChanged)
    return from < 0 ? [] : [{ from, to: runs.findLastIndex(isChanged), edits: [edit] }]
  })
  const spans: Span[] = []
  for (const span of located.sort((a, b) => a.from - b.from)) {
    const last = spans.at(-1)
    if (last === undefined || runs.slice(last.to + 1, span.from).some((run) => run.text?.includes('\n'))) {
      spans.push(span)
    } else {
      last.to = Math.max(last.to, span.to)
      last.edits.push(...span.edits)
    }
  }
  return spans
}

/** Returns the rest of the line before (`step` -1) or after (`step` 1) a run. */
function contextOf(runs: readonly Run[], start: number, step: 1 | -1): string {
  let context = ''
  for (let at = start + step; runs[at] !== undefined && context.length < contextLength; at += step) {
    const lines = (runs[at]?.text ?? '').split('\n')
    context = step === 1 ? context + lines[0] : lines.at(-1) + context
    if (lines.length > 1) break
  }
  return step === 1 ? context.slice(0, contextLength) : context.slice(-contextLength)
}

/**
 * Returns the insertions that the cells of a text still contain, grouped by Yjs client. Each list is sorted so that
 * both the start clocks and the end clocks ascend, which permits binary search.
 */
function structsByClient(entry: Entry): ReadonlyMap<number, readonly Struct[]> {
  const values = Array.from(entry.cells(text.id).all()).flatMap(([, siblings]) => siblings.map(({ value }) => value))
  const all = values.flatMap((value) => {
    const update = checkUpdate(binOf(value) ?? new Uint8Array(0))
    if ('rejection' in update) return []
    return update.sections.flatMap(({ structs }) => structs.filter((struct) => struct.text !== ''))
  })
  const byClient = new Map<number, Struct[]>()
  for (const struct of all.sort((a, b) => a.clock - b.clock)) {
    const own = byClient.get(struct.client)
    if (own === undefined) byClient.set(struct.client, [struct])
    else if (endOf(struct) > endOf(own.at(-1) as Struct)) own.push(struct)
  }
  return byClient
}

function endOf(struct: Struct): number {
  return struct.clock + struct.text.length
}

function deletedText({ clock, length }: Run, structs: readonly Struct[]): string {
  const end = clock + Math.min(length, limits.passageLength)
  let recovered = ''
  for (let at = clock; at < end; at = clock + recovered.length) {
    const struct = structs[firstIndex(structs.length, (index) => endOf(structs[index] as Struct) > at)]
    if (struct === undefined || struct.clock > at) return `${recovered}…`
    recovered += struct.text.slice(at - struct.clock, end - struct.clock)
  }
  return recovered
}
