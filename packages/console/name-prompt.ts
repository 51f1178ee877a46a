/**
 * Asks the user once for the name under which their decisions are recorded. A user with a token is not asked, because
 * the token supplies the name.
 */
import { signal } from '@preact/signals'
import type { VNode } from 'preact'
import { Dialog } from './dialog.ts'
import { html } from './html.ts'
import { myName, setMyName } from './user-name.ts'

const pendingAction = signal<(() => void) | undefined>(undefined)

/** Runs the action immediately if the user's name is known, and otherwise after prompting for it. */
export function withUserName(run: () => void): void {
  if (myName() === undefined) pendingAction.value = run
  else run()
}

export function NamePrompt(): VNode | null {
  const run = pendingAction.value
  if (run === undefined) return null
  const close = (): void => void (pendingAction.value = undefined)
  const save = (event: Event): void => {
    event.preventDefault()
    setMyName((event.target as HTMLFormElement).querySelector('input')?.value ?? '')
    close()
    if (myName() !== undefined) run()
  }
  return html`<${Dialog} title="Who is deciding?" close=${close}>
    <form onSubmit=${save} class="name-form">
      <label class="field-label" for="user-name"
        >Your name is recorded with your decisions. It is stored in this browser.</label
      >
      <input id="user-name" name="name" class="field" autofocus required maxlength="100" />
      <button class="btn main">Continue</button>
    </form>
  <//>`
}
