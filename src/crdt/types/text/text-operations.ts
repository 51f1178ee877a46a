/** Reads and edits a text. text.ts declares the parameters of these operations. */
import type * as Y from 'yjs'
import { none } from '../../../base/collections/short-lists.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { splitsPair } from '../../../base/text/surrogates.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { planMarkdownReplacement } from '../../../rich-text/text-formats.ts'
import { planReplacement } from '../../../rich-text/yjs-replace.ts'
import { readRoots } from '../../../rich-text/yjs-text-roots.ts'
import type { Cells, Change, Reading, TypeOperation } from '../../crdt-type-interface.ts'
import {
  bytesArgument,
  choiceArgument,
  hasArgument,
  integerArgument,
  invalidArgument,
  keyArgument,
  listArgument,
  textArgument,
  type Arguments,
} from '../../argument-validators.ts'
import { isTooLarge, withDocument } from '../../type-helpers/materialized-document.ts'
import { contentsOf, isCompactedPath, MaterializedText, materializeText, rootName, ydoc } from './materialized-text.ts'
import { deleteVersion, planRestore, saveVersion } from './named-versions.ts'
import { recordEdit, recordUpdate, type IncomingUpdate } from './text-recording.ts'
import { planUndo, type TextCellWrite } from './text-undo.ts'
import type { UpdateSource } from './yjs-apply-updates.ts'
import type { TextCell } from './yjs-cells.ts'

/** Maximum UTF-16 code units inserted per update. Each takes up to three bytes, so the update fits in a cell. */
const maxUnitsPerUpdate = 60_000

export const textOperations = {
  insert: (cells, change, args) =>
    editDirectly(cells, change, (copy) => {
      const at = positionAfter(copy, 0, args, 'at')
      copy.put(change, insertText(copy, change, copy.root, at, textArgument(args, 'text')), true)
    }),
  delete: (cells, change, args) =>
    editDirectly(cells, change, (copy) => {
      const at = positionAfter(copy, 0, args, 'at')
      const count = positionAfter(copy, at, args, 'count') - at
      if (count > 0)
        copy.put(
          change,
          copy.edit(change, (root) => root.delete(at, count)),
        )
    }),
  replace: (cells, change, args) =>
    editDirectly(cells, change, (copy) => {
      const replacement = {
        find: textArgument(args, 'find'),
        text: textArgument(args, 'text'),
        fragment: hasArgument(args, 'fragment') ? keyArgument(args, 'fragment') : undefined,
      }
      const isMarkdown = choiceArgument(args, 'format', ['text', 'markdown'], 'text') === 'markdown'
      const schema = hasArgument(args, 'schema') ? listArgument(args, 'schema') : none
      if (!isMarkdown && schema.length > 0) throw invalidArgument('format', 'markdown if there is a schema', 'text')
      const replace = isMarkdown
        ? planMarkdownReplacement(copy.doc, rootName, replacement, schema, `${change.origin} ${change.time}`)
        : planReplacement(copy.doc, rootName, replacement)
      const sources = copy.edit(change, () => copy.doc.transact(replace))
      const hasInserted = sources.some(({ update }) => update.sections.length > 0)
      copy.put(change, sources, hasInserted)
    }),
  update: (cells, change, args) =>
    applyUpdate(cells, change, {
      bytes: bytesArgument(args, 'update', limits.syncMessageBytes),
      stateVector: stateVectorArgument(args),
    }),
  undo(cells, change, args) {
    const agent = keyArgument(args, 'agent')
    const sinceMs = hasArgument(args, 'since') ? integerArgument(args, 'since', { min: 0 }) : 0
    const untilMs = hasArgument(args, 'until') ? integerArgument(args, 'until', { min: 0 }) : Infinity
    requireText(cells)
    const copy = materializeText(cells)
    const journal = change.sidecar()?.cells
    const source = { doc: copy.doc, authors: copy.authors, writes: cellWritesOf(copy) }
    const undo = journal && planUndo({ ...source, journal }, agent, sinceMs, untilMs)
    if (undo !== undefined) applyUpdate(cells, change, undo)
    return { edits: undo?.edits ?? 0 }
  },
  saveVersion(cells, change, args) {
    const name = textArgument(args, 'name')
    requireText(cells)
    saveVersion(materializeText(cells).doc, change, name)
  },
  restoreVersion(cells, change, args) {
    const bytes = planRestore(ydoc(cells), change, textArgument(args, 'name'))
    if (bytes !== undefined) applyUpdate(cells, change, { bytes, stateVector: undefined })
  },
  deleteVersion: (_cells, change, args) => deleteVersion(change, textArgument(args, 'name')),
} satisfies Record<string, TypeOperation['run']>

