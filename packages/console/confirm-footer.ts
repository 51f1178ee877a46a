/**
 * The footer of every form that makes a change: a reason field, and a button that names the change. `Ctrl Enter`
 * submits it.
 */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { AnyCall } from '@skein/core/plugin'
import { withUserName } from './user-name.ts'
import { useWrite } from './use-write.ts'
import { TextField } from './form.ts'
import { html } from './html.ts'
import { useKeys } from './shortcuts.ts'
import { connection } from './connection.ts'
import { Failure } from './components.ts'

export function Confirm({
  submitLabel,
  isReady = true,
  operation,
  args,
  first = [],
  done,
}: {
  /** The label of the button, which names the change: `Write 2 operations`. */
  readonly submitLabel: string
  readonly isReady?: boolean
  /** The operation that the form submits. The user's reason is added to `args` when it is sent. */
  readonly operation: AnyCall['name']
  readonly args: AnyCall['args']
  /**
   * Requests to send before the main operation, each of which must succeed. They must be idempotent, because submitting
   * again resends them.
   */
  readonly first?: readonly (readonly [AnyCall['name'], AnyCall['args']])[]
  /** Receives the response to the main operation. */
  readonly done: (response: unknown) => void
}): VNode {
  const [reason, setReason] = useState('')
  const change = useWrite()
  const isLive = connection.value.kind === 'live'
  const isDisabled = !isReady || change.isBusy || !isLive
  const send = async (): Promise<void> => {
    const trimmedReason = reason.trim()
    let response: unknown
    for (const [name, operationArgs] of [...first, [operation, args] as const]) {
      response = await change.run(name, {
        ...operationArgs,
        ...(trimmedReason !== '' && { reason: trimmedReason }),
      } as never)
      if (response === undefined) return
    }
    done(response)
  }
  const press = (): void => {
    if (!isDisabled) withUserName(() => void send())
  }
  useKeys({ 'Ctrl+Enter': { label: submitLabel, press } })
  return html`<${TextField} id="reason" label="Reason" value=${reason} set=${setReason} />
    ${change.problem && html`<${Failure} problem=${change.problem} />`}
    <div class="buttons">
      <button type="button" class="btn main" disabled=${isDisabled} onClick=${press}>
        ${submitLabel} <kbd>Ctrl ↵</kbd>
      </button>
      ${!isLive && html`<span class="small soft">Unavailable until the node reconnects.</span>`}
    </div>`
}
