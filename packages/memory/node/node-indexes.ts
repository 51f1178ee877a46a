/** Holds the indexes of all spaces whose memories this node searches or embeds. */
import { getHeapStatistics } from 'node:v8'
import { SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import { inventoryPrefix, isMemoryId, isMemoryKey, memoryPrefix, piecesPrefix } from '../storage-layout.ts'
import { IndexQuota } from '../memory-index.ts'
import type { AppliedDelta, KeySelection, NodeHooks, Space, StagedWrite } from '@skein/core/plugin'
import type { DetectorBody, DetectorResponse, SkeinNode } from '@skein/core'
import { Embeddings } from './embeddings.ts'
import { LocalDetector } from './local-detector.ts'
import type { LocalModel } from './local-model.ts'
import type { MemoryOptions } from './memory-options.ts'
import type { ModelTasks } from './model-process.ts'
import { deleteTexts } from './long-texts.ts'
import { SpaceMemory, spaceModelOf, type MemorySearchResult, type MemorySearchOptions } from './space-index.ts'

/**
 * Memory limit for the keyword indexes of all spaces together. If the fraction `heapShare` of the heap is smaller, that
 * is the limit instead. A single writer gets at most half of the limit. The limit is enough for about 200,000 facts.
 */
const maxIndexBytes = 256 * 2 ** 20
const heapShare = 0.25

/**
 * Returns a factory that creates the `Memories` of one node. Throws `invalid_argument` if an option is invalid, and
 * `misconfigured` if a local model cannot run.
 */
export async function memoriesFactory(options: MemoryOptions): Promise<(node: SkeinNode) => Memories> {
  const { embeddings, conflictModel } = checkOptions(options, ['embeddings', 'conflictModel'])
  const model = embeddings && new Embeddings(embeddings, Date.now)
  const detector = conflictModel === undefined ? undefined : new LocalDetector(conflictModel, model)
  await detector?.model.check()
  return (node) => new Memories(node, model, detector)
}

/** Returns the node's `Memories`. Throws if the node does not have the memory plugin. */
export function memoriesOf(node: Pick<SkeinNode, 'hooks'>): Memories {
  const memories = node.hooks.find((hooks) => hooks instanceof Memories)
  if (memories !== undefined) return memories
  throw new SkeinError('invalid_argument', 'memory search needs a node with the memory plugin')
}

export class Memories implements NodeHooks {
  /** The models that run on this host. */
  readonly localModels: readonly LocalModel<keyof ModelTasks>[]
  readonly #node: SkeinNode
  readonly #embeddings: Embeddings | undefined
  readonly #detector: LocalDetector | undefined
  readonly #spaces = new Map<Space, SpaceMemory>()
  readonly #quota = new IndexQuota(Math.min(maxIndexBytes, heapShare * getHeapStatistics().heap_size_limit))

  /** If `embeddings` is undefined, searches use keywords only. */
  constructor(node: SkeinNode, embeddings: Embeddings | undefined, detector: LocalDetector | undefined) {
    this.#node = node
    this.#embeddings = embeddings
    this.#detector = detector
    this.localModels = [embeddings?.local, detector?.model].filter((model) => model !== undefined)
  }

  start(): void {
    for (const model of this.localModels) model.start((status) => this.#node.observer.localModelChanged?.(status))
    if (this.#embeddings !== undefined) void this.#indexStoredMemories()
  }

  /** Builds the index of each space that has memories, which schedules the embeddings that they lack. */
  async #indexStoredMemories(): Promise<void> {
    const { replica, scans } = this.#node
    for (const space of Array.from(replica.spaces)) {
      try {
        if (await scans.hasEntries(space, memoryPrefix)) this.of(space)
      } catch (error) {
        // The node is closing, or cannot read the space now. The next search or write builds the index.
        if (!(error instanceof SkeinError)) throw error
      }
    }
  }

  /** Returns the memories that match a query. */
  async search(space: Space, query: string, options: MemorySearchOptions = {}): Promise<MemorySearchResult> {
    for (;;) {
      const result = await this.of(space).search(query, options)
      // No result means that a snapshot replaced the space during the search, so retry.
      if (result !== undefined) return result
    }
  }

  /** Scores a pair with the option `conflictModel`, which must be set. */
  detect(body: DetectorBody, signal: AbortSignal): Promise<DetectorResponse> {
    return this.#detector!.detect(body, signal)
  }

  of(space: Space): SpaceMemory {
    this.#node.checkReadable()
    if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted`)
    let memory = this.#spaces.get(space)
    if (memory !== undefined) return memory
    const node = this.#node
    memory = new SpaceMemory({
      space: node.handleOf(space),
      embeddings: this.#embeddings,
      quota: this.#quota,
      entries: (prefix, read) => node.scans.entries(space, prefix, '', read),
      rank: (key) => node.machine.replicaSets.rank(space, key),
      isOnlyReplica: () => node.machine.replicaSets.includingUnreachable(space).every((id) => id === node.id),
    })
    this.#spaces.set(space, memory)
    return memory
  }

  /**
   * Returns the space's index if it has been built, without building it. There is no index if the space has not been
   * searched since startup and the node has no embedding model.
   */
  ifIndexed(space: Space | undefined): SpaceMemory | undefined {
    return space && this.#spaces.get(space)
  }

  /** Returns the embedding models of the space and of this node, if both have one and they differ. */
  modelMismatch(space: Space): { readonly ofSpace: string; readonly own: string } | undefined {
    const own = this.#embeddings?.model
    const ofSpace = own && spaceModelOf(this.#node.handleOf(space))?.model
    return own === undefined || ofSpace === undefined || own === ofSpace ? undefined : { ofSpace, own }
  }

  staged(write: StagedWrite): void {
    deleteTexts(this.#node, write)
  }

  purgedWith(_: Space, { keys, prefixes }: KeySelection): Promise<KeySelection> {
    const ids = keys.filter(isMemoryId)
    const idPrefixes = prefixes
      .map((prefix) => (memoryPrefix.startsWith(prefix) ? memoryPrefix : prefix))
      // A prefix that goes on after an id selects no memory, but would match the pieces of that one.
      .filter((prefix) => prefix.startsWith(memoryPrefix) && !/\/\/.*\//.test(prefix))
    return Promise.resolve({
      keys: ids.map((id) => inventoryPrefix + id),
      prefixes: [
        ...ids.map((id) => `${piecesPrefix}${id}/`),
        ...idPrefixes.flatMap((prefix) => [inventoryPrefix + prefix, piecesPrefix + prefix]),
      ],
    })
  }

  purged(): void {
    this.#detector?.forgetEmbeddings()
  }

  applied({ space, delta, own }: AppliedDelta): void {
    const memory = this.#spaces.get(space)
    if (memory === undefined && this.#embeddings === undefined) return
    const keys = new Set<string>()
    for (const { key } of delta.clears) if (isMemoryKey(key)) keys.add(key)
    for (const { key } of delta.writes) if (isMemoryKey(key)) keys.add(key)
    if (keys.size > 0) (memory ?? this.of(space)).changed(keys, own)
  }

  /** Discards the index of a space that was deleted, or replaced by a snapshot. */
  spaceDeleted(space: Space): void {
    this.#spaces.get(space)?.end()
    this.#spaces.delete(space)
  }

  /**
   * Called after a snapshot was merged into the space. Discards the space's index, which is rebuilt when it is next
   * needed.
   */
  merged(space: Space): void {
    this.spaceDeleted(space)
  }

  stop(): void {
    for (const space of this.#spaces.keys()) this.spaceDeleted(space)
    this.#embeddings?.local?.close()
    this.#detector?.close()
  }
}
