/**
 * Encodes and decodes the canonical snapshot of a space. It is canonical in that replicas with equal state produce
 * identical bytes.
 */
import { assert } from '../base/assert.ts'
import { compareUtf8, utf8Length } from '../base/encoding/bytes.ts'
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import type { Path, Siblings, TypeId } from './cell-model-and-merge.ts'
import { compareCells, type EncodedSibling } from './encoded-sibling.ts'
import { covers, readOrigin, writeOrigin, type OriginId, type ReadonlyVector, type Vector } from './version-vector.ts'

const sameKey = 1
const sameCell = 2
const sameType = 4
const sameOrigin = 8
const sameAgent = 16
const hasExpiry = 32

/** The initial size of the encoding buffers. They grow as needed, and most snapshots are small. */
const snapshotBytes = 4096

/**
 * Encodes the canonical snapshot: one MessagePack array of origins, their sequence numbers, agents and items. There is
 * one item per sibling, ordered by key, type and path. Each item contains only what differs from the previous item, and
 * sequence numbers and times are delta-encoded.
 */
export class SnapshotWriter {
  /** The items, without their indexes into the lists of origins and agents. Those lists are sorted only at the end. */
  readonly #body: Writer
  /** The places in `#body` where `finish` inserts an index, in order. */
  readonly #references: { readonly at: number; readonly list: 'origins' | 'agents'; readonly name: string }[] = []
  readonly #agents = new Set<string>()
  /** For each origin, the sequence number of its latest item. For the origin of `#last`, it may be out of date. */
  readonly #seqs = new Map<OriginId, number>()
  #items = 0
  #last: EncodedSibling | undefined

  constructor(expectedBytes: number = snapshotBytes) {
    this.#body = new Writer(expectedBytes)
  }

  /** The origins of the siblings added so far. */
  get origins(): Iterable<OriginId> {
    return this.#seqs.keys()
  }

