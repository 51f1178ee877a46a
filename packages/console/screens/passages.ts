/** The disputed passages of a text, each with its versions to choose from, and the decision that keeps the chosen ones. */
import { signal, type Signal } from '@preact/signals'
import type { VNode } from 'preact'
import type { Conflict, DisputedPassage } from '@skein/core'
import { count } from '../components.ts'
import { html } from '../html.ts'
import { isUserPermitted } from '../user-name.ts'
import type { DecisionOption } from './decision-form.ts'

/** The names of the versions that the user has selected, by passage. A passage that changes gets another id. */
export const selectedVersions: Signal<Readonly<Record<string, string | undefined>>> = signal({})

export const passagesKey = 'p'

export function Passages({ data }: { readonly data: readonly DisputedPassage[] }): VNode {
  if (data.length === 0) return html`<p class="soft">No passage has rival versions.</p>`
  // Those that need a judgement come first.
  const sorted = data.toSorted((a, b) => Number(a.isSameEdit) - Number(b.isSameEdit))
  return html`${sorted.map((passage) => html`<${Versions} key=${passage.id} passage=${passage} />`)}`
}

function Versions({ passage: { id, merged, isSameEdit, sides } }: { readonly passage: DisputedPassage }): VNode {
  const version = (name: string | undefined, label: string, text: string | undefined): VNode =>
    html`<label>
      <input
        type="radio"
        name=${id}
        checked=${selectedVersions.value[id] === name}
        onChange=${() => (selectedVersions.value = { ...selectedVersions.value, [id]: name })}
      />
      <span>${label}</span>${text ? html`<code>${text}</code>` : html`<i class="soft">no text</i>`}
    </label>`
  return html`<fieldset class="passage" disabled=${!isUserPermitted('resolve')}>
    <legend>
      <b>${isSameEdit ? 'The same edit' : 'Different edits'}</b> by ${sides.map(({ name }) => name).join(', ')}
    </legend>
    ${isSameEdit ? version(undefined, 'keep once', sides[0]?.text) : sides.map(({ name, text }) => version(name, name, text))}
    ${version('merged', 'as it is now', merged)}
  </fieldset>`
}

/** Returns the option that keeps the selected versions, or nothing if none is selected. */
export function passageOptions({ passages: all = [] }: Conflict): DecisionOption[] {
  const selected = selectedVersions.value
  const {
    named = [],
    same = [],
    open = [],
  } = Object.groupBy(all, ({ id, isSameEdit }) => (selected[id] !== undefined ? 'named' : isSameEdit ? 'same' : 'open'))
  if (open.length === all.length) return []
  const label = named.length === 0 ? 'Keep identical edits once' : 'Keep the selected versions'
  const passages = Object.fromEntries(named.map(({ id }) => [id, selected[id] as string]))
  const effects = [
    [same, 'ok', 'The duplicate is removed'],
    [named, 'ok', 'Only the selected version remains'],
    [open, 'warn', 'The conflict stays open, because no version is selected'],
  ] as const
  return [
    {
      key: passagesKey,
      label,
      description: `Decides ${all.length - open.length} of ${count(all.length, 'passage')}`,
      submitLabel: label,
      choice: { kind: 'pick', ...(named.length > 0 && { passages }), ...(same.length > 0 && { keepOnce: true }) },
      effects: effects.flatMap(([{ length }, shape, text]) =>
        length === 0 ? [] : [[shape, `${text} in ${count(length, 'passage')}.`] as const],
      ),
    },
  ]
}
