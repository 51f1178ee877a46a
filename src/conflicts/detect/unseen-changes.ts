/**
 * Finds the changes to an entry that happened between an agent's read and its write. The agent's node had applied them,
 * but the agent had not seen them.
 */
import { none } from '../../base/collections/short-lists.ts'
import type { Basis } from '../../crdt/based-on.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { covers, type Dot, type OriginId, type ReadonlyVector } from '../../crdt/version-vector.ts'
import { sameDot, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { dotName } from '../dot-codec.ts'
import type { Removals } from './recent-removals.ts'

interface LiveWrites {
  /** The live values that were written after the read, newest first. Each delta contributes one value. */
  readonly later: readonly Sibling[]
  /** For each origin, the highest sequence number among the values that the read saw and that are still live. */
  readonly remaining: ReadonlyMap<OriginId, number>
}

/** Partitions the live siblings of an entry into those that a read saw and those that came later. */
export function liveWritesSince(entry: Entry, saw: ReadonlyVector): LiveWrites {
  const later = new Map<string, Sibling>()
  const remaining = new Map<OriginId, number>()
  const remains = ({ origin, seq }: Dot): void => {
    remaining.set(origin, Math.max(seq, remaining.get(origin) ?? 0))
  }
  for (const type of entry.types()) {
    const cells = entry.cells(type)
    const heads = Array.from(cells.latest?.()?.heads ?? none, ([origin, seq]): Dot => ({ origin, seq }))
    if (heads.length > 0 && heads.every((dot) => covers(saw, dot))) {
      heads.forEach(remains)
      continue
    }
    for (const sibling of Array.from(cells.all()).flatMap(([, siblings]) => siblings)) {
      if (covers(saw, sibling)) remains(sibling)
      else later.set(dotName(sibling), sibling)
    }
  }
  return { later: [...later.values()].sort((a, b) => b.time - a.time), remaining }
}

/**
 * Returns the deltas that changed an entry after the read on which a write is based. These are removals and live writes
 * by other agents, and document edits that have since been compacted into a snapshot. The compacted edits are not
 * filtered by agent, so they may include the writer's own.
 */
export function unseenChanges(entry: Entry, basis: Basis, removals: Removals): readonly Dot[] {
  const { key, heads } = basis
  // Claims and budgets validate each operation against their current state, so a stale read does no harm.
  if (entry.types().some((type) => typeOf(type)?.delete !== undefined)) return none
  const { later } = liveWritesSince(entry, heads)
  const compacted: Dot[] = []
  // Visit the compactions newest first, because a document's snapshot may itself have been compacted into a later
  // snapshot.
  for (const removal of removals.of(key).toReversed()) {
    const isCompaction = (dot: Dot): boolean => sameDot(dot, removal)
    if (later.some(isCompaction) || compacted.some(isCompaction))
      compacted.push(...removal.compacted.filter((dot) => !covers(heads, dot)))
  }
  const changes = [...removals.after(key, basis), ...later].filter((change) => !basis.knows(change))
  return [...new Map([...changes, ...compacted].map((dot) => [dotName(dot), dot])).values()]
}
