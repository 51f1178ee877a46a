/** Form components: a radio group with keyboard shortcuts, the consequences of the selection, and a text field. */
import type { ComponentChildren, VNode } from 'preact'
import { html } from './html.ts'
import { StatusIcon, type Shape } from './components.ts'

export interface RadioOption {
  /** The keyboard shortcut. */
  readonly key: string
  readonly label: string
  readonly description?: string | undefined
}

export function RadioOptions({
  legend,
  data,
  chosen,
  choose,
}: {
  /** The name of the radio group, which only screen readers announce. */
  readonly legend: string
  readonly data: readonly RadioOption[]
  readonly chosen: string | undefined
  readonly choose: (key: string) => void
}): VNode {
  return html`<fieldset class="options">
    <legend class="sr">${legend}</legend>
    ${data.map(
      ({ key, label, description }) =>
        html`<label class="option"
          ><input class="sr" type="radio" name="option" checked=${key === chosen} onChange=${() => choose(key)} /><kbd
            >${key}</kbd
          ><b class="num">${label}</b>${description && html`<span class="soft">${description}</span>`}</label
        >`,
    )}
  </fieldset>`
}

export function Consequences({
  title = 'Consequences',
  data,
}: {
  readonly title?: string
  readonly data: readonly (readonly [Shape, ComponentChildren])[]
}): VNode {
  return html`<div class="consequences">
    <h2>${title}</h2>
    <ol>
      ${data.map(([is, label]) => html`<li><${StatusIcon} is=${is} /><span>${label}</span></li>`)}
    </ol>
  </div>`
}

/** A labelled text input. Other properties are passed to the `<input>`. */
export function TextField({
  id,
  label,
  set,
  ...others
}: {
  readonly id: string
  readonly label: ComponentChildren
  readonly set: (text: string) => void
}): VNode {
  return html`<label class="field-label" for=${id}>${label}</label
    ><input
      id=${id}
      class="field"
      onInput=${(event: Event) => set((event.target as HTMLInputElement).value)}
      ...${others}
    />`
}
