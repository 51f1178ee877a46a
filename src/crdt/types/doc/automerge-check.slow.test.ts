import * as A from '@automerge/automerge'
import { createHash } from 'node:crypto'
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../base/encoding/bytes.ts'
import { limits } from '../../../base/limits.ts'
import { prng, type Prng } from '../../../base/prng.ts'
import { checkChunks, maxObjectDepth, type ChangeChunk } from './automerge-check.ts'
import { editing } from '../../../../test/support/crdt/types/automerge-edits.test-model.ts'
import { automergeDoc } from './doc-module.ts'
import { doc } from './doc.ts'
import { Replica } from '../../../../test/support/crdt/types/documents.test-model.ts'
import { sized } from '../../../../test/support/random-runs.ts'
import { maxDocumentActorBytes } from './automerge-columns.ts'

type Bytes = readonly number[]

function leb(value: number): Bytes {
  const bytes: number[] = []
  for (; value >= 0x80; value = Math.floor(value / 0x80)) bytes.push((value % 0x80) | 0x80)
  return [...bytes, value]
}

/** A chunk with a valid checksum and any content. */
function chunk(type: number, contents: Iterable<number>): Uint8Array {
  const body = Uint8Array.from(contents)
  const head = Uint8Array.from([type, ...leb(body.length)])
  const hash = createHash('sha256').update(head).update(body).digest()
  return Buffer.concat([Uint8Array.of(0x85, 0x6f, 0x4a, 0x83), hash.subarray(0, 4), head, body])
}

function contents(bytes: Uint8Array): Uint8Array {
  let at = 9
  while ((bytes[at++] as number) >= 0x80);
  const body = bytes.subarray(at)
  return bytes[8] === 2 ? inflateRawSync(body) : body
}

/** A change of actor aa with these columns: [number, data]. */
function change(columns: readonly (readonly [spec: number, data: Bytes])[], { seq = 1, startOp = 1 } = {}): Uint8Array {
  return chunk(1, [
    0,
    1,
    0xaa,
    ...leb(seq),
    ...leb(startOp),
    0,
    0,
    0,
    ...leb(columns.length),
    ...columns.flatMap(([spec, data]) => [...leb(spec), ...leb(data.length)]),
    ...columns.flatMap(([, data]) => data),
  ])
}

const rejectionOf = (bytes: Uint8Array): string => {
  const chunks = checkChunks(bytes)
  return 'rejection' in chunks ? chunks.rejection : 'accepted'
}

/** Processor milliseconds for which `run` blocks this thread; V8 compiles WebAssembly on other threads meanwhile. */
function processorMs(run: () => void): number {
  const before = process.threadCpuUsage()
  run()
  const { user, system } = process.threadCpuUsage(before)
  return (user + system) / 1000
}

/** If the processor time of `run` exceeds `enough`, the minimum of a few attempts, because the machine may be busy. */
function cost(enough: number, run: () => void): number {
  let min = Infinity
  for (let tries = 0; tries < 5 && min > enough; tries++) min = Math.min(min, processorMs(run))
  return min
}

function spliced(bytes: Uint8Array, at: number, gone: number, added: Uint8Array = new Uint8Array()): Uint8Array {
  return Buffer.concat([bytes.subarray(0, at), added, bytes.subarray(at + gone)])
}

function mutant(body: Uint8Array, chance: Prng, from: number): Uint8Array {
  let bytes: Uint8Array = body.slice()
  for (let times = 1 + chance.below(2); times > 0 && bytes.length > from; times--) {
    const at = chance.chance(0.1) ? chance.below(bytes.length) : from + chance.below(bytes.length - from)
    switch (chance.below(4)) {
      case 0:
        bytes[at] = (bytes[at] as number) ^ (1 << chance.below(8))
        break
      case 1:
        bytes[at] = chance.pick([0, 1, 2, 0x7e, 0x7f, 0x80, 0xff])
        break
      case 2:
        bytes = spliced(bytes, at, 0, Uint8Array.of(chance.below(256)))
        break
      default:
        bytes = spliced(bytes, at, 1)
    }
  }
  return bytes
}

