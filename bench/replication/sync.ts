/**
 * Anti-entropy between two nodes: round trips, and bytes on the wire as the codec encodes them. Nothing is timed, so
 * the figures are the same on every machine.
 */
import { AntiEntropy } from '../../src/anti-entropy/anti-entropy.ts'
import { binaryString, compareBytes } from '../../src/base/encoding/bytes.ts'
import { prng } from '../../src/base/prng.ts'
import type { Row, RowReader, RowSink } from '../../src/base/row-interfaces.ts'
import type { Path, Siblings, TypeId } from '../../src/crdt/cell-model-and-merge.ts'
import { encodeSnapshot } from '../../src/crdt/canonical-snapshot.ts'
import { register } from '../../src/crdt/types/register.ts'
import { Replica } from '../../src/replica/replica.ts'
import { spaceRange, table, tableRange, tablesToOpen } from '../../src/replica/rows/row-keys.ts'
import type { Space } from '../../src/replica/space.ts'
import { decodePacket, encodePackets } from '../../src/wire/codec.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { keyOf, textOf } from '../harness/data.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Goal, Outcome, Plan, Scenario, Suite, Unit } from '../harness/scenario.ts'

const nowMs = 1_800_000_000_000
const pageRows = 512

/** Rows in a map, sorted for each scan. */
class Rows implements RowReader, RowSink {
  readonly rows: Map<string, Uint8Array>
  /** Log rows are dropped, so that the other side needs a snapshot transfer instead of deltas. */
  withoutLog = false

  constructor(rows: Map<string, Uint8Array> = new Map()) {
    this.rows = rows
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.rows.get(binaryString(key))
  }

  put(key: Uint8Array, value: Uint8Array): void {
    if (this.withoutLog && key[0] === table.log) return
    this.rows.set(binaryString(key), value.slice())
  }

  del(key: Uint8Array): void {
    this.rows.delete(binaryString(key))
  }

  list({ gte, lt }: { readonly gte: Uint8Array; readonly lt: Uint8Array }): Row[] {
    const [from, to] = [binaryString(gte), binaryString(lt)]
    const names: string[] = []
    for (const name of this.rows.keys()) if (name >= from && name < to) names.push(name)
    const bytes = (name: string): Uint8Array => Uint8Array.from(name, (unit) => unit.charCodeAt(0))
    return names.sort().map((name) => [bytes(name), this.rows.get(name) as Uint8Array])
  }
}

function open(rows: Rows, node: string, epoch: number): Replica {
  const replica = new Replica({
    node,
    epoch: epoch.toString(16).padStart(16, '0'),
    rows,
    cacheBytes: 64_000_000,
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
  })
  for (const each of tablesToOpen) for (const [key, value] of rows.list(tableRange(each))) replica.load(key, value)
  return replica
}

class Side {
  readonly node: NodeId
  readonly rows: Rows
  readonly replica: Replica
  readonly space: Space
  readonly sync: AntiEntropy
  readonly scans = new Map<number, { readonly list: readonly Row[]; at: number }>()

  constructor(node: string, rows: Rows) {
    this.node = node as NodeId
    this.rows = rows
    this.replica = open(rows, node, 1)
    this.space = this.replica.open('s')
    this.sync = new AntiEntropy({ node: this.node, replica: this.replica, random: prng(1) })
  }

  write(key: string, value: string): void {
    this.replica.transact(this.space, { nowMs, agent: 'agent-7', reason: undefined }, (change) =>
      change.run(this.space.entry(key), register, register.operations['set'] as never, { value }),
    )
  }

  commit(): void {
    const batch = this.replica.takeBatch(this.rows)
    if (batch === 0) return
    this.replica.stored(batch)
    this.sync.stored(nowMs)
  }
}

interface Exchanged {
  /** The bytes of all packets, with one frame per packet. */
  readonly total: number
  readonly roundTrips: number
  /** Round trips until the first delta or cell arrived. */
  readonly first: number
}

