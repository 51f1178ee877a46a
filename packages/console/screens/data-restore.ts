/** Restores an entry to its value at an earlier time. For a record, the user selects the fields to restore. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { HistoryItem } from '@skein/core'
import type { EntryResponse } from '@skein/core/plugin'
import { Confirm } from '../confirm-footer.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { useQuery } from '../use-query.ts'
import { QueryResult, StatusIcon, count, thead, timeText, valueText } from '../components.ts'
import { operationsFor } from './data-edit-operations.ts'

interface Props {
  readonly space: string
  readonly now: EntryResponse
  readonly at: number
  readonly changes: readonly HistoryItem[]
  readonly close: () => void
}

type Fields = Readonly<Record<string, unknown>>

/** Returns a record's fields. Any other value is treated as a single unnamed field. */
const fieldsOf = ({ type, value }: EntryResponse): Fields => (type === 'record' ? (value as Fields) : { '': value })

export function Restore({ space, now: latest, at, changes, close }: Props): VNode {
  const past = useQuery('get', { space, key: latest.key, at })
  return html`<${Dialog} title=${`Restore ${latest.key} as it was at ${timeText(at)}`} close=${close}>
    <${QueryResult} from=${past}>
      ${(old: EntryResponse) =>
        old.type === latest.type
          ? html`<${FieldPicker}
              space=${space}
              old=${old}
              latest=${latest}
              at=${at}
              changes=${changes}
              close=${close}
            />`
          : html`<p>It was a ${old.type} then, and is a ${latest.type} now.</p>`}
    <//>
  <//>`
}

function FieldPicker({
  space,
  old,
  latest,
  at,
  changes,
  close,
}: Omit<Props, 'now'> & { readonly old: EntryResponse; readonly latest: EntryResponse }): VNode {
  // The state of the entry as it was first displayed. The restore is conditional on this version, so the node rejects
  // the write if the entry has changed since.
  const [now, setNow] = useState(latest)
  const [chosen, setChosen] = useState<readonly string[]>([])
  const [before, after] = [fieldsOf(old), fieldsOf(now)]
  const names = [...new Set([...Object.keys(before), ...Object.keys(after)])]
    .filter((name) => valueText(before[name]) !== valueText(after[name]))
    .toSorted()
  const unchangedFields = Object.entries(now.type === 'record' ? after : {}).filter(([name]) => !chosen.includes(name))
  const restoredFields = chosen
    .filter((name) => Object.hasOwn(before, name))
    .map((name) => [name, before[name]] as const)
  const next = now.type === 'record' ? Object.fromEntries([...unchangedFields, ...restoredFields]) : old.value
  const operations = chosen.length === 0 ? [] : operationsFor(now.type, now.value, JSON.stringify(next))
  const keyedOperations = operations.map((operation, index) => ({
    key: now.key,
    ...operation,
    ...(index === 0 && { ifMatch: now.version }),
  }))
  const toggle = (name: string) => (): void =>
    setChosen(chosen.includes(name) ? chosen.filter((field) => field !== name) : [...chosen, name])
  if (names.length === 0) return html`<p>The entry already has this value.</p>`
  return html`<table class="list">
      ${thead('Restore', 'Then', 'Now')}
      <tbody>
        ${names.map(
          (name) =>
            html`<tr key=${name}>
              <td>
                <label class="check"
                  ><input type="checkbox" checked=${chosen.includes(name)} onChange=${toggle(name)} />
                  ${name || 'value'}</label
                >
              </td>
              <td><${Side} value=${before[name]} by=${writerOf(changes, name, at)} /></td>
              <td><${Side} value=${after[name]} by=${writerOf(changes, name, Infinity)} /></td>
            </tr>`,
        )}
      </tbody>
    </table>
    ${
      latest.version !== now.version &&
      html`<div class="banner" role="status">
        <${StatusIcon} is="warn" />
        <div>
          <b>The entry was modified concurrently.</b>
          <button
            type="button"
            class="link"
            onClick=${() => {
              setNow(latest)
              setChosen([])
            }}
          >
            Reload it
          </button>
        </div>
      </div>`
    }
    <${Confirm}
      submitLabel=${chosen.length === 0 ? 'Restore' : now.type === 'record' ? `Restore ${count(chosen.length, 'field')}` : 'Restore the value'}
      isReady=${operations.length > 0 && latest.version === now.version}
      operation="transact"
      args=${{ space, operations: keyedOperations }}
      done=${close}
    />`
}

function Side({ value, by }: { readonly value: unknown; readonly by: string }): VNode {
  return html`${value === undefined ? html`<span class="faint">nothing</span>` : html`<code>${valueText(value)}</code>`}
    <span class="sub">${by}</span>`
}

/** Returns the author and time of the last change to the field at or before `atMs`. */
function writerOf(changes: readonly HistoryItem[], name: string, atMs: number): string {
  const last = changes.findLast(
    ({ at, cleared, changes: parts }) =>
      at <= atMs &&
      (cleared ||
        parts.some(({ path }) => name === '' || (Array.isArray(path) ? (path[0] as unknown) : path) === name)),
  )
  return last === undefined ? '' : `${last.agent}, ${timeText(last.at)}`
}