describe('validation', () => {
  test('accepts changes of real editing, and reads the same facts from them as Automerge', { tags: 'nightly' }, () => {
    const chance = prng(1)
    let seen = 0
    for (let run = 0; run < 5; run++) {
      const { changes, doc: all } = editing(chance, 1 + (run % 3), 60)
      for (const bytes of [...changes, ...A.getAllChanges(all), A.save(all), A.saveSince(all, [])]) {
        const chunks = checkChunks(bytes)
        expect(chunks).not.toHaveProperty('rejection')
        for (const parsed of 'rejection' in chunks ? [] : chunks) {
          seen++
          if (parsed.kind === 'document') {
            expect(parsed.heads.toSorted()).toEqual(A.getHeads(all).toSorted())
            for (const { name, keyed, depth } of parsed.objects) {
              const info = A.getBackend(all).objInfo(name)
              expect(keyed).toBe(String(info.type) === 'map')
              // Deleted and losing objects have no path.
              if (info.path !== undefined) expect(depth).toBe(info.path.length)
            }
            continue
          }
          const { hash, deps, actor, seq, startOp, maxOp } = parsed
          const theirs = A.inspectChange(all, hash)
          expect({ hash, deps, actor, seq, startOp }).toEqual({
            hash: theirs?.hash,
            deps: theirs?.deps,
            actor: theirs?.actor,
            seq: theirs?.seq,
            startOp: theirs?.startOp,
          })
          expect(maxOp).toBe(startOp + (theirs?.ops.length ?? 0) - 1)
        }
      }
    }
    expect(seen).toBeGreaterThan(700)
  })

  test('treats a compressed change like the uncompressed one', () => {
    let one = A.from({ text: 'x'.repeat(2000) })
    one = A.change(one, (fields) => (fields.text = 'y'))
    const [plain] = A.getAllChanges(one) as [Uint8Array]
    const packed = chunk(2, deflateRawSync(contents(plain)))
    packed.set(plain.subarray(4, 8), 4)
    const chunks = checkChunks(packed) as readonly ChangeChunk[]
    expect(chunks[0]?.bytes).toEqual(plain)
    packed[4] = (packed[4] as number) ^ 1
    expect(rejectionOf(packed)).toBe('checksum mismatch')
    const bomb = chunk(2, deflateRawSync(new Uint8Array(64 * 1024 * 1024)))
    expect(rejectionOf(bomb)).toBe('compressed data is corrupt or too large')
    expect(rejectionOf(chunk(2, [...deflateRawSync(contents(plain)), 0]))).toBe(
      'compressed data is corrupt or too large',
    )
  })

  const set: readonly (readonly [number, Bytes])[] = [
    [0x15, [0x7f, 1, 0x6b]], // key: k
    [0x34, [1]], // no insertion
    [0x42, [0x7f, 1]], // action: set
    [0x56, [0x7f, 0]], // value: null
    [0x70, [0x7f, 0]], // no predecessors
  ]
  const withColumn = (...changed: readonly (readonly [number, Bytes])[]): Uint8Array => {
    const columns = new Map([...set, ...changed])
    return change([...columns].filter(([, data]) => data.length > 0).sort((a, b) => a[0] - b[0]))
  }
  const run = (count: number, value: number): Bytes => {
    const length = [...leb(count)]
    // The number is signed, so the top bit of the last byte must not be set.
    if (((length.at(-1) as number) & 0x40) > 0) length.push((length.pop() as number) | 0x80, 0)
    return [...length, value]
  }

  test.each<[string, Uint8Array, string]>([
    ['nothing', new Uint8Array(), 'truncated'],
    ['another magic', Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8, 9), 'not an Automerge chunk'],
    ['checksum mismatch', withColumn().with(4, 0).with(5, 0), 'checksum mismatch'],
    ['a chunk of kind 7', chunk(7, []), 'unknown chunk type'],
    ['a good change', withColumn(), 'accepted'],
    ['two good changes', Uint8Array.of(...withColumn(), ...withColumn()), 'accepted'],
    ['bytes after it', Uint8Array.of(...withColumn(), 0), 'truncated'],
    ['sequence 0', change(set, { seq: 0 }), 'sequence number out of range'],
    ['operation 0', change(set, { startOp: 0 }), 'sequence number out of range'],
    ['operation 2^31', change(set, { startOp: 2 ** 31 }), 'operation counter out of range'],
    ['2^40 operations in eight bytes', withColumn([0x42, run(2 ** 40, 1)]), 'column has too many rows'],
    ['2^40 nulls', withColumn([0x15, [0, ...leb(2 ** 40)]]), 'column has too many rows'],
    ['2^40 falses', withColumn([0x34, leb(2 ** 40)]), 'column has too many rows'],
    ['no word of insertions', withColumn([0x34, []]), 'operations without an insert flag'],
    ['2^40 predecessors', withColumn([0x70, [0x7f, ...leb(2 ** 40)]]), 'too many predecessors'],
    ['more keys than operations', withColumn([0x15, [2, 1, 0x6b]]), 'column has too many rows'],
    ['empty run', withColumn([0x15, [0, 0]]), 'column has too many rows'],
    ['action 9', withColumn([0x42, [0x7f, 9]]), 'unknown operation type'],
    ['a table', withColumn([0x42, [0x7f, 6]]), 'unknown operation type'],
    ['unknown column', withColumn([0x62, [0x7f, 1]]), 'unknown column'],
    ['a compressed column', withColumn([0x1d, [0x7f, 1]]), 'compressed column in a change'],
    ['columns out of order', change([...set].toReversed()), 'columns out of order'],
    ['a key that is not UTF-8', withColumn([0x15, [0x7f, 1, 0xff]]), 'invalid UTF-8'],
    [
      'a value longer than its column',
      withColumn([0x56, [0x7f, 0x36]], [0x57, utf8('ab') as never]),
      'length exceeds the input',
    ],
    ['a value that nobody names', withColumn([0x57, [1]]), 'unreferenced values'],
    ['a float of two bytes', withColumn([0x56, [0x7f, 0x25]], [0x57, [1, 2]]), 'value has the wrong length'],
    ['a value of kind 12', withColumn([0x56, [0x7f, 0x0c]]), 'unknown value type'],
    ['no key at all', withColumn([0x15, []]), 'incomplete operation id'],
    ['half an object', withColumn([0x01, [0x7f, 0]]), 'incomplete operation id'],
    ['unlisted actor', withColumn([0x01, [0x7f, 3]], [0x02, [0x7f, 1]]), 'unlisted actor'],
    [
      'an object that is itself',
      withColumn([0x01, [0x7f, 0]], [0x02, [0x7f, 1]]),
      'id does not refer to an earlier operation',
    ],
    ['a predecessor that is missing', withColumn([0x70, [0x7f, 1]]), 'missing predecessors'],
    ['insertion under a map key', withColumn([0x34, [0, 1]]), 'insertion under a map key'],
    ['a deletion of nothing', withColumn([0x42, [0x7f, 3]]), 'operation has no target'],
    ['an object with a value', withColumn([0x42, [0x7f, 0]], [0x56, [0x7f, 1]]), 'unexpected value'],
  ])('%s', (_, bytes, verdict) => {
    expect(rejectionOf(bytes)).toBe(verdict)
    expect(cost(1, () => checkChunks(bytes))).toBeLessThan(1)
  })

  test('limits the number of operations and the depth of objects', () => {
    const rows = (count: number): Uint8Array =>
      change([
        [0x15, run(count, 1).concat(0x6b)],
        [0x34, leb(count)],
        [0x42, run(count, 1)],
        [0x56, run(count, 0)],
        [0x70, run(count, 0)],
      ])
    expect(rejectionOf(rows(limits.documentItems))).toBe('accepted')
    expect(rejectionOf(rows(limits.documentItems + 1))).toBe('column has too many rows')
    const nested = (depth: number): Uint8Array => {
      const ops = Array.from({ length: depth }, (_, at) => ({
        action: 'makeMap',
        obj: at === 0 ? '_root' : `${at}@aa`,
        key: 'k',
        pred: [],
      }))
      return A.encodeChange({ actor: 'aa', seq: 1, startOp: 1, time: 0, deps: [], message: null, author: null, ops })
    }
    expect(rejectionOf(nested(maxObjectDepth))).toBe('accepted')
    expect(rejectionOf(nested(maxObjectDepth + 1))).toBe('objects nested too deep')
    const deep = nested(20_000)
    expect(cost(100, () => rejectionOf(deep))).toBeLessThan(100)
    const [whole] = A.applyChanges(A.init(), [nested(maxObjectDepth + 1)])
    expect(rejectionOf(A.save(whole))).toBe('objects nested too deep')
  })

  test('rejects an actor with a long id, which would be repeated in each operation', () => {
    const changeOf = (actorBytes: number): Uint8Array => {
      const document = A.change(A.init<{ a?: number }>({ actor: 'ab'.repeat(actorBytes) }), (it) => {
        it.a = 1
      })
      return A.getLastLocalChange(document) as Uint8Array
    }
    expect(rejectionOf(changeOf(maxDocumentActorBytes))).toBe('accepted')
    expect(rejectionOf(changeOf(maxDocumentActorBytes + 1))).toBe('actor id exceeds 64 bytes')
  })
})

