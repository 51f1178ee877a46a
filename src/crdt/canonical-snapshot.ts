/**
 * Encodes and decodes the canonical snapshot of a space. It is canonical in that replicas with equal state produce
 * identical bytes.
 */
import { assert } from '../base/assert.ts'
import { binaryString, compareUtf8 } from '../base/encoding/bytes.ts'
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import type { Path, Sibling, Siblings, TypeId } from './cell-model-and-merge.ts'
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
export function encodeSnapshot(
  vector: ReadonlyVector,
  cells: Iterable<readonly [key: string, type: TypeId, path: Path, siblings: Siblings]>,
): Uint8Array {
  const body = new Writer(snapshotBytes)
  body.begin()
  const agents = new Map<string, number>()
  const rows = [...cells]
  for (const [, , , siblings] of rows) for (const { agent } of siblings) agents.set(agent, 0)
  const agentNames = [...agents.keys()].sort(compareUtf8)
  for (const [at, agent] of agentNames.entries()) agents.set(agent, at)
  const origins = [...vector.keys()].sort()
  const originIndexes = new Map(origins.map((origin, at) => [origin, at]))
  let items = 0
  let key = ''
  let type = 0
  let last: Sibling | undefined
  const seqs = new Map<OriginId, number>()
  for (const [rowKey, rowType, path, siblings] of rows) {
    let continued = false
    for (const sibling of siblings) {
      assert(covers(vector, sibling), 'a snapshot holds nothing beyond its vector')
      const head =
        (rowKey === key ? sameKey : 0) |
        (continued ? sameCell : 0) |
        (rowType === type ? sameType : 0) |
        (sibling.origin === last?.origin ? sameOrigin : 0) |
        (sibling.agent === last?.agent ? sameAgent : 0) |
        (sibling.expires !== 0 ? hasExpiry : 0)
      body.number(head)
      items += 4
      if ((head & sameKey) === 0) {
        const shared = sharedPrefix(key, rowKey)
        body.number(shared)
        body.string(rowKey.slice(shared))
        items += 2
        key = rowKey
      }
      if ((head & sameType) === 0) {
        body.number((type = rowType))
        items++
      }
      if (!continued) {
        body.rawBinary(path)
        items++
      }
      if ((head & sameOrigin) === 0) {
        body.number(originIndexes.get(sibling.origin) as number)
        items++
      }
      body.number(sibling.seq - (seqs.get(sibling.origin) ?? 0))
      body.number(sibling.time - (last?.time ?? 0))
      if ((head & sameAgent) === 0) {
        body.number(agents.get(sibling.agent) as number)
        items++
      }
      body.raw(sibling.value)
      if (sibling.expires !== 0) {
        body.number(sibling.expires)
        items++
      }
      seqs.set(sibling.origin, sibling.seq)
      last = sibling
      continued = true
    }
  }
  const head = new Writer(snapshotBytes)
  head.begin()
  head.array(4)
  head.array(origins.length)
  for (const origin of origins) writeOrigin(head, origin)
  head.array(origins.length)
  for (const origin of origins) head.number(vector.get(origin) as number)
  head.array(agentNames.length)
  for (const agent of agentNames) head.string(agent)
  head.array(items)
  head.raw(body.finish())
  return head.finish().slice()
}

/**
 * Decodes a snapshot into `vector`, and calls `visit` for each sibling. Throws `malformed` for invalid bytes. Does not
 * check that the items are in canonical order; to check that, encode the result again and compare the bytes.
 */
export function decodeSnapshot(
  bytes: Uint8Array,
  vector: Vector,
  visit: (key: string, type: TypeId, path: Path, sibling: Sibling) => void,
): void {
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
  let path = ''
  let last: Sibling | undefined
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
      const at = reader.at
      reader.raw()
      path = binaryString(bytes, at, reader.at)
      left--
    }
    let origin = last?.origin
    if ((head & sameOrigin) === 0) {
      origin = origins[reader.uint(origins.length - 1)]
      left--
    }
    if (origin === undefined) reader.fail('the first item must name its origin')
    const seq = (seqs.get(origin) ?? 0) + reader.number()
    const time = (last?.time ?? 0) + reader.number()
    if (!Number.isSafeInteger(seq) || seq < 1) reader.fail('sequence number out of range')
    if (!Number.isSafeInteger(time) || time < 0) reader.fail('time out of range')
    if (!covers(vector, { origin, seq })) reader.fail('dot beyond the version vector')
    let agent = last?.agent
    if ((head & sameAgent) === 0) {
      agent = agents[reader.uint(agents.length - 1)]
      left--
    }
    if (agent === undefined) reader.fail('the first item must name its agent')
    const value = reader.raw()
    let expires = 0
    if ((head & hasExpiry) !== 0) {
      expires = reader.uint()
      left--
    }
    last = { origin, seq, time, agent, value, expires }
    seqs.set(origin, seq)
    visit(key, type, path, last)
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
