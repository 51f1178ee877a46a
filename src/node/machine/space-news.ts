/**
 * Space announcements: which spaces each node replicates, and which were deleted. A deletion is announced by the
 * space's next generation or, if the name has not been reused, by name: to all peers when it happens, and to each new
 * peer.
 *
 * Each node counts generations independently, so two histories that never met may share a number. A joining node that
 * once deleted a space of its own must not delete the fleet's space of that name. A space with content is therefore
 * deleted only on the word of a node that has replicated it. Content of a deleted generation that only this node has
 * written moves into the next generation.
 *
 * A peer with protocol version 1.2 responds to `spaces` with a `deletion` for each listed space that it has deleted,
 * carrying the version vector that the deleter had seen. A shared space is deleted only on that frame, so that the
 * writes beyond the vector can be rescued (rescue.ts). `spaces` is resent periodically, so a lost response is too.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { rescuedPrefix, rulesKey } from '../../conflicts/keys.ts'
import { nodeOf } from '../../crdt/dot.ts'
import { migrateToGeneration, maxMigrationAgeMs, type SystemKeys } from '../../replica/newer-generation.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { deletionMinor } from '../../wire/codec.ts'
import type {
  DeletionFrame,
  DeletedSpaces,
  Frame,
  Generation,
  ReplicatedSpace,
  NodeId,
  SpaceId,
  Spaces,
} from '../../wire/frame.ts'

/** Rules are declared for the name of a space, so they also apply to its next generation. */
const systemKeysMoved: SystemKeys = { moved: [rulesKey], pinningPrefix: rescuedPrefix }

/**
 * A generation mismatch is reported after this long. By then, a node that can follow to the new generation has done so.
 * Untuned.
 */
const followMs = 10_000

/** A node that has a different space of the same name. This is briefly normal after a deletion. */
interface NameCollision {
  readonly node: NodeId
  readonly name: string
  readonly here: number
  readonly sinceMs: number
  /** The difference has lasted and was reported. */
  isReported: boolean
}

interface PeerInfo {
  readonly node: NodeId
  readonly minor: number
  /** Names of its spaces that this node wants but could not create. */
  unheld: ReadonlySet<string>
}

interface SpaceAnnouncementsConfig {
  readonly replica: Replica
  holds(name: string): boolean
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
   * Spaces that this node dropped before the peer's `deletion` arrived, because it shared them with no node. It does
   * not forward the deletion until then: without the version vector, other replicas would drop their concurrent writes.
   */
  readonly #awaitingDeletion = new Set<SpaceId>()
  /** The batch with the last deletion requested on this node. */
  #deletionBatch = 0
  readonly #collisions = new Map<string, NameCollision>()
  /** The replica's `spacesVersion` at the last announcement. */
  #announced = 0

  constructor(config: SpaceAnnouncementsConfig) {
    this.#config = config
  }

  get held(): Spaces {
    const { spaces } = this.#config.replica
    return { kind: 'spaces', spaces: spaces.map(({ id, name, generation }) => ({ id, name, generation })) }
  }

