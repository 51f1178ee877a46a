/**
 * An independent reader of a directory's rows. It decodes every key and value from a plain scan, sharing only the
 * MessagePack reader and the hash function with src/. It recomputes from scratch everything that the replica maintains
 * incrementally: Merkle tree, counts, hash chains, segments, key prints and expiries. It also replays the log into the
 * reference `State` of src/crdt, the oracle for all faster code, which gives the cells and what each delta replaced.
 */
import { createHash } from 'node:crypto'
import { compareBytes, equalBytes, toHex } from '../../../src/base/encoding/bytes.ts'
import { checksum32, hash128, lanes } from '../../../src/base/encoding/murmur-hash.ts'
import { Reader, Writer } from '../../../src/base/encoding/msgpack.ts'
import type { Row } from '../../../src/base/row-interfaces.ts'
import { decodeDelta, type Delta } from '../../../src/crdt/delta.ts'
import type { OriginId } from '../../../src/crdt/version-vector.ts'
import { encodeSnapshot, type State } from '../../support/crdt/state.test-model.ts'
import { Findings, type Finding } from './findings.ts'
import { readReplaced, replacedDifference, ReplayedState, type Names } from './replaced.ts'

/** The key layout of src/replica/rows/row-keys.ts, deliberately duplicated. */
const tables = {
  meta: 1,
  origin: 2,
  agent: 3,
  space: 4,
  entry: 5,
  chunk: 6,
  writer: 7,
  log: 8,
  segment: 9,
  leaf: 10,
  expiry: 11,
  local: 15,
  context: 17,
  branch: 19,
  seal: 20,
} as const

/** Counters and budgets. */
const sealedTypes: readonly number[] = [3, 9]
const sealSeed = 0x7365616c

const replacedTag = 0xc1
/** The bit that marks the first key print of a delta. */
const startsDelta = 0x8000

export interface LogRow {
  readonly place: number
  /** Empty if the delta replaced nothing. */
  readonly replaced: Uint8Array
  readonly body: Uint8Array
}

interface StoredSegment {
  readonly last: number
  readonly bytes: number
  readonly time: number
  readonly prints: Uint8Array
}

export interface StoredWriter {
  readonly origin: OriginId
  readonly seq: number
  readonly chain: Uint32Array
  readonly time: number
  readonly place: number
  readonly floor: number
  readonly bytes: number
  readonly openFirst: number
  readonly openBytes: number
  readonly openPrints: Uint8Array
  readonly lostTime: number
  readonly context: ReadonlyMap<OriginId, number>
}

interface StoredSibling {
  readonly origin: OriginId
  readonly seq: number
  readonly time: number
  readonly agent: string
  readonly expires: number
  readonly value: Uint8Array
}

interface StoredCell {
  readonly key: string
  readonly type: number
  readonly path: string
  readonly siblings: readonly StoredSibling[]
}

export interface StoredSpace {
  readonly number: number
  readonly name: string
  readonly generation: number
  readonly deleted: boolean
  readonly places: number
  readonly entryCount: number
  readonly root: Uint32Array
  readonly writers: Map<OriginId, StoredWriter>
  readonly logs: Map<OriginId, Map<number, LogRow>>
  readonly cells: StoredCell[]
}

export interface StoredState {
  readonly node: string
  readonly spaces: readonly StoredSpace[]
  readonly rows: number
  readonly findings: readonly Finding[]
}

interface RawSpace extends StoredSpace {
  readonly entries: [key: string, row: Uint8Array][]
  /** The rows of chunks and branches, which share their numbers. */
  readonly chunks: Map<string, Map<number, Uint8Array>>
  /** By key, the branches that deletions have left to be removed, and a bound on the numbers in them. */
  readonly dropped: Map<string, { readonly next: number; readonly ids: readonly number[] }>
  readonly leaves: Map<number, Uint8Array>
  readonly seals: Map<string, Uint8Array>
  readonly segments: Map<OriginId, Map<number, StoredSegment>>
  readonly expiries: Set<string>
  /** Anchor contexts by number, each stored as the changes from its parent anchor. Parent 0 is the empty context. */
  readonly anchors: Map<number, { readonly parent: number; readonly changes: readonly (readonly [OriginId, number])[] }>
  /** The anchor on which each writer's context is based. */
  readonly begins: Map<OriginId, number>
}

