/**
 * A finding is a conflict that this node has detected but not yet written into a case. This file defines it and its row
 * encoding.
 */
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asList, type Value } from '../../base/encoding/value.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Ancestor, Branch, CaseHead } from './case.ts'
import { parseBranch, encodeBranch, encodeHead, parseCaseHead } from './case-cells.ts'
import { parseDot, dotName, dotValue, parseDots } from '../dot-codec.ts'

/** A conflict that this node has detected but not yet written into a case. The maps are keyed by `dotName`. */
export interface Finding {
  readonly id: string
  readonly head: CaseHead
  readonly branches: ReadonlyMap<string, Branch>
  readonly ancestors: ReadonlyMap<string, Ancestor>
  /** The dots of further conflicting deltas that the case already records, and that `branches` therefore omits. */
  readonly others: ReadonlyMap<string, Dot>
}

/**
 * A detected conflict that has no case id yet. The id depends on earlier decisions, which cannot be read during a
 * snapshot merge.
 */
export type UnnamedFinding = Pick<Finding, 'head' | 'branches'>

export function encodeFinding({ id, head, branches, ancestors, others }: Finding): Uint8Array {
  const cellsOf = (all: ReadonlyMap<string, Ancestor>): Value =>
    Array.from(all.values(), (branch) => [dotValue(branch), encodeBranch(branch)])
  return encodeValue([
    id,
    encodeHead(head),
    cellsOf(branches),
    cellsOf(ancestors),
    Array.from(others.values(), dotValue),
  ])
}

/** Returns undefined if the bytes are invalid. */
export function decodeFinding(bytes: Uint8Array): Finding | undefined {
  const [id, encodedHead, branches, ancestors, others] = asList(tryDecodeValue(bytes))
  const head = encodedHead instanceof Uint8Array ? parseCaseHead(tryDecodeValue(encodedHead)) : undefined
  if (typeof id !== 'string' || head === undefined) return undefined
  return {
    id,
    head,
    branches: parseBranches(branches),
    ancestors: parseBranches(ancestors),
    others: new Map(parseDots(others).map((dot) => [dotName(dot), dot])),
  }
}

function parseBranches(value: Value | undefined): Map<string, Branch> {
  const branches = new Map<string, Branch>()
  for (const item of asList(value)) {
    const [at, encoded] = asList(item)
    const dot = parseDot(at)
    const branch = dot && encoded instanceof Uint8Array ? parseBranch(dot, tryDecodeValue(encoded)) : undefined
    if (branch !== undefined) branches.set(dotName(branch), branch)
  }
  return branches
}
