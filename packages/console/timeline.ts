/** The timeline of the last few hours, and the banner that shows which point in time is being viewed. */
import type { VNode } from 'preact'
import { useRef } from 'preact/hooks'
import { eventsOf, sentenceText, type Event, type EventSentence } from '@skein/health/event-summary'
import type { Timeline } from '@skein/health'
import { html } from './html.ts'
import { useKeys } from './shortcuts.ts'
import { missingParts, presentNow } from './connection.ts'
import { StatusIcon, spanText, timeText } from './components.ts'
import { go, pointInTime } from './route.ts'
import {
  clockTime,
  everyMs,
  incidentLink,
  selectedTimeOf,
  selectPointInTime,
  useTimeline,
  zoom,
} from './timeline-state.ts'

const minuteMs = 60_000

const LinkedText = ({ sentence }: { readonly sentence: EventSentence }): VNode =>
  html`<span
    >${sentence.map((part) => (typeof part === 'string' ? part : html`<a href=${incidentLink(part.incident)}>${part.text}</a>`))}</span
  >`

export const TimelineView = ({ data }: { readonly data: Timeline }): VNode =>
  html`<section class="timeline-view" aria-label="Timeline">
    <${Slider} data=${data} />
    <${SelectedEvent} data=${data} />
    <div class="section"><h2>Events</h2></div>
    <${Events} data=${data} />
  </section>`

const listEvents = ({ incidents, from }: Timeline): readonly Event[] =>
  eventsOf(incidents).filter(({ at }) => at > from)

/** The event feed, newest first. Clicking a time selects that point in time. */
export function Events({ data, limit }: { readonly data: Timeline; readonly limit?: number }): VNode {
  const events = listEvents(data).toReversed().slice(0, limit)
  return html`<ol class="feed">
    ${events.map(
      ({ at, sentence }) =>
        html`<li>
          <button type="button" class="link num" onClick=${() => selectPointInTime(at)}>${clockTime(at)}</button>
          <${LinkedText} sentence=${sentence} />
        </li>`,
    )}
    ${events.length === 0 && html`<li><span /><span>No events.</span></li>`}
  </ol>`
}

/** The event at the selected time. */
function SelectedEvent({ data }: { readonly data: Timeline }): VNode {
  const { from, logSince = 0 } = data
  const event = eventAt(data)
  return html`<p class="small soft">
    ${
      event === undefined
        ? `Drag to see every screen as it was${logSince > from ? `, back to ${clockTime(logSince)}` : ''}.`
        : html`<b>${clockTime(event.at)}</b> <${LinkedText} sentence=${event.sentence} />`
    }
    <span class="trailing optional"
      ><kbd>t</kbd> then <kbd>←</kbd> <kbd>→</kbd> events <kbd>+</kbd> <kbd>-</kbd> zoom</span
    >
  </p>`
}

const eventAt = (data: Timeline): Event | undefined =>
  listEvents(data).find(({ at }) => Math.abs(at - selectedTimeOf(data)) < minuteMs / 2)

/** A native slider over the time axis. The arrow keys step from event to event. */
function Slider({ data }: { readonly data: Timeline }): VNode {
  const input = useRef<HTMLInputElement>(null)
  const { from, now } = data
  const at = selectedTimeOf(data)
  useKeys({ t: { label: 'focus the timeline', press: () => input.current?.focus() } })
  const move = (next: number | undefined): void =>
    selectPointInTime(next === undefined || next >= now ? undefined : Math.max(from, next))
  const keys: Readonly<Record<string, () => void>> = {
    ArrowLeft: () => move(listEvents(data).findLast((candidate) => candidate.at < at - 1)?.at ?? from),
    ArrowRight: () => move(listEvents(data).find((candidate) => candidate.at > at + 1)?.at),
    'Shift+ArrowLeft': () => move(at - minuteMs),
    'Shift+ArrowRight': () => move(at + minuteMs),
    '+': () => zoom(-1),
    '-': () => zoom(1),
    Escape: () => move(undefined),
    Enter: () => {
      const event = eventAt(data)
      if (event !== undefined) go(incidentLink(event.incident))
    },
  }
  const press = (event: KeyboardEvent): void => {
    const pressed = keys[(event.shiftKey && event.key.startsWith('Arrow') ? 'Shift+' : '') + event.key]
    if (pressed === undefined) return
    event.preventDefault()
    event.stopPropagation()
    pressed()
  }
  const event = eventAt(data)
  return html`<input
    ref=${input}
    type="range"
    aria-label="Point in time"
    aria-valuetext=${`${clockTime(at)}${event === undefined ? '' : `, ${sentenceText(event.sentence)}`}`}
    min=${from}
    max=${now}
    step="1000"
    value=${at}
    onKeyDown=${press}
    onInput=${({ currentTarget }: { readonly currentTarget: HTMLInputElement }) => {
      const next = Number(currentTarget.value)
      selectPointInTime(next >= now - everyMs ? undefined : next, true)
    }}
  />`
}

/** A banner, on every screen, that indicates that a past point in time is being viewed. */
export function PointInTimeBanner({ hasTimeline }: { readonly hasTimeline: boolean }): VNode | null {
  const at = pointInTime()
  return at === undefined ? null : html`<${Bar} at=${at} hasTimeline=${hasTimeline} />`
}

function Bar({ at, hasTimeline }: { readonly at: number; readonly hasTimeline: boolean }): VNode {
  const { value } = useTimeline()
  const back = (): void => selectPointInTime(undefined)
  useKeys({ Escape: { label: 'back to now', press: back } })
  return html`<div class="past-banner" role="status">
    <${StatusIcon} is="run" />
    <span
      ><b>${timeText(at)}</b>, ${spanText(presentNow() - at)} ago.${' '}
      <span class="optional">This view is read-only.</span
      >${missingParts.value && ` Partly pruned from the log: ${missingParts.value}.`}</span
    >
    ${!hasTimeline && value !== undefined && at >= value.from && html`<${Slider} data=${value} />`}
    <button type="button" class="btn" onClick=${back}>Back to now <kbd>Esc</kbd></button>
  </div>`
}
