/** Holds the indexes of all spaces whose memories this node searches or embeds. */
import { getHeapStatistics } from 'node:v8'
import { SkeinError } from '../../../src/base/errors.ts'
import { rendezvousRank } from '../../../src/tasks/rotation.ts'
import { isMemoryKey } from '../layout.ts'
import { IndexQuota } from '../memory-index.ts'
import type { AppliedDelta } from '../../../src/replica/replica.ts'
import type { Space } from '../../../src/replica/space.ts'
import { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import type { NodeHooks } from '../../../src/node/part.ts'
import type { MemoryOptions } from '../product.ts'
import { Embeddings } from './embeddings.ts'
import { SpaceMemory, type MemorySearchResult, type MemorySearchOptions } from './space-memory.ts'

/**
 * Memory limit for all word indexes together, reduced on a small heap. A single writer gets half. Untuned: enough for
 * about 200,000 facts.
 */
const maxIndexBytes = 256 * 2 ** 20
const heapShare = 0.25

/**
 * Returns a factory that creates the `Memories` of each node opened with these options. Throws `invalid_argument` if an
 * option is invalid.
 */
export function memoriesWith({ embeddings }: MemoryOptions): (node: SkeinNode) => Memories {
  const model = embeddings && new Embeddings(embeddings, Date.now)
  return (node) => new Memories(node, model)
}

/**
 * Returns the node's `Memories`. Throws for a point-in-time view of a node, because only the current state is indexed.
 */
export function memoriesOf(node: SkeinNode): Memories {
  const memories = node.parts.find((part) => part instanceof Memories)
  if (memories !== undefined) return memories
  throw new SkeinError('invalid_argument', 'this node was opened without a memory')
}

export class Memories implements NodeHooks {
  readonly #node: SkeinNode
  readonly #embeddings: Embeddings | undefined
  readonly #spaces = new Map<Space, SpaceMemory>()
  readonly #quota = new IndexQuota(Math.min(maxIndexBytes, heapShare * getHeapStatistics().heap_size_limit))

  /** Without `embeddings`, the node compares only words. */
  constructor(node: SkeinNode, embeddings: Embeddings | undefined) {
    this.#node = node
    this.#embeddings = embeddings
  }

  /** Returns the memories that match a query. */
  async search(space: Space, query: string, options: MemorySearchOptions = {}): Promise<MemorySearchResult> {
    for (;;) {
      const result = await this.of(space).search(query, options)
      // No result means that a snapshot replaced the space during the search, so retry.
      if (result !== undefined) return result
    }
  }

  of(space: Space): SpaceMemory {
    this.#node.readable()
    if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted`)
    let memory = this.#spaces.get(space)
    if (memory !== undefined) return memory
    const node = this.#node
    const holders = (): string[] => node.machine.holders.of(space).map((holder) => holder.node)
    memory = new SpaceMemory({
      space: new SpaceHandle(node, space, undefined),
      embeddings: this.#embeddings,
      room: this.#quota,
      entries: (prefix, read) => node.scans.entries(space, prefix, '', read),
      place: (key) => rendezvousRank(node.id, holders(), key),
    })
    this.#spaces.set(space, memory)
    return memory
  }

  /**
   * Returns the space's index, or undefined if none has been built: the space has not been searched since startup, and
   * the node has no model.
   */
  ifIndexed(space: Space | undefined): SpaceMemory | undefined {
    return space && this.#spaces.get(space)
  }

  applied({ space, delta, own }: AppliedDelta): void {
    const memory = this.#spaces.get(space)
    if (memory === undefined && this.#embeddings === undefined) return
    const keys = new Set<string>()
    for (const { key } of delta.clears) if (isMemoryKey(key)) keys.add(key)
    for (const { key } of delta.writes) if (isMemoryKey(key)) keys.add(key)
    if (keys.size > 0) (memory ?? this.of(space)).changed(keys, own)
  }

  /** The space was deleted, or replaced by a snapshot. */
  ended(space: Space): void {
    this.#spaces.get(space)?.end()
    this.#spaces.delete(space)
  }

  /** Discards the index, which is later rebuilt from the merged snapshot. */
  merged(space: Space): void {
    this.ended(space)
  }

  end(): void {
    for (const space of this.#spaces.keys()) this.ended(space)
    this.#embeddings?.close()
  }
}
