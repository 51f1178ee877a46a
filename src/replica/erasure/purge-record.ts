/**
 * The replicated record of purges. It names the purged entries, the version vector up to which their writes are erased,
 * and the nodes that have completed each purge.
 */
import { purgePrefix, systemTypes } from '../../base/reserved-keys.ts'
import { fromBinaryString, toHex } from '../../base/encoding/bytes.ts'
import { asList, type Value } from '../../base/encoding/value.ts'
import { pathOf, rootPath } from '../../crdt/cell-model-and-merge.ts'
import { originToBytes, type Dot, type OriginId, type ReadonlyVector, type Vector } from '../../crdt/version-vector.ts'
import type { Cells, CrdtType } from '../../crdt/crdt-type-interface.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'

export function purgeKey(key: string): string {
  return purgePrefix + digestOf(key)
}

/**
 * A request to all nodes to erase the values that were written to the entries `keys`, and to those under `prefixes`,
 * by any delta within the version vector `upTo`.
 */
export interface Purge {
  readonly dot: Dot
  readonly keys: readonly string[]
  readonly prefixes: readonly string[]
  readonly upTo: Vector
}

export interface PurgeReading {
  /** More than one if nodes began purges concurrently. */
  readonly purges: readonly Purge[]
  readonly done: ReadonlyMap<string, readonly Dot[]>
}

/**
 * A purge's version vector is stored as a flat list of origins and sequence numbers, with at most this many items per
 * cell. A longer list spans several cells. This leaves room in the cell for a thousand keys.
 */
const maxItemsPerCell = 2 * 4096

export const purgeType: CrdtType<PurgeReading> = {
  id: systemTypes.purge,
  name: 'purge',
  merge: 'the union of all purges, and of the nodes that have completed them',
  operations: {
    begin: {
      parameters: ['keys', 'upTo'],
      options: ['prefixes'],
      run(cells, change, args) {
        const seen = args['upTo'] as ReadonlyVector
        const upTo = [...seen].flatMap(([origin, seq]): Value[] => [originToBytes(origin), seq])
        const prefixes = asList(args['prefixes'] as Value | undefined)
        change.put(rootPath, [args['keys'] as Value, upTo.slice(0, maxItemsPerCell), ...prefixes])
        let part = 1
        for (; part * maxItemsPerCell < upTo.length; part++) {
          change.put(pathOf([part]), upTo.slice(part * maxItemsPerCell, (part + 1) * maxItemsPerCell))
        }
        // If the previous purge of this key spanned more cells than this one, remove the extra cells.
        for (; cells.get(pathOf([part])).length > 0; part++) change.remove(pathOf([part]))
        return undefined
      },
    },
    done: {
      parameters: ['node', 'dots', 'at'],
      run(_, change, args) {
        const dots = (args['dots'] as readonly Dot[]).flatMap(({ origin, seq }) => [originToBytes(origin), seq])
        // Include the time, so that a node can report the same purge a second time. A node must purge again after it is
        // restored from an older data directory.
        change.put(pathOf([args['node']]), [args['at'] as number, ...dots])
        return undefined
      },
    },
  },
  read: (cells) => ({ value: readPurges(cells), concurrent: [] }),
}

/** Never throws: cells in an unknown format are skipped. */
function readPurges(cells: Cells): PurgeReading {
  const purges: Purge[] = []
  const done = new Map<string, Dot[]>()
  /**
   * The parts of each purge's version vector that did not fit in the root cell, keyed by the dot of the delta that
   * wrote them. Their cells sort before the root cell, so they are read first.
   */
  const overflow = new Map<string, Dot[]>()
  for (const [path, siblings] of cells.all()) {
    for (const { origin, seq, value } of siblings) {
      if (path === rootPath) {
        const purge = decodePurge(tryDecodeValue(value))
        if (purge === undefined) continue
        for (const dot of overflow.get(origin + seq) ?? []) purge.upTo.set(dot.origin, dot.seq)
        purges.push({ dot: { origin, seq }, ...purge })
        continue
      }
      const [name] = asList(tryDecodeValue(fromBinaryString(path)))
      const flat = asList(tryDecodeValue(value))
      if (typeof name === 'number')
        overflow.set(origin + seq, [...(overflow.get(origin + seq) ?? []), ...decodeDots(flat)])
      if (typeof name === 'string') done.set(name, [...(done.get(name) ?? []), ...decodeDots(flat.slice(1))])
    }
  }
  return { purges, done }
}

function decodePurge(value: Value | undefined): Omit<Purge, 'dot'> | undefined {
  const [keys, flat, ...prefixes] = asList(value)
  if (!Array.isArray(keys) || !Array.isArray(flat) || !keys.every((key) => typeof key === 'string')) return undefined
  return {
    keys: keys as readonly string[],
    prefixes: prefixes.filter((prefix): prefix is string => typeof prefix === 'string' && prefix !== ''),
    upTo: new Map(decodeDots(flat as readonly Value[]).map((dot) => [dot.origin, dot.seq])),
  }
}

function decodeDots(flat: readonly Value[]): Dot[] {
  const dots: Dot[] = []
  for (let at = 0; at + 1 < flat.length; at += 2) {
    const [origin, seq] = [flat[at], flat[at + 1]]
    if (origin instanceof Uint8Array && typeof seq === 'number') dots.push({ origin: toHex(origin) as OriginId, seq })
  }
  return dots
}
