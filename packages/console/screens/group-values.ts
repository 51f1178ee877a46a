/** The disputed values of a group of conflicts, as they are and as the selected choice would leave them. */
import type { VNode } from 'preact'
import type { BulkChoice, BulkResult, Conflict } from '@skein/core'
import type { DecisionPreview, PreviewRow } from '@skein/core/conflicts/node'
import { thead } from '../components.ts'
import { conflictFreshness, loadPages } from '../conflict-summary.ts'
import { queryNode } from '../connection.ts'
import { html } from '../html.ts'
import { to } from '../route.ts'
import { useLoaded, type Loaded } from '../use-query.ts'

export function usePreviews(
  { space, group }: Pick<Conflict, 'space' | 'group'>,
  choice: BulkChoice | undefined,
): Loaded<readonly DecisionPreview[]> {
  const query = { space, group, ...(choice && { choice }) }
  const load = async (): Promise<readonly DecisionPreview[]> => {
    const { loaded } = await loadPages(async (paging) => {
      const { previews, cursor } = await queryNode('previewDecisions', { ...query, ...paging })
      return [previews, cursor]
    })
    return loaded
  }
  // A further write changes the values without an event of the conflict.
  return useLoaded(`previews ${JSON.stringify(query)}`, load, { ...conflictFreshness, everyMs: 5_000 })
}

interface Props {
  readonly conflicts: readonly Conflict[]
  readonly previews: readonly DecisionPreview[]
  readonly hasChoice: boolean
  /** Why the last decision has left conflicts open. */
  readonly problems: BulkResult['problems']
}

export function GroupValues({ conflicts, previews, hasChoice, problems }: Props): VNode {
  const byId = new Map(previews.map((preview) => [preview.id, preview]))
  return html`<table class="values" aria-label="Values">
    ${thead('Field', 'The sides', 'Now', 'After')}
    ${conflicts.map(({ id, space, keys, disputedKey, summary, owner, kind }) => {
      const { rows = [], staysOpen = problems.find((problem) => problem.id === id)?.message } = byId.get(id) ?? {}
      const isPlain = rows.length > 0 && ['field', 'race', 'claim', 'text'].includes(kind)
      return html`<tbody key=${id}>
        <tr>
          <th colspan="4" scope="rowgroup">
            <a class="link" href=${to(['conflict', id], { space })}>${isPlain ? (disputedKey ?? keys[0]) : summary}</a>
            ${owner && ` assigned to ${owner}`}${staysOpen && html` <span class="warn">Stays open: ${staysOpen}</span>`}
          </th>
        </tr>
        ${rows.map(
          (row) =>
            html`<tr>
              <td>${row.key !== disputedKey && `${row.key} `}${row.field}</td>
              <td class="soft">${row.sides}</td>
              <td>${row.before}</td>
              <td>${hasChoice && html`<${After} row=${row} />`}</td>
            </tr>`,
        )}
      </tbody>`
    })}
  </table>`
}

function After({ row: { before, after, loss, isDeleted } }: { readonly row: PreviewRow }): VNode {
  if (isDeleted === true) return html`<b class="danger">${after}</b>`
  return html`${after === before ? after : html`<mark>${after}</mark>`}${loss && html` <span class="warn">${loss}</span>`}`
}
