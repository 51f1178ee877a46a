/** The choice of the numbers to combine. None is preselected, because only a person knows an amount from a timestamp. */
import type { VNode } from 'preact'
import type { Conflict } from '@skein/core'
import { combinableFields } from '@skein/core/conflicts'
import { html } from '../html.ts'

export const combineOption = {
  key: 'c',
  label: 'Combine the numbers',
  description: 'Applies what every side added or subtracted',
} as const

export function CombineFields({
  conflicts,
  chosen,
  choose,
}: {
  readonly conflicts: readonly Conflict[]
  readonly chosen: readonly string[]
  readonly choose: (fields: readonly string[]) => void
}): VNode {
  const toggle = (field: string) => (): void =>
    choose(chosen.includes(field) ? chosen.filter((other) => other !== field) : [...chosen, field])
  return html`<div class="outcome amounts" role="group" aria-label="Numbers to combine">
    <p class="small"><b>Which are counts or amounts?</b> Leave out timestamps, ids and priorities.</p>
    ${combinableFields(conflicts).map(
      (field) =>
        html`<label class="field-label" key=${field}
          ><input type="checkbox" checked=${chosen.includes(field)} onChange=${toggle(field)} /> ${field}</label
        >`,
    )}
  </div>`
}
