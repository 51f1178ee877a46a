// @module-tag nightly
/** A node does nothing else while it handles a conflict, so the work must not grow faster than the fields in dispute. */
import { describe, expect, test } from 'vitest'
import { begin, remove, set, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { readEntry } from '../node/api/untyped-entry-read.ts'

const [narrow, wide] = [50, 1_500]
/** Of the time per field in a wide entry to that in a narrow one. Measured: 0.3 to 1. */
const maxRatio = 3

const fieldsOf = (count: number, value: number): object =>
  Object.fromEntries(Array.from({ length: count }, (_, at) => [`field-${at}`, value]))

interface Shape {
  readonly title: string
  /** What the first site writes in the race. */
  readonly rival: (count: number) => object
  readonly own: (count: number, value: number) => object
}

const shapes: readonly Shape[] = [
  { title: 'every field collides', rival: (count) => fieldsOf(count, -1), own: fieldsOf },
  {
    title: 'an object collides with a plain value',
    rival: () => ({ state: null }),
    own: (count, value) => ({ state: fieldsOf(count, value) }),
  },
]

type Sequel = (left: Site, right: Site, write: (site: Site, value: number) => void) => void

const sequels: Readonly<Record<string, Sequel>> = {
  'later writes and a pick': (left, right, write) => {
    for (const value of [1, 2]) write(right, value)
    left.pullAll(right)
    left.pick('agent-b')
  },
  'opposite picks and a write': (left, right, write) => {
    left.pick('agent-a')
    right.pick('agent-b')
    left.pullAll(right)
    write(left, 1)
  },
}

/** Returns the processor time of a race, its sequel and a read. */
function costOf({ rival, own }: Shape, sequel: Sequel, count: number): number {
  const [history, left, right] = begin({ before: set('k', { state: 0 }) })
  const before = process.threadCpuUsage()
  set('k', rival(count))(left)
  set('k', own(count, 0))(right)
  left.pullAll(right)
  right.pullAll(left)
  expect(left.only().sides).toHaveLength(2)
  sequel(left, right, (site, value) => set('k', own(count, value))(site))
  history.exchange()
  readEntry(right.space.entry('k'))
  return process.threadCpuUsage(before).user
}

describe.each(shapes)('if $title', (shape) => {
  test.each(Object.entries(sequels))('%s cost about the same per field in a wide entry', (_, sequel) => {
    const ofNarrow = Array.from({ length: wide / narrow }, () => costOf(shape, sequel, narrow))
    const ratio = costOf(shape, sequel, wide) / ofNarrow.reduce((sum, each) => sum + each)
    expect(ratio).toBeLessThan(maxRatio)
  })
})

test('deleting a wide entry after opposite picks costs less than the race, the picks and a write together', () => {
  const [, left, right] = begin({ before: set('k', { state: 0 }) })
  const atRace = process.threadCpuUsage()
  set('k', fieldsOf(wide, -1))(left)
  set('k', fieldsOf(wide, 0))(right)
  left.pullAll(right)
  right.pullAll(left)
  left.pick('agent-a')
  right.pick('agent-b')
  left.pullAll(right)
  set('k', fieldsOf(wide, 1))(left)
  const ofRace = process.threadCpuUsage(atRace).user
  const atDeletion = process.threadCpuUsage()
  remove('k')(left)
  expect(process.threadCpuUsage(atDeletion).user).toBeLessThan(ofRace)
  expect(left.only().reasons).toMatchObject([{ kind: 'decisions' }])
})