/** Sends digests and runs both sides until nothing is in flight. Each frame takes half a round trip. */
function exchange(a: Side, b: Side): Exchanged {
  for (const [one, other] of [
    [a, b],
    [b, a],
  ] as const) {
    one.sync.linkUp(other.node, nowMs)
    one.sync.holds(other.node, new Set([one.space.id]))
  }
  let total = 0
  let half = 0
  let first = 0
  let flying: { readonly to: Side; readonly from: Side; readonly packet: Uint8Array }[] = []
  const collect = (side: Side): void => {
    for (;;) {
      const outputs = side.sync.outputs.splice(0)
      if (outputs.length === 0 && !side.replica.dirty) return
      for (const output of outputs) {
        if (output.kind === 'send') {
          for (const packet of encodePackets([output.frame])) {
            total += packet.length
            flying.push({ to: side === a ? b : a, from: side, packet })
          }
        } else if (output.kind === 'scan') {
          side.scans.set(output.scan, { list: side.rows.list(spaceRange(table[output.rows], output.space)), at: 0 })
        } else if (output.kind === 'more') {
          const scan = side.scans.get(output.scan)
          if (scan === undefined) continue
          const rows = output.withoutRows === true ? [] : scan.list.slice(scan.at, (scan.at += pageRows))
          side.sync.page(output.scan, rows, scan.at >= scan.list.length, side.rows, nowMs)
        } else if (output.kind === 'end-scan') side.scans.delete(output.scan)
        else if (output.kind === 'fault') throw new Error(output.message)
      }
      side.commit()
    }
  }
  a.sync.sendDigests(b.node)
  collect(a)
  while (flying.length > 0) {
    const arriving = flying
    flying = []
    half++
    // Everything that was sent has left the socket.
    if (a.sync.drained(b.node, nowMs)) collect(a)
    if (b.sync.drained(a.node, nowMs)) collect(b)
    for (const { to, from, packet } of arriving) {
      for (const frame of decodePacket(packet).frames) {
        if (first === 0 && (frame.kind === 'deltas' || frame.kind === 'snapshot-chunk')) first = half
        to.sync.handle(from.node, frame, nowMs)
      }
      collect(to)
    }
  }
  return { total, roundTrips: half / 2, first: first / 2 }
}

let made: { readonly entries: number; readonly rows: Rows } | undefined

/** A space with this many entries, written by a hundred origins, and a copy of it for another node. */
function filledPair(entries: number): [Rows, Rows] {
  if (made?.entries !== entries) made = { entries, rows: fill(entries) }
  const { rows } = made.rows
  return [new Rows(new Map(rows)), new Rows(new Map(rows))]
}

const origins = 100

function fill(entries: number): Rows {
  const rows = new Rows()
  rows.withoutLog = true
  const chance = prng(1)
  for (let writer = 0; writer < origins; writer++) {
    const replica = open(rows, 'aaaaaaaaaaaaaaaa', 100 + writer)
    const space = replica.open('s')
    const commit = (): void => {
      const batch = replica.takeBatch(rows)
      if (batch > 0) replica.stored(batch)
    }
    for (let i = writer; i < entries; i += origins) {
      const value = textOf(i, chance)
      replica.transact(space, { nowMs: nowMs - entries + i, agent: 'agent-7', reason: undefined }, (change) =>
        change.run(space.entry(keyOf(i)), register, register.operations['set'] as never, { value }),
      )
      if (i % 4096 < origins) commit()
    }
    commit()
  }
  rows.withoutLog = false
  return rows
}

function figure(name: string, unit: Unit, value: number, goal?: Goal): Figure {
  return { name, unit, value: exactly(value), ...(goal && { goal }) }
}

interface Cost {
  readonly bytes: number
  readonly roundTrips: number
}

/** A vector with 16 bytes and a sequence number for every origin, in both directions. */
function fullVectors(origins: number): Cost {
  return { bytes: 2 * origins * (16 + 3), roundTrips: 1 }
}

function costs(name: string, { bytes, roundTrips }: Cost): Figure[] {
  return [figure(`${name}: bytes`, 'bytes', bytes), figure(`${name}: round trips`, 'round trips', roundTrips)]
}

const sizes = ({ quick }: Plan): readonly number[] => (quick ? [10_000, 100_000] : [10_000, 100_000, 1_000_000])

const sizeName = (entries: number): string => `10^${Math.log10(entries)}`

const equal: Scenario = {
  name: 'equal replicas',
  measures: 'One round: the digest of one space, sent to a peer with the same state.',
  async run(plan: Plan): Promise<Outcome> {
    const figures: Figure[] = []
    for (const entries of sizes(plan)) {
      plan.progress(`equal, ${entries}`)
      const [one, other] = filledPair(entries)
      const traffic = exchange(new Side('aaaaaaaaaaaaaaaa', one), new Side('bbbbbbbbbbbbbbbb', other))
      figures.push(figure(`${sizeName(entries)} entries: bytes`, 'bytes', traffic.total, { atMost: 32 }))
      figures.push(
        figure(`${sizeName(entries)} entries: answers`, 'round trips', traffic.roundTrips - 0.5, { atMost: 0 }),
      )
    }
    return { figures: [...figures, ...costs('full version vectors', fullVectors(origins))] }
  },
}

