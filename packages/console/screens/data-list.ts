/** The table of a space's entries. */
import type { VNode } from 'preact'
import type { EntryResponse } from '@skein/core/plugin'
import { html } from '../html.ts'
import { StatusIcon, thead, timeText } from '../components.ts'
import { route, to } from '../route.ts'

const maxPreviewLength = 160

export function EntryList({
  space,
  entries,
}: {
  readonly space: string
  readonly entries: readonly EntryResponse[]
}): VNode {
  return html`<table class="nowrap list entries">
    ${thead('Key', ['Type', 'optional'], 'Value', ['Changed', 'r optional'])}
    <tbody>
      ${entries.map(
        (entry) =>
          html`<tr key=${entry.key} aria-selected=${entry.key === route.value.path[1] ? 'true' : undefined}>
            <td class="strong">
              ${entry.conflicts && html`<${StatusIcon} is="ask" />`}<a
                class="row-link"
                href=${entryLink(space, entry.key)}
                >${entry.key}</a
              >
            </td>
            <td class="faint optional">${entry.type}</td>
            <td class="soft mono">${textOf(entry)}</td>
            <td class="r num soft optional">${timeText(entry.by.at)}</td>
          </tr>`,
      )}
    </tbody>
  </table>`
}

export function entryLink(space: string, key?: string): string {
  const { prefix, where, order } = route.value.query
  return to(['data', space, ...(key === undefined ? [] : [key])], { prefix, where, order })
}

export function textOf({ value, failure, isLarge, concurrent }: Partial<EntryResponse>): string {
  if (isLarge === true) return 'large value: open it for a preview'
  if (failure !== undefined) return `cannot be shown: ${failure}`
  const text = typeof value === 'string' ? value : (JSON.stringify(value) ?? '')
  return `${text.slice(0, maxPreviewLength)}${concurrent === undefined ? '' : ` (and ${concurrent.length} concurrent)`}`
}