export function readTextCells(cells: Cells): Reading<string> {
  try {
    const copy = materializeText(cells)
    return { value: copy.text, concurrent: [], roots: () => readRoots(copy.doc, rootName) }
  } catch (error) {
    if (isTooLarge(error)) return { value: '', concurrent: [], failure: error }
    throw error
  }
}

function requireText(cells: Cells): void {
  if (cells.empty) throw new SkeinError('not_found', `there is no text ${cells.key}`, { key: cells.key })
}

/** Returns the Yjs position that follows `from` by the argument `name`, which counts in the caller's `unit`. */
function positionAfter(copy: MaterializedText, from: number, args: Arguments, name: 'at' | 'count'): number {
  const distance = integerArgument(args, name, { min: 0 })
  const unit = choiceArgument(args, 'unit', ['utf16', 'codePoint'], 'utf16')
  if (unit === 'utf16' || !copy.hasPairs) return checkPosition(copy, name, from + distance)
  const { places } = copy
  let at = from
  for (let left = distance; left > 0; left--) {
    if (at >= places.length) throw beyondEnd(name, Array.from(places).length)
    at += splitsPair(places, at + 1) ? 2 : 1
  }
  return at
}

function beyondEnd(argument: string, length: number): SkeinError {
  return new SkeinError('out_of_range', `the text has ${length} characters`, { argument, length })
}

function checkPosition(copy: MaterializedText, name: string, at: number): number {
  const { length } = copy.root
  if (at > length) throw beyondEnd(name, length)
  if (copy.hasPairs && splitsPair(copy.places, at)) {
    throw new SkeinError('out_of_range', `${name} is inside a character`, { argument: name })
  }
  return at
}

function insertText(
  copy: MaterializedText,
  change: Change,
  holder: Y.Text,
  at: number,
  added: string,
): readonly UpdateSource[] {
  const sources: UpdateSource[] = []
  for (let from = 0; from < added.length;) {
    let stop = Math.min(added.length, from + maxUnitsPerUpdate)
    if (splitsPair(added, stop)) stop--
    const piece = added.slice(from, stop)
    sources.push(...copy.edit(change, () => holder.insert(at + from, piece)))
    from = stop
  }
  return sources
}

/** Runs an operation that modifies the document itself, and records the edit in the journal. */
function editDirectly(cells: Cells, change: Change, edit: (copy: MaterializedText) => void): undefined {
  return withDocument(cells, change, MaterializedText, (copy) => recordEdit(copy, change, () => edit(copy)))
}

/** Applies an update that was made on another copy of the document, and records the edit in the journal. */
export function applyUpdate(cells: Cells, change: Change, incoming: IncomingUpdate): undefined {
  return withDocument(cells, change, MaterializedText, (copy) =>
    recordUpdate(copy, change, incoming, () => copy.put(change, copy.receive(change, incoming.bytes))),
  )
}

function stateVectorArgument(args: Arguments): ReadonlyMap<number, number> | undefined {
  if (!hasArgument(args, 'stateVector')) return undefined
  const bytes = bytesArgument(args, 'stateVector')
  try {
    return yjs().decodeStateVector(bytes)
  } catch {
    throw invalidArgument('stateVector', 'a Yjs state vector', 'other bytes')
  }
}

/** A large update counts once, by its last fragment. The deltas that wrote the others ahead are not edits. */
function cellWritesOf(copy: MaterializedText): TextCellWrite[] {
  const isLeading = ({ fragment }: TextCell): boolean => fragment !== undefined && fragment.index < fragment.count - 1
  const writes = [...copy.all()].filter((cell) => !contentsOf([cell]).some(isLeading))
  return writes.map(({ dot, time, agent, path }) => ({
    ...dot,
    time,
    agent,
    isCompacted: isCompactedPath(path),
  }))
}
