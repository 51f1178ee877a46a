/** The choice of the numbers to combine. None is preselected, because only a person knows an amount from a timestamp. */
import type { VNode } from 'preact'
import type { Choice, Conflict } from '@skein/core'
import { combinableFields, numberNameOf, resetWarning, uncombinedText } from '@skein/core/conflicts'
import { valueText, type Shape } from '../components.ts'
import { html } from '../html.ts'

export const combineOption = {
  key: 'c',
  label: 'Combine the numbers',
  description: 'Keeps the changes of all sides',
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

/** Says what a choice makes of each number that has raced. `amounts` are those that are selected for `combine`. */
export function numberEffects(
  { numbers = [], sides, disputedKey }: Conflict,
  { kind, side }: Choice,
  amounts: readonly string[],
): (readonly [Shape, string])[] {
  if (kind === 'write') return []
  const picked = kind === 'pick' ? sides.find(({ name }) => name === side) : undefined
  return numbers.flatMap((number): (readonly [Shape, string])[] => {
    const { field, value, combined } = number
    if (kind === 'combine' && amounts.includes(field)) {
      const effect = `${field} goes from ${value} to ${combined ?? 'the sum of all changes'}`
      const warning = resetWarning(number)
      return [warning === undefined ? ['ok', `${effect}.`] : ['warn', `${effect}: ${warning}.`]]
    }
    if (kind === 'combine') return []
    const kept =
      picked?.values.findLast((own) => own.key === disputedKey && numberNameOf(own) === field)?.value ?? value
    const loss = uncombinedText(number, kept)
    return loss === undefined ? [] : [['warn', `${field} ends as ${valueText(kept ?? 'absent')}, and ${loss}.`]]
  })
}