describe('changes that pass validation', () => {
  const byB = { actor: 'bb', seq: 1, startOp: 1, time: 0, deps: [], message: null, author: null }

  test('rejects a change that Automerge would not return unchanged, because the saved document would not load', () => {
    const keys: Bytes = [0x7e, 1, 0x6b, 1, 0x6c]
    const columns = (actions: Bytes): Uint8Array =>
      change([
        [0x15, keys],
        [0x34, [2]],
        [0x42, actions],
        [0x56, [2, 0]],
        [0x70, [2, 0]],
      ])
    const [right, wrong] = [columns([2, 1]), columns([0x7e, 1, 1])]
    expect([rejectionOf(right), rejectionOf(wrong)]).toEqual(['accepted', 'accepted'])
    const [accepted] = A.applyChanges(A.init(), [wrong])
    expect(() => A.load(A.save(accepted))).toThrow('mismatching heads')
    const a = new Replica(doc, 1)
    expect(() => a.do('change', { change: wrong })).toThrow('Automerge rejected the change')
    a.do('change', { change: right })
    expect(a.value).toEqual({ k: null, l: null })
    // No part of a rejected operation may stay in the transaction.
    const good = A.encodeChange({
      ...byB,
      ops: [{ action: 'set', obj: '_root', key: 'part', value: true, pred: [] }],
    })
    const b = new Replica(doc, 2)
    b.attempt(['change', { change: Buffer.concat([good, wrong]) }], ['set', { path: ['x'], value: 1 }])
    expect(b.value).toEqual({ x: 1 })
  })

  test('does not create a snapshot that would not load', () => {
    const [a, b] = [new Replica(doc, 1), new Replica(doc, 2)]
    a.do('set', { path: ['x'], value: 1 })
    // The end of a mark without a beginning. Automerge accepts, returns and saves it, but does not load the saved
    // document.
    const odd = A.encodeChange({
      ...byB,
      ops: [
        { action: 'makeText', obj: '_root', key: 't', pred: [] },
        { action: 'markEnd', obj: '1@bb', elemId: '_head', insert: true, expand: true, pred: [] } as never,
      ],
    })
    a.do('change', { change: odd })
    expect(() => A.load(A.save(automergeDoc(a.cells)))).toThrow('invalid mark')
    for (let i = 0; i < 140; i++) a.do('set', { path: ['n'], value: i })
    b.hear(a.log)
    expect([b.value, a.value]).toEqual([
      { n: 139, t: '', x: 1 },
      { n: 139, t: '', x: 1 },
    ])
  })
})

