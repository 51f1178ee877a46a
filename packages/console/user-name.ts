/**
 * The name under which the user's decisions are recorded. It comes from the token; without tokens, the page prompts for
 * it once.
 */
import { signal } from '@preact/signals'
import type { Permission } from '@skein/core/permissions'
import { me } from './connection.ts'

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
