/** Every decoder for data from outside. A new target is one entry at the end. */
import { isDeepStrictEqual } from 'node:util'
import { equalBytes } from '../../src/base/encoding/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { encodeValue } from '../../src/base/encoding/encode-value.ts'
import { Reader, Writer, decodeValue, skipValue } from '../../src/base/encoding/msgpack.ts'
import { prng } from '../../src/base/prng.ts'
import { decodeDelta, encodeDelta, type Delta, deltaParts } from '../../src/crdt/delta.ts'
import { originId } from '../../src/crdt/version-vector.ts'
import { State, decodeSnapshot } from '../support/crdt/state.test-model.ts'
import { checkChunks } from '../../src/crdt/types/doc/automerge-check.ts'
import { editing as automergeEditing } from '../support/crdt/types/automerge-edits.test-model.ts'
import { types } from '../../src/crdt/types/all-types.ts'
import { checkUpdate } from '../../src/crdt/types/text/yjs-check.ts'
import { editing as yjsEditing } from '../support/crdt/types/yjs-edits.test-model.ts'
import { anyValue, workload } from '../../packages/testing/sim/crdt-workload.ts'
import { Ranks } from '../../src/replica/log/origin-order.ts'
import { readSpaceIdentity } from '../../src/replica/space.ts'
import { readSum, writeSum } from '../../src/replica/merkle-tree.ts'
import { crc32c, maskCrc } from '../../src/store/crc32c.ts'
import { catchRejection } from '../../src/base/encoding/bounded-reader.ts'
import { readLevelLog, snappyDecode } from '../../src/store/level-files.ts'
import { encodeCompactDelta, isCompactDelta, expandCompactDelta } from '../../src/wire/compact-delta.ts'
import { decodeMessage, encodeMessage } from '../../src/wire/channels.ts'
import { turnsChannel, type TurnMessage } from '../../src/coordination/messages.ts'
import { decodePacket, encodePackets, protocolVersion } from '../../src/wire/codec.ts'
import type { Frame, NodeId } from '../../src/wire/frame-types.ts'
import { spaceIdOf } from '../../src/wire/short-ids.ts'
import { admission } from './admission.ts'
import { cellsTarget } from './cells.ts'
import { machine } from './machine.ts'
import { hold, taken, type Target } from './target.ts'
import { sampledFrames } from './sampled-frames.ts'

const origins = [originId('a'.repeat(32)), originId('b'.repeat(32)), originId('0123456789abcdef'.repeat(2))] as const
const deltaSeq = 1_000_000

/** Deltas of every type, in the order in which they were written, and the resulting state. */
function histories(): { deltas: Delta[]; states: State[] } {
  const deltas: Delta[] = []
  const states: State[] = []
  const chance = prng(3)
  for (const type of types) {
    const state = new State()
    for (let i = 0; i < 40; i++) {
      const write = { origin: chance.pick(origins), time: 3e15 + i * 5000, agent: chance.pick(['agent-7', 'é']) }
      const key = chance.pick(['k', 'task-1', '😀'])
      const cells = state.entry(key).cells(type.id)
      const [name, args] = (workload[type.name] as (typeof workload)[string])(chance, type.read(cells).value)
      try {
        const { delta } = state.local(write, key, type, name, args)
        if (delta !== undefined) deltas.push(delta)
        if (i % 13 === 12) {
          const removal = state.delete(write, key, (id) => types.find((other) => other.id === id))
          if (removal !== undefined) deltas.push(removal)
        }
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
      }
      if (i % 8 === 0) states.push(state.clone())
    }
    states.push(state)
  }
  return { deltas, states }
}

let made: ReturnType<typeof histories> | undefined
const history = (): ReturnType<typeof histories> => (made ??= histories())

/** The allowed rejections of our decoders: one sentence with one of these codes. */
function rejection(error: unknown, ...codes: readonly string[]): string {
  if (!(error instanceof SkeinError) || !codes.includes(error.code)) throw error
  return error.message
}