describe('20,000 mutated inputs', () => {
  /** Reads bytes that a peer has put into a cell, and checks that the document can be used afterwards. */
  function read(before: readonly Uint8Array[], bytes: Uint8Array): { value: unknown; shown: boolean } {
    const a = new Replica(doc, 1)
    if (before.length > 0) a.raw(Uint8Array.from(before.flatMap((change) => [...change])), 'before')
    const delta = a.raw(bytes, 'mutant')
    const { value } = a
    const shown = doc.read(a.cells).value
    a.do('set', { path: ['alive'], value: delta?.seq ?? 0 })
    expect(a.value).toMatchObject({ alive: delta?.seq ?? 0 })
    return { value, shown: shown !== undefined }
  }

  test('of changes are rejected or read in bounded time, and leave Automerge usable', { tags: 'nightly' }, () => {
    const chance = prng(2)
    const runs = [0, 1, 2, 3].map((index) => editing(chance, 1 + (index % 3), 12 + 8 * index).changes)
    const mutants: (readonly [readonly Uint8Array[], Uint8Array])[] = []
    const milliseconds = cost(10_000, () => {
      for (let i = 0; i < sized(6_000, 19_000); i++) {
        const changes = chance.pick(runs)
        const at = chance.below(changes.length)
        const body = contents(changes[at] as Uint8Array)
        // Skip the hashes of the dependencies. With a wrong hash, the change would only wait.
        const bytes = chunk(1, mutant(body, chance, Math.min(body.length - 1, 1 + 32 * (body[0] as number))))
        if (rejectionOf(bytes) === 'accepted') mutants.push([changes.slice(0, at), bytes])
      }
    })
    expect(milliseconds).toBeLessThan(10_000)
    expect(mutants.length).toBeGreaterThan(sized(300, 1000))
    // Most of the cost is that of building the document from its valid history, which a rejected change causes a few more
    // times. The speed of a machine changes within seconds, so each attempt measures the valid history again.
    const longest = runs.at(-1) as Uint8Array[]
    const readValid = (): unknown => read(longest.slice(0, -1), longest.at(-1) as Uint8Array)
    const maxRatio = 10
    let validMs = cost(0, readValid)
    for (const [before, bytes] of mutants.slice(0, sized(60, 300))) {
      const ratio = (): number => processorMs(() => read(before, bytes)) / validMs
      let measured = ratio()
      for (let tries = 1; tries < 5 && measured >= maxRatio; tries++) {
        validMs = processorMs(readValid)
        measured = ratio()
      }
      expect(measured).toBeLessThan(maxRatio)
    }
  })

  test('of documents too', { tags: 'nightly' }, () => {
    const chance = prng(3)
    const bodies = [0, 1, 2].map((index) => contents(A.save(editing(chance, 1 + index, 20).doc)))
    let accepted = 0
    let slowest = 0
    for (let i = 0; i < 500; i++) {
      const bytes = chunk(0, mutant(chance.pick(bodies), chance, 0))
      if (rejectionOf(bytes) !== 'accepted') continue
      accepted++
      slowest = Math.max(
        slowest,
        cost(200, () => read([], bytes)),
      )
    }
    expect(accepted).toBeGreaterThan(50)
    expect(slowest).toBeLessThan(200)
  })
})
