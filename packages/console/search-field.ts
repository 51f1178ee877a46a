/** A search field that submits on Enter. */
import type { VNode } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { html } from './html.ts'

interface SearchFieldProps {
  readonly value: string
  /** The field's label, which only screen readers announce. */
  readonly label: string
  readonly placeholder: string
  readonly search: (text: string) => void
}

export function SearchField({ value, label, placeholder, search }: SearchFieldProps): VNode {
  const field = useRef<HTMLInputElement>(null)
  // Set the field's text only when `value` changes, instead of using a controlled input. The page re-renders while the
  // user types, and a controlled input would lose the typed text.
  useLayoutEffect(() => {
    if (field.current !== null) field.current.value = value
  }, [value])
  return html`<input
    ref=${field}
    class="field"
    type="search"
    aria-label=${label}
    placeholder=${placeholder}
    onChange=${(event: Event) => search((event.target as HTMLInputElement).value)}
  />`
}
