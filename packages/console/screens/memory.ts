/** The memory screen: search the agents' shared memory, and add, correct or remove a memory. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { memoryText } from '../../memory/names.ts'
import type { ArgumentsOf } from '../../../src/service/calls.ts'
import type { ShownMemory } from '../../client/memory.ts'
import { Confirm } from '../confirm.ts'
import { Dialog } from '../dialog.ts'
import { TextField } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { isUserPermitted } from '../name.ts'
import { QueryResult, TerminalCommand, Empty, Heading, Time } from '../parts.ts'
import { replaceQuery, route, to } from '../route.ts'
import { Pager, usePages } from '../rows.ts'
import { SearchField } from '../search-field.ts'

interface Page {
  readonly memories: readonly ShownMemory[]
  readonly cursor?: string
  /** The reason why semantic search was not used. */
  readonly why?: string
}

type MemoryAction = { readonly does: 'write' } | { readonly does: 'correct' | 'remove'; readonly memory: ShownMemory }

export function MemoryScreen(): VNode {
  const { q = '', about, space = 'memory' } = route.value.query
  const [doing, setDoing] = useState<MemoryAction | undefined>(undefined)
  const operation = q === '' ? 'memories' : 'searchMemories'
  const after = [{ do: 'watch', space, prefix: 'memory/' }]
  const args = { space, about, ...(q !== '' && { query: q }), limit: 50 } as ArgumentsOf<typeof operation>
  const page = usePages(operation, args, { after })
  const write = (): void => setDoing({ does: 'write' })
  useKeys({ n: { says: 'remember something', press: write } })
  const done = (): void => {
    setDoing(undefined)
    page.again()
  }
  return html`<${Heading}
      title=${about === undefined ? 'What agents remember' : `What agents remember about ${about}`}
      says="All agents find this, whatever they are built with."
    >
      ${
        isUserPermitted('write') &&
        html`<div class="ends">
          <button type="button" class="btn" onClick=${write}>Remember something <kbd>n</kbd></button>
        </div>`
      }
    <//>
    <div class="filter">
      <${SearchField}
        value=${q}
        label="Words or a question"
        placeholder="Words or a question"
        search=${(text: string) => replaceQuery({ q: text })}
      />
      ${about !== undefined && html`<a class="link" href=${to(['memory'], { q, space: route.value.query['space'] })}>All subjects</a>`}
    </div>
    <${QueryResult} from=${page}>
      ${({ memories, why }: Page) =>
        memories.length === 0
          ? html`<${Empty} title=${q === '' ? 'Nothing is remembered yet' : 'Nothing fits'} />`
          : html`<${Rows}
                rows=${memories}
                open=${setDoing}
              />${why !== undefined && html`<p class="small soft">Only words were compared: ${why}.</p>`}`}
    <//>
    <${Pager} of=${page} />
    <p class="under">
      <${TerminalCommand}
        words=${q === '' ? ['skein', 'memory', 'list', ...(about === undefined ? [] : [about])] : ['skein', 'memory', 'search', q]}
      />
    </p>
    ${doing !== undefined && html`<${MemoryDialog} space=${space} about=${about} doing=${doing} close=${() => setDoing(undefined)} done=${done} />`}`
}

function Rows({
  rows,
  open,
}: {
  readonly rows: readonly ShownMemory[]
  readonly open: (doing: MemoryAction) => void
}): VNode {
  const { space } = route.value.query
  return html`<table class="list stack memories">
    <thead>
      <tr>
        <th>About</th>
        <th>Memory</th>
        <th>By</th>
        <th>When</th>
        <th><span class="sr">Change it</span></th>
      </tr>
    </thead>
    <tbody>
      ${rows.map(
        (memory) =>
          html`<tr key=${memory.id}>
            <td class="strong"><a href=${to(['memory'], { about: memory.about, space })}>${memory.about}</a></td>
            <td class="full">
              ${memoryText(memory)} ${memory.reason && html`<span class="soft">“${memory.reason}”</span>`}
            </td>
            <td>${memory.by}</td>
            <td class="faint num"><${Time} at=${memory.at} /></td>
            <td class="r">
              ${
                memory.id.startsWith('memory/') &&
                isUserPermitted('write') &&
                html`<button type="button" class="link" onClick=${() => open({ does: 'correct', memory })}>
                    Correct</button
                  >${' '}
                  <button type="button" class="link" onClick=${() => open({ does: 'remove', memory })}>Remove</button>`
              }
            </td>
          </tr>`,
      )}
    </tbody>
  </table>`
}

const titles = { write: 'Remember something', correct: 'Correct a memory', remove: 'Remove a memory' }

function MemoryDialog({
  space,
  about,
  doing,
  close,
  done,
}: {
  readonly space: string
  readonly about: string | undefined
  readonly doing: MemoryAction
  readonly close: () => void
  readonly done: () => void
}): VNode {
  const memory = 'memory' in doing ? doing.memory : undefined
  const { text: factText, to: _to, ...others } = memory?.value ?? { text: '' }
  const isFact = typeof factText === 'string' && Object.keys(others).length === 0
  const before = isFact ? factText : JSON.stringify(memory?.value, undefined, 2)
  const [subject, setSubject] = useState(memory?.about ?? about ?? '')
  const [text, setText] = useState(before)
  const changes =
    doing.does === 'remove' ? { remove: [memory?.id] } : changesOf(memory, isFact, subject.trim(), text.trim())
  return html`<${Dialog} title=${titles[doing.does]} close=${close}>
    <${TextField}
      id="about"
      label="About"
      placeholder="customers/bob"
      disabled=${memory !== undefined}
      value=${subject}
      set=${setSubject}
    />
    <label class="over" for="text">${isFact ? 'What is true' : 'Its value, as JSON'}</label>
    <textarea
      id="text"
      class="field"
      rows="4"
      disabled=${doing.does === 'remove'}
      value=${text}
      onInput=${(event: Event) => setText((event.target as HTMLTextAreaElement).value)}
    />
    <${Confirm}
      does=${{ write: 'Remember', correct: 'Correct', remove: 'Remove' }[doing.does]}
      isReady=${changes !== undefined && (doing.does === 'remove' || text !== before)}
      what="changeMemories"
      args=${{ space, ...changes }}
      done=${done}
    />
  <//>`
}

/** Returns the changes to send, or undefined while the input is not a valid memory. */
function changesOf(memory: ShownMemory | undefined, isFact: boolean, about: string, text: string): object | undefined {
  if (about === '' || text === '') return undefined
  if (isFact) return { memories: [{ ...memory?.value, about, text, ...(memory && { replaces: memory.id }) }] }
  try {
    const value = JSON.parse(text) as unknown
    return Object(value) === value && !Array.isArray(value)
      ? { memories: [{ about, key: memory?.key, value }] }
      : undefined
  } catch {
    return undefined
  }
}
