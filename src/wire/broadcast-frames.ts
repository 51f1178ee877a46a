/** Codecs for the broadcast (Plumtree) frames: `deltas`, `ihave`, `pull` and `prune`. */
import { assert } from '../base/assert.ts'
import type { Reader, Writer } from '../base/encoding/msgpack.ts'
import type { OriginId } from '../crdt/version-vector.ts'
import {
  bounded,
  frameOf,
  nodeIds,
  readDots,
  readFlags,
  readTable,
  spaceId,
  writeDots,
  writeFlags,
  writeTable,
} from './frame-fields.ts'
import type { FrameCodecs } from './frame-fields.ts'
import type { Run } from './frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

/**
 * Writes runs of consecutive deltas from one origin, each as [index, step, count, body, …].
 *
 * - `index` is the origin's position in the frame's table of origins, which lists them in the order of their first run.
 * - In an origin's first run, `step` is the run's first sequence number.
 * - In a later run, `step` is the number of deltas skipped since the origin's previous run, so 0 means no gap.
 */
function writeRuns(writer: Writer, runs: readonly Run[], indexes: ReadonlyMap<OriginId, number>): void {
  const next = new Map<OriginId, number>()
  let items = 0
  for (const { bodies } of runs) items += 3 + bodies.length
  writer.array(items)
  for (const { origin, seq, bodies } of runs) {
    writer.number(indexes.get(origin) as number)
    writer.number(seq - (next.get(origin) ?? 0))
    writer.number(bodies.length)
    for (const body of bodies) writer.bin(body)
    next.set(origin, seq + bodies.length)
  }
}

function readRuns(reader: Reader, origins: readonly OriginId[]): Run[] {
  const runs: Run[] = []
  const next: number[] = []
  let deltas = 0
  let left = reader.array()
  while (left > 0) {
    const index = reader.uint(next.length)
    const origin = origins[index]
    if (origin === undefined) reader.fail('an origin that is not in the table')
    const seq = (next[index] ?? 0) + reader.number()
    const count = reader.uint()
    if (!Number.isSafeInteger(seq) || seq < 1 || count - 1 > Number.MAX_SAFE_INTEGER - seq) {
      reader.fail('a sequence out of range')
    }
    if (count === 0) reader.fail('a run without deltas')
    left -= 3 + count
    if (left < 0) reader.fail('an incomplete run')
    deltas = bounded(deltas + count, wireLimits.frameDeltas, 'deltas of a frame')
    const bodies: Uint8Array[] = []
    for (let i = 0; i < count; i++) bodies.push(reader.bin())
    runs.push({ origin, seq, bodies })
    next[index] = seq + count
  }
  if (left !== 0) reader.fail('an incomplete run')
  if (next.length !== origins.length) reader.fail('an unused origin in the table')
  if (new Set(origins).size !== origins.length) reader.fail('an origin that is listed twice')
  return runs
}

/**
 * The highest hop count that a `deltas` frame carries. The count is packed into the flags, and this limit keeps them in
 * one byte.
 */
const hopsMask = 31
/** The number of flag bits below the hop count. */
const hopsShift = 2

export const deltaFrames: FrameCodecs<'deltas' | 'ihave' | 'pull' | 'prune'> = {
  deltas: {
    code: 0x10,
    fields: 3,
    write(writer, { space, runs, cause, more, hops }) {
      const indexes = new Map<OriginId, number>()
      let deltas = 0
      for (const { origin, seq, bodies } of runs) {
        assert(bodies.length > 0 && seq >= 1, 'a run has deltas, and sequences start at 1')
        deltas += bodies.length
        if (!indexes.has(origin)) indexes.set(origin, indexes.size)
      }
      assert(deltas <= wireLimits.frameDeltas, 'a frame holds no more deltas than the limit')
      writeTable(writer, space, [...indexes.keys()])
      assert(hops >= 0 && hops <= hopsMask && (hops === 0 || cause === 'push'), 'only a push has hops, at most 31')
      writer.number((hops << hopsShift) | (more ? 2 : 0) | (cause === 'catch-up' ? 1 : 0))
      writeRuns(writer, runs, indexes)
    },
    read(reader) {
      const { space, origins } = readTable(reader)
      const flags = readFlags(reader)
      const runs = readRuns(reader, origins)
      const isPush = (flags & 1) === 0
      const hops = isPush ? (flags >>> hopsShift) & hopsMask : 0
      return { kind: 'deltas', space, runs, cause: isPush ? 'push' : 'catch-up', more: (flags & 2) !== 0, hops }
    },
  },
  ihave: {
    code: 0x11,
    fields: 2,
    write: (writer, { space, dots }) => writeDots(writer, space, dots),
    read: (reader) => ({ kind: 'ihave', ...readDots(reader, 1) }),
  },
  pull: {
    code: 0x12,
    fields: 3,
    write(writer, { space, after, graft }) {
      writeDots(writer, space, after)
      writeFlags(writer, graft)
    },
    // The minimum sequence number is 0 here, because a pull from 0 requests all deltas of the origin.
    read(reader) {
      const { space, dots } = readDots(reader, 0)
      return { kind: 'pull', space, after: dots, graft: (readFlags(reader) & 1) !== 0 }
    },
  },
  prune: frameOf('prune', 0x13, { space: spaceId, writers: nodeIds }),
}