const packet: Target = {
  name: 'packet',
  corpus() {
    const frames = sampledFrames.flat()
    const runs = history().deltas.map((delta) => ({
      origin: delta.origin,
      seq: delta.seq,
      bodies: [encodeDelta(delta)],
    }))
    const deltas: Frame[] = [1, 3, 30].map((count) => ({
      kind: 'deltas',
      space: spaceIdOf('tasks', 1),
      runs: runs.slice(0, count),
      cause: 'catch-up',
      more: true,
      hops: 0,
    }))
    return [
      ...frames.flatMap((frame) => encodePackets([frame])),
      ...encodePackets(frames.slice(0, 8)),
      ...deltas.flatMap((frame) => [...encodePackets([frame]), ...encodePackets([frame], { compressed: true })]),
    ]
  },
  run(bytes) {
    const { frames, fault } = decodePacket(bytes)
    const known = frames.filter((frame) => frame.kind !== 'hello' || frame.version === protocolVersion)
    const again = encodePackets(known)
    hold(
      isDeepStrictEqual(
        again.flatMap((part) => decodePacket(part).frames),
        known,
      ),
      'frames that were taken come back as they were',
    )
    return fault?.message ?? taken
  },
}

function withoutLaterParts(body: Uint8Array): Uint8Array {
  const reader = new Reader(body)
  if (reader.array() === deltaParts) return body
  const from = reader.at
  for (let part = 0; part < deltaParts; part++) reader.skip()
  return Uint8Array.from([0x90 + deltaParts, ...body.subarray(from, reader.at)])
}

const delta: Target = {
  name: 'delta',
  corpus: () => history().deltas.map(encodeDelta),
  run(bytes) {
    let decoded: Delta
    try {
      decoded = decodeDelta(origins[0], deltaSeq, bytes)
    } catch (error) {
      return rejection(error, 'malformed')
    }
    hold(equalBytes(encodeDelta(decoded), withoutLaterParts(bytes)), 'a delta has one form')
    return taken
  },
}

const ranks = new Ranks(new Map(origins.map((origin) => [origin, deltaSeq])))

const brief: Target = {
  name: 'brief delta',
  corpus: () => history().deltas.map((one) => encodeCompactDelta(one, encodeDelta(one), ranks) as Uint8Array),
  run(bytes) {
    if (!isCompactDelta(bytes)) return 'not brief'
    try {
      return expandCompactDelta(bytes, origins[0], ranks, new Map()) === undefined ? 'unread' : taken
    } catch (error) {
      return rejection(error, 'malformed')
    }
  },
}

const snapshot: Target = {
  name: 'snapshot',
  corpus: () => history().states.map((state) => state.encode()),
  run(bytes) {
    try {
      decodeSnapshot(bytes, new Map(), () => {})
    } catch (error) {
      rejection(error, 'malformed')
    }
    try {
      hold(equalBytes(State.decode(bytes).encode(), bytes), 'a snapshot that was taken has one form')
    } catch (error) {
      return rejection(error, 'malformed')
    }
    return taken
  },
}

const messagePack: Target = {
  name: 'messagepack',
  corpus() {
    const chance = prng(7)
    return Array.from({ length: 100 }, () => encodeValue(anyValue(chance, 4)))
  },
  run(bytes) {
    let answer = taken
    try {
      const value = decodeValue(bytes)
      hold(skipValue(bytes, 0) === bytes.length, 'a value ends where its headers say')
      hold(equalBytes(encodeValue(value), bytes), 'a value that was taken has one form')
    } catch (error) {
      // A field called __proto__ can be read as data, but writing it is rejected.
      answer = rejection(error, 'malformed', 'invalid_argument')
    }
    try {
      hold(skipValue(bytes, 0) <= bytes.length, 'skipping stays inside the bytes')
    } catch (error) {
      rejection(error, 'malformed')
    }
    return answer
  },
}

const yjs: Target = {
  name: 'yjs',
  corpus: () => yjsEditing(prng(5), 3, 60).updates,
  run(bytes) {
    const checked = checkUpdate(bytes)
    return 'rejection' in checked ? checked.rejection : taken
  },
}

const automerge: Target = {
  name: 'automerge',
  corpus: () => automergeEditing(prng(5), 3, 60).changes,
  run(bytes) {
    const checked = checkChunks(bytes)
    return 'rejection' in checked ? checked.rejection : taken
  },
}

const leafRow: Target = {
  name: 'leaf-row',
  corpus() {
    return [0, 5, 70_000].map((count) => {
      const writer = new Writer()
      writer.begin()
      writeSum(writer, Uint32Array.of(1, 2, 0xffff_ffff, 4, count))
      return writer.finish()
    })
  },
  run(bytes) {
    const sum = new Uint32Array(5)
    try {
      readSum(bytes, sum)
    } catch (error) {
      return rejection(error, 'malformed')
    }
    return taken
  },
}

