/** Where the sides of a conflict started, and what each did to a number. */
import type { VNode } from 'preact'
import type { Conflict } from '@skein/core'
import { numberNameOf, signedText } from '@skein/core/conflicts'
import { thead, valueText } from '../components.ts'
import { html } from '../html.ts'

export function StartingPoint({ conflict }: { readonly conflict: Conflict }): VNode {
  const { disputedKey = '', numbers = [], started = [] } = conflict
  const others = started
    .filter((each) => !numbers.some(({ field, start }) => start !== undefined && field === numberNameOf(each)))
    .map((each) => `${numberNameOf(each)} was ${each.value === undefined ? 'absent' : `“${valueText(each.value)}”`}`)
  return html`${
    numbers.length > 0 &&
    html`<div class="scroll premises" tabindex="0" role="group" aria-label="Numbers">
      <table>
        ${thead(disputedKey, 'Started', 'Changes', 'Now', 'Combined')}
        <tbody>
          ${numbers.map(
            ({ field, start, changes, value, combined, refusal }) =>
              html`<tr>
                <td><b>${field}</b></td>
                <td>${start ?? '–'}</td>
                <td>${refusal ?? changes.map(({ agent, by }) => `${agent} ${signedText(by)}`).join(', ')}</td>
                <td>${value ?? '–'}</td>
                <td>${combined ?? (refusal === undefined ? 'too many changes to preview' : 'not possible')}</td>
              </tr>`,
          )}
        </tbody>
      </table>
    </div>`
  }
  ${others.length > 0 && html`<p class="premises soft small">Before the sides parted, in ${disputedKey}: ${others.join(', ')}.</p>`}`
}
