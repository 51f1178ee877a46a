/** The history of an entry: a timeline slider that steps through its changes, and a list of what each did. */
import type { VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { HistoryItem } from '../../../src/crdt/handles/access.ts'
import { historyTexts } from '../../../src/crdt/handles/history-text.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { queryNode, type Problem } from '../live.ts'
import type { Loaded } from '../loaded.ts'
import { Time, timeText } from '../parts.ts'
import { moment, replaceQuery, route, to } from '../route.ts'

const pageSize = 1_000
const initialCount = 50

/**
 * Loads all changes that the node retains, oldest first. When the entry gets a new version, resumes from the last page.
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
export function TimeLine({ changes }: { readonly changes: readonly HistoryItem[] }): VNode {
  const times = [...new Set(changes.map(({ at }) => at))].toSorted((a, b) => a - b)
  const at = moment()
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
    ArrowLeft: { says: 'one change back', press: () => go(step === last ? last - 2 : step - 1) },
    ArrowRight: { says: 'one change on', press: () => go(step + 1) },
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
  const { place, path, query } = route.value
  const at = moment()
  const selectedAt = changes.findLast((change) => at !== undefined && change.at <= at)?.at
  const texts = historyTexts(changes)
  const newest = changes
    .map((change, index) => ({ ...change, did: texts[index] }))
    .slice(-limit)
    .reverse()
  return html`<div class="section">
      <h2>History</h2>
      <span class="far small faint lo"><kbd>←</kbd> <kbd>→</kbd> through time</span>
    </div>
    ${changes.length === 0 && html`<p class="small soft">The log of this node has no changes of this entry any more.</p>`}
    <ol class="hist">
      ${newest.map(
        (change) =>
          html`<li>
            <a
              href=${to([place, ...path], { ...query, at: String(change.at) })}
              aria-current=${change.at === selectedAt ? 'true' : undefined}
            >
              <span class="l"><b class="strong">${change.agent}</b><${Time} at=${change.at} /></span>
              <code>${change.did}</code>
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
