/** Data's editor on the page of a conflict, once for each entry involved. */
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { isObject } from '@skein/core/base'
import type { Conflict, DisputedValue } from '@skein/core'
import type { TypedOperation } from '@skein/core/plugin'
import { isReservedKey } from '@skein/core/primitives'
import { html } from '../html.ts'
import { queryNode, type Problem } from '../connection.ts'
import { editorText, isEditable, tryOperationsFor, type Edited } from './data-edit-operations.ts'
import { ValueEditor } from './data-edit.ts'

/** A value that can be edited: an entry, or one passage of a text. */
interface Part {
  readonly value: unknown
  /** The value to which the edit is compared. Whatever is in dispute differs from every edit, and so is written. */
  readonly before: unknown
}

interface InvolvedEntry {
  readonly key: string
  readonly type: string
  readonly exists: boolean
  readonly parts: readonly Part[]
  /** Why the entry could not be read. */
  readonly problem?: string
}

export interface Correction {
  /** Empty while there is nothing to write, or an edit is invalid. */
  readonly operations: readonly (TypedOperation | { readonly op: 'delete' })[]
  readonly hasEdits: boolean
  readonly editors: VNode
  readonly discard: () => void
}

/** Entries that get an editor. */
const maxEntries = 16

/**
 * Loads the entries once `isWanted` is set, and from then on leaves the editors alone, however the entries change.
 * `seen` is the conflict at the revision that the user has reviewed.
 */
export function useCorrection(seen: Conflict, isWanted: boolean): Correction {
  const [entries, setEntries] = useState<readonly InvolvedEntry[]>()
  const [texts, setTexts] = useState<ReadonlyMap<Part, string>>(new Map())
  const [deleted, setDeleted] = useState<readonly string[]>([])
  const isMissing = isWanted && entries === undefined
  useEffect(() => {
    if (!isMissing) return undefined
    let isCurrent = true
    void loadEntries(seen).then((loaded) => isCurrent && setEntries(loaded))
    return () => void (isCurrent = false)
  }, [isMissing])

  const edits = (entries ?? []).map((entry) => {
    const { key, type } = entry
    const parts = (deleted.includes(key) ? [] : entry.parts).map((part) => {
      const text = texts.get(part) ?? editorText(type, part.value)
      // The number that was typed is the goal, also after the user has reviewed a newer count.
      const count = type === 'counter' && texts.has(part) ? previewOf(seen, key) : undefined
      return { part, text, edited: tryOperationsFor(type, count ?? part.before, text) }
    })
    return { entry, parts }
  })
  const isValid = edits.every(({ parts }) => parts.every(({ edited }) => edited.error === undefined))
  const operations = edits.flatMap(({ entry: { key }, parts }) => [
    ...(deleted.includes(key) ? [{ key, op: 'delete' } as const] : []),
    ...parts.flatMap(({ edited }) => edited.operations.map((operation) => ({ key, ...operation }))),
  ])
  const toggle = (key: string): void =>
    setDeleted(deleted.includes(key) ? deleted.filter((other) => other !== key) : [...deleted, key])
  const editor = ({ key, type, exists, parts }: InvolvedEntry, part: Part, text: string, edited: Edited): VNode =>
    html`<${ValueEditor}
      id=${`edit-${entries?.findIndex((entry) => entry.key === key)}-${parts.indexOf(part)}`}
      label=${exists ? `${key} (${type === 'text' ? 'text' : 'JSON'})` : `${key} (JSON; does not exist)`}
      rows=${Math.min(12, text.split('\n').length + (type === 'text' ? 2 : 0))}
      text=${text}
      edited=${edited}
      set=${(typed: string) => setTexts(new Map(texts).set(part, typed))}
    />`
  const editors = html`${
    entries === undefined
      ? html`<p class="soft" aria-busy="true">Loading the entries…</p>`
      : edits.map(
          ({ entry, parts }) =>
            html`<div key=${entry.key} class="correction">
              ${entry.problem && html`<p class="note">${entry.key} cannot be edited here: ${entry.problem}.</p>`}
              ${parts.map(({ part, text, edited }) => editor(entry, part, text, edited))}
              ${
                entry.exists &&
                html`<label class="field-label"
                  ><input type="checkbox" checked=${deleted.includes(entry.key)} onChange=${() => toggle(entry.key)} />
                  ${' '}${entry.type === 'claim' ? 'Release' : 'Delete'} ${entry.key}</label
                >`
              }
            </div>`,
        )
  }
  ${entries?.length === maxEntries && seen.keys.length > maxEntries && html`<p class="note">Only ${maxEntries} of the ${seen.keys.length} entries can be edited here. The command line can correct all.</p>`}`
  return {
    operations: isValid ? operations : [],
    hasEdits: texts.size + deleted.length > 0,
    editors,
    discard() {
      setEntries(undefined)
      setTexts(new Map())
      setDeleted([])
    },
  }
}

const previewOf = ({ current }: Conflict, key: string): unknown => current.find((entry) => entry.key === key)?.value

function loadEntries(conflict: Conflict): Promise<InvolvedEntry[]> {
  const keys = new Set([...conflict.current.map(({ key }) => key), ...conflict.keys])
  const editable = [...keys].filter((key) => !isReservedKey(key)).slice(0, maxEntries)
  return Promise.all(editable.map((key) => loadEntry(conflict, key)))
}

async function loadEntry(conflict: Conflict, key: string): Promise<InvolvedEntry> {
  const passages = (conflict.passages ?? []).filter((passage) => passage.key === key)
  if (passages.length > 0)
    return { key, type: 'text', exists: true, parts: passages.map(({ merged }) => ({ value: merged, before: merged })) }
  try {
    const { type, roots, ...read } = await queryNode('get', { space: conflict.space, key })
    const value = previewOf(conflict, key) ?? read.value
    const before = disputedPaths(conflict, key).reduce(markAsChanged, value)
    const hasEditor = isEditable(type) && roots === undefined
    const problem = hasEditor || type === 'claim' ? undefined : `the console has no editor for this ${type}`
    return { key, type, exists: true, parts: hasEditor ? [{ value, before }] : [], ...(problem && { problem }) }
  } catch (error) {
    const { code, detail } = error as Problem
    const absent = { key, type: 'record', exists: false }
    return code === 'not_found'
      ? { ...absent, parts: [{ value: {}, before: {} }] }
      : { ...absent, parts: [], problem: detail }
  }
}

/** Returns the fields of an entry in which several sides have values. The path of a register is empty. */
function disputedPaths({ sides }: Conflict, key: string): readonly (readonly string[])[] {
  const pathOf = ({ type, path }: DisputedValue): readonly string[] => (type === 'record' ? (path as string[]) : [])
  const isCell = (value: DisputedValue): boolean => value.key === key && ['record', 'register'].includes(value.type)
  const all = sides.flatMap((side) => side.values.filter(isCell).map((value) => ({ side, value, path: pathOf(value) })))
  return all
    .filter(({ side, value, path }) =>
      all.some(
        (other) =>
          other.side !== side && other.value.type === value.type && path.every((name, at) => other.path[at] === name),
      ),
    )
    .map(({ path }) => path)
}

/** Returns a copy of a value that, at `path`, equals no JSON. */
function markAsChanged(value: unknown, [name, ...rest]: readonly string[]): unknown {
  if (name === undefined) return Symbol()
  return isObject(value) ? { ...value, [name]: markAsChanged(value[name], rest) } : value
}
