/** A modal dialog. The browser traps the focus in it and closes it on Escape. */
import type { VNode } from 'preact'
import { html } from './html.ts'
import { useModalKeys, useKeys } from './shortcuts.ts'

export function Dialog({
  title,
  close,
  keys = {},
  children,
}: {
  readonly title: string
  readonly close: () => void
  /**
   * The keyboard shortcuts of the dialog. While the dialog is open, the shortcuts of the screen behind it are disabled.
   */
  readonly keys?: Parameters<typeof useKeys>[0]
  readonly children: unknown
}): VNode {
  useModalKeys()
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
