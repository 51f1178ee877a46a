/**
 * The actions that an operator can take on an agent, a task or a kind of resource. Each shows its consequence and asks
 * for a reason and a confirmation.
 */
import type { ComponentChildren, VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { AnyCall } from '@skein/core/plugin'
import { Confirm } from '../confirm-footer.ts'
import { RadioOptions } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'

export interface OperatorAction {
  readonly label: string
  /** Describes the action's consequence to the operator. */
  readonly description: string
  readonly operation: AnyCall['name']
  readonly args: Readonly<Record<string, unknown>>
}

/**
 * A panel in which the operator selects and confirms one action. `children` are rendered above the actions, and say
 * what happens if the operator does nothing.
 */
export function ActionPanel({
  data,
  done,
  children,
}: {
  readonly data: readonly OperatorAction[]
  readonly done?: () => void
  readonly children?: ComponentChildren
}): VNode {
  const [chosen, choose] = useState<string>()
  const options = data.map((change, index) => ({ ...change, key: String(index + 1) }))
  const selected = options.find(({ label }) => label === chosen)
  const chooseKey = (key: string): void => choose(options.find((option) => option.key === key)?.label)
  // After a submit, clear the selection only if it is still the submitted action. The page may show the change before
  // the node's response arrives, and the user may already have selected another action by then.
  const clearSelection = (): void => choose((current) => (current === selected?.label ? undefined : current))
  useKeys(Object.fromEntries(options.slice(0, 9).map(({ key, label }) => [key, { label, press: () => choose(label) }])))
  return html`<div class="panel">
    ${children}
    <h2>Actions</h2>
    ${data.length === 0 && html`<p class="small soft">No actions are available here.</p>`}
    <${RadioOptions} legend="Action" data=${options} chosen=${selected?.key} choose=${chooseKey} />
    ${selected && html`<${Confirm} key=${selected.label} submitLabel=${selected.label} operation=${selected.operation} args=${selected.args} done=${done ?? clearSelection} />`}
  </div>`
}

/**
 * Returns the action that pauses or resumes changes to external resources. `key` is the key of the flag entry that
 * holds the paused state. `subject` is the plural noun that the labels use for what is paused.
 */
export function pauseAction(space: string, key: string, isPaused: boolean, subject: string): OperatorAction {
  const description = isPaused
    ? `The ${subject} may change external resources again.`
    : `The ${subject} make no external changes until an operator resumes them. Requests already sent to a provider still complete.`
  const operation = { type: 'flag', op: isPaused ? 'disable' : 'enable' }
  return {
    label: `${isPaused ? 'Resume' : 'Pause'} ${subject}`,
    description,
    operation: 'op',
    args: { space, key, operation },
  }
}
