/**
 * Tracks the stable frontier: the deltas that every member of the operator's roster has durably applied. No member
 * needs the log below it to catch up. An earlier epoch of a node is retired once all its deltas lie below the frontier.
 * The frontier is derived from the members' durability reports. It is not persisted: after a restart, it waits until
 * every member has reported.
 */
import type { Dot, OriginId, ReadonlyVector } from '../crdt/dot.ts'
import type { NodeId, SpaceId } from '../wire/frame.ts'
import { MemberDisks, type StoredVector } from './member-disks.ts'
import type { History } from './history.ts'

export interface Blocker {
  readonly node: NodeId
  /** How long this member has been missing deltas that this node has on disk. */
  readonly ageMs: number
}

/** A space whose durable state is compared with the members' disks. */
interface CheckedSpace {
  readonly id: SpaceId
  readonly history: Pick<History, 'durables' | 'durableVector'>
}

interface LaggingMembers {
  readonly durables: number
  readonly nodes: readonly NodeId[]
}

export class StableFrontier {
  #roster: readonly NodeId[] = []
  /**
   * The spaces that each member reports replicating. Until a member has reported, the frontier waits for it in every
   * space.
   */
  readonly #spacesByMember = new Map<NodeId, ReadonlySet<SpaceId>>()
  readonly #disks = new Map<SpaceId, MemberDisks>()
  readonly #blockingSince = new Map<NodeId, number>()
  /** The result of the last check of each space, cached until a member reports something new. */
  #lagging = new Map<SpaceId, LaggingMembers>()

  get roster(): readonly NodeId[] {
    return this.#roster
  }

  set roster(members: readonly NodeId[]) {
    this.#roster = [...members]
    this.#lagging.clear()
    for (const node of this.#blockingSince.keys()) if (!members.includes(node)) this.#blockingSince.delete(node)
  }

  /** Records which spaces a member replicates. In other spaces, the frontier does not wait for it. */
  holds(node: NodeId, spaces: ReadonlySet<SpaceId>): void {
    if (!this.#roster.includes(node)) return
    const before = this.#spacesByMember.get(node)
    this.#spacesByMember.set(node, spaces)
    if (before?.size !== spaces.size || ![...spaces].every((space) => before.has(space))) this.#lagging.clear()
  }

  /** Returns the roster members that replicate the space. Members that have not reported are assumed to. */
  waitedFor(space: SpaceId): readonly NodeId[] {
    return this.#roster.filter((node) => this.#waitsFor(node, space))
  }

  #waitsFor(node: NodeId, space: SpaceId): boolean {
    return this.#spacesByMember.get(node)?.has(space) ?? true
  }

  /**
   * Records a member's durable version vector. The latest report wins even if it is lower, because a backup may have
   * been restored.
   */
  note(space: SpaceId, node: NodeId, stored: ReadonlyVector): void {
    let disks = this.#disks.get(space)
    if (disks === undefined) this.#disks.set(space, (disks = new MemberDisks()))
    if (disks.note(node, stored)) this.#lagging.delete(space)
  }

  /** Discards a member's reports. It reports again if it returns. */
  forget(node: NodeId): void {
    for (const disks of this.#disks.values()) disks.forget(node)
    this.#spacesByMember.delete(node)
    this.#lagging.clear()
  }

  storedBy(space: SpaceId, node: NodeId, origin: OriginId): number {
    return this.#disks.get(space)?.storedBy(node, origin) ?? 0
  }

  vectorOf(space: SpaceId, node: NodeId): StoredVector | undefined {
    return this.#disks.get(space)?.vectorOf(node)
  }

  covers(space: SpaceId, { origin, seq }: Dot): boolean {
    // Members that were met first and have long been unreachable lag furthest, so a negative result usually takes only
    // one comparison.
    return this.#roster.every((node) => this.storedBy(space, node, origin) >= seq || !this.#waitsFor(node, space))
  }

  /**
   * Reports whether every member has stored exactly `seq` deltas of an origin. A member that has not reported does not
   * satisfy `seq` 0.
   */
  endsAt(space: SpaceId, origin: OriginId, seq: number): boolean {
    return this.waitedFor(space).every((node) => {
      return this.storedBy(space, node, origin) === seq && (seq > 0 || this.vectorOf(space, node) !== undefined)
    })
  }

  elsewhere(space: SpaceId, origin: OriginId): number {
    let max = 0
    for (const node of this.#disks.get(space)?.nodes ?? []) max = Math.max(max, this.storedBy(space, node, origin))
    return max
  }

  /**
   * Finds the members that lag behind this node's disk. Call it periodically: a member's age counts from the first
   * check that finds it lagging.
   */
  look(spaces: Iterable<CheckedSpace>, nowMs: number): void {
    const lagging = new Set<NodeId>()
    const results = new Map<SpaceId, LaggingMembers>()
    for (const space of spaces) {
      const { id } = space
      const { durables } = space.history
      const last = this.#lagging.get(id)
      const current = last?.durables === durables ? last : { durables, nodes: this.#findLagging(space) }
      results.set(id, current)
      for (const node of current.nodes) lagging.add(node)
    }
    this.#lagging = results
    for (const id of this.#disks.keys()) if (!results.has(id)) this.#disks.delete(id)
    for (const node of this.#roster) {
      if (!lagging.has(node)) this.#blockingSince.delete(node)
      else if (!this.#blockingSince.has(node)) this.#blockingSince.set(node, nowMs)
    }
  }

  #findLagging(space: CheckedSpace): readonly NodeId[] {
    const members = this.waitedFor(space.id)
    return (this.#disks.get(space.id) ?? new MemberDisks()).behind(members, space.history.durableVector())
  }

  blockers(nowMs: number): Blocker[] {
    return [...this.#blockingSince]
      .map(([node, sinceMs]) => ({ node, ageMs: nowMs - sinceMs }))
      .sort((a, b) => b.ageMs - a.ageMs)
  }
}
