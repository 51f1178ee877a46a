/**
 * Tells peers which spaces this node replicates and which were deleted, and creates or deletes local spaces when peers
 * report the same.
 *
 * There are three kinds of announcements:
 * - A node lists the spaces that it replicates (space-lists.ts). A newer generation in the list implies that the older
 *   one was deleted.
 * - `tombstones` lists deleted spaces whose names have not been reused. It goes to all peers at the time of the
 *   deletion, and later to each new peer.
 * - `deletion` answers a list that includes a deleted space. It carries the version vector that the deleting node had
 *   seen. A node waits for this frame before it deletes a space that it shared with the peer, so that it can rescue the
 *   writes beyond that vector (replica/space-deletions.ts). The list is resent periodically, so a lost `deletion` is sent
 *   again too.
 *
 * Each node counts generations independently, so a reported deletion may concern an unrelated space of the same name.
 * For example, a joining node may once have deleted a space of its own, and that must not delete the fleet's space. A
 * space with content is therefore deleted only when a node that has replicated it reports the deletion, or when the
 * deleting node had seen some of its writes. If only this node has written to a deleted generation, that content moves
 * into the next generation.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { nodeOf, type ReadonlyVector } from '../../crdt/version-vector.ts'
import { migrateToGeneration, maxMigrationAgeMs } from '../../replica/generation-migration.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type {
  DeletionFrame,
  DeletedSpaces,
  Frame,
  Generation,
  ReplicatedSpace,
  NodeId,
  SpaceChanges,
  SpaceId,
  Spaces,
} from '../../wire/frame-types.ts'
import type { AnnouncementObserver } from './input-output.ts'
import type { Links, Peer } from './links.ts'
import { changeFrames, SpaceLists, splitForFrames, type ListChanges, type ListUpdate } from './space-lists.ts'
import { wireLimits } from '../../base/wire-limits.ts'

/**
 * The highest generation of a space name that a node accepts from a peer. Far below the largest safe integer, because
 * the next generation must fit too.
 */
const maxGeneration = 4_000_000_000

/** Average number of spaces that are re-announced per periodic check. That many spaces take a few kilobytes. */
const spacesPerCheck = 50

/**
 * A node with an older generation of a space gets this long to switch to the new generation. After that, the mismatch
 * is reported.
 */
const followMs = 10_000

/**
 * Records that a peer has a different generation of a space than this node has. This is briefly normal after a
 * deletion.
 */
interface NameCollision {
  readonly node: NodeId
  readonly name: string
  readonly here: number
  readonly sinceMs: number
  /** Whether the collision has been reported. That happens only after it has lasted for a while. */
  isReported: boolean
}

interface PeerInfo {
  readonly node: NodeId
  /** Names of the peer's spaces that this node wants to replicate but could not create. */
  unreplicatedSpaces: Set<string>
}

/** The changes to this node's list of spaces, and the frames that tell a peer of them. */
interface Announcement extends ListChanges {
  readonly frames: readonly Frame[]
}

interface SpaceAnnouncementsConfig {
  readonly replica: Replica
  readonly links: Pick<Links, 'count' | 'peers' | 'sendAll' | 'fault' | 'extendListTimeout'>
  /** Reports whether every host has a link to every other. */
  isMesh(): boolean
  holds(name: string): boolean
  /** The roster and the diskless members. */
  expectedMembers(): readonly NodeId[]
  /** Reports whether a node is linked, alive or on the roster. */
  readonly isMember: (node: string) => boolean
  readonly observer?: AnnouncementObserver | undefined
  /**
   * Called when a space of a peer could not be created here, or when this node has a different space of the same name.
   */
  failed(error: unknown): void
}

export class SpaceAnnouncements {
  readonly #config: SpaceAnnouncementsConfig
  /** Spaces that were deleted since the last announcement. */
  readonly #deleted = new Set<ReplicatedSpace>()
  /** For each space that an application created on this node: when, and the roster at that time. */
  readonly #created = new WeakMap<Space, { readonly atMs: number; readonly roster: readonly NodeId[] }>()
  /**
   * The spaces that this node has deleted on a peer's report, but for which the peer's `deletion` frame has not arrived
   * yet. A space is deleted this early only if no other node shared it.
   *
   * This node does not forward the deletion until the frame arrives. The frame carries the deleting node's version
   * vector, which other replicas need in order to rescue their concurrent writes.
   */
  readonly #awaitingDeletion = new Set<SpaceId>()
  /**
   * The number of the store batch that contains the latest space deletion requested on this node. Deletions are
   * announced only once that batch is stored.
   */
  #deletionBatch = 0
  readonly #collisions = new Map<string, NameCollision>()
  /** The spaces that were created or removed since the last announcement. */
  readonly #unannounced: Set<Space>
  readonly #lists: SpaceLists
  #checks = 0

