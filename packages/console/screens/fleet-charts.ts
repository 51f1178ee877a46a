/** The replication lag and the conflict rate over the last minutes, as three charts with one time axis. */
import type { ComponentChildren, VNode } from 'preact'
import type { ReplicationStatus } from '@skein/core/plugin'
import { spanText, timeText } from '../components.ts'
import { html } from '../html.ts'
import { to } from '../route.ts'
import { quantityText, latencyText, numberText, useWidth } from './fleet-model.ts'

type History = NonNullable<ReplicationStatus['history']>
type Lag = History['arrival']
type Latency = NonNullable<Lag['total']>

interface TimeAxis {
  readonly width: number
  readonly intervalWidth: number
  readonly history: History
  readonly x: (atMs: number) => number
}

const plot = { left: 46, top: 7, bottom: 75 }
const chartHeight = 80
const minSpanMs = 60_000
/** With fewer samples, the 99th percentile is merely the maximum. */
const minSamplesForP99 = 100

export function HistoryCharts({ status: { history, nowMs } }: { readonly status: ReplicationStatus }): VNode {
  const [element, width] = useWidth(280)
  if (history === undefined) {
    return html`<section ref=${element}>
      <h2>Lag and conflicts</h2>
      <p>These cover all spaces, so they require permission to read all spaces.</p>
    </section>`
  }
  const endMs = nowMs + history.intervalMs - (nowMs % history.intervalMs)
  const startMs = Math.min(history.fromMs - (history.fromMs % history.intervalMs), endMs - minSpanMs)
  const scale = (width - plot.left) / (endMs - startMs)
  const x = (atMs: number): number => plot.left + (Math.max(atMs, startMs) - startMs) * scale
  const axis = { width, history, x, intervalWidth: history.intervalMs * scale }
  return html`<section class="charts" ref=${element}>
    <${LagChart}
      title="Lag from peers to this node"
      method="every change; includes clock skew"
      empty="No change has arrived from a peer."
      lag=${history.arrival}
      axis=${axis}
    />
    <${LagChart}
      title="Lag from this node to linked peers"
      method="until on disk; sampled while watched"
      empty="This node has not written while it was watched."
      lag=${history.acknowledged}
      axis=${axis}
    />
    <${ConflictChart} axis=${axis} spanMs=${nowMs - history.fromMs} />
    <div class="time-axis num"><span>${timeText(startMs)}</span><span>now</span></div>
    <ul class="legend">
      <li><i class="median" />Median</li>
      <li><i class="block range" />Up to p99</li>
      <li><i class="block changes" />Changes</li>
      <li><i class="block conflicts" />Conflicts</li>
      <li><i class="block outage" />Nodes unreachable</li>
    </ul>
  </section>`
}

function latencySummary({ medianMs, p99Ms, maxMs, count }: Latency): string {
  const p99 = count < minSamplesForP99 ? '' : `, p99 ${latencyText(p99Ms)}`
  return `median ${latencyText(medianMs)}${p99}, max ${latencyText(maxMs)}, from ${quantityText(count, 'sample')}`
}

function LagChart({
  title,
  method,
  empty,
  lag: { total, intervals },
  axis,
}: {
  readonly title: string
  readonly method: string
  readonly empty: string
  readonly lag: Lag
  readonly axis: TimeAxis
}): VNode {
  // The scale is logarithmic, because the lag after a partition is thousands of times the usual one.
  const decades = Math.max(2, Math.ceil(Math.log10(Math.max(1, ...intervals.map(({ p99Ms }) => p99Ms)))))
  const y = (ms: number): number => plot.bottom - ((plot.bottom - plot.top) * Math.log10(Math.max(1, ms))) / decades
  const tickEvery = Math.ceil(decades / 3)
  const ticks = Array.from({ length: Math.floor(decades / tickEvery) + 1 }, (_, index) => 10 ** (index * tickEvery))
  const summary = total === undefined ? empty : latencySummary(total)
  const width = barWidth(axis)
  return html`<h2>${title} <span>${method}</span></h2>
    <p>${summary}</p>
    <${Chart} label=${`${title}: ${summary}`} axis=${axis} ticks=${ticks.map((ms) => [y(ms), latencyText(ms)])}>
      ${intervals.map((interval) => {
        const [x, top, bottom] = [axis.x(interval.atMs), y(interval.p99Ms), y(interval.medianMs)]
        return html`<g>
          <title>${timeText(interval.atMs)}: ${latencySummary(interval)}</title>
          <rect class="range" x=${x} y=${top} width=${width} height=${bottom - top} />
          <rect class="median" x=${x} y=${bottom - 1} width=${width} height="2" />
        </g>`
      })}
    <//>`
}

