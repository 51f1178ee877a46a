/** The events of the last few hours. */
import type { VNode } from 'preact'
import { eventsOf, type EventSentence, type Incident } from '@skein/health/event-summary'
import type { Timeline } from '@skein/health'
import { html } from './html.ts'
import { clockTime } from './components.ts'
import { to } from './route.ts'
import { useQuery, type Loaded } from './use-query.ts'

export const useTimeline = (): Loaded<Timeline> =>
  useQuery('timeline', {}, { after: [{ do: 'watchConflicts' }], everyMs: 30_000 })

/** The event feed, newest first. */
export function Events({ data, limit }: { readonly data: Timeline; readonly limit?: number }): VNode {
  const events = eventsOf(data.incidents)
    .filter(({ at }) => at > data.from)
    .toReversed()
    .slice(0, limit)
  return html`<ol class="feed">
    ${events.map(
      ({ at, sentence }) =>
        html`<li>
          <span class="num">${clockTime(at)}</span>
          <${LinkedText} sentence=${sentence} />
        </li>`,
    )}
    ${events.length === 0 && html`<li><span /><span>No events.</span></li>`}
  </ol>`
}

const LinkedText = ({ sentence }: { readonly sentence: EventSentence }): VNode =>
  html`<span
    >${sentence.map((part) => (typeof part === 'string' ? part : html`<a href=${incidentLink(part.incident)}>${part.text}</a>`))}</span
  >`

/** Returns the link to the screen with the details of an incident. */
function incidentLink({ kind, space = '', key = '', name, node }: Incident): string {
  if (kind === 'budget') return to(['budgets', space, key])
  if (kind === 'drift') return to(['drift', space, name])
  if (kind === 'agent') return to(['agent', name])
  return node === undefined ? to(['fleet']) : to(['node', node])
}