  /**
   * The frames for a new peer. They include deleted spaces, so that the peer does not create a space in a deleted
   * generation.
   */
  get all(): readonly Frame[] {
    const names = [...this.#config.replica.ended.keys()]
    return [this.held, ...this.#endedOf(names.slice(-limits.spaces))]
  }

  /**
   * Returns the frames for a peer that announces spaces which were deleted here. Its first announcement is also
   * answered by name, since it may have been absent for so long that `all` no longer lists them.
   */
  endedAmong({ spaces }: Spaces, isFirst: boolean): readonly Frame[] {
    const { ended, storedBatch } = this.#config.replica
    const deletions = storedBatch < this.#deletionBatch ? [] : this.#deletionsOf(spaces)
    if (!isFirst) return deletions
    const names = spaces.flatMap(({ name, generation }) => (generation <= (ended.get(name) ?? 0) ? [name] : []))
    return [...deletions, ...this.#endedOf(names)]
  }

  /** The frames for all peers, if a space was added or removed. */
  step(nowMs: number): readonly Frame[] {
    const { spacesVersion, storedBatch } = this.#config.replica
    // A deletion is announced only once it is stored. Before that, a crash could undo it, and repeating it would delete
    // a newer space.
    if (this.#announced === spacesVersion || storedBatch < this.#deletionBatch) return none
    this.#announced = spacesVersion
    const { spaces, cut, origin } = this.#config.replica
    for (const space of spaces) {
      const isNew = space.holders.size === 0 && space.vector.size === (space.vector.has(origin) ? 1 : 0)
      if (isNew && !this.#created.has(space)) this.#created.set(space, { atMs: nowMs, roster: cut.roster })
    }
    const ended = [...this.#deleted]
    const frames = [...this.#deletionsOf(ended), this.held, ...this.#endedOf(new Set(ended.map(({ name }) => name)))]
    this.#deleted.clear()
    return frames
  }

  ended(space: ReplicatedSpace, isOwn: boolean): void {
    this.#deleted.add(space)
    if (isOwn) this.#deletionBatch = this.#config.replica.batch
  }

  /** Creates the spaces that a peer replicates, in the same generation. */
  follow(peer: PeerInfo, { spaces }: Spaces, isFirst: boolean, nowMs: number): void {
    const { replica } = this.#config
    const { node } = peer
    const failures = this.#forEachSpace(spaces, peer, ({ name, generation }) => {
      const local = replica.find(name)
      if (local !== undefined && generation < local.generation)
        this.#noteDifference(local, node, generation, nowMs, followMs)
      else if (local !== undefined && generation > local.generation && awaitsDeletion(local, peer)) return
      else if (local !== undefined && generation > local.generation && !isShared(local, node)) {
        if (migrateToGeneration(replica, local, generation, systemKeysMoved, nowMs)) return
        replica.beginAfter(name, generation - 1)
        // A `deletion` may still remove the space, from this peer or via the node that created it.
        this.#noteDifference(local, node, generation, nowMs, peer.minor >= deletionMinor ? followMs : 0)
      } else {
        this.#collisions.delete(`${node} ${name}`)
        replica.openGeneration(name, generation)?.heldBy(node, isFirst)
      }
    })
    const newFailure = [...failures].find(([name]) => !peer.unheld.has(name))
    peer.unheld = new Set(failures.keys())
    if (newFailure === undefined) return
    const [name, { code, message }] = newFailure
    const summary = `${failures.size} spaces of node ${node} cannot be held here, ${name} among them: ${message}`
    this.#config.failed(new SkeinError(code, summary, { node }))
  }

  /**
   * Returns the nodes that have, or have deleted, a different space of that name. The two spaces are not synchronized.
   */
  apart({ name, generation }: Space): NodeId[] {
    return [...this.#collisions.values()]
      .filter((collision) => collision.isReported && collision.name === name && collision.here === generation)
      .map(({ node }) => node)
  }

  /**
   * Deletes the spaces that a peer reports as deleted. A name that is not in use here will start at the following
   * generation.
   */
  end(peer: PeerInfo, { spaces }: DeletedSpaces, nowMs: number): void {
    const { node } = peer
    const { replica } = this.#config
    const failures = this.#forEachSpace(spaces, peer, ({ name, generation }) => {
      const local = replica.find(name)
      // Do this even if the local space stays, so that after its deletion the next one has a generation that all nodes
      // can replicate.
      replica.beginAfter(name, generation)
      if (local === undefined || local.generation > generation || awaitsDeletion(local, peer)) return
      if (isShared(local, node)) replica.deleteSpace(name, false)
      else if (!migrateToGeneration(replica, local, generation + 1, systemKeysMoved, nowMs))
        this.#noteDifference(local, node, generation, nowMs, 0)
    })
    const [error] = failures.values()
    if (error !== undefined) this.#config.failed(error)
  }

  /** Deletes a space that a peer reports as deleted, and follows the peer to the next generation. */
  deleted(node: NodeId, { space: id, seen, isKnown, next, isHeld }: DeletionFrame, nowMs: number): void {
    const { replica } = this.#config
    const vector = isKnown ? new Map(seen.map(({ origin, seq }) => [origin, seq])) : undefined
    if (this.#awaitingDeletion.delete(id) && vector !== undefined) replica.deletions.learn(id, vector)
    const space = replica.byId(id)
    if (space === undefined || next <= space.generation) return
    const failures = this.#forEachSpace([{ name: space.name, generation: next }], undefined, ({ name }) => {
      if (!isShared(space, node)) {
        if (vector === undefined || !this.#wasCreatedConcurrently(space, node, nowMs)) return
        if (migrateToGeneration(replica, space, next, systemKeysMoved, nowMs))
          return replica.deletions.learn(id, vector)
      }
      replica.beginAfter(name, next - 1)
      replica.deleteSpace(name, false, vector)
      // List items and counter cells are addressed by origin, so the origin of restored values must not be reused.
      if ((space.vector.get(replica.origin) ?? 0) > (vector?.get(replica.origin) ?? 0) && isKnown) replica.renewSoon()
      if (isHeld) replica.openGeneration(name, next)?.heldBy(node, false)
    })
    for (const error of failures.values()) this.#config.failed(error)
  }

  /**
   * Reports whether this node created the space recently, while the other node was already a member. Both then used one
   * name during a partition, and the deletion applies although they never shared the space. An older space stays: a
   * single returning member must not wipe what the fleet has long been using.
   */
  #wasCreatedConcurrently(space: Space, node: NodeId, nowMs: number): boolean {
    const created = this.#created.get(space)
    return created !== undefined && nowMs - created.atMs < maxMigrationAgeMs && created.roster.includes(node)
  }

  #deletionsOf(spaces: readonly ReplicatedSpace[]): DeletionFrame[] {
    const { replica } = this.#config
    return spaces.flatMap(({ id, name, generation }) => {
      const current = replica.find(name)
      const next = current?.generation ?? (replica.ended.get(name) ?? 0) + 1
      if (generation >= next || this.#awaitingDeletion.has(id)) return []
      const vector = replica.deletions.seenByDeleter(id)
      const seen = [...(vector ?? [])].flatMap(([origin, seq]) => (seq > 0 ? [{ origin, seq }] : []))
      return [{ kind: 'deletion', space: id, seen, isKnown: vector !== undefined, next, isHeld: current !== undefined }]
    })
  }

  /** Reports a difference once, after it has lasted for `afterMs`. */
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
    const message = `node ${node} has another space ${name}, up to generation ${theirs}: the one here, of ${generation}, stays`
    this.#config.failed(new SkeinError('space_apart', message, { space: name, node }))
  }

  /**
   * Calls `follow` for each relevant space, continuing past errors, which it returns by space name. `peer` is set if it
   * reported the spaces without a version vector.
   */
  #forEachSpace(
    reported: readonly Generation[],
    peer: PeerInfo | undefined,
    follow: (space: Generation) => void,
  ): Map<string, SkeinError> {
    const { replica } = this.#config
    const failures = new Map<string, SkeinError>()
    for (const space of reported) {
      // An existing space is deleted with its generation like any other, even if this node would no longer choose to
      // replicate it.
      if (!this.#config.holds(space.name) && replica.find(space.name) === undefined) continue
      // No fleet deletes a space that often, so this is a bug or an attack.
      if (space.generation > limits.generation) continue
      try {
        const before = replica.find(space.name)
        follow(space)
        const willSendDeletion =
          peer !== undefined && peer.minor >= deletionMinor && this.#awaitingDeletion.size < limits.spaces
        if (willSendDeletion && before?.deleted === true) this.#awaitingDeletion.add(before.id)
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        failures.set(space.name, error)
      }
    }
    return failures
  }

  #endedOf(names: Iterable<string>): Frame[] {
    const { replica } = this.#config
    const spaces: Generation[] = []
    for (const name of names) {
      const generation = replica.ended.get(name)
      if (generation !== undefined && replica.find(name) === undefined) spaces.push({ name, generation })
    }
    return spaces.length === 0 ? [] : [{ kind: 'ended', spaces: spaces.slice(-limits.spaces) }]
  }
}

/** Filters out frames that the peer's protocol version does not support. */
export function readableBy({ minor }: PeerInfo, frames: readonly Frame[]): readonly Frame[] {
  return minor >= deletionMinor ? frames : frames.filter(({ kind }) => kind !== 'deletion')
}

/**
 * Reports whether the peer will send a `deletion` for the space. A space that is empty and unknown to other nodes need
 * not wait for it.
 */
function awaitsDeletion(space: Space, { node, minor }: PeerInfo): boolean {
  return minor >= deletionMinor && space.vector.size + space.holders.size > 0 && isShared(space, node)
}

/**
 * Reports whether the node has replicated or written to the space. An empty space with no other replicas also counts,
 * since it can be dropped without loss.
 */
function isShared({ vector, holders }: Space, node: NodeId): boolean {
  if (holders.has(node) || (vector.size === 0 && holders.size === 0)) return true
  for (const origin of vector.keys()) if (nodeOf(origin) === node) return true
  return false
}
