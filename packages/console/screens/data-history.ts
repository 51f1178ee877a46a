/** The history of an entry: who changed it, when, how and why. */
import type { VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { HistoryItem } from '@skein/core'
import { historyTexts, replacedText } from '@skein/core/views'
import { html } from '../html.ts'
import { queryNode, type Problem } from '../connection.ts'
import type { Loaded } from '../use-query.ts'
import { Time } from '../components.ts'

const pageSize = 1_000
const initialCount = 50

/**
 * Loads all changes to an entry that the node retains, oldest first. When `version` changes, only the last page and any
 * later pages are fetched again.
 */
export function useHistory(space: string, key: string, version: string | undefined): Loaded<readonly HistoryItem[]> {
  const [state, setState] = useState<Loaded<readonly HistoryItem[]>>({})
  const fullPages = useRef<{ readonly items: readonly HistoryItem[]; readonly cursor?: string }>({ items: [] })
  useEffect(() => {
    let isCancelled = false
    const read = async (): Promise<void> => {
      for (;;) {
        const { items, cursor } = fullPages.current
        const page = await queryNode('history', { space, key, limit: pageSize, cursor })
        if (isCancelled) return
        const all = [...items, ...page.items]
        if (page.cursor === undefined) return setState({ value: all })
        fullPages.current = { items: all, cursor: page.cursor }
      }
    }
    read().catch((problem: Problem) => isCancelled || setState((old) => ({ ...old, problem })))
    return () => void (isCancelled = true)
  }, [space, key, version])
  return state
}

export function HistoryList({ changes }: { readonly changes: readonly HistoryItem[] }): VNode {
  const [limit, setLimit] = useState(initialCount)
  const texts = historyTexts(changes)
  const newest = changes
    .map((change, index) => ({ ...change, description: texts[index] }))
    .slice(-limit)
    .map((change) => ({ ...change, before: replacedText(change) }))
    .reverse()
  return html`<div class="section"><h2>History</h2></div>
    ${changes.length === 0 && html`<p class="small soft">This entry's changes have been pruned from this node's log.</p>`}
    <ol class="history">
      ${newest.map(
        (change) =>
          html`<li>
            <span class="l"><b class="strong">${change.agent}</b><${Time} at=${change.at} /></span>
            <code>${change.description}</code>
            ${change.before && html`<span class="soft">was <code>${change.before}</code></span>`}
            ${change.reason && html`<span class="soft">“${change.reason}”</span>`}
          </li>`,
      )}
    </ol>
    ${
      changes.length > limit &&
      html`<button type="button" class="link small" onClick=${() => setLimit(limit * 2)}>Show older changes</button>`
    }`
}
