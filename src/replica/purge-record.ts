/** The replicated record of purges: which entries, up to which dots, and which nodes have completed them. */
import { fromBinaryString, toHex } from '../base/bytes.ts'
import { asList, type Value } from '../base/value.ts'
import { pathOf, rootPath } from '../crdt/merge-cell.ts'
import { originToBytes, type Dot, type OriginId, type ReadonlyVector, type Vector } from '../crdt/dot.ts'
import type { Cells, CrdtType } from '../crdt/type.ts'
import { digestOf } from '../base/digest.ts'
import { tryDecodeValue } from '../base/msgpack.ts'

/** The prefix of the purge records, one for each purged key. */
export const purgePrefix = '\u0000purge/'

export function purgeKey(key: string): string {
  return purgePrefix + digestOf(key)
}

/** A request to all nodes to remove every value that the deltas covered by `upTo` wrote to these entries. */
export interface Purge {
  readonly dot: Dot
  readonly keys: readonly string[]
  readonly upTo: Vector
}

export interface PurgeReading {
  /** More than one if nodes began purges concurrently. */
  readonly purges: readonly Purge[]
  readonly done: ReadonlyMap<string, readonly Dot[]>
}

/** Origins and sequence numbers per cell. Longer lists span several cells. Untuned; leaves room for a thousand keys. */
const maxItemsPerCell = 2 * 4096

export const purgeType: CrdtType<PurgeReading> = {
  id: 203,
  name: 'purge',
  merge: 'all that were begun, and each node that has done them',
  operations: {
    begin: {
      parameters: ['keys', 'upTo'],
      run(cells, change, args) {
        const seen = args['upTo'] as ReadonlyVector
        // Earlier versions of Skein read only textual origins, and would treat a purge with binary ones as done.
        const fitsOneCell = 2 * seen.size <= maxItemsPerCell
        const upTo = [...seen].flatMap(([origin, seq]): Value[] => [fitsOneCell ? origin : originToBytes(origin), seq])
        change.put(rootPath, [args['keys'] as Value, upTo.slice(0, maxItemsPerCell)])
        let part = 1
        for (; part * maxItemsPerCell < upTo.length; part++) {
          change.put(pathOf([part]), upTo.slice(part * maxItemsPerCell, (part + 1) * maxItemsPerCell))
        }
        // Remove the remaining cells of the previous purge.
        for (; cells.get(pathOf([part])).length > 0; part++) change.remove(pathOf([part]))
        return undefined
      },
    },
    done: {
      parameters: ['node', 'dots', 'at'],
      run(_, change, args) {
        const dots = (args['dots'] as readonly Dot[]).flatMap(({ origin, seq }) => [origin, seq])
        // A node that must purge again, after an older directory was restored, reports it again.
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
  /** Origins that did not fit in the root cell, by the delta that wrote them. Their cells sort first. */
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

function decodePurge(
  value: Value | undefined,
): { readonly keys: readonly string[]; readonly upTo: Vector } | undefined {
  const [keys, flat] = asList(value)
  if (!Array.isArray(keys) || !Array.isArray(flat) || !keys.every((key) => typeof key === 'string')) return undefined
  return {
    keys: keys as readonly string[],
    upTo: new Map(decodeDots(flat as readonly Value[]).map((dot) => [dot.origin, dot.seq])),
  }
}

function decodeDots(flat: readonly Value[]): Dot[] {
  const dots: Dot[] = []
  for (let at = 0; at + 1 < flat.length; at += 2) {
    const [encoded, seq] = [flat[at], flat[at + 1]]
    const origin = encoded instanceof Uint8Array ? toHex(encoded) : encoded
    if (typeof origin === 'string' && typeof seq === 'number') dots.push({ origin: origin as OriginId, seq })
  }
  return dots
}
