/** The timeline of the last few hours, and the banner that shows which point in time is being viewed. */
import type { VNode } from 'preact'
import { useRef } from 'preact/hooks'
import { eventsOf, sentenceText, type Event, type EventSentence } from '../health/tonight.ts'
import type { Timeline } from '../health/timeline.ts'
import { html } from './html.ts'
import { useKeys } from './keys.ts'
import { missingParts, presentNow } from './live.ts'
import { Mark, spanText, timeText } from './parts.ts'
import { go, moment } from './route.ts'
import {
  clockTime,
  everyMs,
  factLink,
  selectedTimeOf,
  selectPointInTime,
  useTimeline,
  zoom,
} from './timeline-answer.ts'

const minuteMs = 60_000

const LinkedText = ({ words }: { readonly words: EventSentence }): VNode =>
  html`<span
    >${words.map((part) => (typeof part === 'string' ? part : html`<a href=${factLink(part.of)}>${part.text}</a>`))}</span
  >`

export const TimelineView = ({ of }: { readonly of: Timeline }): VNode =>
  html`<section class="night" aria-label="Timeline">
    <${Slider} of=${of} />
    <${SelectedEvent} of=${of} />
    <div class="section"><h2>What happened</h2></div>
    <${Events} of=${of} />
  </section>`

const listEvents = ({ facts, from }: Timeline): readonly Event[] => eventsOf(facts).filter(({ at }) => at > from)

/** The event feed, newest first. Clicking a time selects that point in time. */
export function Events({ of, most }: { readonly of: Timeline; readonly most?: number }): VNode {
  const events = listEvents(of).toReversed().slice(0, most)
  return html`<ol class="feed">
    ${events.map(
      ({ at, says }) =>
        html`<li>
          <button type="button" class="link num" onClick=${() => selectPointInTime(at)}>${clockTime(at)}</button>
          <${LinkedText} words=${says} />
        </li>`,
    )}
    ${events.length === 0 && html`<li><span /><span>Nothing.</span></li>`}
  </ol>`
}

/** The event at the selected time. */
function SelectedEvent({ of }: { readonly of: Timeline }): VNode {
  const { from, logSince = 0 } = of
  const event = eventAt(of)
  return html`<p class="small soft">
    ${
      event === undefined
        ? `Drag to see every screen as it was${logSince > from ? `, back to ${clockTime(logSince)}` : ''}.`
        : html`<b>${clockTime(event.at)}</b> <${LinkedText} words=${event.says} />`
    }
    <span class="far lo"><kbd>t</kbd> then <kbd>←</kbd> <kbd>→</kbd> events <kbd>+</kbd> <kbd>-</kbd> zoom</span>
  </p>`
}

const eventAt = (of: Timeline): Event | undefined =>
  listEvents(of).find(({ at }) => Math.abs(at - selectedTimeOf(of)) < minuteMs / 2)

/** A native slider over the time axis. The arrow keys step from event to event. */
function Slider({ of }: { readonly of: Timeline }): VNode {
  const input = useRef<HTMLInputElement>(null)
  const { from, now } = of
  const at = selectedTimeOf(of)
  useKeys({ t: { says: 'to the timeline', press: () => input.current?.focus() } })
  const move = (next: number | undefined): void =>
    selectPointInTime(next === undefined || next >= now ? undefined : Math.max(from, next))
  const keys: Readonly<Record<string, () => void>> = {
    ArrowLeft: () => move(listEvents(of).findLast((candidate) => candidate.at < at - 1)?.at ?? from),
    ArrowRight: () => move(listEvents(of).find((candidate) => candidate.at > at + 1)?.at),
    'Shift+ArrowLeft': () => move(at - minuteMs),
    'Shift+ArrowRight': () => move(at + minuteMs),
    '+': () => zoom(-1),
    '-': () => zoom(1),
    Escape: () => move(undefined),
    Enter: () => {
      const event = eventAt(of)
      if (event !== undefined) go(factLink(event.of))
    },
  }
  const press = (event: KeyboardEvent): void => {
    const pressed = keys[(event.shiftKey && event.key.startsWith('Arrow') ? 'Shift+' : '') + event.key]
    if (pressed === undefined) return
    event.preventDefault()
    event.stopPropagation()
    pressed()
  }
  const event = eventAt(of)
  return html`<input
    ref=${input}
    type="range"
    aria-label="Moment"
    aria-valuetext=${`${clockTime(at)}${event === undefined ? '' : `, ${sentenceText(event.says)}`}`}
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
  const at = moment()
  return at === undefined ? null : html`<${Bar} at=${at} hasTimeline=${hasTimeline} />`
}

function Bar({ at, hasTimeline }: { readonly at: number; readonly hasTimeline: boolean }): VNode {
  const { value } = useTimeline()
  const back = (): void => selectPointInTime(undefined)
  useKeys({ Escape: { says: 'back to now', press: back } })
  return html`<div class="was" role="status">
    <${Mark} is="run" />
    <span
      ><b>${timeText(at)}</b>, ${spanText(presentNow() - at)} ago.${' '}
      <span class="lo">Nothing can be changed in this moment.</span
      >${missingParts.value && ` The log does not have all of it any more: ${missingParts.value}.`}</span
    >
    ${!hasTimeline && value !== undefined && at >= value.from && html`<${Slider} of=${value} />`}
    <button type="button" class="btn" onClick=${back}>Back to now <kbd>Esc</kbd></button>
  </div>`
}
