/** Edits an entry. The page shows the operations before it sends them. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { EntryResponse, TypedOperation } from '@skein/core/plugin'
import { Confirm } from '../confirm-footer.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { StatusIcon, ValueBlock, count } from '../components.ts'
import { operationsFor } from './data-edit-operations.ts'

export function Edit({
  space,
  entry: latest,
  close,
}: {
  readonly space: string
  readonly entry: EntryResponse
  readonly close: () => void
}): VNode {
  const [{ key, type, value }] = useState(latest)
  // The version on which the edit is based. If the entry changes during editing, the node rejects the write until the
  // user has acknowledged the new version.
  const [version, setVersion] = useState(latest.version)
  const hasChanged = latest.version !== version
  const [text, setText] = useState(() => JSON.stringify(value, undefined, 2))
  const { operations, error } = tryOperationsFor(type, value, text)
  const keyedOperations = operations.map((operation) => ({ key, ...operation }))
  return html`<${Dialog} title=${`Edit ${key}`} close=${close}>
    <label class="field-label" for="value">Value (JSON)</label>
    <textarea
      id="value"
      class="field code"
      rows="10"
      spellcheck=${false}
      autofocus
      value=${text}
      onInput=${(event: Event) => setText((event.target as HTMLTextAreaElement).value)}
    />
    <div class="note" aria-live="polite">
      ${error ?? (operations.length === 0 ? 'No changes yet.' : operations.map(operationText))}
    </div>
    ${
      hasChanged &&
      html`<div class="banner" role="status">
        <${StatusIcon} is="warn" />
        <div>
          <b>The entry was modified concurrently. Its current value is:</b>
          <${ValueBlock} data=${latest.value} />
          <button type="button" class="link" onClick=${() => setVersion(latest.version)}>
            Apply my changes to this value
          </button>
        </div>
      </div>`
    }
    <${Confirm}
      submitLabel=${operations.length === 0 ? 'Write' : `Write ${count(operations.length, 'operation')}`}
      isReady=${operations.length > 0 && !hasChanged}
      operation="transact"
      args=${{ space, operations: keyedOperations, basedOn: { [key]: version } }}
      done=${close}
    />
  <//>`
}

function tryOperationsFor(
  type: string,
  before: unknown,
  text: string,
): { operations: readonly TypedOperation[]; error?: string } {
  try {
    return { operations: operationsFor(type, before, text) }
  } catch (error) {
    return { operations: [], error: (error as Error).message }
  }
}

function operationText({ type, op, ...args }: TypedOperation): VNode {
  return html`<div>
    <b>${type} ${op}</b> <code>${Object.values(args).map((argument) => JSON.stringify(argument))}</code>
  </div>`
}
