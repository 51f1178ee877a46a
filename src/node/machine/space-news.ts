/**
 * What nodes tell each other about the spaces that they hold and those that were deleted. A deletion is announced by the next
 * generation of the space or, if the name is not in use again, by name: to all peers when it happens, and to each new peer.
 *
 * Each node counts generations on its own, so two histories that never met may share a number. A new node that once deleted a
 * space of its own must not end the fleet's space of that name. So a space with content ends only if a node that has held it
 * says so. Content of an ended generation that only this node has written moves into the next one.
 *
 * A peer of version 1.2 answers `spaces` with a `deletion` for each space that has ended there, which says what the deleter had seen. A
 * shared space ends only with that frame, so that the writes beyond it can be rescued (rescue.ts). `spaces` is repeated, so a lost answer is
 * too.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { rescuedPrefix, rulesKey } from '../../conflicts/keys.ts'
import { nodeOf } from '../../crdt/dot.ts'
import { moveOver, youngMs, type SystemKeys } from '../../replica/newer-generation.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { deletionMinor } from '../../wire/codec.ts'
import type { DeletionFrame, Ended, Frame, Generation, HeldSpace, NodeId, SpaceId, Spaces } from '../../wire/frame.ts'

/** Rules are declared for the name of a space, so they also apply to its next generation. */
const systemKeysMoved: SystemKeys = { moved: [rulesKey], pinningPrefix: rescuedPrefix }

/**
 * A difference in generations is reported after this time. By then, a node that can follow to the new one has done so.
 * A guess.
 */
const followMs = 10_000

/** A node with another space of the same name. After a deletion this is normal for a moment. */
interface Other {
  readonly node: NodeId
  readonly name: string
  readonly here: number
  readonly sinceMs: number
  /** The difference has lasted and was reported. */
  isReported: boolean
}

interface Holder {
  readonly node: NodeId
  readonly minor: number
  /** Names of its spaces that this node wants but could not create. */
  unheld: ReadonlySet<string>
}

interface SpaceNewsConfig {
  readonly replica: Replica
  holds(name: string): boolean
  /**
   * Called when a space of a peer could not be created here, or when this node has a different space of the same name.
   */
  failed(error: unknown): void
}

export class SpaceNews {
  readonly #config: SpaceNewsConfig
  /** Spaces that were deleted since the last announcement. */
  readonly #ended = new Set<HeldSpace>()
  /** For each space that a program created on this node: when, and the roster at that time. */
  readonly #created = new WeakMap<Space, { readonly atMs: number; readonly roster: readonly NodeId[] }>()
  /**
   * Spaces that this node gave up before the peer's `deletion` arrived, because it shared them with no node. It does not pass the deletion
   * on until then: without the vector, other holders would drop their concurrent writes.
   */
  readonly #unexplained = new Set<SpaceId>()
  /** The batch with the last deletion requested on this node. */
  #endedIn = 0
  readonly #others = new Map<string, Other>()
  /** The replica's `spacesVersion` at the last announcement. */
  #announced = 0

  constructor(config: SpaceNewsConfig) {
    this.#config = config
  }

  get held(): Spaces {
    const { spaces } = this.#config.replica
    return { kind: 'spaces', spaces: spaces.map(({ id, name, generation }) => ({ id, name, generation })) }
  }

