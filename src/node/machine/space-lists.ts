/**
 * Keeps each end of a link informed of the spaces that the other replicates. A node sends its whole list when the link
 * opens, and then only the changes. See docs/internals/decisions/many-spaces.md.
 *
 * Nodes of release 0.3 understand only whole lists of at most `limits.frameSpaces` spaces. They get the list again
 * after changes, at a rate that falls as the list grows.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { Replica } from '../../replica/replica.ts'
import { spaceChangesMinor } from '../../wire/codec.ts'
import type { Frame, ReplicatedSpace, SpaceChanges, SpaceId, Spaces, SpacesPart } from '../../wire/frame-types.ts'
import type { Links, Peer } from './links.ts'

/** A list of at most this many spaces is resent at once after each change. It takes a few kilobytes. Untuned. */
const shortListSpaces = 100
/**
 * After a longer list, the next one waits this long for each space in it. The longest wait is half the time for which
 * `ReplicaSets` assumes that every member replicates a new space.
 */
const delayPerSpaceMs = 0.5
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

interface SpaceListsConfig {
  readonly replica: Pick<Replica, 'byId'>
  readonly links: Pick<Links, 'sendAll'>
  /** Called when a peer cannot be told of all spaces. */
  failed(error: SkeinError): void
}

export class SpaceLists {
  readonly #config: SpaceListsConfig
  /** This node's list, with all changes that have been announced. */
  readonly #own = new Map<SpaceId, ReplicatedSpace>()
  /** The parts received so far of each peer's whole list. */
  readonly #parts = new WeakMap<Peer, ReplicatedSpace[]>()
  /** For each peer that needs whole lists, the earliest time for the next one. */
  readonly #nextListAt = new WeakMap<Peer, number>()
  /** The peers that need whole lists, and have an outdated one. */
  readonly #outdated = new Set<Peer>()
  /** The peers that were reported for getting only part of the list. */
  readonly #truncated = new WeakSet<Peer>()

  constructor(config: SpaceListsConfig) {
    this.#config = config
  }

  get wakeAt(): number {
    let atMs = Infinity
    for (const peer of this.#outdated) atMs = Math.min(atMs, this.#nextListAt.get(peer) ?? 0)
    return atMs
  }

  /** Sends the delayed lists that are due. */
  timer(nowMs: number): void {
    for (const peer of this.#outdated) if (nowMs >= (this.#nextListAt.get(peer) ?? 0)) this.flush(peer, nowMs)
  }

  /** Sends the peer's delayed list now, if there is one. */
  flush(peer: Peer, nowMs: number): void {
    if (this.#outdated.has(peer)) this.#config.links.sendAll(peer, this.wholeList(peer, nowMs))
  }

  forget(peer: Peer): void {
    this.#outdated.delete(peer)
  }

  /** Applies created and removed spaces to this node's list. Returns the net changes, which all peers must be told. */
  update(spaces: Iterable<ReplicatedSpace>): ListChanges {
    const added: ReplicatedSpace[] = []
    const removed: ReplicatedSpace[] = []
    for (const { id, name, generation } of spaces) {
      const isHeld = this.#config.replica.byId(id) !== undefined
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

  /** Returns the frames that tell a peer of the changes. There are none if the peer's next whole list must wait. */
  changes(peer: Peer, { added, removed }: ListChanges, nowMs: number): Frame[] {
    if (added.length + removed.length === 0) return []
    if (peer.minor < spaceChangesMinor) {
      if (nowMs >= (this.#nextListAt.get(peer) ?? 0)) return this.wholeList(peer, nowMs)
      this.#outdated.add(peer)
      return []
    }
    return [
      ...splitForFrames(removed).map((part): Frame => ({ kind: 'space-changes', added: [], removed: part })),
      ...splitForFrames(added).map((part): Frame => ({ kind: 'space-changes', added: part, removed: [] })),
    ]
  }

  /** Returns the frames of this node's whole list. The caller must send them to the peer. */
  wholeList(peer: Peer, nowMs: number): Frame[] {
    const all = [...this.#own.values()]
    if (peer.minor >= spaceChangesMinor) {
      const parts = splitForFrames(all)
      const last = parts.pop() ?? []
      return [...parts.map((spaces): Frame => ({ kind: 'spaces-part', spaces })), { kind: 'spaces', spaces: last }]
    }
    const spaces = all.length > limits.frameSpaces ? this.#truncate(all, peer) : all
    this.#outdated.delete(peer)
    this.#nextListAt.set(
      peer,
      nowMs + (spaces.length > shortListSpaces ? Math.ceil(spaces.length * delayPerSpaceMs) : 0),
    )
    return [{ kind: 'spaces', spaces }]
  }

  /** Selects as many spaces as fit into one frame. Those that the peer replicates come first, then the oldest. */
  #truncate(all: readonly ReplicatedSpace[], peer: Peer): ReplicatedSpace[] {
    const { node } = peer
    if (!this.#truncated.has(peer)) {
      this.#truncated.add(peer)
      const limit = limits.frameSpaces
      const message = `${node} can replicate only ${limit} of this node's ${all.length} spaces, because it runs Skein 0.3`
      this.#config.failed(new SkeinError('too_large', message, { node, limit }))
    }
    const isShared = ({ id }: ReplicatedSpace): boolean =>
      peer.spaces?.has(id) ?? this.#config.replica.byId(id)?.replicaSet.has(node) === true
    return [...all.filter(isShared), ...all.filter((space) => !isShared(space))].slice(0, limits.frameSpaces)
  }

  /**
   * Applies a frame to `peer.spaces`. The set is changed in place, because other components share it. Returns undefined
   * if the frame is a part of a list that has not ended yet, and `too_large` if the peer lists too many spaces.
   */
  receive(peer: Peer, frame: Spaces | SpacesPart | SpaceChanges): ListUpdate | 'too_large' | undefined {
    if (frame.kind === 'space-changes') return this.#receiveChanges(peer, frame)
    const listed = this.#parts.get(peer) ?? []
    listed.push(...frame.spaces)
    if (listed.length > maxListedSpaces) return 'too_large'
    if (frame.kind === 'spaces-part') return void this.#parts.set(peer, listed)
    this.#parts.delete(peer)
    const isFirst = peer.spaces === undefined
    const held = (peer.spaces ??= new Set())
    const ids = new Set(listed.map(({ id }) => id))
    const removed = [...held].filter((id) => !ids.has(id) && held.delete(id))
    const added = addAll(held, listed)
    // A truncated list must include the spaces that the peer has just revealed.
    if (added.size > 0 && this.#truncated.has(peer)) this.#outdated.add(peer)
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
  for (let at = 0; at < spaces.length; at += limits.frameSpaces) parts.push(spaces.slice(at, at + limits.frameSpaces))
  return parts
}