function ConflictChart({ axis, spanMs }: { readonly axis: TimeAxis; readonly spanMs: number }): VNode {
  const { rates, intervalMs } = axis.history
  const sum = (field: 'changes' | 'conflictsOpened' | 'conflictsClosed'): number =>
    rates.reduce((total, rate) => total + rate[field], 0)
  const [changes, opened] = [sum('changes'), sum('conflictsOpened')]
  const rate = opened > 0 && changes > 0 ? ` (${Number(((1_000 * opened) / changes).toPrecision(2))} per 1,000)` : ''
  const summary = `${quantityText(opened, 'conflict')} in ${quantityText(changes, 'change')}${rate}`
  const topPerSecond = Math.max(1, ...rates.map((interval) => Math.ceil((1_000 * interval.changes) / intervalMs)))
  const heightOf = (count: number): number => ((plot.bottom - plot.top) * 1_000 * count) / intervalMs / topPerSecond
  const ticks = [
    [plot.bottom, '0'],
    [plot.top, `${numberText(topPerSecond)}/s`],
  ]
  const width = barWidth(axis)
  return html`<h2>Conflict rate <span>last ${spanText(spanMs)}</span></h2>
    <p>
      ${summary}${opened > 0 && html`, ${sum('conflictsClosed')} closed. <a class="link" href=${to(['conflicts'])}>Review</a>`}
    </p>
    <${Chart} label=${summary} axis=${axis} ticks=${ticks}>
      ${rates.map(({ atMs, changes: count, conflictsOpened }) => {
        const [x, height] = [axis.x(atMs), heightOf(count)]
        // One conflict among thousands of changes must remain visible.
        const conflictHeight = conflictsOpened === 0 ? 0 : Math.max(4, heightOf(conflictsOpened))
        return html`<g>
          <title>
            ${timeText(atMs)}: ${quantityText(conflictsOpened, 'conflict')} in ${quantityText(count, 'change')}
          </title>
          <rect class="changes" x=${x} y=${plot.bottom - height} width=${width} height=${height} />
          <rect class="conflicts" x=${x} y=${plot.bottom - conflictHeight} width=${width} height=${conflictHeight} />
        </g>`
      })}
    <//>`
}

const barWidth = ({ intervalWidth }: TimeAxis): number => intervalWidth - Math.min(2, intervalWidth / 5)

/** The frame of a chart: its labelled grid lines, and a band for each period in which nodes were unreachable. */
function Chart({
  label,
  axis: { width, x, history },
  ticks,
  children,
}: {
  readonly label: string
  readonly axis: TimeAxis
  readonly ticks: readonly (readonly [y: number, text: string])[]
  readonly children: ComponentChildren
}): VNode {
  return html`<svg viewBox="0 0 ${width} ${chartHeight}" role="img" aria-label=${label}>
    ${history.outages.map(({ fromMs, toMs }) => {
      const right = toMs === undefined ? width : x(toMs)
      return html`<rect class="outage" x=${x(fromMs)} width=${Math.max(1, right - x(fromMs))} height=${plot.bottom} />`
    })}
    ${ticks.map(
      ([y, text]) =>
        html`<g>
          <path class="grid" d=${`M${plot.left} ${y}H${width}`} />
          <text class="end" x=${plot.left - 6} y=${y + 4}>${text}</text>
        </g>`,
    )}
    ${children}
  </svg>`
}
