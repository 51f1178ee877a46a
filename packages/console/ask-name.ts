/** Prompts once for the name to record with decisions, if no token supplies one. */
import { signal } from '@preact/signals'
import type { VNode } from 'preact'
import { Dialog } from './dialog.ts'
import { html } from './html.ts'
import { myName, setMyName } from './name.ts'

const pendingAction = signal<(() => void) | undefined>(undefined)

/** Runs the action immediately if the user's name is known, and otherwise after prompting for it. */
export function withUserName(run: () => void): void {
  if (myName() === undefined) pendingAction.value = run
  else run()
}

export function AskName(): VNode | null {
  const run = pendingAction.value
  if (run === undefined) return null
  const close = (): void => void (pendingAction.value = undefined)
  const save = (event: Event): void => {
    event.preventDefault()
    setMyName((event.target as HTMLFormElement).querySelector('input')?.value ?? '')
    close()
    if (myName() !== undefined) run()
  }
  return html`<${Dialog} title="Who are you?" close=${close}>
    <form onSubmit=${save} class="ask">
      <label class="over" for="who">Your name is recorded with your decisions. This browser keeps it.</label>
      <input id="who" name="name" class="field" autofocus required maxlength="100" />
      <button class="btn main">Go on</button>
    </form>
  <//>`
}