const spaceRow: Target = {
  name: 'space-row',
  corpus: () => [encodeValue(['tasks', 1, 0]).subarray(1), encodeValue(['é😀', 70_000]).subarray(1)],
  run(bytes) {
    try {
      readSpaceIdentity(1, bytes)
    } catch (error) {
      return rejection(error, 'malformed')
    }
    return taken
  },
}

/** A record in one piece as LevelDB's log has it: checksum, length, type. */
function logRecord(bytes: Uint8Array): Uint8Array {
  const record = Uint8Array.of(0, 0, 0, 0, bytes.length & 0xff, bytes.length >> 8, 1, ...bytes)
  new DataView(record.buffer).setUint32(0, maskCrc(crc32c(record, 6)), true)
  return record
}

/** The log that a LevelDB writes: blocks of records. */
const levelLog: Target = {
  name: 'level-log',
  corpus() {
    const records = history()
      .deltas.slice(0, 10)
      .map((each) => logRecord(encodeDelta(each)))
    return [...records, Buffer.concat(records), logRecord(new Uint8Array(0)), new Uint8Array(40)].map((bytes) =>
      Uint8Array.from(bytes),
    )
  },
  run(bytes) {
    const { records, damage, torn } = readLevelLog('x', bytes)
    hold(records >= 0, 'records are counted')
    return damage?.message ?? (torn === undefined ? taken : 'torn')
  },
}

const snappy: Target = {
  name: 'snappy',
  corpus: () => [
    Uint8Array.of(5, 4 << 2, 1, 2, 3, 4, 5),
    Uint8Array.of(20, 3 << 2, 1, 2, 3, 4, (15 << 2) | 2, 4, 0),
    Uint8Array.of(12, 3 << 2, 1, 2, 3, 4, (4 << 2) | 1, 4),
  ],
  run(bytes) {
    try {
      const found = catchRejection(() => snappyDecode(bytes))
      if ('rejection' in found) return found.rejection
    } catch (error) {
      if (!(error instanceof RangeError) || error.message.startsWith('Invalid')) throw error
      return error.message
    }
    return taken
  },
}

/** Lets a reader start and end within its bytes. */
const bounds: Target = {
  name: 'reader',
  corpus: () => messagePack.corpus(),
  run(bytes) {
    const [from, to] = [bytes.length >> 2, bytes.length - (bytes.length >> 2)]
    const reader = new Reader(bytes, from, to)
    try {
      while (!reader.done) {
        reader.value()
        hold(reader.at <= to, 'a reader stays inside its bytes')
      }
    } catch (error) {
      return rejection(error, 'malformed')
    }
    return taken
  },
}

const turns: Target = {
  name: 'turns',
  corpus() {
    const name = { space: spaceIdOf('tasks', 1), id: 300 }
    const dots = origins.map((origin) => ({ origin, seq: deltaSeq }))
    const messages: TurnMessage[] = [
      { kind: 'ask', ...name, written: ['k', '😀'], read: ['task-1'], hasMoved: true },
      { kind: 'grant', ...name, dots, isDoubtful: false },
      { kind: 'release', ...name, dots: dots.slice(0, 1) },
      { kind: 'refuse', ...name, lacksSpace: true },
      { kind: 'poll', space: name.space },
      { kind: 'vector', space: name.space, dots },
      { kind: 'ping', id: 1 },
      { kind: 'pong', id: 70_000 },
      { kind: 'baseline', space: name.space, dots },
      { kind: 'advanced', ...name },
      { kind: 'forward', ...name, written: ['k'], read: ['task-1'] },
      { kind: 'relays' },
      { kind: 'relayed', ...name },
      { kind: 'lost', ...name },
      { kind: 'sought', home: '00000000000000aa' as NodeId, isReached: true },
    ]
    return messages.map((message) => encodeMessage(turnsChannel, message).body)
  },
  run(bytes) {
    const decoded = decodeMessage(turnsChannel, bytes)
    if ('error' in decoded) return rejection(decoded.error, 'malformed', 'too_large')
    if (decoded.message === undefined) return 'unknown kind'
    const again = decodeMessage(turnsChannel, encodeMessage(turnsChannel, decoded.message).body)
    hold(isDeepStrictEqual(again, decoded), 'a message that was taken comes back as it was')
    return taken
  },
}

export const targets: readonly Target[] = [
  packet,
  delta,
  brief,
  snapshot,
  cellsTarget(() => history().states, types),
  messagePack,
  bounds,
  yjs,
  automerge,
  leafRow,
  spaceRow,
  levelLog,
  snappy,
  admission,
  machine,
  turns,
]