  /**
   * The frames for a new peer. They include deleted spaces, so that the peer does not create a space in an ended
   * generation.
   */
  get all(): readonly Frame[] {
    const names = [...this.#config.replica.ended.keys()]
    return [this.held, ...this.#endedOf(names.slice(-limits.spaces))]
  }

  /**
   * The frames for a peer that reports spaces which have ended here. Its first report is also answered by name: it may have been away
   * for so long that `all` no longer lists them.
   */
  endedAmong({ spaces }: Spaces, isFirst: boolean): readonly Frame[] {
    const { ended, storedBatch } = this.#config.replica
    const deletions = storedBatch < this.#endedIn ? [] : this.#deletionsOf(spaces)
    if (!isFirst) return deletions
    const names = spaces.flatMap(({ name, generation }) => (generation <= (ended.get(name) ?? 0) ? [name] : []))
    return [...deletions, ...this.#endedOf(names)]
  }

  /** The frames for all peers, if a space was added or removed. */
  step(nowMs: number): readonly Frame[] {
    const { spacesVersion, storedBatch } = this.#config.replica
    // A deletion is announced once it is stored. A crash could undo it before, and its repetition would end a newer space.
    if (this.#announced === spacesVersion || storedBatch < this.#endedIn) return none
    this.#announced = spacesVersion
    const { spaces, cut, origin } = this.#config.replica
    for (const space of spaces) {
      const isNew = space.holders.size === 0 && space.vector.size === (space.vector.has(origin) ? 1 : 0)
      if (isNew && !this.#created.has(space)) this.#created.set(space, { atMs: nowMs, roster: cut.roster })
    }
    const ended = [...this.#ended]
    const frames = [...this.#deletionsOf(ended), this.held, ...this.#endedOf(new Set(ended.map(({ name }) => name)))]
    this.#ended.clear()
    return frames
  }

  ended(space: HeldSpace, isOwn: boolean): void {
    this.#ended.add(space)
    if (isOwn) this.#endedIn = this.#config.replica.batch
  }

  /** Creates the spaces that a peer holds, in the same generation. */
  follow(peer: Holder, { spaces }: Spaces, isFirst: boolean, nowMs: number): void {
    const { replica } = this.#config
    const { node } = peer
    const refusals = this.#each(spaces, peer, ({ name, generation }) => {
      const known = replica.find(name)
      if (known !== undefined && generation < known.generation)
        this.#noteDifference(known, node, generation, nowMs, followMs)
      else if (known !== undefined && generation > known.generation && awaitsDeletion(known, peer)) return
      else if (known !== undefined && generation > known.generation && !isShared(known, node)) {
        if (moveOver(replica, known, generation, systemKeysMoved, nowMs)) return
        replica.beginAfter(name, generation - 1)
        // A `deletion` may still end the space, from this peer or by way of the node that created it.
        this.#noteDifference(known, node, generation, nowMs, peer.minor >= deletionMinor ? followMs : 0)
      } else {
        this.#others.delete(`${node} ${name}`)
        replica.openGeneration(name, generation)?.heldBy(node, isFirst)
      }
    })
    const news = [...refusals].find(([name]) => !peer.unheld.has(name))
    peer.unheld = new Set(refusals.keys())
    if (news === undefined) return
    const [name, { code, message }] = news
    const what = `${refusals.size} spaces of node ${node} cannot be held here, ${name} among them: ${message}`
    this.#config.failed(new SkeinError(code, what, { node }))
  }

  /** Nodes that have, or deleted, another space of that name. The two spaces are not synchronized. */
  apart({ name, generation }: Space): NodeId[] {
    return [...this.#others.values()]
      .filter((other) => other.isReported && other.name === name && other.here === generation)
      .map(({ node }) => node)
  }

  /** Ends the spaces that a peer reports as deleted. A name that is not in use here will start in the generation after that. */
  end(peer: Holder, { spaces }: Ended, nowMs: number): void {
    const { node } = peer
    const { replica } = this.#config
    const refusals = this.#each(spaces, peer, ({ name, generation }) => {
      const known = replica.find(name)
      // Also if the local space stays: after its deletion, the next one then has a generation that all nodes can hold.
      replica.beginAfter(name, generation)
      if (known === undefined || known.generation > generation || awaitsDeletion(known, peer)) return
      if (isShared(known, node)) replica.deleteSpace(name, false)
      else if (!moveOver(replica, known, generation + 1, systemKeysMoved, nowMs))
        this.#noteDifference(known, node, generation, nowMs, 0)
    })
    const [error] = refusals.values()
    if (error !== undefined) this.#config.failed(error)
  }

  /** Ends a space that a peer reports as deleted, and follows the peer to the next generation. */
  deleted(node: NodeId, { space: id, seen, isKnown, next, isHeld }: DeletionFrame, nowMs: number): void {
    const { replica } = this.#config
    const vector = isKnown ? new Map(seen.map(({ origin, seq }) => [origin, seq])) : undefined
    if (this.#unexplained.delete(id) && vector !== undefined) replica.deletions.learn(id, vector)
    const space = replica.byId(id)
    if (space === undefined || next <= space.generation) return
    const refusals = this.#each([{ name: space.name, generation: next }], undefined, ({ name }) => {
      if (!isShared(space, node)) {
        if (vector === undefined || !this.#wasCreatedBeside(space, node, nowMs)) return
        if (moveOver(replica, space, next, systemKeysMoved, nowMs)) return replica.deletions.learn(id, vector)
      }
      replica.beginAfter(name, next - 1)
      replica.deleteSpace(name, false, vector)
      // List items and counter cells are named after origins, and those of restored values must not be used again.
      if ((space.vector.get(replica.origin) ?? 0) > (vector?.get(replica.origin) ?? 0) && isKnown) replica.renewSoon()
      if (isHeld) replica.openGeneration(name, next)?.heldBy(node, false)
    })
    for (const error of refusals.values()) this.#config.failed(error)
  }

  /**
   * Whether this node created the space a short time ago, when the other was already a member. Then both used one name during a
   * partition, and the deletion applies although the two never shared the space. An older space stays: one member that returns must not
   * empty what the fleet has long worked in.
   */
  #wasCreatedBeside(space: Space, node: NodeId, nowMs: number): boolean {
    const created = this.#created.get(space)
    return created !== undefined && nowMs - created.atMs < youngMs && created.roster.includes(node)
  }

  #deletionsOf(spaces: readonly HeldSpace[]): DeletionFrame[] {
    const { replica } = this.#config
    return spaces.flatMap(({ id, name, generation }) => {
      const held = replica.find(name)
      const next = held?.generation ?? (replica.ended.get(name) ?? 0) + 1
      if (generation >= next || this.#unexplained.has(id)) return []
      const vector = replica.deletions.seenByDeleter(id)
      const seen = [...(vector ?? [])].flatMap(([origin, seq]) => (seq > 0 ? [{ origin, seq }] : []))
      return [{ kind: 'deletion', space: id, seen, isKnown: vector !== undefined, next, isHeld: held !== undefined }]
    })
  }

  /** Reports a difference once, after it has lasted for `afterMs`. */
  #noteDifference({ name, generation }: Space, node: NodeId, theirs: number, nowMs: number, afterMs: number): void {
    const id = `${node} ${name}`
    let other = this.#others.get(id)
    if (other?.here !== generation) {
      if (other === undefined && this.#others.size >= limits.spaces) return
      other = { node, name, here: generation, sinceMs: nowMs, isReported: false }
      this.#others.set(id, other)
    }
    if (other.isReported || nowMs - other.sinceMs < afterMs) return
    other.isReported = true
    const what = `node ${node} has another space ${name}, up to generation ${theirs}: the one here, of ${generation}, stays`
    this.#config.failed(new SkeinError('space_apart', what, { space: name, node }))
  }

  /** Calls `follow` for each relevant space. `peer` reported them without a vector. Returns the errors by name, and goes on without those spaces. */
  #each(
    reported: readonly Generation[],
    peer: Holder | undefined,
    follow: (one: Generation) => void,
  ): Map<string, SkeinError> {
    const { replica } = this.#config
    const refusals = new Map<string, SkeinError>()
    for (const one of reported) {
      // An existing space ends with its generation like any other, even if it is no longer wanted.
      if (!this.#config.holds(one.name) && replica.find(one.name) === undefined) continue
      // No fleet deletes a space that often, so this is a mistake or an attack.
      if (one.generation > limits.generation) continue
      try {
        const before = replica.find(one.name)
        follow(one)
        const isAnswered = peer !== undefined && peer.minor >= deletionMinor && this.#unexplained.size < limits.spaces
        if (isAnswered && before?.deleted === true) this.#unexplained.add(before.id)
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        refusals.set(one.name, error)
      }
    }
    return refusals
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

/** The frames that the peer's version knows. */
export function readableBy({ minor }: Holder, frames: readonly Frame[]): readonly Frame[] {
  return minor >= deletionMinor ? frames : frames.filter(({ kind }) => kind !== 'deletion')
}

/** Whether the peer will send a `deletion` that ends the space. A space that is empty and unknown to others need not wait for it. */
function awaitsDeletion(space: Space, { node, minor }: Holder): boolean {
  return minor >= deletionMinor && space.vector.size + space.holders.size > 0 && isShared(space, node)
}

/** Has that node held the space or written to it? An empty space that nobody else holds can be given up without loss. */
function isShared({ vector, holders }: Space, node: NodeId): boolean {
  if (holders.has(node) || (vector.size === 0 && holders.size === 0)) return true
  for (const origin of vector.keys()) if (nodeOf(origin) === node) return true
  return false
}
