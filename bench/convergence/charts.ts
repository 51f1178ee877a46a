/**
 * The charts that compare systems, built on those of `skein bench`. Skein has one strong colour, floors are grey, and the
 * others are muted.
 */
import {
  brief,
  labelWidth,
  logarithmic,
  right,
  rowHeight,
  svg,
  svgText,
  width,
} from '../../packages/cli/bench/charts.ts'
import type { Timeline } from './sample.ts'
import type { Kind } from './system.ts'

export const colours: Readonly<Record<Kind, string>> = {
  skein: '#0b7a5b',
  crdt: '#3f6fb5',
  server: '#b8621b',
  floor: '#8b9199',
}

export interface BarRow {
  readonly name: string
  readonly kind: Kind
  readonly value: number
  readonly low: number
  readonly high: number
}

/** Bars start at zero, so that their lengths are proportional. A thin line shows the lowest and the highest round. */
export function bars(title: string, rows: readonly BarRow[], unit: string): string {
  const height = rows.length * rowHeight + 12
  const max = Math.max(...rows.map(({ value, high }) => Math.max(value, high)), 1e-9)
  const from = labelWidth
  const to = width - right - 40
  const place = (value: number): number => from + (Math.max(0, value) / max) * (to - from)
  const parts = rows.map(({ name, kind, value, low, high }, at) => {
    const y = 18 + at * rowHeight
    const range =
      high > low
        ? `<line class="range" x1="${place(low).toFixed(1)}" x2="${place(high).toFixed(1)}" y1="${y}" y2="${y}"/>`
        : ''
    return [
      svgText(labelWidth - 12, y + 4, name, `text-anchor="end" class="${kind === 'skein' ? 'own' : ''}"`),
      `<rect x="${from}" y="${y - 8}" width="${Math.max(1.5, place(value) - from).toFixed(1)}" height="16" rx="2" fill="${colours[kind]}"/>`,
      range,
      svgText(place(Math.max(value, high)) + 8, y + 4, `${brief(value)} ${unit}`, 'class="value"'),
    ].join('')
  })
  return svg(height, title, parts)
}

export interface Line {
  readonly name: string
  readonly kind: Kind
  /** The default is the colour of its kind. */
  readonly colour?: string
  readonly points: readonly (readonly [x: number, y: number])[]
}

/** Both axes are logarithmic. Each line is labelled at its end. */
export function lines(title: string, of: readonly Line[], unitX: string, unitY: string, height: number = 380): string {
  const foot = height - 36
  const xs = [...new Set(of.flatMap(({ points }) => points.map(([x]) => x)))].sort((a, b) => a - b)
  const ys = of.flatMap(({ points }) => points.map(([, y]) => y))
  const [firstX = 1, lastX = 1] = [xs[0], xs.at(-1)]
  const placeX = (x: number): number =>
    60 + (Math.log(x / firstX) / (Math.log(lastX / firstX) || 1)) * (width - 60 - 200)
  const axis = logarithmic(ys, foot, 14)
  const marks = [
    ...axis.ticks.flatMap((tick) => [
      `<line class="grid" x1="60" x2="${width - 200}" y1="${axis.place(tick)}" y2="${axis.place(tick)}"/>`,
      svgText(52, axis.place(tick) + 4, `${brief(tick)} ${unitY}`, 'class="tick" text-anchor="end"'),
    ]),
    ...xs.map((x) => svgText(placeX(x), foot + 20, `${brief(x)} ${unitX}`, 'class="tick" text-anchor="middle"')),
  ]
  // Labels that would overlap are moved apart, keeping their order.
  const ends = of
    .flatMap((line) => {
      const end = line.points.at(-1)
      return end === undefined ? [] : [{ line, x: placeX(end[0]), y: axis.place(end[1]), at: 0 }]
    })
    .sort((a, b) => a.y - b.y)
  let next = 12
  for (const end of ends) next = (end.at = Math.max(next, end.y)) + 14
  const parts = ends.map(({ line: { name, kind, colour = colours[kind], points }, x, y, at }) => {
    const isOwn = kind === 'skein'
    const places = points.map(([px, py]) => [placeX(px).toFixed(1), axis.place(py).toFixed(1)] as const)
    return [
      `<polyline points="${places.map((place) => place.join(',')).join(' ')}" fill="none" stroke="${colour}" stroke-width="${isOwn ? 3 : 1.5}" ${kind === 'floor' ? 'stroke-dasharray="5 4"' : ''}/>`,
      ...places.map(([px, py]) => `<circle cx="${px}" cy="${py}" r="${isOwn ? 4 : 2.5}" fill="${colour}"/>`),
      `<line x1="${x + 5}" y1="${y}" x2="${width - 192}" y2="${at}" stroke="${colour}" stroke-width="0.5"/>`,
      svgText(width - 188, at + 4, name, `fill="${colour}" class="${isOwn ? 'own' : ''}"`),
    ].join('')
  })
  return svg(height, title, [...marks, ...parts])
}

