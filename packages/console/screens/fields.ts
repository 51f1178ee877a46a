/**
 * Compares the fields of an external resource: desired state, last synced baseline, and the state observed by each
 * adapter.
 */
import type { VNode } from 'preact'
import type { ResourceDetails } from '../../world/thing.ts'
import { html } from '../html.ts'
import { Time, valueText } from '../parts.ts'

type Values = Readonly<Record<string, unknown>>
/** `values` is undefined if the resource does not exist. */
type Column = readonly [title: string, values: Values | undefined]

export function FieldTable({ of: { wanted, agreed, seen, seenAt } }: { readonly of: ResourceDetails }): VNode {
  const observedColumns = Object.entries(seen).flatMap(([system, resources]): readonly Column[] =>
    resources.length === 0
      ? [[`In ${system}`, undefined]]
      : resources.map(({ id, fields }) => [`In ${system}: ${id}`, fields]),
  )
  const names = [
    ...new Set(
      [wanted, agreed, ...observedColumns.map(([, values]) => values)].flatMap((values) => Object.keys(values ?? {})),
    ),
  ].sort()
  const cell = (name: string, values: Values | undefined, isObserved = false): VNode => {
    const text = values?.[name] === undefined ? undefined : valueText(values[name])
    const hasDrifted =
      isObserved && text !== undefined && wanted?.[name] !== undefined && text !== valueText(wanted[name])
    return html`<td class=${hasDrifted ? 'off' : text === undefined ? 'faint' : undefined}>${text ?? '–'}</td>`
  }
  const exists = (values: Values | undefined): string => (values === undefined ? 'no' : 'yes')
  return html`<div class="section">
      <h2>Wanted, agreed, seen</h2>
      <span class="far small faint"
        >${seenAt === undefined ? 'no complete sweep yet' : html`last sweep <${Time} far at=${seenAt} />`}</span
      >
    </div>
    <div class="scroll">
      <table class="cmp">
        <thead>
          <tr>
            <th><span class="sr">Field</span></th>
            <th>Wanted</th>
            <th>Last agreed</th>
            ${observedColumns.map(([title]) => html`<th>${title}</th>`)}
          </tr>
        </thead>
        <tbody>
          <tr>
            <td>exists</td>
            <td>${exists(wanted)}</td>
            <td></td>
            ${observedColumns.map(([, values]) => html`<td class=${exists(values) === exists(wanted) ? undefined : 'off'}>${exists(values)}</td>`)}
          </tr>
          ${names.map(
            (name) =>
              html`<tr key=${name}>
                <td>${name}</td>
                ${cell(name, wanted)}${cell(name, agreed)}${observedColumns.map(([, values]) => cell(name, values, true))}
              </tr>`,
          )}
        </tbody>
      </table>
    </div>`
}
