/**
 * A finding is a conflict that this node has detected but not yet written into a case. This file defines it and its row
 * encoding.
 */
import { encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import { asList, type Value } from '../../base/value.ts'
import type { Dot } from '../../crdt/dot.ts'
import type { Ancestor, Branch, CaseHead } from './case.ts'
import { branchIn, encodeBranch, encodeHead, headIn } from './case-cells.ts'
import { parseDot, dotName, dotValue, parseDots } from '../dots.ts'

/** The keys of the maps are names of dots: see `dotName`. */
export interface Finding {
  readonly id: string
  readonly head: CaseHead
  readonly branches: ReadonlyMap<string, Branch>
  readonly ancestors: ReadonlyMap<string, Ancestor>
  /** Branches of the same conflict that were already recorded. */
  readonly others: ReadonlyMap<string, Dot>
}

/** A finding without an id. The id depends on decisions, which cannot be read while entries are merged. */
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

/** Undefined for invalid bytes. */
export function decodeFinding(bytes: Uint8Array): Finding | undefined {
  const [id, encodedHead, branches, ancestors, others] = asList(tryDecodeValue(bytes))
  const head = encodedHead instanceof Uint8Array ? headIn(tryDecodeValue(encodedHead)) : undefined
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
    const branch = dot && encoded instanceof Uint8Array ? branchIn(dot, tryDecodeValue(encoded)) : undefined
    if (branch !== undefined) branches.set(dotName(branch), branch)
  }
  return branches
}
