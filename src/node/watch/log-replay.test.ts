import { expect, test } from 'vitest'
import { utf8 } from '../../base/encoding/bytes.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { encodeDelta } from '../../crdt/delta.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import type { LogRow, Segment } from '../../replica/log/origin-delta-log.ts'
import { LogKeys, LogMergeReader, keyPrefilter } from './log-replay.ts'
import { fc } from '../../../test/support/fast-check.ts'

interface TestLog {
  readonly origin: OriginId
  readonly places: number[]
  seq: number
  floor: number
  localSeq: number
  readonly segments: Segment[]
  /** How often it was read. */
  reads: number
  entryOrRemainder(seq: number): LogRow | undefined
  nextNaming(keys: unknown, seq: number): number
}

/** The key that the delta at a local sequence number writes to. */
const keyAt = (localSeq: number): string => `k${(localSeq * localSeq) % 7}`

function bodyAt(origin: OriginId, seq: number, localSeq: number): Uint8Array {
  const write = { key: keyAt(localSeq), type: 1, path: rootPath, value: Uint8Array.of(1), expires: 0, supersedes: [] }
  const link = { prevHashHigh: 0, prevHashLow: 0 }
  const content = { time: localSeq, context: [], agent: 'a', reason: undefined, clears: [], writes: [write] }
  return encodeDelta({ origin, seq, ...link, ...content })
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
    localSeq: 0,
    entryOrRemainder(seq) {
      this.reads++
      const localSeq = seq < this.floor ? undefined : places[seq - 1]
      return localSeq === undefined
        ? undefined
        : { localSeq, body: bodyAt(origin, seq, localSeq), isPurged: false, replaced: undefined }
    },
    nextNaming: (_keys, seq) => seq,
  }
}

function append(log: TestLog, localSeq: number, segmentDeltas: number): void {
  log.places.push(localSeq)
  log.seq++
  log.localSeq = localSeq
  const open = log.segments.at(-1)
  if (open !== undefined && open.last - open.first + 1 < segmentDeltas) Object.assign(open, { last: log.seq })
  else log.segments.push({ first: log.seq, last: log.seq, bytes: 0, time: 0 })
}

const writers = 4

function retainedIn(logs: readonly TestLog[], from: number, until: number): number[] {
  return logs
    .flatMap(({ places, floor }) => places.slice(floor - 1))
    .filter((localSeq) => localSeq > from && localSeq <= until)
    .sort((a, b) => a - b)
}

test('[W2] past changes are read in order, and pruned ones are reported as a gap', async () => {
  await fc.assert(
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
          // Index the segments before they are complete, as an earlier search would.
          if (at === from) new LogMergeReader(logs, 0, at + 1, search).take()
        }
        const raise = (log: TestLog, floor: number): void => {
          log.floor = Math.max(log.floor, Math.min(floor, log.seq + 1))
        }
        for (const [at, log] of logs.entries()) raise(log, floors[at] ?? 0)
        const until = Math.min(from + length, order.length)
        const past = new LogMergeReader(logs, from, until, search)
        expect(past.takeGap()).toBe(retainedIn(logs, from, until).length < until - from)
        const isWanted = (localSeq: number): boolean => keyAt(localSeq).startsWith(key)
        const retained = (): number[] => retainedIn(logs, from, until).filter(isWanted)
        const all = retained()
        const replayed: number[] = []
        let hasGap = false
        let taken = 0
        for (let passed = past.take(); passed !== undefined; passed = past.take()) {
          if (isWanted(passed.localSeq)) replayed.push(passed.localSeq)
          if (++taken === prune?.after) raise(logs[prune.log] as TestLog, prune.floor)
          hasGap ||= past.takeGap()
        }
        expect(replayed).toEqual(all.filter((localSeq) => replayed.includes(localSeq)))
        for (const localSeq of retained()) expect(replayed).toContain(localSeq)
        if (!hasGap) expect(replayed).toEqual(all)
      },
    ),
  )
})

test('many watches on different keys read most of the log only once', () => {
  const log = logOf(0)
  const [deltas, segmentDeltas, watchers] = [20_000, 200, 50]
  for (let localSeq = 1; localSeq <= deltas; localSeq++) append(log, localSeq, segmentDeltas)
  const keys = new LogKeys()
  for (let at = 0; at < watchers; at++) {
    const past = new LogMergeReader([log], 0, deltas, { key: `watched-${at}`, keys })
    while (past.take() !== undefined) past.isSliceExhausted()
  }
  expect(log.reads).toBeLessThan(2 * deltas)
})

test('a key or a prefix is found in the bytes of a delta', () => {
  const body = utf8('\u0003…tasks/é-1…')
  const found = (text: string): boolean => keyPrefilter(text)(body)
  expect(['tasks/é-1', 'tasks/', '', '\ud83d'].map(found)).toEqual([true, true, true, true])
  expect(['tasks/é-2', 'x'].map(found)).toEqual([false, false])
})
