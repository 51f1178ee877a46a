/**
 * The indexes that a space declares on the fields of its records. The declarations replicate, as the cells of a system
 * entry. The index rows do not: each node derives its own.
 */
import { declarationPrefix, systemTypes } from '../base/reserved-keys.ts'
import { binaryString, utf8Binary } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { asList } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import type { Path } from '../crdt/cell-model-and-merge.ts'
import type { Entry } from '../crdt/change-set.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import { checkIndex, type IndexDeclaration } from '../handles/query.ts'
import { valueOfPath } from '../crdt/type-helpers/cell-helpers.ts'
import { probeField, record } from '../crdt/types/record.ts'
import { encodeIndexString, encodeIndexValue } from '../replica/indexes/index-value-codec.ts'
import type { SortedIndexDefinition } from '../replica/indexes/sorted-index.ts'
import type { Space } from '../replica/space.ts'
import type { Replica } from '../replica/replica.ts'
import type { NodeHooks } from '../node/hooks.ts'

export type FieldIndex = Required<IndexDeclaration>

export const indexesKey: string = `${declarationPrefix}indexes`

/** One cell per index, whose path is the prefix and the fields. Two declarations therefore cannot contradict. */
export const indexesType: CrdtType<readonly FieldIndex[]> = {
  id: systemTypes.indexes,
  name: 'indexes',
  merge: 'the union; creating an index wins over dropping it concurrently',
  operations: {
    create: { parameters: ['index'], run: (_, change, { index }) => change.put(pathOf(index as FieldIndex), true) },
    drop: { parameters: ['index'], run: (_, change, { index }) => change.remove(pathOf(index as FieldIndex)) },
  },
  read(cells) {
    const indexes: FieldIndex[] = []
    // Concurrent declarations can exceed the limit. Every node then ignores the same ones.
    for (const [path] of cells.all()) {
      if (indexes.length === limits.indexes) break
      indexes.push(...parseIndex(path))
    }
    return { value: indexes, concurrent: [] }
  },
}

function pathOf({ prefix, fields }: FieldIndex): Path {
  return binaryString(encodeValue([prefix, ...fields]))
}

/** Returns nothing for an invalid declaration, which only a faulty or newer node writes. */
function parseIndex(path: Path): FieldIndex[] {
  const [prefix, ...fields] = asList(valueOfPath(path))
  try {
    return [checkIndex({ prefix, fields })]
  } catch (error) {
    if (error instanceof SkeinError) return []
    throw error
  }
}

export function declaredIndexes(space: Space): readonly FieldIndex[] {
  return space.mayHold(indexesKey) ? indexesType.read(space.entry(indexesKey).cells(indexesType.id)).value : []
}

/** Keeps the indexes of every space in line with its declarations. `refresh` also has the new ones built. */
export function followDeclaredIndexes({ shared }: Replica, refresh: (space: Space) => void): NodeHooks {
  shared.declarationKeys.push(indexesKey)
  shared.indexSources.push((space) => declaredIndexes(space).map(defineFieldIndex))
  const isDeclaration = ({ key }: { readonly key: string }): boolean => key === indexesKey
  return {
    applied({ space, delta, fault }) {
      if (fault === undefined && (delta.writes.some(isDeclaration) || delta.clears.some(isDeclaration))) refresh(space)
    },
    merged: refresh,
  }
}

export function isDeclared(space: Space, index: FieldIndex): boolean {
  return space.entry(indexesKey).cells(indexesType.id).get(pathOf(index)).length > 0
}

export interface FieldIndexDefinition extends SortedIndexDefinition, FieldIndex {}

/** Every record under the prefix is listed, even one that lacks the fields, so that the index can serve any order. */
export function defineFieldIndex({ prefix, fields }: FieldIndex): FieldIndexDefinition {
  const paths = fields.map((field) => field.split('.'))
  return {
    signature: JSON.stringify(['fields', prefix, ...fields]),
    prefix,
    fields,
    sortKeys: (entry) => (isRecord(entry) ? [sortKeyOf(entry, paths)] : []),
  }
}

/** Reports whether listings show the entry as a record. Of several types under one key, they show the last. */
export function isRecord(entry: Entry): boolean {
  return entry.types().at(-1) === record.id
}

/** Returns a possibly nested field of a record, for comparing and sorting. An object may lack its own fields. */
export function fieldOf(entry: Entry, path: readonly string[]): unknown {
  return probeField(entry.cells(record.id), path)
}

/** Returns a binary string that sorts records by these fields. */
export function sortKeyOf(entry: Entry, paths: readonly (readonly string[])[]): string {
  let sortKey = ''
  for (const path of paths) sortKey += encodeSortValue(fieldOf(entry, path))
  return sortKey
}

/**
 * Values sort as: missing, null, false, true, numbers, strings, and then all others, which are equal to each other.
 * Only the first `limits.sortBytes` of a string count, which bounds the size of index rows and cursors.
 */
export function encodeSortValue(value: unknown): string {
  if (value === undefined) return '\x00'
  if (typeof value === 'string')
    return encodeIndexString(utf8Binary(value.slice(0, limits.sortBytes + 1)).slice(0, limits.sortBytes))
  return value === null || typeof value !== 'object' ? encodeIndexValue(value as number | boolean | null) : '\x09'
}
