import { expect, test } from 'vitest'
import { utf8 } from '../../base/bytes.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { encodeDelta } from '../../crdt/delta.ts'
import type { OriginId } from '../../crdt/dot.ts'
import type { Segment } from '../../replica/log.ts'
import { LogKeys } from './log-keys.ts'
import { LogMergeReader, keyPrefilter } from './past.ts'
import { fc } from '../../../test/support/fast-check.ts'

interface TestLog {
  readonly origin: OriginId
  readonly places: number[]
  seq: number
  floor: number
  place: number
  readonly segments: Segment[]
  /** How often it was read. */
  reads: number
  remains(seq: number): { readonly place: number; readonly body: Uint8Array; readonly isPurged: boolean } | undefined
}

/** The key that the delta at a place writes to. */
const keyAt = (place: number): string => `k${(place * place) % 7}`

function bodyAt(origin: OriginId, seq: number, place: number): Uint8Array {
  const write = { key: keyAt(place), type: 1, path: rootPath, value: Uint8Array.of(1), expires: 0, supersedes: [] }
  const link = { linkHigh: 0, linkLow: 0 }
  const said = { time: place, context: [], agent: 'a', reason: undefined, clears: [], writes: [write] }
  return encodeDelta({ origin, seq, ...link, ...said })
}

function logOf(at: number): TestLog {
  const places: number[] = []
  const origin = String(at).padStart(32, '0') as OriginId
  return {
    origin,
    segments: [],
    reads: 0,
    places,
    seq: 0,
    floor: 1,
    place: 0,
    remains(seq) {
      this.reads++
      const place = seq < this.floor ? undefined : places[seq - 1]
      return place === undefined ? undefined : { place, body: bodyAt(origin, seq, place), isPurged: false }
    },
  }
}

function append(log: TestLog, place: number, segmentDeltas: number): void {
  log.places.push(place)
  log.seq++
  log.place = place
  const open = log.segments.at(-1)
  if (open !== undefined && open.last - open.first + 1 < segmentDeltas) Object.assign(open, { last: log.seq })
  else log.segments.push({ first: log.seq, last: log.seq, bytes: 0, time: 0 })
}

const writers = 4

function heldOf(logs: readonly TestLog[], from: number, until: number): number[] {
  return logs
    .flatMap(({ places, floor }) => places.slice(floor - 1))
    .filter((place) => place > from && place <= until)
    .sort((a, b) => a - b)
}

test('[W2] past changes are read in order, and pruned ones are reported as a gap', () => {
  fc.assert(
    fc.property(
      fc.array(fc.nat(writers - 1), { maxLength: 60 }),
      fc.array(fc.nat(20), { minLength: writers, maxLength: writers }),
      fc.nat(60),
      fc.nat(60),
      fc.option(fc.record({ after: fc.nat(20), log: fc.nat(writers - 1), floor: fc.nat(40) })),
      fc.constantFrom('', 'k', 'k1', 'k2', 'none'),
      (order, floors, from, length, prune, key) => {
        const logs = Array.from({ length: writers }, (_, at) => logOf(at))
        const search = { key, keys: new LogKeys() }
        for (const [at, writer] of order.entries()) {
          append(logs[writer] as TestLog, at + 1, 5)
          // Somebody looked for it before there was more.
          if (at === from) new LogMergeReader(logs, 0, at + 1, search).take()
        }
        const raise = (log: TestLog, floor: number): void => {
          log.floor = Math.max(log.floor, Math.min(floor, log.seq + 1))
        }
        for (const [at, log] of logs.entries()) raise(log, floors[at] ?? 0)
        const until = Math.min(from + length, order.length)
        const past = new LogMergeReader(logs, from, until, search)
        expect(past.wasCut()).toBe(heldOf(logs, from, until).length < until - from)
        const isWanted = (place: number): boolean => keyAt(place).startsWith(key)
        const held = (): number[] => heldOf(logs, from, until).filter(isWanted)
        const all = held()
        const told: number[] = []
        let wasCut = false
        let taken = 0
        for (let passed = past.take(); passed !== undefined; passed = past.take()) {
          if (isWanted(passed.place)) told.push(passed.place)
          if (++taken === prune?.after) raise(logs[prune.log] as TestLog, prune.floor)
          wasCut ||= past.wasCut()
        }
        expect(told).toEqual(all.filter((place) => told.includes(place)))
        for (const place of held()) expect(told).toContain(place)
        if (!wasCut) expect(told).toEqual(all)
      },
    ),
  )
})

test('many watches on different keys read most of the log only once', () => {
  const log = logOf(0)
  const [deltas, segmentDeltas, watchers] = [20_000, 200, 50]
  for (let place = 1; place <= deltas; place++) append(log, place, segmentDeltas)
  const keys = new LogKeys()
  for (let at = 0; at < watchers; at++) {
    const past = new LogMergeReader([log], 0, deltas, { key: `watched-${at}`, keys })
    while (past.take() !== undefined) past.isSliceRead()
  }
  expect(log.reads).toBeLessThan(2 * deltas)
})

test('a key or a prefix is found in the bytes of a delta', () => {
  const body = utf8('\u0003…tasks/é-1…')
  const found = (text: string): boolean => keyPrefilter(text)(body)
  expect(['tasks/é-1', 'tasks/', '', '\ud83d'].map(found)).toEqual([true, true, true, true])
  expect(['tasks/é-2', 'x'].map(found)).toEqual([false, false])
})
