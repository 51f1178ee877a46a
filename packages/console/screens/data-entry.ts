/** The screen of one entry: its value, concurrent values, open conflicts and history. */
import { isReservedKey } from '@skein/core/primitives'
import type { VNode } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { EntryResponse } from '@skein/core/plugin'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { connection } from '../connection.ts'
import { useQuery, type Loaded } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import { QueryResult, TerminalCommand, Failure, StatusIcon, Time, ValueBlock, valueText } from '../components.ts'
import { to } from '../route.ts'
import { Edit } from './data-edit.ts'
import { isEditable } from './data-edit-operations.ts'
import { HistoryList, useHistory } from './data-history.ts'

const previewItems = 100
const mayEdit = (entry: EntryResponse | undefined): boolean =>
  entry !== undefined &&
  isEditable(entry.type) &&
  entry.roots === undefined &&
  !isReservedKey(entry.key) &&
  isUserPermitted('write')

export function EntryScreen({ space, name }: { readonly space: string; readonly name: string }): VNode {
  const heading = useRef<HTMLHeadingElement>(null)
  const [isEditing, setEditing] = useState(false)
  const after = [{ do: 'watch', space, key: name }]
  const current = useQuery('get', { space, key: name }, { after })
  const isLarge = current.problem?.code === 'response_too_large'
  const preview = useQuery(isLarge ? 'get' : undefined, { space, key: name, limit: previewItems }, { after })
  const history = useHistory(space, name, current.problem?.code ?? current.value?.version)
  const canEdit = current.problem === undefined && mayEdit(current.value)
  const edit = (): void => setEditing(canEdit && connection.value.kind === 'live')
  useKeys({ e: { label: 'edit this entry', press: edit } })
  useLayoutEffect(() => heading.current?.focus({ preventScroll: true }), [])
  return html`<div class="section">
      <h2 ref=${heading} tabindex="-1" class="name">${name}</h2>
      ${
        canEdit &&
        html`<button type="button" class="btn trailing" disabled=${connection.value.kind !== 'live'} onClick=${edit}>
          Edit <kbd>e</kbd>
        </button>`
      }
    </div>
    <${Conflicts} space=${space} ids=${current.value?.conflicts ?? []} />
    <${Contents} shown=${isLarge ? preview : current} />
    ${isLarge && html`<p class="small soft">Showing the first ${previewItems} items.</p>`}
    ${history.problem && history.problem.code !== 'not_found' && html`<${Failure} problem=${history.problem} />`}
    ${history.value && html`<${HistoryList} changes=${history.value} />`}
    <${TerminalCommand} argv=${['skein', 'get', space, name]} />
    ${isEditing && current.value && html`<${Edit} space=${space} entry=${current.value} close=${() => setEditing(false)} />`}`
}

function Contents({ shown }: { readonly shown: Loaded<EntryResponse> }): VNode {
  if (shown.problem?.code === 'not_found') return html`<p class="soft">This entry does not exist.</p>`
  return html`<${QueryResult} from=${shown}>${(entry: EntryResponse) => html`<${EntryValue} entry=${entry} />`}<//>`
}

/** Returns the names of the record fields that have concurrent values. */
function concurrentFields({ concurrent = [] }: EntryResponse): ReadonlySet<unknown> {
  const paths = concurrent.map(({ value }) => (value as { readonly path?: unknown } | null)?.path)
  return new Set(paths.map((path) => (Array.isArray(path) ? (path[0] as unknown) : path)))
}

function EntryValue({ entry }: { readonly entry: EntryResponse }): VNode {
  const { type, value, by, concurrent = [] } = entry
  return html`${
      type === 'record' && typeof value === 'object' && value !== null
        ? html`<${Fields} value=${value} marked=${concurrentFields(entry)} />`
        : html`<${ValueBlock} data=${value} />`
    }
    <p class="small soft footnote">A ${type}, written by ${by.agent} <${Time} relative at=${by.at} />.</p>
    ${concurrent.map((sibling) => html`<p class="small soft footnote"><${ConcurrentValue} sibling=${sibling} /></p>`)}`
}

function Fields({ value, marked }: { readonly value: object; readonly marked: ReadonlySet<unknown> }): VNode {
  const fields = Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1))
  return html`<dl class="record-fields">
    ${fields.map(
      ([name, fieldValue]) =>
        html`<div>
          <dt>${name}</dt>
          <dd><pre class=${marked.has(name) ? 'marked' : ''}>${valueText(fieldValue)}</pre></dd>
        </div>`,
    )}
  </dl>`
}

/** Renders a concurrent value. For a record it includes the field's path; other types have only the value. */
function ConcurrentValue({
  sibling: { value, agent, at },
}: {
  readonly sibling: NonNullable<EntryResponse['concurrent']>[number]
}): VNode {
  const { path, value: fieldValue } = (value ?? {}) as { readonly path?: readonly string[]; readonly value?: unknown }
  const text = Array.isArray(path) ? `${path.join('.')} = ${valueText(fieldValue)}` : valueText(value)
  return html`${agent} wrote <code>${text}</code> <${Time} relative at=${at} />, concurrently with the value above.`
}

function Conflicts({ space, ids }: { readonly space: string; readonly ids: readonly string[] }): VNode {
  return html`${ids.slice(0, 3).map((id) => html`<${ConflictLink} key=${id} space=${space} id=${id} />`)}`
}

function ConflictLink({ space, id }: { readonly space: string; readonly id: string }): VNode {
  const { value } = useQuery('conflict', { space, conflict: id })
  return html`<p class="small banner">
    <${StatusIcon} is="ask" /><a class="link" href=${to(['conflict', id], { space })}
      >${value?.summary ?? 'An open conflict'}</a
    >
  </p>`
}
