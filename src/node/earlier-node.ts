/** Builds the point-in-time node that `SkeinNode.asOf` returns. */
import type { NodeConfig } from './node-config.ts'
import { SkeinError } from '../base/errors.ts'
import type { Store } from '../store/store.ts'
import { rewindTo, type TurnPause } from './api/space-then.ts'
import type { Journal } from './journal.ts'
import type { SkeinNode } from './node.ts'

/** Untuned: a few screens of entries. Entries that changed after the target time are in memory anyway. */
const cacheBytes = 4 * 1024 * 1024

export function pointInTimeConfig(
  { id, replica }: Pick<SkeinNode, 'id' | 'replica'>,
  { agent, custom, name }: NodeConfig,
  store: Store,
  atMs: number,
): NodeConfig {
  return {
    store,
    agent,
    ...(custom && { custom }),
    ...(name !== undefined && { name }),
    durability: 'memory',
    retention: { keepMs: Infinity, keepBytes: Infinity },
    cacheBytes,
    // Reuse the node's epoch, so that its task attempts do not appear interrupted.
    fresh: () => replica.origin.slice(id.length),
    now: () => atMs,
  }
}

export async function rewindNode(
  node: Pick<SkeinNode, 'replica' | 'journal' | 'unknown' | 'pruned'>,
  liveJournal: Journal,
  atMs: number,
  pause: TurnPause,
): Promise<void> {
  const { spaces } = node.replica
  for (const space of spaces) {
    try {
      for (const key of await rewindTo(space, atMs, pause)) node.unknown.push([space.name, key])
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'history_pruned') throw error
      node.pruned.set(space.name, error)
      // The other spaces can still be served without this one.
      if (node.pruned.size === spaces.length) throw error
      node.replica.deleteSpace(space.name, false)
    }
  }
  const { past } = await liveJournal.read(atMs, atMs)
  for (const [name, values] of past) node.journal.set(name, values.at(-1)?.[1] ?? null)
}