const missedWrites: Scenario = {
  name: 'missed writes',
  measures:
    'A peer is missing the last d deltas of one writer, in a space of 100 origins; one digest from a node that has them.',
  async run(plan: Plan): Promise<Outcome> {
    const figures: Figure[] = []
    for (const entries of sizes(plan)) {
      for (const count of [1, 100, 10_000]) {
        plan.progress(`missed ${count} of ${entries}`)
        const [one, other] = filledPair(entries)
        const a = new Side('aaaaaaaaaaaaaaaa', one)
        const b = new Side('bbbbbbbbbbbbbbbb', other)
        const chance = prng(2)
        for (let i = 0; i < count; i++) a.write(keyOf(chance.below(entries)), textOf(i, chance))
        a.commit()
        let deltaBytes = 0
        const log = a.space.history.log(a.replica.origin)
        for (let seq = 1; seq <= log.seq; seq++) deltaBytes += log.entry(seq)?.body.length ?? 0
        const traffic = exchange(a, b)
        if (compareBytes(a.space.history.contextDigest(), b.space.history.contextDigest()) !== 0)
          throw new Error('they differ')
        const max = 1.15 * deltaBytes + 6 * (origins + 1) + 100
        const name = `${sizeName(entries)} entries, ${count} missed`
        figures.push(figure(`${name}: bytes`, 'bytes', traffic.total, { atMost: Math.floor(max) }))
        figures.push(figure(`${name}: of it deltas`, 'bytes', deltaBytes))
        // Counted from when the peer learns of the deltas. Before that, the digest takes half a round trip.
        figures.push(figure(`${name}: to the first`, 'round trips', traffic.first - 0.5, { atMost: 1 }))
      }
    }
    return {
      figures: [...figures, ...costs('full version vectors, without deltas', fullVectors(origins + 1))],
      notes: ['bytes: all frames, including digests and the proof of equality at the end'],
    }
  },
}

const prunedWrites: Scenario = {
  name: 'pruned writes',
  measures:
    'A peer is missing overwrites of some entries, and the log no longer has them: a snapshot of the difference.',
  async run(plan: Plan): Promise<Outcome> {
    const figures: Figure[] = []
    for (const entries of plan.quick ? [10_000] : sizes(plan)) {
      for (const oneIn of [1000, 20]) {
        plan.progress(`pruned ${entries / oneIn} of ${entries}`)
        const [one, other] = filledPair(entries)
        const a = new Side('aaaaaaaaaaaaaaaa', one)
        const b = new Side('bbbbbbbbbbbbbbbb', other)
        const chance = prng(2)
        for (let i = 0; i < entries; i += oneIn) a.write(keyOf(i), textOf(i, chance))
        do a.commit()
        while (a.replica.prune(nowMs + 1e9, { retentionMs: 0, retentionBytes: 0 }).more)
        a.commit()
        const { total, roundTrips } = exchange(a, b)
        if (a.space.tree.root.some((lane, at) => lane !== b.space.tree.root[at])) throw new Error('they differ')
        figures.push(...costs(`${sizeName(entries)} entries, ${entries / oneIn} changed`, { bytes: total, roundTrips }))
      }
    }
    return { figures }
  },
}

function cellsOf(space: Space, rows: Rows): (readonly [string, TypeId, Path, Siblings])[] {
  const cells: (readonly [string, TypeId, Path, Siblings])[] = []
  for (const [key, row] of rows.list(spaceRange(table.entry, space.number))) {
    const entry = space.entries.fromRow(new TextDecoder().decode(key.subarray(2)), row)
    for (const type of entry.types()) {
      for (const [path, siblings] of entry.cells(type).all()) cells.push([entry.key, type, path, siblings])
    }
  }
  return cells
}

const join: Scenario = {
  name: 'cold join',
  measures: 'An empty node bootstraps a space: all bytes, compared with those of the canonical snapshot of its state.',
  async run(plan: Plan): Promise<Outcome> {
    const figures: Figure[] = []
    for (const entries of sizes(plan)) {
      plan.progress(`cold join of ${entries}`)
      const [rows] = filledPair(entries)
      const a = new Side('aaaaaaaaaaaaaaaa', rows)
      const cells = cellsOf(a.space, rows)
      let state = 0
      // In parts, because a single snapshot of a large space would only fill the memory.
      for (let at = 0; at < cells.length; at += 100_000) {
        state += encodeSnapshot(a.space.vector, cells.slice(at, at + 100_000)).length
      }
      cells.length = 0
      const b = new Side('bbbbbbbbbbbbbbbb', new Rows())
      const traffic = exchange(a, b)
      if (a.space.tree.root.some((lane, at) => lane !== b.space.tree.root[at])) throw new Error('they differ')
      figures.push(figure(`${sizeName(entries)} entries: bytes / state`, 'x', traffic.total / state, { atMost: 1.1 }))
      figures.push(figure(`${sizeName(entries)} entries: bytes`, 'bytes', traffic.total))
      figures.push(figure(`${sizeName(entries)} entries: to the first cell`, 'round trips', traffic.first - 0.5))
    }
    return { figures }
  },
}

export const sync: Suite = {
  name: 'sync',
  description: 'anti-entropy between two nodes: bytes and round trips',
  scenarios: [equal, missedWrites, prunedWrites, join],
}
