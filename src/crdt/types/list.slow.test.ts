import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, test } from 'vitest'
import { prng, type Prng } from '../../base/prng.ts'
import type { Value } from '../../base/encoding/value.ts'
import { noSiblings, pathOf, pathValue, type Path, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import type { Delta } from '../delta.ts'
import { originId, type OriginId } from '../version-vector.ts'
import { State } from '../../../test/support/crdt/state.test-model.ts'
import type { Cells, Change } from '../crdt-type-interface.ts'
import { comparePositions, decodePosition, encodePosition, list, positionBetween } from './list.ts'
import type { ItemId, ItemPosition, PositionStep } from './list.ts'
import { seeds } from '../../../test/support/random-runs.ts'

const key = 'l'
const origins = ['a3', '1f', 'c8', '52', 'e0'].map((two) => originId(two.repeat(16)))

/** One replica: a state, and its deltas in the order in which they were applied. */
class Replica {
  readonly state = new State()
  readonly log: Delta[] = []
  readonly origin: OriginId
  #time = 0

  constructor(origin: OriginId) {
    this.origin = origin
  }

  get cells(): Cells {
    return this.state.entry(key).cells(list.id)
  }

  get value(): readonly Value[] {
    return list.read(this.cells).value
  }

  run(name: string, args: Readonly<Record<string, unknown>>, time?: number): Delta | undefined {
    this.#time = time ?? this.#time + 1
    const { delta } = this.state.local({ origin: this.origin, time: this.#time }, key, list, name, args)
    if (delta !== undefined) this.log.push(delta)
    return delta
  }

  insert(at: number, ...values: Value[]): void {
    this.run('insert', { at, values })
  }

  take(other: Replica): void {
    for (const delta of other.log) if (this.state.apply(delta)) this.log.push(delta)
  }
}

function fleet(count: number): Replica[] {
  return origins.slice(0, count).map((origin) => new Replica(origin))
}

function join(replicas: readonly Replica[]): void {
  for (const replica of replicas) for (const other of replicas) replica.take(other)
  const [first] = replicas as [Replica]
  for (const other of replicas) {
    expect(other.state.encode()).toEqual(first.state.encode())
    expect(other.value).toEqual(first.value)
  }
}

// The reference model. It keeps nothing, decodes everything at every call, and defines the order as a walk over a tree.

interface Tree {
  readonly lefts: Map<string, { readonly step: PositionStep; readonly tree: Tree }>
  readonly rights: Map<string, { readonly step: PositionStep; readonly tree: Tree }>
  readonly here: string[]
}

function plant(): Tree {
  return { lefts: new Map(), rights: new Map(), here: [] }
}

/** The children on one side, by origin and then by number. On the left side, the newest of an origin comes first. */
function children(side: Tree['lefts'], descending: boolean): Tree[] {
  const all = [...side.values()].sort((a, b) => {
    if (a.step.origin !== b.step.origin) return a.step.origin < b.step.origin ? -1 : 1
    const order = a.step.seq === b.step.seq ? a.step.index - b.step.index : a.step.seq - b.step.seq
    return descending ? -order : order
  })
  return all.map(({ tree }) => tree)
}

function* walk(tree: Tree): Iterable<string> {
  for (const child of children(tree.lefts, true)) yield* walk(child)
  yield* tree.here.sort()
  for (const child of children(tree.rights, false)) yield* walk(child)
}

function inOrder(positions: ReadonlyMap<string, ItemPosition>): string[] {
  const root = plant()
  for (const [name, position] of positions) {
    let tree = root
    for (const step of position) {
      const side = step.side === 0 ? tree.lefts : tree.rights
      const branch = `${step.origin} ${step.seq} ${step.index}`
      let child = side.get(branch)
      if (child === undefined) side.set(branch, (child = { step, tree: plant() }))
      tree = child.tree
    }
    tree.here.push(name)
  }
  return [...walk(root)]
}

function slowOrder(a: ItemPosition, b: ItemPosition): number {
  if (slowEqual(a, b)) return 0
  const [first] = inOrder(new Map(Object.entries({ a, b })))
  return first === 'a' ? -1 : 1
}

function slowEqual(a: ItemPosition, b: ItemPosition): boolean {
  return JSON.stringify(a.map(plain)) === JSON.stringify(b.map(plain))
}

function plain({ side, origin, seq, index }: PositionStep): unknown {
  return [side, origin, seq, index]
}

interface SlowItem {
  readonly name: string
  readonly value: Value
  readonly position: ItemPosition
}

function slowItems(cells: Cells): SlowItem[] {
  const values = new Map<string, Value>()
  const positions = new Map<string, ItemPosition>()
  const ids = new Map<string, ItemId>()
  for (const [path, siblings] of cells.all()) {
    const [kind, [bytes, seq, index]] = pathValue(path) as unknown as [string, [Uint8Array, number, number]]
    const id = { origin: originId(Buffer.from(bytes).toString('hex')), seq, index }
    const name = `${id.origin}.${seq}.${index}`
    ids.set(name, id)
    const newest = [...siblings].sort((a, b) => b.time - a.time || (b.origin < a.origin ? -1 : 1))[0] as Sibling
    if (kind === 'v') values.set(name, newestValue(newest))
    else positions.set(name, decodePosition(newest.value, id))
  }
  for (const name of positions.keys()) if (!values.has(name)) positions.delete(name)
  return inOrder(positions).map((name) => ({
    name,
    value: values.get(name) as Value,
    position: positions.get(name) as ItemPosition,
  }))
}

function newestValue(sibling: Sibling): Value {
  return pathValue(String.fromCharCode(...sibling.value))
}

/** Tries every possible position and returns the first of the shortest that the rules allow. */
function slowPlace(before: ItemPosition | undefined, after: ItemPosition | undefined, id: ItemId): ItemPosition {
  const own = [before, after].filter((path) => path?.at(-1)?.origin === id.origin) as ItemPosition[]
  own.sort(
    (a, b) =>
      (b.at(-1) as PositionStep).seq - (a.at(-1) as PositionStep).seq ||
      (b.at(-1) as PositionStep).index - (a.at(-1) as PositionStep).index,
  )
  const [branch] = own
  const candidates: ItemPosition[] = []
  for (const path of [before, after]) {
    for (let depth = 0; depth <= (path?.length ?? 0); depth++) {
      for (const side of [1, 0] as const) candidates.push([...(path ?? []).slice(0, depth), { side, ...id }])
    }
  }
  const allowed = candidates.filter((candidate) => {
    if (before !== undefined && slowOrder(before, candidate) >= 0) return false
    if (after !== undefined && slowOrder(candidate, after) >= 0) return false
    if (branch === undefined) return true
    const start = branch.at(-1) as PositionStep
    const there = candidate[branch.length - 1]
    if (there === undefined || !slowEqual(candidate.slice(0, branch.length - 1), branch.slice(0, -1))) return false
    if (there.side !== start.side || there.origin !== start.origin) return false
    return there.seq > start.seq || (there.seq === start.seq && there.index >= start.index)
  })
  const shortest = Math.min(...allowed.map(({ length }) => length))
  return allowed.find(({ length }) => length === shortest) as ItemPosition
}

/** A random operation, whose result is compared with the same operation on an array. */
function act(replica: Replica, random: Prng, name: (n: number) => string, count: { n: number }): void {
  const before = [...replica.value]
  const expected = [...before]
  const roll = random.below(10)
  if (before.length === 0 || roll < 5) {
    const at = random.below(before.length + 1)
    const values = Array.from({ length: 1 + random.below(3) }, () => name(count.n++))
    replica.insert(at, ...values)
    expected.splice(at, 0, ...values)
  } else if (roll < 7) {
    const at = random.below(before.length)
    const many = 1 + random.below(Math.min(3, before.length - at))
    replica.run('remove', { at, count: many })
    expected.splice(at, many)
  } else {
    const from = random.below(before.length)
    const to = random.below(before.length)
    replica.run('move', { from, to })
    expected.splice(to, 0, ...expected.splice(from, 1))
  }
  expect(replica.value).toEqual(expected)
}

describe('against the reference model', () => {
  test('every operation has the same effect as on an array, and every replica matches the twin', () => {
    for (const seed of seeds(8, 40)) {
      const random = prng(seed)
      const replicas = fleet(2 + random.below(3))
      const count = { n: 0 }
      for (let round = 0; round < 60; round++) {
        const replica = random.pick(replicas)
        act(replica, random, (n) => `${seed}:${n}`, count)
        if (random.chance(0.3)) random.pick(replicas).take(random.pick(replicas))
        expect(replica.value, `seed ${seed}`).toEqual(slowItems(replica.cells).map(({ value }) => value))
        expect(new Set(replica.value).size).toBe(replica.value.length)
      }
      join(replicas)
    }
  })

  test('positions are the shortest allowed, strictly between their neighbours, unique, and totally ordered', () => {
    let deepest = 0
    for (const seed of seeds(3, 12)) {
      const random = prng(seed)
      const seqs = new Map<OriginId, number>()
      let positions: ItemPosition[] = []
      for (let round = 0; round < 120; round++) {
        // A narrow window makes deep trees. Removals take away the neighbours that explain a position.
        const at = Math.min(positions.length, random.below(8))
        const origin = random.pick(origins.slice(0, 3))
        const seq = (seqs.get(origin) ?? 0) + (random.chance(0.7) ? 1 : 0) || 1
        const id = { origin, seq, index: seq === seqs.get(origin) ? round : 0 }
        seqs.set(origin, seq)
        const placed = positionBetween(positions[at - 1], positions[at], id)
        expect(placed).toEqual(slowPlace(positions[at - 1], positions[at], id))
        expect(decodePosition(encodePosition(placed, id), id)).toEqual(placed)
        const other = { origin: origins[3] as OriginId, seq: 7, index: 7 }
        expect(decodePosition(encodePosition(placed, other), other)).toEqual(placed)
        positions.splice(at, 0, placed)
        deepest = Math.max(deepest, placed.length)
        if (random.chance(0.2)) positions = positions.filter(() => random.chance(0.8))
      }
      for (const [x, a] of positions.entries()) {
        for (const [y, b] of positions.entries()) {
          expect(Math.sign(comparePositions(a, b))).toBe(Math.sign(x - y))
          if (x < y) expect(slowOrder(a, b)).toBe(-1)
        }
      }
    }
    expect(deepest).toBeGreaterThan(4)
  })
})

/** After its first item in the gap, the session only writes next to its own items. */
function session(
  replica: Replica,
  gap: number,
  name: string,
  style: 'forwards' | 'backwards' | 'mixed',
  random: Prng,
): void {
  let mine = 0
  const length = 3 + random.below(5)
  for (let n = 0; n < length; n++) {
    const within = style === 'forwards' ? mine : style === 'backwards' ? 0 : random.below(mine + 1)
    const values = Array.from({ length: 1 + random.below(2) }, (_, at) => `${name}${n}${at}`)
    replica.insert(gap + within, ...values)
    mine += values.length
    if (style === 'mixed' && mine > 2 && random.chance(0.3)) {
      replica.run('remove', { at: gap + random.below(mine), count: 1 })
      mine--
    }
    if (style === 'mixed' && mine > 1 && random.chance(0.2)) {
      replica.run('move', { from: gap + random.below(mine), to: gap + random.below(mine) })
    }
  }
}

function letters(text: string): string[] {
  return text.split('')
}

function textOf(replica: Replica): string {
  return replica.value.map((item) => item as string).join('')
}

/** The sequence of first letters without repeats, for lists whose items are named after their writer. */
function runs(value: readonly Value[]): string {
  const firsts = value.map((item) => (item as string).slice(0, 1)).join('')
  return firsts.replaceAll(/(.)\1+/g, '$1')
}

describe('concurrent runs', () => {
  const styles = ['forwards', 'backwards', 'mixed'] as const

  test('never interleave: any mix of styles, 2 or 3 replicas, after any history', () => {
    for (const seed of seeds(40, 150)) {
      const random = prng(seed)
      const replicas = fleet(2 + random.below(2))
      const count = { n: 0 }
      for (let round = random.below(25); round > 0; round--) {
        act(random.pick(replicas), random, (n) => `.${n}`, count)
        if (random.chance(0.5)) random.pick(replicas).take(random.pick(replicas))
      }
      join(replicas)
      const [first] = replicas as [Replica]
      const gap = random.below(first.value.length + 1)
      for (const [nth, replica] of replicas.entries())
        session(replica, gap, 'xyz'[nth] as string, random.pick(styles), random)
      const alone = replicas.map(({ value }) => value.filter((item) => !(item as string).startsWith('.')))
      join(replicas)
      // Each writer's items are in one piece and in the order in which the writer left them.
      const pieces = runs(first.value).replaceAll('.', '')
      expect(new Set(pieces).size, `seed ${seed}: ${runs(first.value)}`).toBe(pieces.length)
      for (const [nth, items] of alone.entries()) {
        const letter = 'xyz'[nth] as string
        expect(first.value.filter((item) => (item as string).startsWith(letter))).toEqual(items)
      }
    }
  })

  test('do not interleave if a writer continues an older run of its own, from either side', () => {
    for (const style of styles) {
      for (const seed of seeds(5, 20)) {
        const random = prng(seed)
        const [a, b] = fleet(2) as [Replica, Replica]
        a.insert(0, '.p', '.q')
        if (seed % 2 === 0) a.insert(0, '.o')
        join([a, b])
        const gap = 1 + (seed % 2)
        session(a, gap, 'a', style, random)
        session(b, gap, 'b', style, random)
        join([a, b])
        expect(runs(a.value).replaceAll('.', '')).toHaveLength(2)
      }
    }
  })

  test('keep apart two words that are typed at the same position', () => {
    const [a, b] = fleet(2) as [Replica, Replica]
    a.insert(0, ...letters('Hello!'))
    join([a, b])
    for (const [at, letter] of letters(' Alice').entries()) a.insert(5 + at, letter)
    for (const letter of letters(' Charlie').reverse()) b.insert(5, letter)
    join([a, b])
    expect(['Hello Alice Charlie!', 'Hello Charlie Alice!']).toContain(textOf(a))
  })

  test('keep items apart that interleave in Logoot: inserting before what was typed later', () => {
    const [a, b] = fleet(2) as [Replica, Replica]
    a.insert(0, ...letters('milk'))
    a.insert(0, ...letters('eggs '))
    for (const letter of letters('bread ')) b.insert(b.value.length, letter)
    join([a, b])
    expect(['eggs milkbread ', 'bread eggs milk']).toContain(textOf(a))
  })
})

describe('moves', () => {
  test('of two moves the newest wins, and the item is neither duplicated nor lost', () => {
    const [a, b] = fleet(2) as [Replica, Replica]
    a.insert(0, 'x', 'y', 'z')
    join([a, b])
    a.run('move', { from: 0, to: 2 }, 50)
    b.run('move', { from: 0, to: 1 }, 60)
    join([a, b])
    expect(a.value).toEqual(['y', 'x', 'z'])
    a.run('move', { from: 1, to: 0 }, 70)
    join([a, b])
    expect(b.value).toEqual(['x', 'y', 'z'])
    for (const [, siblings] of b.cells.all()) expect(siblings).toHaveLength(1)
  })

  test('a moved item that is removed concurrently disappears, and the next writes clean up its position', () => {
    const [a, b] = fleet(2) as [Replica, Replica]
    const many = 20
    a.insert(0, ...Array.from({ length: many + 1 }, (_, n) => n))
    join([a, b])
    for (let n = 0; n < many; n++) a.run('move', { from: 0, to: many - 1 })
    b.run('remove', { at: 0, count: many })
    join([a, b])
    expect(a.value).toEqual([many])
    expect([...a.cells.all()]).toHaveLength(2 + many)
    // Operations without effect write nothing and clean up nothing.
    expect(a.run('insert', { at: 0, values: [] })).toBeUndefined()
    expect(a.run('remove', { at: 1, count: 0 })).toBeUndefined()
    expect(a.run('move', { from: 0, to: 0 })).toBeUndefined()
    a.insert(0, 'first')
    expect([...a.cells.all()]).toHaveLength(4 + many - 16)
    b.take(a)
    b.insert(0, 'second')
    join([a, b])
    expect(a.value).toEqual(['second', 'first', many])
    expect([...a.cells.all()]).toHaveLength(6)
    a.run('remove', { at: 0, count: 3 })
    expect(a.state.keys()).toEqual([])
  })

  test('an item whose move has expired returns to the place where it was created', () => {
    const [a] = fleet(1) as [Replica]
    a.insert(0, 'x', 'y', 'z')
    a.run('move', { from: 0, to: 2 })
    const [[path, [sibling]]] = [...a.cells.all()].filter(([, siblings]) => siblings[0]?.seq === 2) as [
      [Path, [Sibling]],
    ]
    a.state.transact({ origin: a.origin, time: 9 }, (change) => {
      change.expire(a.state.entry(key), String.fromCharCode(list.id) + path, sibling)
    })
    expect(a.value).toEqual(['x', 'y', 'z'])
    a.insert(1, 'w')
    expect(a.value).toEqual(['x', 'w', 'y', 'z'])
  })
})

test('arguments are checked before anything is written', () => {
  const [a] = fleet(1) as [Replica]
  a.insert(0, 'x', 'y')
  const rejection = (name: string, args: Readonly<Record<string, unknown>>, code: string): void => {
    const before = a.state.encode()
    expect(() => a.run(name, args)).toThrow(expect.objectContaining({ code }))
    expect(a.state.encode()).toEqual(before)
  }
  rejection('insert', { at: 3, values: ['z'] }, 'out_of_range')
  rejection('insert', { at: -1, values: ['z'] }, 'out_of_range')
  rejection('insert', { at: 0.5, values: ['z'] }, 'invalid_argument')
  rejection('insert', { at: 0, values: 'z' }, 'invalid_argument')
  rejection('insert', { at: 0, values: ['z', Number.NaN] }, 'invalid_argument')
  rejection('remove', { at: 1, count: 2 }, 'out_of_range')
  rejection('remove', { at: 3, count: 0 }, 'out_of_range')
  rejection('remove', { at: 0, count: -1 }, 'invalid_argument')
  rejection('remove', { at: 0 }, 'invalid_argument')
  rejection('move', { from: 2, to: 0 }, 'out_of_range')
  rejection('move', { from: 0, to: 2 }, 'out_of_range')
})

test('several operations in one delta, including prepends, stay in one waypoint', () => {
  const [a] = fleet(1) as [Replica]
  a.state.transact({ origin: a.origin, time: 1 }, (change) => {
    const insert = (at: number, ...values: Value[]): void => {
      change.run(a.state.entry(key), list, list.operations['insert'] as never, { at, values })
    }
    insert(0, 'p', 'q')
    for (let n = 0; n < 5; n++) insert(0, n, `${n}b`)
    change.run(a.state.entry(key), list, list.operations['remove'] as never, { at: 11, count: 1 })
  })
  expect(a.value).toEqual([4, '4b', 3, '3b', 2, '2b', 1, '1b', 0, '0b', 'p'])
  expect(Math.max(...slowItems(a.cells).map(({ position }) => position.length))).toBe(2)
})

/**
 * Cells in a plain sorted array that is changed in place. For sizes at which State, which sorts at every call, is too
 * slow.
 */
class Bench implements Cells {
  readonly key = key
  readonly version = undefined
  readonly memo: { value: unknown } = { value: undefined }
  readonly rows: [Path, Siblings][] = []
  readonly origin: OriginId
  seq = 0
  valuesRead = 0

  constructor(origin: OriginId = origins[0] as OriginId) {
    this.origin = origin
  }

  get empty(): boolean {
    return this.rows.length === 0
  }

  all(): Iterable<readonly [Path, Siblings]> {
    return this.rows
  }

  #find(path: Path): number {
    let low = 0
    let high = this.rows.length
    while (low < high) {
      const middle = (low + high) >> 1
      if ((this.rows[middle] as [Path, Siblings])[0] < path) low = middle + 1
      else high = middle
    }
    return low
  }

  get(path: Path): Siblings {
    const row = this.rows[this.#find(path)]
    return row?.[0] === path ? row[1] : noSiblings
  }

  set(path: Path, siblings: Siblings): void {
    const at = this.#find(path)
    const found = this.rows[at]?.[0] === path ? 1 : 0
    if (siblings.length === 0) this.rows.splice(at, found)
    else this.rows.splice(at, found, [path, siblings])
  }

  run(name: string, args: Readonly<Record<string, unknown>>): void {
    this.seq++
    const { origin, seq } = this
    let index = 0
    const sibling = (bytes: Uint8Array): Sibling => {
      const value = bytes.slice()
      const counted = (): Uint8Array => {
        this.valuesRead++
        return value
      }
      return {
        origin,
        seq,
        time: seq,
        agent: 'agent',
        expires: 0,
        get value() {
          return counted()
        },
      }
    }
    const change: Change = {
      delta: {},
      origin,
      seq,
      time: seq,
      nowMs: 0,
      agent: 'agent',
      reason: undefined,
      hasRead: false,
      stagedCells: 0,
      stagedBytes: 0,
      sidecar: () => undefined,
      expires: 0,
      nextIndex: () => index++,
      retired: () => false,
      unconfirmedRights: () => 0,
      unchangedMs: () => 0,
      put: () => undefined,
      putBytes: (path, bytes) => this.set(path, [sibling(bytes)]),
      putLater: (path, encode) => this.set(path, [sibling(encode())]),
      remove: (path) => this.set(path, noSiblings),
      clear: () => undefined,
      mayHold: () => undefined,
      repeat: () => undefined,
      continueBranch: () => undefined,
      win: () => undefined,
    }
    list.operations[name]?.run(this, change, args)
  }
}

test('with 10,000 items, an operation decodes only what has changed', () => {
  const bench = new Bench()
  bench.run('insert', { at: 0, values: Array.from({ length: 10_000 }, (_, n) => n) })
  expect(list.read(bench).value).toHaveLength(10_000)
  const random = prng(1)
  bench.valuesRead = 0
  for (let n = 0; n < 100; n++) {
    const length = list.read(bench).value.length
    bench.run('insert', { at: random.below(length), values: ['new'] })
    bench.run('move', { from: random.below(length), to: random.below(length) })
    bench.run('remove', { at: random.below(length), count: 1 })
  }
  expect(bench.valuesRead).toBeLessThan(300 * 4)
  const fresh = new Bench()
  fresh.rows.push(...bench.rows)
  expect(list.read(bench).value).toEqual(list.read(fresh).value)
  expect(list.read(bench).value).toBe(list.read(bench).value)
})

test('the memo notices any change of the cells: other bytes under the same dot, and removed or recreated cells', () => {
  const bench = new Bench()
  bench.run('insert', { at: 0, values: ['x', 'y', 'z'] })
  const saved = bench.rows.map(([path, siblings]) => [path, siblings] as [Path, Siblings])
  expect(list.read(bench).value).toEqual(['x', 'y', 'z'])
  for (const [path, [sibling]] of saved) bench.set(path, [{ ...(sibling as Sibling) }])
  expect(list.read(bench).value).toEqual(['x', 'y', 'z'])
  const [path, [sibling]] = saved.at(-1) as [Path, [Sibling]]
  bench.set(path, [{ ...sibling, value: new Uint8Array([0xc3]) }])
  expect(list.read(bench).value).toEqual(['x', 'y', true])
  bench.rows.splice(0)
  expect(list.read(bench).value).toEqual([])
  bench.rows.push(...saved)
  expect(list.read(bench).value).toEqual(['x', 'y', 'z'])
})

test('readers cannot change the value that they share', () => {
  const bench = new Bench()
  bench.run('insert', { at: 0, values: [{ deep: [1] }] })
  const { value } = list.read(bench)
  const [first] = value as [{ deep: number[] }]
  expect(() => first.deep.push(2)).toThrow(TypeError)
  expect(() => (value as Value[]).push(2)).toThrow(TypeError)
  expect(list.read(bench).value).toEqual([{ deep: [1] }])
})

test('a position has only one encoding', () => {
  const id = { origin: origins[0] as OriginId, seq: 9, index: 0 }
  const other = pathOf(new Uint8Array(16).fill(7))
  const decode = (text: string): ItemPosition =>
    decodePosition(
      Uint8Array.from(text, (unit) => unit.charCodeAt(0)),
      id,
    )
  expect(decode('\x91\x02')).toEqual([{ side: 1, ...id }])
  expect(decode(`\x93${other}\x06\x01`)).toHaveLength(1)
  const wrong = [
    '\x90',
    '\x91\x03',
    '\x93\x03\x01\x00',
    '\x92\x02\x00',
    '\x92\x03\x01',
    `\x92${other}\x06`,
    '\x91\x02\x02',
  ]
  for (const text of wrong) expect(() => decode(text)).toThrow(expect.objectContaining({ code: 'malformed' }))
})

test('invalid cells are skipped on all replicas alike and never cause an error', () => {
  const bench = new Bench()
  bench.run('insert', { at: 0, values: ['x', 'y'] })
  const value = (bytes: number[]): Siblings => [
    { origin: origins[1] as OriginId, seq: 1, time: 1, agent: 'm', value: new Uint8Array(bytes), expires: 0 },
  ]
  const id = (seq: number): unknown => [new Uint8Array(16).fill(7), seq, 0]
  const before = list.read(bench).value
  bench.set(pathOf('nonsense'), value([1]))
  bench.set(pathOf(['v', 1]), value([1]))
  bench.set(pathOf(['v', [new Uint8Array(3), 1, 1]]), value([1]))
  bench.set(pathOf(['p', id(1)]), value([0x90]))
  expect(list.read(bench).value).toEqual(before)
  // Items with an unreadable position are placed by their ids.
  bench.set(pathOf(['v', id(2)]), value([0x02]))
  bench.set(pathOf(['v', id(3)]), value([0x03]))
  bench.set(pathOf(['p', id(3)]), value([0x93, 1, 2]))
  expect(list.read(bench).value).toEqual([2, 3, ...before])
  // Two items that claim the same position are ordered by their ids, and new items can still be inserted there.
  bench.set(pathOf(['v', id(4)]), value([0x04]))
  const forged = encodePosition([{ side: 1, origin: originId('07'.repeat(16)), seq: 3, index: 0 }], {
    origin: originId('07'.repeat(16)),
    seq: 4,
    index: 0,
  })
  bench.set(pathOf(['p', id(4)]), value([...forged]))
  expect(list.read(bench).value).toEqual([2, 3, 4, ...before])
  bench.run('insert', { at: 2, values: ['new'] })
  expect(list.read(bench).value).toEqual([2, 3, 4, 'new', ...before])
  for (const seed of seeds(400, 2000)) {
    const random = prng(seed)
    const bytes = Uint8Array.from({ length: random.below(12) }, () => random.below(256))
    try {
      decodePosition(bytes, { origin: origins[0] as OriginId, seq: 1, index: 0 })
    } catch (error) {
      expect(error).toMatchObject({ code: 'malformed' })
    }
  }
})

describe('bytes', () => {
  /** Position bytes and the deepest path of 10,000 items, inserted one by one at `where` by alternating writers. */
  function measure(
    where: (length: number, n: number) => number,
    writer: (n: number) => number = () => 0,
    items: number = 10_000,
  ): { mean: number; max: number; deepest: number } {
    const positions: ItemPosition[] = []
    let sum = 0
    let max = 0
    let deepest = 0
    for (let n = 0; n < items; n++) {
      const id = { origin: origins[writer(n)] as OriginId, seq: n + 1, index: 0 }
      const at = where(positions.length, n)
      const position = positionBetween(positions[at - 1], positions[at], id)
      const size = encodePosition(position, id).length
      sum += size
      max = Math.max(max, size)
      deepest = Math.max(deepest, position.length)
      positions.splice(at, 0, position)
    }
    return { mean: sum / items, max, deepest }
  }

  const random = prng(7)
  const anyone = prng(8)
  const cases = {
    appended: [measure((length) => length), 2],
    prepended: [measure(() => 0), 10],
    'at random': [measure((length) => random.below(length + 1)), 80],
    'appended by 3 in turn': [measure((length) => length, (n) => n % 3), 50],
    'appended by 5 at random': [measure((length) => length, () => anyone.below(5)), 70],
    'prepended by 5 at random': [measure(() => 0, () => anyone.below(5)), 70],
    'at random by 5': [measure((length) => random.below(length + 1), () => anyone.below(5)), 160],
    'behind the first by 3': [measure((length) => Math.min(length, 1), (n) => n % 3), 60],
    'before the last by 3': [measure((length) => Math.max(0, length - 1), (n) => n % 3), 60],
    'in the middle (the bad case), 1,000': [measure((length) => length >> 1, () => 0, 1000), 3000],
  } as const // prettier-ignore

  for (const [name, [{ mean, max, deepest }, bound]] of Object.entries(cases)) {
    test(`10,000 items ${name}`, () => {
      console.log(`list, ${name}: ${mean.toFixed(1)} bytes a position, at most ${max}, ${deepest} steps deep`)
      expect(mean).toBeLessThanOrEqual(bound)
    })
  }

  test('positions share their steps in memory', { tags: 'nightly' }, () => {
    setFlagsFromString('--expose-gc')
    const collect = runInNewContext('gc') as () => void
    const replica = new Replica(origins[0] as OriginId)
    for (let n = 0; n < 1500; n++) replica.run('insert', { at: n >> 1, values: [n] })
    const read = (): number => {
      collect()
      return process.memoryUsage().heapUsed
    }
    // The deltas and cells of the first replica only hold bytes.
    const { log } = replica
    const before = read()
    const other = new Replica(origins[1] as OriginId)
    for (const delta of log) other.state.apply(delta)
    expect(other.value).toHaveLength(1500)
    expect(read() - before).toBeLessThan(40e6)
    expect(other.value).toEqual(replica.value)
  })
})