class KeyReader {
  readonly #bytes: Uint8Array
  at = 1

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  short(): number {
    const first = this.#bytes[this.at++] as number
    return first < 0x80 ? first : ((first & 0x7f) << 8) | (this.#bytes[this.at++] as number)
  }

  ordered(): number {
    let value = 0
    for (let left = this.#bytes[this.at++] as number; left > 0; left--)
      value = value * 256 + (this.#bytes[this.at++] as number)
    return value
  }

  take(length: number): Uint8Array {
    this.at += length
    if (this.at > this.#bytes.length) throw new RangeError('a key is cut')
    return this.#bytes.subarray(this.at - length, this.at)
  }

  rest(): Uint8Array {
    return this.take(this.#bytes.length - this.at)
  }
}

const text = new TextDecoder('utf-8', { fatal: true })
const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')

/** `remembered` has earlier chains, so that a pruned log is checked too. */
export function rebuild(rows: readonly Row[], remembered?: RunHistory): StoredState {
  const findings = new Findings()
  const origins: OriginId[] = []
  const agents: string[] = []
  const byNumber = new Map<number, RawSpace>()
  let node = ''
  const spaceOf = (number: number): RawSpace => {
    const space = byNumber.get(number)
    if (space === undefined) throw new RangeError(`a row of space ${number}, which is not there`)
    return space
  }
  const originOf = (number: number): OriginId => {
    const origin = origins[number]
    if (origin === undefined) throw new RangeError(`origin number ${number} has no name`)
    return origin
  }
  let before: Uint8Array | undefined
  for (const [key, value] of rows) {
    if (before !== undefined && compareBytes(before, key) >= 0)
      findings.add('rows', `key ${toHex(key)} is out of order`)
    before = key
    try {
      const at = new KeyReader(key)
      switch (key[0]) {
        case tables.meta:
          if (text.decode(key.subarray(1)) === 'node') node = latin1(value)
          break
        case tables.origin:
          if (at.ordered() !== origins.length) findings.add('rows', `origin numbers have a hole before ${toHex(key)}`)
          origins.push(toHex(value) as OriginId)
          break
        case tables.agent:
          if (at.ordered() !== agents.length) findings.add('rows', `agent numbers have a hole before ${toHex(key)}`)
          agents.push(text.decode(value))
          break
        case tables.space: {
          const number = at.short()
          byNumber.set(number, readSpace(number, value))
          break
        }
        case tables.entry: {
          const space = spaceOf(at.short())
          space.entries.push([text.decode(at.rest()), value])
          break
        }
        case tables.chunk:
        case tables.branch: {
          const space = spaceOf(at.short())
          const entry = text.decode(at.take(at.ordered()))
          const chunks = space.chunks.get(entry) ?? new Map<number, Uint8Array>()
          space.chunks.set(entry, chunks.set(at.ordered(), value))
          break
        }
        case tables.writer: {
          const space = spaceOf(at.short())
          const { begins, ...writer } = readWriter(originOf(at.ordered()), value, originOf)
          space.writers.set(writer.origin, writer)
          if (begins > 0) space.begins.set(writer.origin, begins)
          break
        }
        case tables.context: {
          const space = spaceOf(at.short())
          const reader = new Reader(value)
          const parent = reader.uint()
          const changes: [OriginId, number][] = []
          for (let left = reader.array(); left > 0; left -= 2) changes.push([originOf(reader.uint()), reader.uint()])
          reader.finish()
          space.anchors.set(at.ordered(), { parent, changes })
          break
        }
        case tables.log: {
          const space = spaceOf(at.short())
          const origin = originOf(at.ordered())
          const log = space.logs.get(origin) ?? new Map<number, LogRow>()
          space.logs.set(origin, log.set(at.ordered(), readLogRow(value)))
          break
        }
        case tables.segment: {
          const space = spaceOf(at.short())
          const origin = originOf(at.ordered())
          const segments = space.segments.get(origin) ?? new Map<number, StoredSegment>()
          const reader = new Reader(value)
          segments.set(at.ordered(), {
            last: reader.uint(),
            bytes: reader.uint(),
            time: reader.uint(),
            prints: reader.bin(),
          })
          reader.finish()
          space.segments.set(origin, segments)
          break
        }
        case tables.leaf: {
          const space = spaceOf(at.short())
          const [high = 0, low = 0] = at.take(2)
          space.leaves.set((high << 8) | low, value)
          break
        }
        case tables.seal:
          spaceOf(at.short()).seals.set(text.decode(at.rest()), value)
          break
        case tables.expiry:
          spaceOf(at.short()).expiries.add(latin1(at.rest()))
          break
        case tables.local: {
          const name = latin1(at.rest())
          if (!/^(?:(?:budget|journal|audit-page|wins|http\/session)\/|audit-chain$)/.test(name))
            findings.add('rows', `an unexpected row of the node's own: ${name}`)
          break
        }
        default:
          findings.add('rows', `a row of no table: ${toHex(key)}`)
      }
    } catch (error) {
      findings.add('rows', `row ${toHex(key.subarray(0, 40))} cannot be read: ${(error as Error).message}`)
    }
  }
  const spaces = [...byNumber.values()]
  for (const space of spaces) joinContexts(space, findings)
  for (const space of spaces) if (!space.deleted) checkSpace(space, originOf, agents, remembered, findings)
  for (const space of spaces) if (!space.deleted) checkSeals(space, findings)
  return { node, spaces, rows: rows.length, findings: findings.list }
}

/** Exactly the counters and budgets have a seal, which is the checksum of their row. The empty key marks the space. */
function checkSeals({ name, cells, entries, seals }: RawSpace, findings: Findings): void {
  const sealed = new Set(cells.filter(({ type }) => sealedTypes.includes(type)).map(({ key }) => key))
  if (sealed.size > 0 && !seals.has('')) findings.add('rows', `${name}: the mark of its seals is missing`)
  for (const key of seals.keys())
    if (key !== '' && !sealed.has(key)) findings.add('rows', `${name}: ${key} has a seal that it does not need`)
  for (const [key, row] of entries.filter(([each]) => sealed.has(each))) {
    const expected = (checksum32(row, 0, row.length, sealSeed) >>> 0).toString(16).padStart(8, '0')
    const seal = seals.get(key)
    if (seal === undefined || toHex(seal) !== expected)
      findings.add('rows', `${name}: ${key} lacks the seal of its row`)
  }
}

/** Expands the context of each writer from its chain of anchors. */
function joinContexts(space: RawSpace, findings: Findings): void {
  for (const [origin, begins] of space.begins) {
    const steps: (readonly (readonly [OriginId, number])[])[] = []
    for (let at = begins; at > 0;) {
      const anchor = space.anchors.get(at)
      if (anchor === undefined || anchor.parent >= at) {
        findings.add('rows', `the context of ${origin} begins at ${at}, which is not there`)
        break
      }
      steps.push(anchor.changes)
      at = anchor.parent
    }
    const writer = space.writers.get(origin) as StoredWriter
    const context = new Map<OriginId, number>()
    for (const changes of [...steps.reverse(), [...writer.context]]) {
      for (const [other, seq] of changes) {
        if (seq === 0) context.delete(other)
        else context.set(other, seq)
      }
    }
    space.writers.set(origin, { ...writer, context })
  }
}

function readSpace(number: number, value: Uint8Array): RawSpace {
  const reader = new Reader(value)
  const name = reader.string()
  const generation = reader.uint()
  const deleted = reader.uint() === 1
  // A tombstone ends with the vector of its deleter, if that is known, and has none of the other fields.
  if (deleted && !reader.done) reader.bin()
  const places = deleted ? 0 : reader.uint()
  const entryCount = deleted ? 0 : reader.uint()
  const root = deleted ? new Uint32Array(5) : readSum(reader)
  const dropped: RawSpace['dropped'] = new Map()
  // These nodes have no peers, so the list of replicas is empty.
  if (!deleted && !reader.done && reader.bin().length === 0) {
    while (!reader.done) {
      const [key, next] = [reader.string(), reader.uint()]
      const heightsAndIds = Array.from({ length: reader.array() }, () => reader.uint())
      dropped.set(key, { next, ids: heightsAndIds.filter((_, at) => at % 2 === 1) })
    }
  }
  reader.finish()
  return {
    number,
    name,
    generation,
    deleted,
    places,
    entryCount,
    root,
    writers: new Map(),
    logs: new Map(),
    cells: [],
    entries: [],
    chunks: new Map(),
    dropped,
    leaves: new Map(),
    seals: new Map(),
    segments: new Map(),
    expiries: new Set(),
    anchors: new Map(),
    begins: new Map(),
  }
}

/** The count and four big-endian lanes; here the count comes last, as the sums below have it. */
function readSum(reader: Reader): Uint32Array {
  const sum = new Uint32Array(5)
  sum[4] = reader.uint()
  for (let lane = 0; lane < 4; lane++)
    for (let i = 0; i < 4; i++) sum[lane] = ((sum[lane] as number) << 8) | reader.byte()
  return sum
}

function readLogRow(value: Uint8Array): LogRow {
  const reader = new Reader(value)
  const place = reader.uint()
  const hasReplaced = reader.peek() === replacedTag
  if (hasReplaced) reader.byte()
  const replaced = hasReplaced ? reader.bin() : new Uint8Array(0)
  return { place, replaced, body: value.subarray(reader.at) }
}

function sizeOf({ replaced, body }: LogRow): number {
  return replaced.length + body.length
}

function readWriter(
  origin: OriginId,
  value: Uint8Array,
  originOf: (number: number) => OriginId,
): StoredWriter & { readonly begins: number } {
  const reader = new Reader(value)
  const seq = reader.uint()
  const chain = Uint32Array.from({ length: 4 }, () => reader.uint())
  const [time, place, floor] = [reader.uint(), reader.uint(), reader.uint()] as const
  const [bytes, openFirst, openBytes] = [reader.uint(), reader.uint(), reader.uint()] as const
  const context = new Map<OriginId, number>()
  let left = reader.array()
  const begins = left % 2 === 1 ? reader.uint() : 0
  for (left -= left % 2; left > 0; left -= 2) context.set(originOf(reader.uint()), reader.uint())
  if (!reader.nil()) throw new RangeError('a writer of an older format')
  const [lostTime, openPrints] = [reader.uint(), reader.bin()]
  reader.finish()
  return { begins, origin, seq, chain, time, place, floor, bytes, openFirst, openBytes, openPrints, lostTime, context }
}

const scratch = new Writer()

function leafOf(key: string): number {
  scratch.rewind()
  scratch.string(key)
  return checksum32(scratch.bytes, 0, scratch.at, 0x6c656166) >>> 16
}

function addDigest({ key, type, path }: StoredCell, sibling: StoredSibling, sums: readonly Uint32Array[]): void {
  scratch.rewind()
  scratch.string(key)
  scratch.number(type)
  scratch.rawBinary(path)
  scratch.raw(Buffer.from(sibling.origin, 'hex'))
  scratch.number(sibling.seq)
  scratch.number(sibling.time)
  scratch.string(sibling.agent)
  scratch.number(sibling.expires)
  scratch.raw(sibling.value)
  hash128(scratch.bytes, 0, scratch.at, 0x736b6569, 0x6e2d6365, 0x6c6c2d31, 0)
  for (const sum of sums) {
    for (let lane = 0; lane < 4; lane++) sum[lane] = (sum[lane] as number) + (lanes[lane] as number)
    sum[4] = (sum[4] as number) + 1
  }
}

function readCells(
  bytes: Uint8Array,
  key: string,
  originOf: (number: number) => OriginId,
  agents: readonly string[],
): StoredCell[] {
  const reader = new Reader(bytes)
  const cells: StoredCell[] = []
  while (!reader.done) {
    const type = reader.uint(255)
    const path = latin1(reader.raw())
    const count = reader.number()
    const siblings: StoredSibling[] = []
    for (let left = Math.abs(count); left > 0; left--) {
      const origin = originOf(reader.uint())
      const [seq, time] = [reader.uint(), reader.uint()] as const
      const agent = agents[reader.uint()]
      if (agent === undefined) throw new RangeError('an agent number has no name')
      const expires = count < 0 ? reader.uint() : 0
      siblings.push({ origin, seq, time, agent, expires, value: reader.raw() })
    }
    cells.push({ key, type, path, siblings })
  }
  return cells
}

interface Branch {
  readonly height: number
  readonly summary: Uint8Array
  readonly children: readonly { first: string; id: number; count: number; summary: Uint8Array }[]
}

function readBranch(reader: Reader): Branch {
  const listed = Array.from({ length: reader.array() / 3 }, () => {
    return { first: latin1(reader.bin()), id: reader.uint(), count: reader.uint() }
  })
  const [height, summary] = [reader.uint(), reader.bin()]
  const children = listed.map((child) => ({ ...child, summary: reader.bin() }))
  reader.finish()
  return { height, summary, children }
}

/** Checks the Merkle sum in a summary, which a deletion subtracts without reading the cells. */
function isSummaryOf(summary: Uint8Array, cells: readonly StoredCell[]): boolean {
  const sum = new Uint32Array(5)
  for (const cell of cells) for (const sibling of cell.siblings) addDigest(cell, sibling, [sum])
  const reader = new Reader(summary)
  // The size and the first expiry time.
  for (let field = 0; field < 2; field++) reader.uint()
  return sum.every((lane) => lane === reader.word())
}

function takeRow(chunks: Map<number, Uint8Array>, key: string, id: number): Uint8Array {
  const row = chunks.get(id)
  if (row === undefined) throw new RangeError(`chunk ${id} of ${key} has no row`)
  chunks.delete(id)
  return row
}

/** Sets aside the rows of deleted entries that have yet to be removed. No live entry may refer to them. */
function takeDroppedRows({ dropped, chunks }: RawSpace): void {
  for (const [key, { next, ids }] of dropped) {
    const rows = chunks.get(key) ?? new Map<number, Uint8Array>()
    const take = (id: number, isBranch: boolean): void => {
      if (id >= next) throw new RangeError(`${key} may give the number of the dropped chunk ${id} out again`)
      const row = takeRow(rows, key, id)
      if (!isBranch) return
      const { height, children } = readBranch(new Reader(row))
      for (const child of children) take(child.id, height > 1)
    }
    for (const id of ids) take(id, true)
    if (rows.size === 0) chunks.delete(key)
  }
}

function readEntry(
  space: RawSpace,
  key: string,
  row: Uint8Array,
  originOf: (number: number) => OriginId,
  agents: readonly string[],
  findings: Findings,
): StoredCell[] {
  const chunks = space.chunks.get(key) ?? new Map<number, Uint8Array>()
  space.chunks.delete(key)
  if (row[0] !== 0xc0) {
    if (chunks.size > 0) findings.add('rows', `${key} has chunks that its row does not name`)
    return readCells(row, key, originOf, agents)
  }
  const reader = new Reader(row, 1)
  const next = reader.uint()
  const types = new Map<number, number>()
  for (let left = reader.array(); left > 0; left -= 2) types.set(reader.uint(), reader.uint())
  const cellsBelow = ({ height, children, summary }: Branch): StoredCell[] => {
    const below = children.flatMap(({ first, id, count, summary: listed }) => {
      const child = takeRow(chunks, key, id)
      if (id >= next) findings.add('rows', `${key} will give chunk number ${id} out again`)
      const held = height === 1 ? readCells(child, key, originOf, agents) : cellsBelow(readBranch(new Reader(child)))
      if (held.length !== count)
        findings.add('rows', `chunk ${id} of ${key} holds ${held.length} cells and is said to hold ${count}`)
      if (held.some((cell) => nameOf(cell) < first))
        findings.add('rows', `chunk ${id} of ${key} holds a cell before its first`)
      if (!isSummaryOf(listed, held)) findings.add('tree', `chunk ${id} of ${key} does not match its summary`)
      return held
    })
    if (!isSummaryOf(summary, below)) findings.add('tree', `a branch of ${key} does not match its summary`)
    return below
  }
  const cells = cellsBelow(readBranch(reader))
  if (chunks.size > 0) findings.add('rows', `${key} has chunks that its directory does not name`)
  for (const [type, count] of types) {
    const held = cells.filter((cell) => cell.type === type).length
    if (held !== count) findings.add('rows', `${key} counts ${count} cells of type ${type} and holds ${held}`)
  }
  return cells
}

function nameOf({ type, path }: StoredCell): string {
  return String.fromCharCode(type) + path
}

function checkSpace(
  space: RawSpace,
  originOf: (number: number) => OriginId,
  agents: readonly string[],
  remembered: RunHistory | undefined,
  findings: Findings,
): void {
  const where = `${space.name}#${space.generation}`
  try {
    takeDroppedRows(space)
  } catch (error) {
    findings.add('rows', `${where}: ${(error as Error).message}`)
  }
  for (const [key, row] of space.entries) {
    try {
      const cells = readEntry(space, key, row, originOf, agents, findings)
      if (cells.length === 0) findings.add('rows', `${where}: ${key} has a row and no cell`)
      for (let i = 1; i < cells.length; i++) {
        if (nameOf(cells[i - 1] as StoredCell) >= nameOf(cells[i] as StoredCell))
          findings.add('rows', `${where}: cells of ${key} are out of order`)
      }
      space.cells.push(...cells)
    } catch (error) {
      findings.add('rows', `${where}: ${key} cannot be read: ${(error as Error).message}`)
    }
  }
  for (const key of space.chunks.keys()) findings.add('rows', `${where}: chunks of ${key}, which is not there`)
  checkCells(space, where, findings)
  const names = { originOf, agents }
  for (const writer of space.writers.values()) checkLog(space, writer, names, where, remembered, findings)
  for (const origin of space.logs.keys())
    if (!space.writers.has(origin)) findings.add('log', `${where}: a log of ${origin}, who never wrote`)
  checkPlaces(space, where, findings)
  checkReplay(space, names, where, findings)
}

/** Checks the Merkle tree, counts and expiries, and that the version vector covers every live sibling. */
function checkCells(space: RawSpace, where: string, findings: Findings): void {
  const root = new Uint32Array(5)
  const leaves = new Map<number, Uint32Array>()
  const expiries = new Set<string>()
  for (const cell of space.cells) {
    if (cell.siblings.length === 0) findings.add('rows', `${where}: ${cell.key} holds an empty cell`)
    const leaf = leafOf(cell.key)
    const sum = leaves.get(leaf) ?? new Uint32Array(5)
    leaves.set(leaf, sum)
    const dots = new Set<string>()
    for (const sibling of cell.siblings) {
      dots.add(`${sibling.origin}-${sibling.seq}`)
      if (sibling.seq > (space.writers.get(sibling.origin)?.seq ?? 0)) {
        findings.add(
          'covered',
          `${where}: ${cell.key} holds ${sibling.origin}-${sibling.seq}, which the vector does not cover`,
        )
      }
      addDigest(cell, sibling, [sum, root])
      if (sibling.expires !== 0) expiries.add(expiryKey(cell, sibling))
    }
    if (dots.size !== cell.siblings.length) findings.add('rows', `${where}: ${cell.key} holds a dot twice`)
  }
  if (root.some((lane, i) => lane !== space.root[i]))
    findings.add('tree', `${where}: the root is not the sum of the cells`)
  if (space.entries.length !== space.entryCount) {
    findings.add('tree', `${where}: ${space.entryCount} entries are counted and ${space.entries.length} are there`)
  }
  for (const [leaf, row] of space.leaves) {
    const sum = leaves.get(leaf)
    leaves.delete(leaf)
    const reader = new Reader(row)
    const stored = readSum(reader)
    reader.finish()
    if (sum === undefined || sum.some((lane, i) => lane !== stored[i]))
      findings.add('tree', `${where}: leaf ${leaf} is not the sum of its cells`)
  }
  for (const leaf of leaves.keys()) findings.add('tree', `${where}: leaf ${leaf} has cells and no row`)
  for (const key of expiries)
    if (!space.expiries.delete(key)) findings.add('rows', `${where}: something expires without a row that says so`)
  if (space.expiries.size > 0)
    findings.add('rows', `${where}: ${space.expiries.size} expiry rows of nothing that lives`)
}

function ordered(value: number): Buffer {
  const bytes: number[] = []
  for (let rest = value; rest > 0 || bytes.length === 0; rest = Math.floor(rest / 256)) bytes.unshift(rest % 256)
  return Buffer.from([bytes.length, ...bytes])
}

function expiryKey(cell: StoredCell, { origin, seq, expires }: StoredSibling): string {
  const key = Buffer.from(cell.key)
  const name = Buffer.from(nameOf(cell), 'latin1')
  const parts = [
    ordered(expires),
    ordered(key.length),
    key,
    ordered(name.length),
    name,
    Buffer.from(origin, 'hex'),
    ordered(seq),
  ]
  return Buffer.concat(parts).toString('latin1')
}

function checkLog(
  space: RawSpace,
  writer: StoredWriter,
  names: Names,
  where: string,
  remembered: RunHistory | undefined,
  findings: Findings,
): void {
  const { origin, seq: head, floor } = writer
  const log = space.logs.get(origin) ?? new Map<number, LogRow>()
  const of = `${where}: the log of ${origin}`
  for (const seq of log.keys())
    if (seq < floor || seq > head) findings.add('log', `${of} holds ${seq}, outside of ${floor} to ${head}`)
  const known = remembered?.chain(where, origin)
  let chain = floor === 1 ? startChain(space, origin) : undefined
  const context = new Map<OriginId, number>()
  const deltas = new Map<number, Delta>()
  let bytes = 0
  let time = 0
  for (let seq = floor; seq <= head; seq++) {
    const row = log.get(seq)
    if (known?.seq === seq - 1 && chain === undefined) chain = known.chain.slice()
    if (row === undefined) {
      findings.add('log', `${of} is missing ${seq} (it spans ${floor} to ${head})`)
      return
    }
    bytes += sizeOf(row)
    let delta: Delta
    try {
      delta = decodeDelta(origin, seq, row.body)
      readReplaced(row.replaced, delta, names)
    } catch (error) {
      findings.add('log', `${of}: ${seq} cannot be read: ${(error as Error).message}`)
      return
    }
    if (delta.time <= time) findings.add('log', `${of}: the time of ${seq} does not grow`)
    time = delta.time
    deltas.set(seq, delta)
    for (const dot of delta.context) context.set(dot.origin, dot.seq)
    if (chain === undefined) continue
    if (delta.prevHashHigh >>> 0 !== chain[0] || delta.prevHashLow >>> 0 !== chain[1])
      findings.add('chain', `${of}: ${seq} does not link to the one before it`)
    hash128(row.body, 0, row.body.length, ...([...chain] as [number, number, number, number]))
    chain.set(lanes)
  }
  if (chain !== undefined && chain.some((lane, i) => lane !== writer.chain[i]))
    findings.add('chain', `${of}: its chain hash is not that of its deltas`)
  if (bytes !== writer.bytes) findings.add('log', `${of} holds ${bytes} bytes and is said to hold ${writer.bytes}`)
  if (head >= floor && writer.time !== time) findings.add('log', `${of}: its last time is not that of its last delta`)
  if (head >= floor && writer.place !== log.get(head)?.place)
    findings.add('log', `${of}: its last place is not that of its last delta`)
  if (floor === 1 && !sameMap(context, writer.context))
    findings.add('log', `${of}: its context is not what its deltas saw`)
  const { lostTime } = writer
  const isBeforeLog = head < floor ? lostTime === writer.time : lostTime < (deltas.get(floor) as Delta).time
  if (!isBeforeLog || (lostTime === 0) !== (floor === 1))
    findings.add('log', `${of} begins at ${floor} and is said to have gaps up to the time ${lostTime}`)
  checkSegments(space, writer, log, deltas, of, findings)
}

/** The closed segments and the open one cover the log from floor to head without gaps, and describe it. */
function checkSegments(
  space: RawSpace,
  writer: StoredWriter,
  log: ReadonlyMap<number, LogRow>,
  deltas: ReadonlyMap<number, Delta>,
  of: string,
  findings: Findings,
): void {
  const segments = [...(space.segments.get(writer.origin) ?? [])].map(([first, segment]) => ({ first, ...segment }))
  const { openFirst, openBytes, openPrints } = writer
  if (openFirst > 0)
    segments.push({ first: openFirst, last: writer.seq, bytes: openBytes, time: writer.time, prints: openPrints })
  let next = writer.floor
  for (const { first, last, bytes, time, prints } of segments.sort((a, b) => a.first - b.first)) {
    if (first !== next) findings.add('log', `${of}: a segment starts at ${first}, expected at ${next}`)
    let sum = 0
    const printed = printsByDelta(prints)
    for (let seq = first; seq <= last; seq++) {
      const [row, delta] = [log.get(seq), deltas.get(seq)]
      if (row === undefined || delta === undefined) continue
      sum += sizeOf(row)
      // Counted from the end, because a segment keeps the prints of the deltas that were pruned from its start.
      const own = printed.at(seq - last - 1)
      for (const { key } of [...delta.clears, ...delta.writes])
        if (own?.has(printOf(key)) !== true) findings.add('log', `${of}: the prints of ${seq} do not name ${key}`)
    }
    if (time !== deltas.get(last)?.time)
      findings.add('log', `${of}: the time of the segment from ${first} is not that of its last delta`)
    if (sum !== bytes)
      findings.add('log', `${of}: the segment from ${first} holds ${sum} bytes and is said to hold ${bytes}`)
    next = last + 1
  }
  if (next !== writer.seq + 1) findings.add('log', `${of}: segments end at ${next - 1}, the log at ${writer.seq}`)
}

/** FNV-1a over the UTF-16 code units, folded to 15 bits. */
function printOf(key: string): number {
  let hash = 0x811c9dc5
  for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193)
  return (hash ^ (hash >>> 15)) & 0x7fff
}

function printsByDelta(bytes: Uint8Array): Set<number>[] {
  const deltas: Set<number>[] = []
  for (let at = 0; at < bytes.length; at += 2) {
    const print = ((bytes[at] as number) << 8) | (bytes[at + 1] as number)
    if (print >= startsDelta) deltas.push(new Set())
    deltas.at(-1)?.add(print % startsDelta)
  }
  return deltas
}

function checkPlaces(space: RawSpace, where: string, findings: Findings): void {
  const places = new Set<number>()
  let count = 0
  for (const log of space.logs.values()) {
    for (const { place } of log.values()) {
      places.add(place)
      count++
      if (place > space.places) findings.add('log', `${where}: place ${place} is beyond ${space.places}`)
    }
  }
  if (places.size !== count) findings.add('log', `${where}: two deltas share a place`)
  let pruned = 0
  let heads = 0
  for (const { seq, floor } of space.writers.values()) {
    pruned += floor - 1
    heads += seq
  }
  if (heads !== space.places)
    findings.add('log', `${where}: ${heads} deltas were applied and ${space.places} places given out`)
  if (count !== heads - pruned) findings.add('log', `${where}: ${count} log rows for ${heads - pruned} deltas`)
}

function checkReplay(space: RawSpace, names: Names, where: string, findings: Findings): void {
  if ([...space.writers.values()].some(({ floor }) => floor > 1)) return
  const deltas = [...space.logs].flatMap(([origin, log]) => [...log].map(([seq, row]) => ({ origin, seq, ...row })))
  deltas.sort((a, b) => a.place - b.place)
  const state = new ReplayedState()
  const vector = new Map([...space.writers.values()].map(({ origin, seq }) => [origin, seq]))
  try {
    for (const { origin, seq, replaced, body } of deltas) {
      const delta = decodeDelta(origin, seq, body)
      if (!state.ready(delta))
        return findings.add('replay', `${where}: ${origin}-${seq} precedes its causal dependencies`)
      const difference = replacedDifference(readReplaced(replaced, delta, names), state.replace(delta))
      if (difference !== undefined) findings.add('replay', `${where}: the row of ${origin}-${seq} ${difference}`)
    }
    const cells = space.cells.map(({ key, type, path, siblings }) => [key, type, path, siblings] as const)
    if (equalBytes(state.encode(), encodeSnapshot(vector, cells))) return
    findings.add('replay', `${where}: ${firstDifference(state, space.cells)}`)
  } catch (error) {
    findings.add('replay', `${where}: it cannot be replayed: ${(error as Error).message}`)
  }
}

function firstDifference(state: State, cells: readonly StoredCell[]): string {
  const shown = (siblings: readonly StoredSibling[]): string =>
    siblings.map(({ origin, seq, value }) => `${origin.slice(16)}-${seq}=${toHex(value.subarray(0, 24))}`).join(' ')
  const stored = new Map(cells.map((cell) => [`${cell.key} ${cell.type} ${cell.path}`, shown(cell.siblings)]))
  for (const [key, type, path, siblings] of state.cells()) {
    const name = `${key} ${type} ${path}`
    if (stored.get(name) !== shown(siblings))
      return `the log makes ${key} [${shown(siblings)}], its row has [${stored.get(name) ?? ''}]`
    stored.delete(name)
  }
  const [more] = stored.keys()
  return more === undefined ? 'the vectors differ' : `there is a cell that the log does not make: ${more}`
}

function startChain({ name, generation }: StoredSpace, origin: OriginId): Uint32Array {
  scratch.rewind()
  scratch.string(name)
  scratch.number(generation)
  scratch.bin(Buffer.from(origin, 'hex'))
  hash128(scratch.bytes, 0, scratch.at, 0x736b6569, 0x6e, 0, 1)
  return lanes.slice()
}

function sameMap(a: ReadonlyMap<string, number>, b: ReadonlyMap<string, number>): boolean {
  return a.size === b.size && [...a].every(([key, value]) => b.get(key) === value)
}

/** What the driver has seen in a directory, across crashes. */
export class RunHistory {
  readonly #bodies = new Map<string, string>()
  readonly #chains = new Map<string, { readonly seq: number; readonly chain: Uint32Array }>()
  readonly #incarnations = new Set<string>()
  readonly #fences = new Map<string, number>()

  chain(where: string, origin: OriginId): { readonly seq: number; readonly chain: Uint32Array } | undefined {
    return this.#chains.get(`${where} ${origin}`)
  }

  /** Checks that every dot still has the same bytes, and records the state for later checks. */
  observe({ spaces }: StoredState): readonly Finding[] {
    const findings = new Findings()
    for (const space of spaces) {
      const where = `${space.name}#${space.generation}`
      for (const [origin, log] of space.logs) {
        for (const [seq, { body }] of log) {
          const name = `${where} ${origin} ${seq}`
          const digest = createHash('sha1').update(body).digest('base64')
          const known = this.#bodies.get(name)
          if (known === undefined) this.#bodies.set(name, digest)
          else if (known !== digest)
            findings.add('dot', `${where}: ${origin}-${seq} has other bytes than it had before`)
        }
      }
      if (space.deleted) continue
      for (const { origin, seq, chain } of space.writers.values()) {
        const known = this.#chains.get(`${where} ${origin}`)
        if (known?.seq === seq && known.chain.some((lane, i) => lane !== chain[i])) {
          findings.add('chain', `${where}: the chain of ${origin} at ${seq} is not what it was`)
        }
        this.#chains.set(`${where} ${origin}`, { seq, chain: chain.slice() })
      }
    }
    return findings.list
  }

  /** Checks that a newly opened node has a new origin. */
  incarnation(origin: string): readonly Finding[] {
    if (this.#incarnations.has(origin))
      return [{ rule: 'incarnation', message: `${origin} was an earlier opening's already` }]
    this.#incarnations.add(origin)
    return []
  }

  /** A fence that was given out and acknowledged, or that was read after a crash. */
  fence(where: string, fence: number): readonly Finding[] {
    const known = this.#fences.get(where) ?? 0
    if (fence < known) return [{ rule: 'fence', message: `${where} is at ${fence} and was at ${known}` }]
    this.#fences.set(where, fence)
    return []
  }
}