  /** Returns an upper bound on the bytes that `add` would add to the snapshot for this sibling. */
  maxBytesOf({ key, origin, agent, pathFrom, pathTo, valueFrom, valueTo }: EncodedSibling): number {
    const last = this.#last
    let sizeBytes = 28 + (pathTo - pathFrom) + (valueTo - valueFrom)
    if (key !== last?.key) sizeBytes += utf8Length(key) + 6
    if (origin !== last?.origin && !this.#seqs.has(origin)) sizeBytes += 27
    if (agent !== last?.agent && !this.#agents.has(agent)) sizeBytes += utf8Length(agent) + 5
    return sizeBytes
  }

  /** Adds a sibling. Siblings must be added in snapshot order. */
  add(sibling: EncodedSibling): void {
    const { key, type, origin, seq, agent, expires, bytes } = sibling
    const body = this.#body
    const last = this.#last
    const lastKey = last?.key ?? ''
    const head =
      (key === lastKey ? sameKey : 0) |
      (key === last?.key && compareCells(last, sibling) === 0 ? sameCell : 0) |
      (type === (last?.type ?? 0) ? sameType : 0) |
      (origin === last?.origin ? sameOrigin : 0) |
      (agent === last?.agent ? sameAgent : 0) |
      (expires !== 0 ? hasExpiry : 0)
    body.byte(head)
    let items = 4
    if ((head & sameKey) === 0) {
      const shared = sharedPrefix(lastKey, key)
      body.number(shared)
      body.string(key.slice(shared))
      items += 2
    }
    if ((head & sameType) === 0) {
      body.number(type)
      items++
    }
    if ((head & sameCell) === 0) {
      body.rawPart(bytes, sibling.pathFrom, sibling.pathTo)
      items++
    }
    let lastSeq = last?.seq ?? 0
    if ((head & sameOrigin) === 0) {
      if (last !== undefined) this.#seqs.set(last.origin, last.seq)
      lastSeq = this.#seqs.get(origin) ?? 0
      this.#seqs.set(origin, seq)
      this.#references.push({ at: body.at, list: 'origins', name: origin })
      items++
    }
    body.number(seq - lastSeq)
    body.number(sibling.time - (last?.time ?? 0))
    if ((head & sameAgent) === 0) {
      this.#agents.add(agent)
      this.#references.push({ at: body.at, list: 'agents', name: agent })
      items++
    }
    body.rawPart(bytes, sibling.valueFrom, sibling.valueTo)
    if (expires !== 0) {
      body.number(expires)
      items++
    }
    this.#items += items
    this.#last = sibling
  }

  /** Returns the snapshot. `vector` must cover all its siblings. */
  finish(vector: ReadonlyVector): Uint8Array {
    const origins = [...vector.keys()].sort()
    const agents = [...this.#agents].sort(compareUtf8)
    const body = this.#body
    const snapshot = new Writer(body.at + snapshotBytes)
    snapshot.array(4)
    snapshot.array(origins.length)
    for (const origin of origins) writeOrigin(snapshot, origin)
    snapshot.array(origins.length)
    for (const origin of origins) snapshot.number(vector.get(origin) as number)
    snapshot.array(agents.length)
    for (const agent of agents) snapshot.string(agent)
    snapshot.array(this.#items)
    const indexes = { origins: indexesOf(origins), agents: indexesOf(agents) }
    let from = 0
    for (const { at, list, name } of this.#references) {
      snapshot.rawPart(body.bytes, from, at)
      snapshot.number(indexes[list].get(name) as number)
      from = at
    }
    snapshot.rawPart(body.bytes, from, body.at)
    return snapshot.finish()
  }
}

function indexesOf(names: readonly string[]): Map<string, number> {
  return new Map(names.map((name, at) => [name, at]))
}

/** Encodes cells, which must be in snapshot order, with a `SnapshotWriter`. */
export function encodeSnapshot(
  vector: ReadonlyVector,
  cells: Iterable<readonly [key: string, type: TypeId, path: Path, siblings: Siblings]>,
): Uint8Array {
  const writer = new SnapshotWriter()
  const parts = new Writer(snapshotBytes)
  for (const [key, type, path, siblings] of cells) {
    for (const { origin, seq, time, agent, expires, value } of siblings) {
      assert(covers(vector, { origin, seq }), 'a snapshot holds nothing beyond its vector')
      parts.rawBinary(path)
      parts.raw(value)
      const bytes = parts.finish()
      const [pathFrom, pathTo, valueFrom, valueTo] = [0, path.length, path.length, bytes.length]
      writer.add({ key, type, origin, seq, time, agent, expires, bytes, pathFrom, pathTo, valueFrom, valueTo })
    }
  }
  return writer.finish(vector).slice()
}

/**
 * Reads a snapshot's version vector into `vector`, and calls `visit` for each sibling. Throws `malformed` for invalid
 * bytes. Does not check that the items are in canonical order; to check that, encode the result again and compare the
 * bytes.
 */
export function readSnapshot(bytes: Uint8Array, vector: Vector, visit: (sibling: EncodedSibling) => void): void {
  const reader: Reader = new Reader(bytes)
  if (reader.array() !== 4) reader.fail('a snapshot must have four parts')
  const origins: OriginId[] = []
  for (let left = reader.array(); left > 0; left--) origins.push(readOrigin(reader))
  if (reader.array() !== origins.length) reader.fail('expected one sequence number per origin')
  for (const origin of origins) vector.set(origin, reader.uint() || reader.fail('sequences start at 1'))
  const agents: string[] = []
  for (let left = reader.array(); left > 0; left--) agents.push(reader.string())
  let key = ''
  let type = 0
  let pathFrom = 0
  let pathTo = 0
  let last: EncodedSibling | undefined
  /** The highest sequence number that the vector allows for the current origin. */
  let maxSeq = 0
  const seqs = new Map<OriginId, number>()
  let left = reader.array()
  while (left > 0) {
    const head = reader.uint(63)
    left -= 4
    if ((head & sameKey) === 0) {
      const shared = reader.uint(key.length)
      key = key.slice(0, shared) + reader.string()
      left -= 2
    }
    if ((head & sameType) === 0) {
      type = reader.uint(255)
      left--
    }
    if ((head & sameCell) === 0) {
      pathFrom = reader.at
      reader.skip()
      pathTo = reader.at
      left--
    } else if (last === undefined) reader.fail('the first item must have a path')
    let origin = last?.origin
    let lastSeq = last?.seq ?? 0
    if ((head & sameOrigin) === 0) {
      if (last !== undefined) seqs.set(last.origin, last.seq)
      origin = origins[reader.uint(origins.length - 1)] as OriginId
      lastSeq = seqs.get(origin) ?? 0
      maxSeq = vector.get(origin) ?? 0
      left--
    }
    if (origin === undefined) reader.fail('the first item must name its origin')
    const seq = lastSeq + reader.number()
    const time = (last?.time ?? 0) + reader.number()
    if (!Number.isSafeInteger(seq) || seq < 1) reader.fail('sequence number out of range')
    if (!Number.isSafeInteger(time) || time < 0) reader.fail('time out of range')
    if (seq > maxSeq) reader.fail('dot beyond the version vector')
    let agent = last?.agent
    if ((head & sameAgent) === 0) {
      agent = agents[reader.uint(agents.length - 1)]
      left--
    }
    if (agent === undefined) reader.fail('the first item must name its agent')
    const valueFrom = reader.at
    reader.skip()
    const valueTo = reader.at
    let expires = 0
    if ((head & hasExpiry) !== 0) {
      expires = reader.uint()
      left--
    }
    last = { key, type, origin, seq, time, agent, expires, bytes, pathFrom, pathTo, valueFrom, valueTo }
    visit(last)
  }
  if (left !== 0) reader.fail('incomplete item')
  reader.finish()
}

/**
 * Returns the length of the common prefix of two strings, in UTF-16 code units. The prefix never ends inside a
 * surrogate pair.
 */
function sharedPrefix(a: string, b: string): number {
  const length = Math.min(a.length, b.length)
  let shared = 0
  while (shared < length && a.charCodeAt(shared) === b.charCodeAt(shared)) shared++
  if (shared > 0 && (b.charCodeAt(shared - 1) & 0xfc00) === 0xd800) shared--
  return shared
}
