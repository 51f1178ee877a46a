/** Draws the ranges of an overlap on one line of time, and marks the part that they share. */
import type { VNode } from 'preact'
import type { ConflictSide } from '@skein/core'
import { html } from '../html.ts'

/** How far an open range is drawn beyond the last point, as a share of the others. */
const openShare = 0.2

export function RangeTimeline({ sides }: { readonly sides: readonly ConflictSide[] }): VNode | null {
  const ranges = sides.flatMap(({ key, agent, range }) => (range === undefined ? [] : { key, agent, ...range }))
  if (ranges.length === 0) return null
  const points = ranges.flatMap(({ start, end }) => [start, end ?? start])
  const [first, lastPoint] = [Math.min(...points), Math.max(...points)]
  const isOpen = ranges.some(({ end }) => end === undefined)
  const length = (lastPoint - first || 1) * (isOpen ? 1 + openShare : 1)
  const shareOf = (point: number): number => Math.min(1, (point - first) / length)
  const placed = (start: number, end: number = Infinity): object => ({
    left: `${100 * shareOf(start)}%`,
    right: `${100 * (1 - shareOf(end))}%`,
  })
  const sharedStart = Math.max(...ranges.map(({ start }) => start))
  const sharedEnd = Math.min(...ranges.map(({ end = Infinity }) => end))
  return html`<div
    class="ranges"
    role="img"
    aria-label="The ranges on a line of time. The table below has their values."
  >
    <span class="shared" style=${placed(sharedStart, sharedEnd)}></span>
    ${ranges.map(
      ({ key, agent, start, end }) =>
        html`<div class=${shareOf(start) > 0.5 ? 'range late' : 'range'}>
          <span
            class="label"
            style=${shareOf(start) > 0.5 ? { paddingRight: `${100 * (1 - shareOf(end ?? Infinity))}%` } : { paddingLeft: `${100 * shareOf(start)}%` }}
            ><b>${agent}</b> ${key}</span
          >
          <span class=${end === undefined ? 'bar open' : 'bar'} style=${placed(start, end)}></span>
        </div>`,
    )}
  </div>`
}
