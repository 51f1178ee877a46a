/** Loads the timeline of the last few hours, and tracks the point in time that all screens show. */
import { signal } from '@preact/signals'
import { useRef } from 'preact/hooks'
import type { Incident } from '@skein/health/event-summary'
import type { Timeline } from '@skein/health'
import { missingParts, presentNow } from './connection.ts'
import { useQuery, type Loaded } from './use-query.ts'
import { pointInTime, replaceQuery, to } from './route.ts'

const hourMs = 3_600_000
const zooms = [1, 3, 6, 12, 24, 72, 168]
const hours = signal(6)

export function zoom(by: number): void {
  hours.value = zooms[Math.min(zooms.length - 1, Math.max(0, zooms.indexOf(hours.value) + by))] ?? hours.value
}

/**
 * The time under the slider while the user drags it. The screens switch to this time once the slider has been still for
 * `debounceMs`.
 */
const dragged = signal<number | undefined>(undefined)
const debounceMs = 150
export const everyMs = 30_000
const freshness = { after: [{ do: 'watchConflicts' }], everyMs }

/**
 * Loads the timeline. The last result stays available until a new one arrives, for example while the connection is
 * lost.
 */
export function useTimeline(): Loaded<Timeline> {
  const last = useRef<Timeline>(undefined)
  const sinceMs = Math.floor((presentNow() - hours.value * hourMs) / everyMs / 10) * everyMs * 10
  const loaded = useQuery('timeline', { from: sinceMs }, freshness)
  if (loaded.value !== undefined) last.current = loaded.value
  return last.current === undefined ? loaded : { ...loaded, value: last.current }
}

const clockFormat = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })
export const clockTime = (ms: number): string => clockFormat.format(new Date(ms))

/** Returns the time under the slider during a drag, else the selected point in time, else the end of the timeline. */
export const selectedTimeOf = ({ now }: Pick<Timeline, 'now'>): number =>
  Math.min(now, dragged.value ?? pointInTime() ?? now)

let debounceTimer: ReturnType<typeof setTimeout> | undefined

/** Selects the point in time that all screens show. Undefined returns to the present. */
export function selectPointInTime(at: number | undefined, isMoving = false): void {
  clearTimeout(debounceTimer)
  missingParts.value = ''
  dragged.value = at ?? Infinity
  const commit = (): void => {
    replaceQuery({ at: at === undefined ? undefined : String(Math.round(at)) })
    dragged.value = undefined
  }
  if (isMoving) debounceTimer = setTimeout(commit, debounceMs)
  else commit()
}

/** Returns the link to the screen with the details of an incident. */
export function incidentLink({ kind, space = '', key = '', name, node }: Incident): string {
  if (kind === 'budget') return to(['budgets', space, key])
  if (kind === 'drift') return to(['drift', space, name])
  if (kind === 'agent') return to(['agent', name])
  return node === undefined ? to(['fleet']) : to(['node', node])
}
