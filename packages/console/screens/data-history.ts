/** The history of an entry: a timeline slider that steps through its changes, and a list of what each did. */
import type { VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { HistoryItem } from '@skein/core'
import { historyTexts } from '@skein/core/history-text'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { queryNode, type Problem } from '../connection.ts'
import type { Loaded } from '../use-query.ts'
import { Time, timeText } from '../components.ts'
import { pointInTime, replaceQuery, route, to } from '../route.ts'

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

const showTime = (at: number | undefined): void => replaceQuery({ at: at === undefined ? undefined : String(at) })

/** The timeline slider. Changes in the same millisecond form one step. */
export function HistorySlider({ changes }: { readonly changes: readonly HistoryItem[] }): VNode {
  const times = [...new Set(changes.map(({ at }) => at))].toSorted((a, b) => a - b)
  const at = pointInTime()
  const last = times.length
  const step =
    at === undefined
      ? last
      : Math.max(
          0,
          times.findLastIndex((time) => time <= at),
        )
  const go = (to: number): void => showTime(times[Math.max(0, to)])
  useKeys({
    ArrowLeft: { label: 'previous change', press: () => go(step === last ? last - 2 : step - 1) },
    ArrowRight: { label: 'next change', press: () => go(step + 1) },
  })
  const text = at === undefined ? 'now' : `${timeText(at)}, change ${step + 1} of ${last}`
  return html`<div class="timeline">
    <input
      type="range"
      min="0"
      max=${last}
      value=${step}
      list="changes"
      aria-label="Time"
      aria-valuetext=${text}
      onInput=${(event: Event) => go(Number((event.target as HTMLInputElement).value))}
    />
    <datalist id="changes">
      ${last <= initialCount && times.map((_, index) => html`<option value=${index}></option>`)}
    </datalist>
    <p class="small faint">${times[0] !== undefined && timeText(times[0])}<span>now</span></p>
  </div>`
}

export function HistoryList({ changes }: { readonly changes: readonly HistoryItem[] }): VNode {
  const [limit, setLimit] = useState(initialCount)
  const { screen, path, query } = route.value
  const at = pointInTime()
  const selectedAt = changes.findLast((change) => at !== undefined && change.at <= at)?.at
  const texts = historyTexts(changes)
  const newest = changes
    .map((change, index) => ({ ...change, description: texts[index] }))
    .slice(-limit)
    .reverse()
  return html`<div class="section">
      <h2>History</h2>
      <span class="trailing small faint optional"><kbd>←</kbd> <kbd>→</kbd> through time</span>
    </div>
    ${changes.length === 0 && html`<p class="small soft">This entry's changes have been pruned from this node's log.</p>`}
    <ol class="history">
      ${newest.map(
        (change) =>
          html`<li>
            <a
              href=${to([screen, ...path], { ...query, at: String(change.at) })}
              aria-current=${change.at === selectedAt ? 'true' : undefined}
            >
              <span class="l"><b class="strong">${change.agent}</b><${Time} at=${change.at} /></span>
              <code>${change.description}</code>
              ${change.reason && html`<span class="soft">“${change.reason}”</span>`}
            </a>
          </li>`,
      )}
    </ol>
    ${
      changes.length > limit &&
      html`<button type="button" class="link small" onClick=${() => setLimit(limit * 2)}>Show older changes</button>`
    }`
}
