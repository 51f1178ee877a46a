/** The `/` search: finds a screen, conflict, agent or node by name, and entries and tasks by their text. */
import { taskPrefix } from '@skein/core/primitives'
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { FoundEntry } from '@skein/core/plugin'
import { Dialog } from './dialog.ts'
import { html } from './html.ts'
import { useAgentListing, useHealth, useQuery } from './use-query.ts'
import { Icon, type IconName } from './components.ts'
import { go, route, to } from './route.ts'

interface SearchResult {
  readonly icon: IconName
  readonly label: string
  readonly description?: string
  readonly href: string
}

interface NavItem {
  readonly name: IconName
  readonly label: string
  readonly key: string
  /**
   * The navigation shows this screen only if the screen has content, as reported by `screens` in the `health` response.
   */
  readonly isOptional?: true
}

const navItems: readonly NavItem[] = [
  { name: 'fleet', label: 'Fleet', key: 'f' },
  { name: 'conflicts', label: 'Conflicts', key: 'c' },
  { name: 'data', label: 'Data', key: 'd' },
  { name: 'tasks', label: 'Tasks', key: 't', isOptional: true },
  { name: 'budgets', label: 'Budgets', key: 'b', isOptional: true },
  { name: 'drift', label: 'Drift', key: 'r', isOptional: true },
  { name: 'memory', label: 'Memory', key: 'm', isOptional: true },
  { name: 'audit', label: 'Audit', key: 'a', isOptional: true },
]

/** Returns the screens that the menu, the search and the shortcuts offer: those with content, and the current one. */
export function useNavItems(): readonly NavItem[] {
  const { screens = [] } = useHealth().value ?? {}
  return navItems.filter(({ name, isOptional }) => !isOptional || name === route.value.screen || screens.includes(name))
}

const maxResultsPerKind = 5

export function SearchDialog({ close }: { readonly close: () => void }): VNode {
  const text = useSignal('')
  const selectedIndex = useSignal(0)
  const query = text.value.trim()
  const { results, isSearching } = useSearchResults(query)
  const chosen = results[Math.min(selectedIndex.value, results.length - 1)]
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
    else selectedIndex.value = Math.max(0, Math.min(results.length - 1, selectedIndex.value + step))
  }
  return html`<${Dialog} title="Search" close=${close}>
    <input
      class="field"
      autofocus
      role="combobox"
      aria-expanded="true"
      aria-controls="search-results"
      aria-label="A screen, a name, or any text"
      placeholder="A screen, a name, or any text"
      value=${text.value}
      onInput=${(event: Event) => {
        text.value = (event.target as HTMLInputElement).value
        selectedIndex.value = 0
      }}
      onKeyDown=${press}
    />
    <ul id="search-results" class="search-results" role="listbox">
      ${results.map(
        (result) =>
          html`<li role="option" aria-selected=${String(result === chosen)} onClick=${() => open(result)}>
            <${Icon} name=${result.icon} /><span>${result.label}</span><span class="faint">${result.description}</span>
          </li>`,
      )}
    </ul>
    ${isSearching ? html`<p class="soft" role="status">Searching…</p>` : results.length === 0 && html`<p class="soft">No results.</p>`}
  <//>`
}

/** How long the user must pause typing before a search is sent, because each search scans all entries. */
const debounceMs = 250

function useSearchResults(typed: string): { readonly results: readonly SearchResult[]; readonly isSearching: boolean } {
  const matches = (name: string): boolean => name.toLowerCase().includes(typed.toLowerCase())
  const [query, setQuery] = useState('')
  useEffect(() => {
    const timer = setTimeout(() => setQuery(typed), debounceMs)
    return () => clearTimeout(timer)
  }, [typed])
  const screenResults = useNavItems().map(({ name, label }) => ({ icon: name, label, href: to([name]) }))
  const hasText = query !== ''
  const listing = useAgentListing()
  const agents = useQuery(hasText ? listing : undefined, { limit: 1_000 })
  const conflicts = useQuery(hasText ? 'conflicts' : undefined, { limit: 100 })
  const status = useQuery(hasText ? 'peers' : undefined)
  const entries = useQuery(hasText ? 'find' : undefined, { text: query, limit: maxResultsPerKind, history: false })
  const names = [...new Set(agents.value?.agents.map(({ agent }) => agent))].filter(matches)
  const taskOf = ({ key }: FoundEntry): string => key.slice(taskPrefix.length)
  const results: readonly SearchResult[] = [
    ...screenResults.filter(({ label }) => matches(label)),
    ...(conflicts.value?.conflicts ?? [])
      .filter(({ id, summary }) => hasText && (id.startsWith(query) || matches(summary)))
      .slice(0, maxResultsPerKind)
      .map(
        ({ id, summary, space }) =>
          ({ icon: 'conflicts', label: summary, description: space, href: to(['conflict', id], { space }) }) as const,
      ),
    ...(entries.value?.entries ?? []).map(
      ({ space, key, excerpt }) =>
        ({ icon: 'data', label: key, description: excerpt ?? space, href: to(['data', space, key]) }) as const,
    ),
    ...(entries.value?.tasks ?? []).map(
      (task) =>
        ({
          icon: 'tasks',
          label: taskOf(task),
          description: task.excerpt ?? task.space,
          href: to(['tasks', task.space, taskOf(task)]),
        }) as const,
    ),
    ...names
      .slice(0, maxResultsPerKind)
      .map((label) => ({ icon: 'fleet', label, href: to(['agent', label]) }) as const),
    ...(status.value?.peers ?? [])
      .filter(({ node, name = '' }) => hasText && (node.startsWith(query) || matches(name)))
      .slice(0, maxResultsPerKind)
      .map(
        ({ node, name = node }) =>
          ({ icon: 'fleet', label: name, description: 'node', href: to(['node', node]) }) as const,
      ),
  ]
  const isPending = [agents, conflicts, entries].some(
    ({ value, problem }) => value === undefined && problem === undefined,
  )
  return { results, isSearching: typed !== query || (hasText && isPending) }
}
