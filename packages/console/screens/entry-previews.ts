/** Shows entries as a choice would leave them, one field on each line. What differs from the present is marked. */
import type { VNode } from 'preact'
import type { EntryPreview } from '@skein/core'
import { html } from '../html.ts'
import { valueText } from '../components.ts'

/** Characters of one value that are shown. The entry's own page has the rest. */
const maxValueLength = 300

export function EntryPreviews({
  data,
  current,
}: {
  readonly data: readonly EntryPreview[]
  readonly current: readonly EntryPreview[]
}): VNode {
  return html`${data.map((entry) => {
    const before = new Set(linesOf(current.find(({ key }) => key === entry.key) ?? entry))
    return html`<div class="preview">
      ${data.length > 1 && html`<b>${entry.key}</b>`}
      <ul>
        ${linesOf(entry).map((line) => {
          const text = line.length > maxValueLength ? `${line.slice(0, maxValueLength)}…` : line
          return html`<li>${before.has(line) ? text : html`<mark>${text}</mark>`}</li>`
        })}
      </ul>
    </div>`
  })}`
}

export function linesOf({ exists, value }: EntryPreview): readonly string[] {
  if (!exists) return ['(does not exist)']
  if (value === undefined) return ['(exists; a document or a large entry has no preview)']
  const fields = typeof value === 'object' && value !== null && !Array.isArray(value) ? Object.entries(value) : []
  return fields.length === 0 ? [valueText(value)] : fields.map(([name, field]) => `${name}: ${valueText(field)}`)
}
