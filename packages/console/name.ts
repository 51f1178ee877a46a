/**
 * The name under which the user's decisions are recorded. It comes from the token; without tokens, the page prompts for
 * it once.
 */
import { signal } from '@preact/signals'
import type { Right } from '../../src/service/access-rights.ts'
import { me } from './live.ts'
import { moment } from './route.ts'

const storageKey = 'skein-name'

const enteredName = signal(localStorage.getItem(storageKey) ?? '')

export const myName = (): string | undefined => me.value?.agent ?? (enteredName.value || undefined)

/** Returns the `agent` argument for a write. It is omitted with a token, from which the node derives it. */
export const agentArgument = (): { readonly agent?: string } =>
  me.value?.agent !== undefined || enteredName.value === '' ? {} : { agent: enteredName.value }

export function setMyName(name: string): void {
  enteredName.value = name.trim()
  localStorage.setItem(storageKey, enteredName.value)
}

/**
 * Reports whether to offer an action. False if no grant of the token includes the permission, and for anything but
 * reads while viewing the past. The node enforces the actual permissions.
 */
export const isUserPermitted = (permission: Right): boolean =>
  (permission === 'read' || moment() === undefined) &&
  (me.value === undefined || me.value.grants.some(({ rights }) => rights.includes(permission)))
