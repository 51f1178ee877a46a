/** A chart of the last few hours, on which the user selects the point in time that all screens show. */
import type { VNode } from 'preact'
import type { Health } from '../../health/health.ts'
import type { Timeline } from '../../health/timeline.ts'
import { html } from '../html.ts'
import { useHealth } from '../loaded.ts'
import { QueryResult } from '../parts.ts'
import { TimelineView } from '../timeline.ts'
import { useTimeline } from '../timeline-answer.ts'
import { HealthHeading } from './now.ts'

export function NightScreen(): VNode {
  const health = useHealth()
  return html`<${QueryResult} from=${health}
      >${(report: Health) => html`<${HealthHeading} of=${report} atMs=${health.atMs} />`}<//
    >
    <${QueryResult} from=${useTimeline()}>${(timeline: Timeline) => html`<${TimelineView} of=${timeline} />`}<//>`
}