  constructor(config: SpaceAnnouncementsConfig) {
    this.#config = config
    this.#unannounced = config.replica.trackSpaces()
    this.#lists = new SpaceLists(config.replica)
  }

  /** Sends this node's list, and the latest tombstones, so that the peer creates no space in a deleted generation. */
  linkUp(peer: Peer): void {
    const { replica, links, observer } = this.#config
    const joining = observer?.joining?.()
    if (joining !== undefined) links.sendAll(peer, [joining])
    const list = this.#lists.wholeList()
    // Each leading part gets its own packet, because the peer handles a packet in one step.
    for (const part of list.slice(0, -1)) links.sendAll(peer, [part])
    const deleted = new Map(this.#mayLackOldHosts(peer) ? replica.deletedElsewhere : [])
    for (const [name, generation] of replica.tombstones) deleted.set(name, Math.max(generation, deleted.get(name) ?? 0))
    const tombstones = this.#endedOf([...deleted.keys()].slice(-limits.spaces), deleted)
    links.sendAll(peer, [...list.slice(-1), ...tombstones])
  }

  /** A job, or a host of a large fleet, may have no link to a host that is old enough to have a tombstone itself. */
  #mayLackOldHosts(peer: Peer): boolean {
    return peer.isDiskless || !this.#config.isMesh()
  }

