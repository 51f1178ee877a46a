/** The `/` search: finds a screen, decision, agent or node by name, and entries and tasks by their text. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { FoundEntry } from '../../src/service/find.ts'
import { Dialog } from './dialog.ts'
import { html } from './html.ts'
import { useQuery } from './loaded.ts'
import { Icon, type IconName } from './parts.ts'
import { go, to } from './route.ts'

interface SearchResult {
  readonly icon: IconName
  readonly says: string
  readonly more?: string
  readonly href: string
}

interface NavItem {
  readonly name: IconName
  readonly says: string
  readonly key: string
  /** Shown only if it has content: see `screens` in the `health` response. */
  readonly isOptional?: true
}

export const navItems: readonly NavItem[] = [
  { name: 'now', says: 'Now', key: 'n' },
  { name: 'inbox', says: 'Decisions', key: 'i' },
  { name: 'fleet', says: 'Fleet', key: 'f' },
  { name: 'work', says: 'Work', key: 'w' },
  { name: 'data', says: 'Data', key: 'd' },
  { name: 'budgets', says: 'Budgets', key: 'b', isOptional: true },
  { name: 'world', says: 'World', key: 'o', isOptional: true },
  { name: 'memory', says: 'Memory', key: 'm', isOptional: true },
  { name: 'audit', says: 'Audit', key: 'a', isOptional: true },
]

/** Built on demand, so that the links keep the point in time being viewed. */
const screenResults = (): readonly SearchResult[] =>
  navItems.map(({ name, says }) => ({ icon: name, says, href: to([name]) }))

const maxResultsPerKind = 5

export function Find({ close }: { readonly close: () => void }): VNode {
  const text = useSignal('')
  const selectedIndex = useSignal(0)
  const query = text.value.trim()
  const { found, isLooking } = useSearchResults(query)
  const chosen = found[Math.min(selectedIndex.value, found.length - 1)]
  const open = (result: SearchResult | undefined): void => {
    if (result === undefined) return
    go(result.href)
    close()
  }
  const press = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    if (step === undefined && event.key !== 'Enter') return
    event.preventDefault()
    if (step === undefined) open(chosen)
    else selectedIndex.value = Math.max(0, Math.min(found.length - 1, selectedIndex.value + step))
  }
  return html`<${Dialog} title="Find or go to" close=${close}>
    <input
      class="field"
      autofocus
      role="combobox"
      aria-expanded="true"
      aria-controls="found"
      aria-label="A screen, a name, or any text"
      placeholder="A screen, a name, or any text"
      value=${text.value}
      onInput=${(event: Event) => {
        text.value = (event.target as HTMLInputElement).value
        selectedIndex.value = 0
      }}
      onKeyDown=${press}
    />
    <ul id="found" class="found" role="listbox">
      ${found.map(
        (result) =>
          html`<li role="option" aria-selected=${String(result === chosen)} onClick=${() => open(result)}>
            <${Icon} name=${result.icon} /><span>${result.says}</span><span class="faint">${result.more}</span>
          </li>`,
      )}
    </ul>
    ${isLooking ? html`<p class="soft" role="status">Looking…</p>` : found.length === 0 && html`<p class="soft">Nothing has this text.</p>`}
  <//>`
}

/** A search scans all entries, so it waits for a pause in typing. Untuned. */
const debounceMs = 250

function useSearchResults(typed: string): { readonly found: readonly SearchResult[]; readonly isLooking: boolean } {
  const matches = (name: string): boolean => name.toLowerCase().includes(typed.toLowerCase())
  const [query, setQuery] = useState('')
  useEffect(() => {
    const timer = setTimeout(() => setQuery(typed), debounceMs)
    return () => clearTimeout(timer)
  }, [typed])
  const hasText = query !== ''
  const agents = useQuery(hasText ? 'agents' : undefined, {
    limit: 1_000,
  })
  const conflicts = useQuery(hasText ? 'conflicts' : undefined, { limit: 100 })
  const status = useQuery(hasText ? 'peers' : undefined)
  const entries = useQuery(hasText ? 'find' : undefined, { text: query, limit: maxResultsPerKind })
  const names = [...new Set(agents.value?.agents.map(({ agent }) => agent))].filter(matches)
  const taskOf = ({ key }: FoundEntry): string => key.slice('task/'.length)
  const found: readonly SearchResult[] = [
    ...screenResults().filter(({ says }) => matches(says)),
    ...(conflicts.value?.conflicts ?? [])
      .filter(({ id, summary }) => hasText && (id.startsWith(query) || matches(summary)))
      .slice(0, maxResultsPerKind)
      .map(
        ({ id, summary, space }) =>
          ({ icon: 'inbox', says: summary, more: space, href: to(['conflict', id], { space }) }) as const,
      ),
    ...(entries.value?.entries ?? []).map(
      ({ space, key, says }) =>
        ({ icon: 'data', says: key, more: says ?? space, href: to(['data', space, key]) }) as const,
    ),
    ...(entries.value?.tasks ?? []).map(
      (task) =>
        ({
          icon: 'work',
          says: taskOf(task),
          more: task.says ?? task.space,
          href: to(['work', task.space, taskOf(task)]),
        }) as const,
    ),
    ...names.slice(0, maxResultsPerKind).map((says) => ({ icon: 'fleet', says, href: to(['agent', says]) }) as const),
    ...(status.value?.peers ?? [])
      .filter(({ node, name = '' }) => hasText && (node.startsWith(query) || matches(name)))
      .slice(0, maxResultsPerKind)
      .map(({ node, name = node }) => ({ icon: 'fleet', says: name, more: 'node', href: to(['node', node]) }) as const),
  ]
  const isPending = [agents, conflicts, entries].some(
    ({ value, problem }) => value === undefined && problem === undefined,
  )
  return { found, isLooking: typed !== query || (hasText && isPending) }
}
