/** A chart of the last few hours, on which the user selects the point in time that all screens show. */
import type { VNode } from 'preact'
import type { Health, Timeline } from '@skein/health'
import { html } from '../html.ts'
import { useHealth } from '../use-query.ts'
import { QueryResult } from '../components.ts'
import { TimelineView } from '../timeline.ts'
import { useTimeline } from '../timeline-state.ts'
import { HealthHeading } from './overview.ts'

export function TimelineScreen(): VNode {
  const health = useHealth()
  return html`<${QueryResult} from=${health}
      >${(report: Health) => html`<${HealthHeading} data=${report} atMs=${health.atMs} />`}<//
    >
    <${QueryResult} from=${useTimeline()}>${(timeline: Timeline) => html`<${TimelineView} data=${timeline} />`}<//>`
}
