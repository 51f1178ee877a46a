/**
 * The actions that an operator can take on an agent, a task or a kind of resource. Each shows its consequence and asks
 * for a reason and a confirmation.
 */
import type { ComponentChildren, VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { AnyCall } from '../../../src/service/calls.ts'
import { Confirm } from '../confirm.ts'
import { RadioOptions } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'

export interface PossibleChange {
  readonly says: string
  /** The consequence. */
  readonly more: string
  readonly what: AnyCall['what']
  readonly args: Readonly<Record<string, unknown>>
}

/** `children` are rendered above the actions, and say what happens without intervention. */
export function Choices({
  of,
  done,
  children,
}: {
  readonly of: readonly PossibleChange[]
  readonly done?: () => void
  readonly children?: ComponentChildren
}): VNode {
  const [chosen, choose] = useState<string>()
  const options = of.map((change, index) => ({ ...change, key: String(index + 1) }))
  const selected = options.find(({ says }) => says === chosen)
  const chooseKey = (key: string): void => choose(options.find((option) => option.key === key)?.says)
  // The page may show the change, and the user may select another action, before the node responds. Clear only the
  // selection that was submitted.
  const clearSelection = (): void => choose((current) => (current === selected?.says ? undefined : current))
  useKeys(Object.fromEntries(options.slice(0, 9).map(({ key, says }) => [key, { says, press: () => choose(says) }])))
  return html`<div class="panel">
    ${children}
    <h2>What should happen?</h2>
    ${of.length === 0 && html`<p class="small soft">Nothing can be changed from here.</p>`}
    <${RadioOptions} legend="What should happen" of=${options} chosen=${selected?.key} choose=${chooseKey} />
    ${selected && html`<${Confirm} key=${selected.says} does=${selected.says} what=${selected.what} args=${selected.args} done=${done ?? clearSelection} />`}
  </div>`
}

/**
 * Returns the action that toggles a pause. `key` is the flag that blocks external changes by whatever `label` names.
 */
export function pauseChange(space: string, key: string, isPaused: boolean, label: string): PossibleChange {
  const more = isPaused
    ? `The ${label} may change things outside again.`
    : `The ${label} change nothing outside until somebody resumes them. Requests that a provider already has go on.`
  const operation = { type: 'flag', op: isPaused ? 'disable' : 'enable' }
  return { says: `${isPaused ? 'Resume' : 'Pause'} ${label}`, more, what: 'op', args: { space, key, operation } }
}
