/** Edits an entry. The page shows the operations before it sends them. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { EntryResponse, TypedOperation } from '@skein/core/plugin'
import { Confirm } from '../confirm-footer.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { StatusIcon, ValueBlock, count } from '../components.ts'
import { editorText, tryOperationsFor, type Edited } from './data-edit-operations.ts'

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
  const [text, setText] = useState(() => editorText(type, value))
  const edited = tryOperationsFor(type, value, text)
  const { operations } = edited
  const keyedOperations = operations.map((operation) => ({ key, ...operation }))
  return html`<${Dialog} title=${`Edit ${key}`} close=${close}>
    <${ValueEditor}
      id="value"
      label=${type === 'text' ? 'Value' : 'Value (JSON)'}
      rows="10"
      autofocus
      text=${text}
      edited=${edited}
      set=${setText}
    />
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

/** A value as text, with the operations that the edit amounts to. Other properties are passed to the `<textarea>`. */
export function ValueEditor({
  id,
  label,
  text,
  edited: { operations, error },
  set,
  ...others
}: {
  readonly id: string
  readonly label: string
  readonly text: string
  readonly edited: Edited
  readonly set: (text: string) => void
}): VNode {
  return html`<label class="field-label" for=${id}>${label}</label>
    <textarea
      id=${id}
      class="field code"
      spellcheck=${false}
      value=${text}
      onInput=${(event: Event) => set((event.target as HTMLTextAreaElement).value)}
      ...${others}
    />
    <div class="note" aria-live="polite">
      ${error ?? (operations.length === 0 ? 'No changes yet.' : operations.map(operationText))}
    </div>`
}

function operationText({ type, op, ...args }: TypedOperation): VNode {
  return html`<div>
    <b>${type} ${op}</b>
    <code
      >${Object.values(args)
        .map((argument) => JSON.stringify(argument))
        .join(' ')}</code
    >
  </div>`
}
