/** The rows of a directory add up to its root, leaves and counts, and match what the plain State (state.ts) computes. */
import { equalBytes, toHex } from '../../../src/base/encoding/bytes.ts'
import { lanes } from '../../../src/base/encoding/murmur-hash.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import { cellKey } from '../../../src/crdt/change-set.ts'
import type { Path, Siblings, TypeId } from '../../../src/crdt/cell-model-and-merge.ts'
import { covers, type Dot } from '../../../src/crdt/version-vector.ts'
import { encodeSnapshot } from '../../../src/crdt/canonical-snapshot.ts'
import { Replica } from '../../../src/replica/replica.ts'
import { entryKeyOf, spaceRange, table, tableRange, tablesToOpen } from '../../../src/replica/rows/row-keys.ts'
import type { Space } from '../../../src/replica/space.ts'
import { digestSibling, leafOf, readSum } from '../../../src/replica/merkle-tree.ts'
import type { SimDisk } from '../../../packages/testing/sim/disk.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'
import { State } from '../state.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

export type AuditedCell = readonly [key: string, type: TypeId, path: Path, siblings: Siblings]

/** A replica over the rows that writes nothing. */
function openAuditor(disk: SimDisk): Replica {
  const replica = new Replica({
    node: 'ffffffffffffffff',
    epoch: 'ffffffffffffffff',
    rows: disk,
    cacheBytes: 1_000,
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
  })
  for (const each of tablesToOpen) {
    for (const [key, value] of disk.list(tableRange(each))) replica.load(key, value)
  }
  return replica
}

/** Every live cell of a space, in order. */
function cellsOf(disk: SimDisk, space: Space): AuditedCell[] {
  const cells: AuditedCell[] = []
  for (const [rowKey, row] of disk.list(spaceRange(table.entry, space.number))) {
    const key = entryKeyOf(rowKey)
    const entry = space.entries.fromRow(key, row, disk)
    for (const type of entry.storedTypes) {
      for (const [path, siblings] of entry.cells(type).all()) cells.push([key, type, path, siblings])
    }
  }
  return cells
}

interface Reading {
  readonly version: number
  readonly spaces: readonly { readonly space: Space; readonly cells: readonly AuditedCell[] }[]
}

const readings = new WeakMap<SimDisk, Reading>()

/** The cells of every space that is not catching up. Cached for several checkers until the rows change. */
export function readingOf(context: CheckerContext, { index, disk }: Pick<Host, 'index' | 'disk'>): Reading {
  let reading = readings.get(disk)
  if (reading?.version !== disk.version) {
    try {
      // Staged cells are in no entry yet, and the root does not belong to a vector.
      const spaces = openAuditor(disk).spaces.filter(({ catchingUp }) => !catchingUp)
      reading = { version: disk.version, spaces: spaces.map((space) => ({ space, cells: cellsOf(disk, space) })) }
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      context.violate('rebuild', `node ${index}: its rows do not load: ${error.message}`)
      reading = { version: disk.version, spaces: [] }
    }
    readings.set(disk, reading)
  }
  return reading
}

/** Lists inconsistencies in the rows of a space. */
function sumsOff(disk: SimDisk, space: Space, cells: readonly AuditedCell[]): string[] {
  const found: string[] = []
  const sums = new Map<number, Uint32Array>()
  const root = new Uint32Array(5)
  const keys = new Set<string>()
  for (const [key, type, path, siblings] of cells) {
    keys.add(key)
    const leaf = leafOf(key)
    let sum = sums.get(leaf)
    if (sum === undefined) sums.set(leaf, (sum = new Uint32Array(5)))
    for (const sibling of siblings) {
      if (!covers(space.vector, sibling)) found.push(`${key} holds a dot beyond the vector`)
      digestSibling(key, cellKey(type, path), sibling)
      for (const into of [sum, root]) {
        for (let i = 0; i < 4; i++) into[i] = (into[i] as number) + (lanes[i] as number)
        into[4] = (into[4] as number) + 1
      }
    }
  }
  if (root.some((lane, i) => lane !== space.tree.root[i])) found.push('the root is not the sum of the cells')
  if (keys.size !== space.entries.count)
    found.push(`${space.entries.count} entries are counted, ${keys.size} are there`)
  const leaves = disk.list(spaceRange(table.leaf, space.number))
  if (leaves.length !== sums.size) found.push(`${leaves.length} leaf rows for ${sums.size} leaves`)
  for (const [key, row] of leaves) {
    const leaf = ((key.at(-2) as number) << 8) | (key.at(-1) as number)
    const sum = new Uint32Array(5)
    readSum(row, sum)
    if (sum.some((lane, i) => lane !== sums.get(leaf)?.[i])) found.push(`leaf ${leaf} is not the sum of its cells`)
  }
  return found
}

