/** Event sentences. */
import { expect, test } from 'vitest'
import { eventsOf, sentenceText, type Incident } from './event-text.ts'

const minute = 60_000
/** Times are minutes after midnight. */
const clock = (ms: number): string =>
  `${String(Math.floor(ms / minute / 60)).padStart(2, '0')}:${String(Math.floor(ms / minute) % 60).padStart(2, '0')}`
const at = (time: string): number => Number(time.slice(0, 2)) * 60 * minute + Number(time.slice(3)) * minute

const cairo: Incident = { kind: 'node', name: 'cairo', since: at('02:58'), count: 3 }
const lima: Incident = { kind: 'node', name: 'lima', since: at('01:52'), until: at('02:09') }

test('start and end events are listed in chronological order', () => {
  const ada: Incident = { kind: 'agent', name: 'ada', since: at('02:10'), until: at('02:12') }
  expect(eventsOf([cairo, lima, ada]).map((event) => `${clock(event.at)} ${sentenceText(event.sentence)}`)).toEqual([
    '01:52 lima became unreachable',
    '02:09 lima became reachable again',
    '02:10 ada went down',
    '02:12 ada recovered',
    '02:58 cairo became unreachable, with 3 agents',
  ])
})
