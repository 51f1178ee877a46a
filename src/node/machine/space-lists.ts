/**
 * Keeps each end of a link informed of the spaces that the other replicates. A node sends its whole list when the link
 * opens, and then only the changes. See docs/internals/decisions/gossip.md#many-spaces.
 */
import { limits } from '../../base/limits.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Frame, ReplicatedSpace, SpaceChanges, SpaceId, Spaces } from '../../wire/frame-types.ts'
import type { Peer } from './links.ts'
import { wireLimits } from '../../base/wire-limits.ts'

/**
 * Maximum number of spaces that a peer may list. It exceeds `limits.spaces`, because changes that waited in the output
 * gate may briefly add spaces that a later list has already replaced.
 */
const maxListedSpaces = 2 * limits.spaces

export interface ListChanges {
  readonly added: readonly ReplicatedSpace[]
  readonly removed: readonly ReplicatedSpace[]
}

/** What a frame has revealed about a peer's spaces. */
export interface ListUpdate {
  /** The spaces that the frame says the peer replicates, including any that were known before. */
  readonly listed: readonly ReplicatedSpace[]
  /** The spaces that the peer no longer replicates. Undefined if `listed` is the whole list. */
  readonly unlisted: readonly ReplicatedSpace[] | undefined
  /** The ids that entered and left `Peer.spaces`. */
  readonly added: ReadonlySet<SpaceId>
  readonly removed: readonly SpaceId[]
  readonly isFirst: boolean
}

export class SpaceLists {
  readonly #replica: Pick<Replica, 'byId'>
  /** This node's list, with all changes that have been announced. */
  readonly #own = new Map<SpaceId, ReplicatedSpace>()
  /** The parts received so far of each peer's whole list. */
  readonly #parts = new WeakMap<Peer, ReplicatedSpace[]>()

  constructor(replica: Pick<Replica, 'byId'>) {
    this.#replica = replica
  }

  /** Applies created and removed spaces to this node's list. Returns the net changes, which all peers must be told. */
  update(spaces: Iterable<ReplicatedSpace>): ListChanges {
    const added: ReplicatedSpace[] = []
    const removed: ReplicatedSpace[] = []
    for (const { id, name, generation } of spaces) {
      const isHeld = this.#replica.byId(id) !== undefined
      if (isHeld === this.#own.has(id)) continue
      const space = { id, name, generation }
      if (isHeld) {
        this.#own.set(id, space)
        added.push(space)
      } else {
        this.#own.delete(id)
        removed.push(space)
      }
    }
    return { added, removed }
  }

  /** Returns the frames of this node's whole list. There is at least one. */
  wholeList(): Frame[] {
    const parts = this.#own.size === 0 ? [[]] : splitForFrames([...this.#own.values()])
    return parts.map((spaces, at) => ({ kind: 'spaces', spaces, more: at < parts.length - 1 }))
  }

  /**
   * Applies a frame to `peer.spaces`. The set is changed in place, because other components share it. Returns undefined
   * if the frame is a part of a list that has not ended yet, and `too_large` if the peer lists too many spaces.
   */
  receive(peer: Peer, frame: Spaces | SpaceChanges): ListUpdate | 'too_large' | undefined {
    if (frame.kind === 'space-changes') return this.#receiveChanges(peer, frame)
    const listed = this.#parts.get(peer) ?? []
    listed.push(...frame.spaces)
    if (listed.length > maxListedSpaces) return 'too_large'
    if (frame.more) return void this.#parts.set(peer, listed)
    this.#parts.delete(peer)
    const isFirst = peer.spaces === undefined
    const held = (peer.spaces ??= new Set())
    const ids = new Set(listed.map(({ id }) => id))
    const removed = [...held].filter((id) => !ids.has(id) && held.delete(id))
    const added = addAll(held, listed)
    return { listed, unlisted: undefined, added, removed, isFirst }
  }

  #receiveChanges({ spaces: held }: Peer, frame: SpaceChanges): ListUpdate | 'too_large' | undefined {
    // Without the first list, the changes would be mistaken for all of the peer's spaces.
    if (held === undefined) return undefined
    const removed = frame.removed.map(({ id }) => id).filter((id) => held.delete(id))
    const added = addAll(held, frame.added)
    if (held.size > maxListedSpaces) return 'too_large'
    return { listed: frame.added, unlisted: frame.removed, added, removed, isFirst: false }
  }
}

/** Returns the frames that tell a peer of changes to this node's list. */
export function changeFrames({ added, removed }: ListChanges): Frame[] {
  return [
    ...splitForFrames(removed).map((part): Frame => ({ kind: 'space-changes', added: [], removed: part })),
    ...splitForFrames(added).map((part): Frame => ({ kind: 'space-changes', added: part, removed: [] })),
  ]
}

/** Adds the spaces' ids to `held`, and returns those that were not in it. */
function addAll(held: Set<SpaceId>, spaces: readonly ReplicatedSpace[]): Set<SpaceId> {
  const added = new Set<SpaceId>()
  for (const { id } of spaces) {
    if (!held.has(id)) added.add(id)
    held.add(id)
  }
  return added
}

/** Splits a list of spaces into parts that each fit into a frame. */
export function splitForFrames<T>(spaces: readonly T[]): T[][] {
  const parts: T[][] = []
  for (let at = 0; at < spaces.length; at += wireLimits.frameSpaces)
    parts.push(spaces.slice(at, at + wireLimits.frameSpaces))
  return parts
}