  /**
   * Tells peers of deletions that this node has only heard of. Once all hosts were replaced, only a long job may still
   * have the tombstone, and it would refuse the space that they create.
   */
  #passOn(names: Iterable<string>, peers: readonly Peer[]): void {
    const { replica, links } = this.#config
    const frames = this.#endedOf(names, replica.deletedElsewhere)
    if (frames.length > 0) for (const peer of peers) links.sendAll(peer, frames)
  }

  /**
   * Resends this node's list to one peer in turn, because the list may have been lost although the link stayed up. Call
   * it every few seconds. A long list is resent only every few calls.
   */
  resendList(): void {
    const { replica, links } = this.#config
    const every = Math.ceil((replica.spaces.length + 1) / spacesPerCheck)
    const peer = [...links.peers][Math.floor(this.#checks / every) % links.count]
    if (peer !== undefined && this.#checks++ % every === 0) links.sendAll(peer, this.#lists.wholeList())
  }

  /** Handles a peer's list, or changes to it. Returns what has changed, or undefined if the list has not ended yet. */
  receiveList(peer: Peer, frame: Spaces | SpaceChanges, nowMs: number, wallMs: number): ListUpdate | undefined {
    const { links, observer } = this.#config
    const update = this.#lists.receive(peer, frame)
    if (update === 'too_large') {
      links.fault(peer.link, update, 'the peer lists too many spaces', nowMs)
      return undefined
    }
    if (frame.kind === 'spaces' && frame.more && peer.spaces === undefined) {
      this.#createMissing(peer, frame.spaces)
      // Only a full part counts as progress, so a peer cannot postpone the end of its list forever.
      if (frame.spaces.length === wireLimits.frameSpaces) links.extendListTimeout(peer, nowMs)
    }
    if (update === undefined) return undefined
    this.#follow(peer, update, wallMs)
    observer?.holds(peer, update)
    links.sendAll(peer, this.#deletionsAmong(update))
    if (update.isFirst && !this.#mayLackOldHosts(peer)) {
      // A peer that has this node's own tombstone may have announced the next generation, and must not move on again.
      const { deletedElsewhere, tombstones } = this.#config.replica
      const names = [...deletedElsewhere.keys()].filter((name) => !tombstones.has(name))
      this.#passOn(names, [peer])
    }
    return update
  }

  /**
   * Returns the frames that tell a peer which of its announced spaces have been deleted. The reply to the peer's first
   * announcement also includes tombstones. The peer has got only the latest so far, and a peer that
   * was absent for a long time may need older ones.
   */
  #deletionsAmong({ listed: spaces, isFirst }: ListUpdate): readonly Frame[] {
    const { tombstones: ended, storedBatch } = this.#config.replica
    const deletions = storedBatch < this.#deletionBatch ? [] : this.#deletionsOf(spaces)
    if (!isFirst) return deletions
    const names = spaces.flatMap(({ name, generation }) => (generation <= (ended.get(name) ?? 0) ? [name] : []))
    return [...deletions, ...this.#endedOf(names)]
  }

  /** Returns what to tell all peers, if a space was created or removed. */
  step(nowMs: number): Announcement | undefined {
    const { origin, storedBatch } = this.#config.replica
    // Announce a deletion only after it is stored. If it were announced earlier, a crash could undo it on this node
    // while peers create the space's next generation. Repeating the deletion would then delete that new generation.
    if (this.#unannounced.size === 0) return undefined
    if (storedBatch < this.#deletionBatch) return this.#takeDropped()
    const spaces = [...this.#unannounced]
    this.#unannounced.clear()
    for (const space of spaces) {
      const isNew = space.replicaSet.size === 0 && space.vector.size === (space.vector.has(origin) ? 1 : 0)
      if (isNew && !this.#created.has(space))
        this.#created.set(space, { atMs: nowMs, roster: this.#config.expectedMembers() })
    }
    const ended = [...this.#deleted]
    this.#deleted.clear()
    const changes = this.#lists.update(spaces)
    const tombstones = this.#endedOf(new Set(ended.map(({ name }) => name)))
    return { ...changes, frames: [...this.#deletionsOf(ended), ...changeFrames(changes), ...tombstones] }
  }

  /** Announces only the dropped spaces. They must not wait, or a peer that leaves could rely on this node's copy. */
  #takeDropped(): Announcement | undefined {
    const spaces = [...this.#unannounced].filter(({ isDropped }) => isDropped)
    for (const space of spaces) this.#unannounced.delete(space)
    if (spaces.length === 0) return undefined
    const changes = this.#lists.update(spaces)
    return { ...changes, frames: changeFrames(changes) }
  }

  ended(space: ReplicatedSpace, isOwn: boolean): void {
    this.#deleted.add(space)
    if (isOwn) this.#deletionBatch = this.#config.replica.batch
  }

  /**
   * Creates the spaces in one part of a peer's first list that do not exist here. Creating all of a long list in one step
   * would block the node for too long. `#follow` does everything else once the list has ended, and reports any failures.
   */
  #createMissing(peer: PeerInfo, spaces: readonly ReplicatedSpace[]): void {
    const { replica, observer } = this.#config
    this.#forEachSpace(spaces, peer, ({ name, generation }) => {
      const space = replica.find(name) === undefined ? replica.openGeneration(name, generation) : undefined
      if (space === undefined) return
      observer?.listed(space, true, true)
      space.addReplica(peer.node, this.#config.isMember)
    })
  }

  /** Creates the spaces that a peer replicates, in the same generation. */
  #follow(peer: PeerInfo, { listed: spaces, unlisted, isFirst }: ListUpdate, nowMs: number): void {
    const { replica } = this.#config
    const { node } = peer
    const failures = this.#forEachSpace(spaces, peer, ({ name, generation }) => {
      const local = replica.find(name)
      if (local !== undefined && generation < local.generation)
        this.#noteDifference(local, node, generation, nowMs, followMs)
      else if (local !== undefined && generation > local.generation && awaitsDeletion(local, node)) return
      else if (local !== undefined && generation > local.generation && !isShared(local, node)) {
        if (migrateToGeneration(replica, local, generation, nowMs)) return
        replica.beginAfter(name, generation - 1)
        // The peer has a different generation of this space, so report a name collision. Delay the report, because a
        // `deletion` frame may still arrive and remove the local space.
        this.#noteDifference(local, node, generation, nowMs, followMs)
      } else {
        this.#collisions.delete(`${node} ${name}`)
        const space = replica.openGeneration(name, generation, { reportedBy: node })
        if (space !== undefined) this.#config.observer?.listed(space, space !== local, isFirst)
        space?.addReplica(node, this.#config.isMember)
      }
    })
    this.#config.observer?.announced()
    const newFailure = [...failures].find(([name]) => !peer.unreplicatedSpaces.has(name))
    if (unlisted === undefined) peer.unreplicatedSpaces.clear()
    for (const { name } of unlisted ?? []) peer.unreplicatedSpaces.delete(name)
    for (const name of failures.keys())
      if (peer.unreplicatedSpaces.size < limits.spaces) peer.unreplicatedSpaces.add(name)
    if (newFailure === undefined) return
    const [name, { code, message }] = newFailure
    const summary = `cannot replicate ${peer.unreplicatedSpaces.size} spaces of node ${node}, including ${name}: ${message}`
    this.#config.failed(new SkeinError(code, summary, { node }))
  }

  /**
   * Returns the nodes that have, or have deleted, an unrelated space with the same name as the given space. Such a
   * space is not synchronized with the local one.
   */
  nameCollisions({ name, generation }: Space): NodeId[] {
    return [...this.#collisions.values()]
      .filter((collision) => collision.isReported && collision.name === name && collision.here === generation)
      .map(({ node }) => node)
  }

  /**
   * Handles a peer's tombstones by deleting the spaces that they name. If this node has no space of that name, a space
   * that it creates later starts at the generation after the deleted one.
   */
  end(peer: PeerInfo, { spaces }: DeletedSpaces, nowMs: number): void {
    const { node } = peer
    const { replica, links } = this.#config
    const news: string[] = []
    const failures = this.#forEachSpace(spaces, peer, ({ name, generation }) => {
      const local = replica.find(name)
      const known = replica.deletedElsewhere.get(name)
      // Record the deleted generation even if the local space is kept. If the space is recreated here later, its
      // generation must be higher than every generation that any node considers deleted.
      replica.beginAfter(name, generation)
      // A full table forgets a name for each that it learns, so its news could circulate for ever.
      const isRemembered = replica.deletedElsewhere.size < limits.spaces
      if (local === undefined && isRemembered && replica.deletedElsewhere.get(name) !== known) news.push(name)
      if (local === undefined || local.generation > generation || awaitsDeletion(local, node)) return
      if (isShared(local, node)) replica.deleteSpace(name, false, undefined, { reportedBy: node })
      else if (!migrateToGeneration(replica, local, generation + 1, nowMs))
        this.#noteDifference(local, node, generation, nowMs, followMs)
    })
    // A peer whose list is still to come may have the space, and must hear of its deletion from a node that had it too.
    const others = [...links.peers].filter((other) => other.node !== node && other.spaces !== undefined)
    this.#passOn(news, others)
    for (const space of spaces) this.#config.observer?.deleted(space)
    const [error] = failures.values()
    if (error !== undefined) this.#config.failed(error)
  }

  /**
   * Handles a peer's `deletion` frame: deletes the space, and opens its next generation if the peer replicates that
   * generation.
   */
  deleted(
    { node, isDiskless }: Peer,
    { space: id, seen, isKnown, next, isHeld, deleter }: DeletionFrame,
    nowMs: number,
  ): void {
    const { replica } = this.#config
    const vector = isKnown ? new Map(seen.map(({ origin, seq }) => [origin, seq])) : undefined
    if (this.#awaitingDeletion.delete(id) && vector !== undefined) replica.deletions.learn(id, vector, deleter)
    const space = replica.byId(id)
    if (space === undefined || next <= space.generation) return
    const failures = this.#forEachSpace([{ name: space.name, generation: next }], undefined, ({ name }) => {
      // A host that never replicated the space with this node may have deleted it in a copy, such as a restored backup.
      const mayBeCopy = !isDiskless && (deleter?.node ?? node) === node
      if (!isShared(space, node) && (mayBeCopy || !hasCommonHistory(space, vector))) {
        if (vector === undefined || !this.#wasCreatedConcurrently(space, node, nowMs)) {
          // The peer's tombstone alone could not show that its space was an unrelated one.
          if (!isHeld && this.#collisions.has(`${node} ${name}`)) this.#noteDifference(space, node, next - 1, nowMs, 0)
          return
        }
        if (migrateToGeneration(replica, space, next, nowMs)) return replica.deletions.learn(id, vector, deleter)
      }
      replica.beginAfter(name, next - 1)
      replica.deleteSpace(name, false, vector, { deleter, reportedBy: node })
      // Start a new epoch if this node has writes that the deleting node had not seen. Those writes may later be
      // restored into the next generation of the space. List items and counter cells are addressed by origin, so new
      // writes under the same origin could collide with them.
      if ((space.vector.get(replica.origin) ?? 0) > (vector?.get(replica.origin) ?? 0) && isKnown) replica.renewSoon()
      if (isHeld) replica.openGeneration(name, next)?.addReplica(node, this.#config.isMember)
    })
    for (const error of failures.values()) this.#config.failed(error)
  }

  /**
   * Reports whether this node created the space recently, at a time when the peer `node` was already on its roster. If
   * so, the two nodes are assumed to have created the same name during a partition, and the peer's deletion applies to
   * the local space too. An older space is never deleted in this way, so that one returning member cannot wipe a space
   * that the fleet has long been using.
   */
  #wasCreatedConcurrently(space: Space, node: NodeId, nowMs: number): boolean {
    const created = this.#created.get(space)
    return created !== undefined && nowMs - created.atMs < maxMigrationAgeMs && created.roster.includes(node)
  }

  #deletionsOf(spaces: readonly ReplicatedSpace[]): DeletionFrame[] {
    const { replica } = this.#config
    return spaces.flatMap(({ id, name, generation }) => {
      const current = replica.find(name)
      const next = current?.generation ?? (replica.tombstones.get(name) ?? 0) + 1
      if (generation >= next || this.#awaitingDeletion.has(id)) return []
      const vector = replica.deletions.seenByDeleter(id)
      const seen = [...(vector ?? [])].flatMap(([origin, seq]) => (seq > 0 ? [{ origin, seq }] : []))
      const deleter = replica.deletions.deleterOf(id)
      return [
        {
          kind: 'deletion',
          space: id,
          seen,
          isKnown: vector !== undefined,
          next,
          isHeld: current !== undefined,
          ...(deleter && { deleter }),
        },
      ]
    })
  }

  /** Reports a name collision with a node once, after the collision has lasted for `afterMs`. */
  #noteDifference({ name, generation }: Space, node: NodeId, theirs: number, nowMs: number, afterMs: number): void {
    const id = `${node} ${name}`
    let collision = this.#collisions.get(id)
    if (collision?.here !== generation) {
      if (collision === undefined && this.#collisions.size >= limits.spaces) return
      collision = { node, name, here: generation, sinceMs: nowMs, isReported: false }
      this.#collisions.set(id, collision)
    }
    if (collision.isReported || nowMs - collision.sinceMs < afterMs) return
    collision.isReported = true
    const message = `node ${node} has a different space named ${name} (generation ${theirs} or earlier); the local space (generation ${generation}) is retained`
    this.#config.failed(new SkeinError('space_mismatch', message, { space: name, node }))
  }

  /**
   * Calls `follow` for each reported space that this node has or wants to replicate. An error does not stop the loop;
   * the errors are returned by space name. `peer` is the sender of a space list or of tombstones, which may still be
   * followed by a `deletion` frame. It is undefined when the report is the `deletion` frame itself.
   */
  #forEachSpace(
    reported: readonly Generation[],
    peer: PeerInfo | undefined,
    follow: (space: Generation) => void,
  ): Map<string, SkeinError> {
    const { replica } = this.#config
    const failures = new Map<string, SkeinError>()
    for (const space of reported) {
      // Skip spaces that this node neither wants nor has. A space that exists here is still processed if this node no
      // longer wants it, so that deletions reach it.
      if (!this.#config.holds(space.name) && replica.find(space.name) === undefined) continue
      // No fleet deletes and recreates a space often enough to reach this generation, so the report is a bug or an
      // attack.
      if (space.generation > maxGeneration) continue
      try {
        const before = replica.find(space.name)
        follow(space)
        const willSendDeletion = peer !== undefined && this.#awaitingDeletion.size < limits.spaces
        if (willSendDeletion && before?.deleted === true) this.#awaitingDeletion.add(before.id)
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        failures.set(space.name, error)
      }
    }
    return failures
  }

  #endedOf(names: Iterable<string>, deleted: ReadonlyMap<string, number> = this.#config.replica.tombstones): Frame[] {
    const { replica } = this.#config
    const spaces: Generation[] = []
    for (const name of names) {
      const generation = deleted.get(name)
      if (generation !== undefined && replica.find(name) === undefined) spaces.push({ name, generation })
    }
    return splitForFrames(spaces).map((part) => ({ kind: 'tombstones', spaces: part }))
  }
}

/**
 * Reports whether this node should wait for the peer's `deletion` frame before deleting the space: the space has
 * content or other replicas, and the peer has replicated or written to it.
 */
function awaitsDeletion(space: Space, node: NodeId): boolean {
  return space.vector.size + space.replicaSet.size > 0 && isShared(space, node)
}

/**
 * Reports whether the deleting node had seen a write of this space. That identifies the space even if this node has never
 * been linked to the peer that reports the deletion, or has forgotten it.
 */
function hasCommonHistory({ vector }: Space, seenByDeleter: ReadonlyVector | undefined): boolean {
  return [...(seenByDeleter?.keys() ?? [])].some((origin) => vector.has(origin))
}

/**
 * Reports whether the peer `node` has replicated or written to the space. Also returns true for an empty space with no
 * other replicas, because such a space can be dropped without loss.
 */
function isShared({ vector, replicaSet }: Space, node: NodeId): boolean {
  if (replicaSet.has(node) || (vector.size === 0 && replicaSet.size === 0)) return true
  for (const origin of vector.keys()) if (nodeOf(origin) === node) return true
  return false
}
