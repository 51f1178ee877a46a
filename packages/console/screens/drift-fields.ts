/**
 * A table that compares the fields of an external resource in three states: the desired state, the state at the last
 * successful sync, and the state that each adapter observes.
 */
import type { VNode } from 'preact'
import type { ResourceDetails } from '@skein/worker/reports'
import { html } from '../html.ts'
import { Time, valueText } from '../components.ts'

type Values = Readonly<Record<string, unknown>>
/**
 * One column of the table: its title, and the resource's field values. `values` is undefined if the resource does not
 * exist.
 */
type Column = readonly [title: string, values: Values | undefined]

/** Returns the texts of a column by row name. Each key of a map has a row, and an empty value has none. */
function cellsOf(values: Values = {}): ReadonlyMap<string, { readonly field: string; readonly text: string }> {
  const cells = new Map<string, { readonly field: string; readonly text: string }>()
  const add = (field: string, name: string, value: unknown): void => {
    if (Array.isArray(value)) {
      if (value.length > 0) cells.set(name, { field, text: value.map((item) => valueText(item)).join(', ') })
    } else if (typeof value !== 'object') cells.set(name, { field, text: valueText(value) })
    else for (const [key, inner] of Object.entries(value ?? {})) add(field, `${name}.${key}`, inner)
  }
  for (const [field, value] of Object.entries(values)) add(field, field, value)
  return cells
}

export function FieldTable({
  data: { desired, baseline, observed, observedAt },
}: {
  readonly data: ResourceDetails
}): VNode {
  const observedColumns = Object.entries(observed).flatMap(([adapter, resources]): readonly Column[] =>
    resources.length === 0
      ? [[`In ${adapter}`, undefined]]
      : resources.map(({ id, fields }) => [`In ${adapter}: ${id}`, fields]),
  )
  const all = [desired, baseline, ...observedColumns.map(([, values]) => values)]
  const rows = new Map(all.flatMap((values) => [...cellsOf(values)].map(([name, { field }]) => [name, field] as const)))
  const names = [...rows.keys()].sort()
  const desiredCells = cellsOf(desired)
  const cell = (name: string, values: Values | undefined, isObserved = false): VNode => {
    const field = rows.get(name) ?? name
    const text = cellsOf(values).get(name)?.text
    const isCompared = isObserved && values?.[field] !== undefined && desired?.[field] !== undefined
    const isCleared = desired?.[field] === null && !values?.[field]
    const hasDrifted = isCompared && !isCleared && text !== desiredCells.get(name)?.text
    return html`<td class=${hasDrifted ? 'drifted' : text === undefined ? 'faint' : undefined}>${text ?? '–'}</td>`
  }
  const exists = (values: Values | undefined): string => (values === undefined ? 'no' : 'yes')
  return html`<div class="section">
      <h2>Desired and observed state</h2>
      <span class="trailing small faint"
        >${observedAt === undefined ? 'no complete sweep yet' : html`last sweep <${Time} relative at=${observedAt} />`}</span
      >
    </div>
    <div class="scroll">
      <table class="comparison">
        <thead>
          <tr>
            <th><span class="sr">Field</span></th>
            <th>Desired</th>
            <th>Last synced</th>
            ${observedColumns.map(([title]) => html`<th>${title}</th>`)}
          </tr>
        </thead>
        <tbody>
          <tr>
            <td>exists</td>
            <td>${exists(desired)}</td>
            <td></td>
            ${observedColumns.map(([, values]) => html`<td class=${exists(values) === exists(desired) ? undefined : 'drifted'}>${exists(values)}</td>`)}
          </tr>
          ${names.map(
            (name) =>
              html`<tr key=${name}>
                <td>${name}</td>
                ${cell(name, desired)}${cell(name, baseline)}${observedColumns.map(([, values]) => cell(name, values, true))}
              </tr>`,
          )}
        </tbody>
      </table>
    </div>`
}
