/** Form components: a radio group with keyboard shortcuts, the consequences of the selection, and a text field. */
import type { ComponentChildren, VNode } from 'preact'
import { html } from './html.ts'
import { Mark, type Shape } from './parts.ts'

export interface RadioOption {
  /** The keyboard shortcut. */
  readonly key: string
  readonly says: string
  readonly more?: string | undefined
}

export function RadioOptions({
  legend,
  of,
  chosen,
  choose,
}: {
  /** For screen readers. */
  readonly legend: string
  readonly of: readonly RadioOption[]
  readonly chosen: string | undefined
  readonly choose: (key: string) => void
}): VNode {
  return html`<fieldset class="ways2">
    <legend class="sr">${legend}</legend>
    ${of.map(
      ({ key, says, more }) =>
        html`<label class="way"
          ><input class="sr" type="radio" name="way" checked=${key === chosen} onChange=${() => choose(key)} /><kbd
            >${key}</kbd
          ><b class="num">${says}</b>${more && html`<span class="soft">${more}</span>`}</label
        >`,
    )}
  </fieldset>`
}

export function Consequences({
  title = 'What happens then',
  of,
}: {
  readonly title?: string
  readonly of: readonly (readonly [Shape, ComponentChildren])[]
}): VNode {
  return html`<div class="then">
    <h2>${title}</h2>
    <ol>
      ${of.map(([is, says]) => html`<li><${Mark} is=${is} /><span>${says}</span></li>`)}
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
  return html`<label class="over" for=${id}>${label}</label
    ><input
      id=${id}
      class="field"
      onInput=${(event: Event) => set((event.target as HTMLInputElement).value)}
      ...${others}
    />`
}