export function audit(context: CheckerContext): Checker {
  /** The result of the plain State for a vector, computed once for all nodes that have reached it. */
  const known = new Map<string, Uint8Array>()
  /** A correct result stays correct until a row changes. */
  const looked = new Map<Host, Reading>()
  const look = (host: Host): void => {
    if (host.disk.corrupt) return
    const reading = readingOf(context, host)
    if (looked.get(host) === reading) return
    looked.set(host, reading)
    for (const { space, cells } of reading.spaces) {
      const where = `node ${host.index}, ${space.name}`
      for (const what of sumsOff(host.disk, space, cells)) context.violate('rebuild', `${where}: ${what}`)
      const snapshot = encodeSnapshot(space.vector, cells)
      const name = `${space.id} ${[...space.logs.values()]
        .map(({ origin, seq, chain, fork }) => `${origin}-${seq}-${chain.join()}${fork === undefined ? '' : '!'}`)
        .sort()
        .join()}`
      let wanted = known.get(name)
      if (wanted === undefined) known.set(name, (wanted = defined(context, space)))
      if (context.corrupt || equalBytes(snapshot, wanted)) continue
      const state = State.decode(wanted)
      context.violate('oracle', `${where}: ${firstDifference(state, cells)}`)
    }
  }
  /** No rows of a snapshot may remain after it was merged or abandoned. */
  const leftOver = ({ index, disk, replica }: Host): void => {
    if (disk.corrupt) return
    for (const space of replica?.spaces ?? []) {
      if (space.catchingUp) continue
      // A transfer whose sender is gone keeps exactly its own chunks for a while.
      const rows = disk.list(spaceRange(table.staged, space.number)).length - (space.staging?.storedCount ?? 0)
      if (rows > 0) context.violate('rebuild', `node ${index}, ${space.name}: ${rows} rows of a snapshot lead nowhere`)
    }
  }
  return {
    // The rows must also add up after a crash.
    opened: (host) => look(host),
    quiescent: () => {
      for (const host of context.hosts) {
        look(host)
        leftOver(host)
      }
    },
  }
}

function defined(context: CheckerContext, space: Space): Uint8Array {
  const state = new State()
  const isMet = (dot: Dot): boolean => covers(state.vector, dot) || space.logs.get(dot.origin)?.fork !== undefined
  for (const { delta } of chronicleOf(context, space).covered(space.logs.values())) state.apply(delta, isMet)
  return state.encode()
}

function firstDifference(state: State, cells: readonly AuditedCell[]): string {
  const shown = (siblings: Siblings): string =>
    siblings.map(({ origin, seq, value }) => `${origin.slice(16)}-${seq}=${toHex(value.subarray(0, 16))}`).join(' ')
  const stored = new Map(
    cells.map(([key, type, path, siblings]) => [`${key} ${type} ${toHexOf(path)}`, shown(siblings)]),
  )
  for (const [key, type, path, siblings] of state.cells()) {
    const name = `${key} ${type} ${toHexOf(path)}`
    const wanted = shown(siblings)
    if (stored.get(name) !== wanted) return `${name} should be [${wanted}] and is [${stored.get(name) ?? ''}]`
    stored.delete(name)
  }
  const [extra] = stored.keys()
  return extra === undefined ? 'the vectors differ' : `${extra} is there and should not be`
}

function toHexOf(path: Path): string {
  return toHex(Uint8Array.from(path, (unit) => unit.charCodeAt(0)))
}