export interface TimelineRow {
  readonly name: string
  readonly kind: Kind
  readonly timeline: Timeline
}

/**
 * One band per system, showing the age of the changes that arrived in each 100 ms bucket. Buckets without arrivals stay
 * empty, and the partition is shaded.
 */
export function timelines(title: string, rows: readonly TimelineRow[]): string {
  const band = 64
  const height = rows.length * band + 30
  const marks = rows.flatMap(({ timeline }) => timeline.marks)
  const arrivals = rows.flatMap(({ timeline }) => timeline.arrivals)
  const end = Math.max(...arrivals.map(([second]) => second), ...marks.map(({ second }) => second), 1) + 1
  const placeX = (second: number): number => labelWidth + (Math.max(0, second) / end) * (width - labelWidth - 10)
  const step = end > 20 ? 5 : 1
  const parts = rows.flatMap(({ name, kind, timeline }, at) => {
    const foot = (at + 1) * band - 6
    const axis = logarithmic([0.1, 100_000], foot, foot - band + 22)
    const [from, to] = timeline.marks
    const colour = colours[kind]
    return [
      from && to
        ? `<rect class="cut" x="${placeX(from.second)}" y="${foot - band + 18}" width="${placeX(to.second) - placeX(from.second)}" height="${band - 18}"/>`
        : '',
      ...timeline.arrivals.map(([second, , maxMs]) => {
        const y = axis.place(maxMs)
        return `<rect x="${placeX(second).toFixed(1)}" y="${y.toFixed(1)}" width="1.8" height="${Math.max(1, foot - y).toFixed(1)}" fill="${colour}"/>`
      }),
      ...timeline.marks.map(
        ({ second, description }, index) =>
          `<line class="mark" x1="${placeX(second).toFixed(1)}" x2="${placeX(second).toFixed(1)}" y1="${foot - band + 14}" y2="${foot}"/>` +
          svgText(placeX(second) + 3, foot - band + 16 + (index === 2 ? 10 : 0), description, 'class="tick"'),
      ),
      `<line class="grid" x1="${labelWidth}" x2="${width - 10}" y1="${foot}" y2="${foot}"/>`,
      svgText(labelWidth - 12, foot - 18, name, `text-anchor="end" class="${kind === 'skein' ? 'own' : ''}"`),
    ]
  })
  const seconds = Array.from({ length: Math.floor(end / step) + 1 }, (_, at) =>
    svgText(placeX(at * step), height - 6, `${at * step} s`, 'class="tick" text-anchor="middle"'),
  )
  return svg(height, title, [...parts, ...seconds])
}

export const legend: string = (Object.entries(colours) as [Kind, string][])
  .map(([kind, colour]) => `<span><i style="background:${colour}"></i>${description(kind)}</span>`)
  .join(' ')

function description(kind: Kind): string {
  switch (kind) {
    case 'skein':
      return 'Skein'
    case 'crdt':
      return 'replicas that merge'
    case 'server':
      return 'a central server'
    case 'floor':
      return 'floors: lower bounds for any system'
  }
}
