/** Copying the rows of a snapshot must give exactly what merging their cells gives. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { firstSeed, sized } from '../../../test/support/random-runs.ts'
import { MapRows, bodyOf, cellsOf, commit, faults, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { prng, type Prng } from '../../base/prng.ts'
import { encodeSnapshot } from '../../crdt/canonical-snapshot.ts'
import { mergeCell, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { requireOperation, typeOf } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import { StoredEntry } from '../entries/entry.ts'
import { defineFieldIndex } from '../../queries/field-indexes.ts'
import { headOf, positionsOf } from '../log/origin-position-codec.ts'
import type { Replica } from '../replica.ts'
import type { IndexDefinition } from '../indexes/secondary-index.ts'
import { LeafRanges, SnapshotStaging } from './snapshot-merge.ts'
import { Space } from '../space.ts'

type Cells = ReturnType<typeof cellsOf>

const keysOf = (kind: string): string[] => ['a', 'b', 'c', 'd', 'e', 'é', '😀'].map((letter) => `${kind}/${letter}`)
const keys = ['record', 'register', 'set'].flatMap(keysOf)

const byValue: IndexDefinition = {
  signature: 'by value',
  prefix: 'register/',
  partOf: () => '',
  terms: (entry) => {
    const { value } = register.read(entry.cells(register.id))
    return value === undefined ? [] : [{ value }]
  },
}
const indexes = [byValue, defineFieldIndex({ prefix: 'record/', fields: ['x'] })]

class Node {
  readonly rows = new MapRows()
  /** What the indexes and the space have reported to their observers. */
  readonly reports: unknown[] = []
  replica!: Replica
  space!: Space
  readonly #id: string
  #starts = 0

  constructor(letter: string) {
    this.#id = letter.repeat(16)
    this.restart()
  }

  /** Loses everything that was not committed. The cache is so small that a commit evicts nearly every entry. */
  restart(): void {
    const epoch = String(++this.#starts).padStart(16, '0')
    this.replica = openReplica(this.rows, this.#id, { epoch, cacheBytes: 1_000 })
    this.space = this.replica.open('s')
    const report = (...what: unknown[]): void => void this.reports.push(what)
    const observer = {
      indexed: (_: unknown, key: string, change: unknown) => report(key, change),
      entryRemoved: report,
      built: () => undefined,
      scanNeeded: () => report('scan needed'),
      hasBacklog: false,
    }
    this.space.indexes.define(indexes, observer)
    this.replica.shared.entryMerged = (_, entry) => report(entry.key, entry.types())
  }

  commit(): void {
    commit(this.replica, this.rows)
  }

  writeRandomly(random: Prng): void {
    const key = random.pick(keys)
    const value = random.pick([1, -2.5, 'text', 'x'.repeat(1_100), { nested: [null] }])
    const ttlMs = random.chance(0.1) ? 1e9 : undefined
    const options = { nowMs: 1_000 + random.below(1_000), agent: `agent ${random.below(4)}`, reason: undefined }
    this.replica.transact(this.space, options, (change) => {
      const entry = this.space.entry(key)
      if (random.chance(0.25)) change.delete(entry, typeOf)
      else if (key.startsWith('register/'))
        change.run(entry, register, requireOperation(register, 'set'), { value }, ttlMs)
      else if (key.startsWith('record/')) {
        change.run(entry, record, requireOperation(record, 'set'), {
          fields: { [random.pick(['x', 'y', 'z'])]: value },
        })
      } else {
        const values = Array.from({ length: random.pick([1, 3, 60]) }, (_, at) => `element ${at}`.repeat(5))
        change.run(entry, set, requireOperation(set, 'add'), { values })
      }
    })
  }

  receiveDeltasOf({ space }: Node): void {
    for (const [origin, last] of space.vector) {
      for (let seq = (this.space.vector.get(origin) ?? 0) + 1; seq <= last; seq++) {
        this.replica.receive(this.space, { origin, seq }, bodyOf(space, origin, seq), 2_000)
      }
    }
  }

  /** Stages and commits a snapshot. A chunk may end between any two siblings. */
  receiveSnapshotOf(sender: Node, random: Prng): void {
    const { space } = this
    const { positions, vector: theirs } = sender.space.state()
    const chunks: Cells[] = []
    for (const [key, type, path, siblings] of cellsOf(sender.rows, sender.space)) {
      for (const sibling of siblings) {
        if (chunks.length === 0 || random.chance(0.02)) chunks.push([])
        chunks.at(-1)?.push([key, type, path, [sibling]])
      }
    }
    space.staging = new SnapshotStaging(space.number)
    for (const chunk of chunks) space.staging.add(encodeSnapshot(theirs, chunk))
    space.touch()
    this.commit()
    const heads = positions.map((position, at) => headOf(sender.space, position, positions[at - 1]?.context))
    const lastKeys = chunks.map((chunk) => chunk.at(-1)?.[0] ?? '')
    const [mine, ranges] = [new Map(space.vector), new LeafRanges(new Uint8Array(0))]
    this.replica.merge(space, 2_000, heads, () => {
      const snapshot = { mine, theirs, ranges, lastKeys, expectedSum: undefined, rule: 'join' } as const
      space.commitSnapshot(snapshot, positionsOf(space, [heads]))
    })
    this.commit()
  }

  /** Merges the snapshot in small steps, between reads, commits, crashes and, optionally, writes. */
  finishMerge(random: Prng, isWriting: boolean): void {
    for (let isDone = false; !isDone;) {
      const { space } = this
      if (space.snapshotMerge?.wantsKeys === true) space.snapshotMerge.feed(keys, true)
      if (random.chance(0.5)) space.entry(random.pick(keys))
      if (random.chance(0.5) && isWriting) this.writeRandomly(random)
      for (let left = 1 + random.below(2); left > 0; left--) isDone = mergeNextEntry(space)
      space.touch()
      if (random.chance(0.5)) this.commit()
      if (random.chance(0.1) && !isDone) this.restart()
    }
    this.space.finishSnapshotMerge()
    this.commit()
  }

  /** The committed siblings, by the name of their cell. */
  get cells(): Map<string, Siblings> {
    const cells = cellsOf(this.rows, this.space)
    return new Map(cells.map(([key, type, path, siblings]) => [`${key} ${type} ${path}`, plain(siblings)]))
  }
}

/** Returns whether the merge is complete. A copy takes fewer steps than a merge by cell, so this hides the steps. */
function mergeNextEntry({ snapshotMerge }: Space): boolean {
  const isUnfinished = (): boolean => keys.some((key) => snapshotMerge?.isUnfinished(key))
  const isDone = snapshotMerge?.advance(1) === true
  if (!isUnfinished()) return isDone
  while (isUnfinished()) snapshotMerge?.advance(1)
  return snapshotMerge?.advance(1) === true
}

function plain(siblings: Siblings): Siblings {
  return siblings.map(({ origin, seq, time, agent, expires, value }) => ({ origin, seq, time, agent, expires, value }))
}

function joinOf(a: Node, b: Node): Map<string, Siblings> {
  const [ours, theirs] = [a.cells, b.cells]
  const join = new Map<string, Siblings>()
  for (const name of [...ours.keys(), ...theirs.keys()]) {
    const siblings = mergeCell(ours.get(name) ?? [], a.space.vector, theirs.get(name) ?? [], b.space.vector)
    if (siblings.length > 0) join.set(name, siblings)
  }
  return join
}

/** Compares through JSON, which is many times faster than a deep comparison of typed arrays. */
function textOf(value: unknown): string {
  return JSON.stringify(value, (_, part: unknown) => {
    if (part instanceof Map) return [...part].sort(([a], [b]) => (a < b ? -1 : 1))
    return part instanceof Uint8Array ? Buffer.from(part).toString('hex') : part
  })
}

/** Returns a node that has merged the snapshot of another, after a random history of three nodes. */
function mergeAfterHistory(seed: number): Node {
  const random = prng(seed)
  const nodes = [new Node('a'), new Node('b'), new Node('c')] as const
  const [sender, , receiver] = nodes
  for (let step = 0; step < 60; step++) {
    const node = random.pick(step < 40 ? nodes : [sender, receiver])
    if (step < 40 && random.chance(0.15)) node.receiveDeltasOf(random.pick(nodes))
    else node.writeRandomly(random)
  }
  for (const node of nodes) node.commit()
  const join = joinOf(receiver, sender)
  const isWriting = random.chance(0.5)
  receiver.receiveSnapshotOf(sender, random)
  receiver.finishMerge(random, isWriting)
  expect(faults(receiver.rows, receiver.space), `seed ${seed}`).toEqual([])
  if (!isWriting) expect(textOf(receiver.cells), `seed ${seed}`).toBe(textOf(join))
  return receiver
}

test(
  '[AE5] copying gives the same rows and reports as merging by cell, also between writes and crashes',
  { tags: 'nightly' },
  () => {
    const copies = vi.spyOn(Space.prototype, 'copyEntry')
    const isBlank = vi.spyOn(StoredEntry.prototype, 'isBlank', 'get')
    onTestFinished(() => void vi.restoreAllMocks())
    const runs = sized(10, 500)
    for (let seed = firstSeed; seed < firstSeed + runs; seed++) {
      isBlank.mockReset()
      const copied = mergeAfterHistory(seed)
      const count = copies.mock.calls.length
      isBlank.mockReturnValue(false)
      const merged = mergeAfterHistory(seed)
      expect(copies).toHaveBeenCalledTimes(count)
      expect(textOf(copied.rows.rows), `seed ${seed}`).toBe(textOf(merged.rows.rows))
      expect(textOf(copied.reports), `seed ${seed}`).toBe(textOf(merged.reports))
    }
    expect(copies.mock.calls.length).toBeGreaterThan(runs)
  },
)

test('entries that are copied out of key order do not each keep a decoded chunk in memory', () => {
  const [sender, receiver] = [new Node('a'), new Node('b')]
  const many = Array.from({ length: 500 }, (_, at) => `many/${at}`)
  sender.replica.transact(sender.space, { nowMs: 1_000, agent: 'a', reason: undefined }, (change) => {
    for (const key of many)
      change.run(sender.space.entry(key), register, requireOperation(register, 'set'), { value: key })
  })
  sender.commit()
  const random = prng(1)
  receiver.receiveSnapshotOf(sender, random)
  const buffers = new Set(many.map(() => receiver.space.entry(random.pick(many)).bytes.buffer))
  // The entries fit in one shared buffer, but may start near the end of the previous one.
  expect(buffers.size).toBeLessThanOrEqual(2)
})
