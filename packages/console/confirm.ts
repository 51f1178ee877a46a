/**
 * The footer of every form that makes a change: a reason field, and a button that names the change. `Ctrl Enter`
 * submits it.
 */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { AnyCall } from '../../src/service/calls.ts'
import { withUserName } from './ask-name.ts'
import { useChange } from './change.ts'
import { TextField } from './form.ts'
import { html } from './html.ts'
import { useKeys } from './keys.ts'
import { connection } from './live.ts'
import { Failure } from './parts.ts'

export function Confirm({
  does,
  isReady = true,
  what,
  args,
  first = [],
  done,
}: {
  /** The label of the button, which names the change: `Write 2 operations`. */
  readonly does: string
  readonly isReady?: boolean
  /** The request, without its reason. */
  readonly what: AnyCall['what']
  readonly args: AnyCall['args']
  /** Requests that must succeed first. They may be sent more than once. */
  readonly first?: readonly (readonly [AnyCall['what'], AnyCall['args']])[]
  readonly done: () => void
}): VNode {
  const [reason, setReason] = useState('')
  const change = useChange()
  const isLive = connection.value.kind === 'live'
  const isDisabled = !isReady || change.isBusy || !isLive
  const send = async (): Promise<void> => {
    const trimmedReason = reason.trim()
    for (const [operation, operationArgs] of [...first, [what, args] as const]) {
      if (
        (await change.run(operation, {
          ...operationArgs,
          ...(trimmedReason !== '' && { reason: trimmedReason }),
        } as never)) === undefined
      )
        return
    }
    done()
  }
  const press = (): void => {
    if (!isDisabled) withUserName(() => void send())
  }
  useKeys({ 'Ctrl+Enter': { says: does, press } })
  return html`<${TextField} id="why" label="Reason" value=${reason} set=${setReason} />
    ${change.problem && html`<${Failure} problem=${change.problem} />`}
    <div class="ends">
      <button type="button" class="btn main" disabled=${isDisabled} onClick=${press}>${does} <kbd>Ctrl ↵</kbd></button>
      ${!isLive && html`<span class="small soft">Waits until the node is back.</span>`}
    </div>`
}
