/** A modal dialog. The browser traps the focus in it and closes it on Escape. */
import type { VNode } from 'preact'
import { html } from './html.ts'
import { useCover, useKeys } from './keys.ts'

export function Dialog({
  title,
  close,
  keys = {},
  children,
}: {
  readonly title: string
  readonly close: () => void
  /** Shortcuts that stay active in the dialog, which masks those of its parent. */
  readonly keys?: Parameters<typeof useKeys>[0]
  readonly children: unknown
}): VNode {
  useCover()
  useKeys(keys)
  const open = (element: HTMLDialogElement | null): void => {
    if (element === null || element.open) return
    element.showModal()
    element.querySelector('input')?.focus()
  }
  return html`<dialog ref=${open} aria-label=${title} onClose=${close}>
    <form method="dialog">
      <h2>${title}</h2>
      <button class="plain" aria-label="Close">Close</button>
    </form>
    ${children}
  </dialog>`
}
