/**
 * The name under which the user's decisions are recorded. It comes from the token; without tokens, the page prompts for
 * it once.
 */
import { signal } from '@preact/signals'
import type { Permission } from '@skein/core/permissions'
import { me } from './connection.ts'
import type { VNode } from 'preact'
import { Dialog } from './dialog.ts'
import { html } from './html.ts'

const storageKey = 'skein-name'

const enteredName = signal(localStorage.getItem(storageKey) ?? '')

export const myName = (): string | undefined => me.value?.agent ?? (enteredName.value || undefined)

/**
 * Returns the `agent` argument for a write. The argument is omitted if the user has a token, because the node then
 * takes the agent's name from the token.
 */
export const agentArgument = (): { readonly agent?: string } =>
  me.value?.agent !== undefined || enteredName.value === '' ? {} : { agent: enteredName.value }

export function setMyName(name: string): void {
  enteredName.value = name.trim()
  localStorage.setItem(storageKey, enteredName.value)
}

/**
 * Reports whether the console should offer an action that needs this permission. Returns false if none of the token's
 * grants includes the permission. This only affects the display: the node enforces the actual permissions.
 */
export const isUserPermitted = (permission: Permission): boolean =>
  me.value === undefined || me.value.grants.some(({ permissions }) => permissions.includes(permission))

// Asks the user once for the name under which their decisions are recorded. A user with a token is not asked, because
// the token supplies the name.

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
