/** Decides whether nodes that have never joined a fleet are all there is, so that they may found one. */
import type { NodeId } from '../../wire/frame-types.ts'

/**
 * Reports whether a node may found a fleet: its seeds, their seeds and so on have all answered, and none of them has
 * joined one. A single silent seed may be the only member of an existing fleet, so a majority is not enough.
 *
 * `seedsOf` returns the nodes behind the seeds of a node. It returns none if that node has joined, has a seed that has
 * not answered, or has no link to the caller.
 */
export function mayFound(self: NodeId, seedsOf: (node: NodeId) => readonly NodeId[]): boolean {
  const named = new Set([self])
  for (const node of named) {
    const seeds = seedsOf(node)
    if (seeds.length === 0) return false
    for (const seed of seeds) named.add(seed)
  }
  return true
}
