/** The screen of all recent events, of which the overview shows only the latest. */
import type { VNode } from 'preact'
import type { Timeline } from '@skein/health'
import { html } from '../html.ts'
import { Heading, QueryResult } from '../components.ts'
import { Events, useTimeline } from '../timeline.ts'

export function TimelineScreen(): VNode {
  return html`<${QueryResult} from=${useTimeline()}>
    ${(timeline: Timeline) => html`<${Heading} title="Events of the last 6 hours" /><${Events} data=${timeline} />`}
  <//>`
}
