/**
 * Knows which hosts hold which spaces, so that a space is not lost unnoticed. A host's list of spaces is gone with its
 * link, so this node stores the holders of every space that it does not have on its own disk. A full replica stores
 * nothing. See docs/internals/decisions/fleet.md#partial-replicas.
 */
import { asFields, asList, tryParseJson } from '../../../base/encoding/value.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { countText, listText } from '../../../base/text/format.ts'
import { localKey, prefixRange } from '../../../replica/rows/row-keys.ts'
import type { Generation, NodeId, ReplicatedSpace, SpaceId } from '../../../wire/frame-types.ts'
import { spaceIdOf } from '../../../wire/short-ids.ts'
import type { Peer } from '../../machine/links.ts'
import type { ListUpdate } from '../../machine/space-lists.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import { isReachable } from './reachability.ts'

/** A space that peers hold, and that is not on this node's disk. */
interface ForeignSpace extends ReplicatedSpace {
  /** The hosts that last listed the space. It may include hosts that have been retired since. */
  readonly holders: Set<NodeId>
}

export interface SpaceAtRisk {
  readonly space: string
  readonly holders: readonly string[]
}

export interface Redundancy {
  /** The spaces that no live host is known to hold, with their unreachable holders. */
  readonly unavailable: readonly SpaceAtRisk[]
  /** The spaces with one live holder, which may be this node. Empty in a fleet of one host. */
  readonly single: readonly SpaceAtRisk[]
}

interface SpaceHoldersHost extends Pick<NodeCore, 'id' | 'replica' | 'machine' | 'store' | 'isOpen'> {
  readonly peers: () => {
    hosts(): readonly (Parameters<typeof isReachable>[0] & { readonly node: string })[]
    nameOf(node: string): string
  }
  persist(): void
}

const rowPrefix = 'holders/'
/** Maximum number of foreign spaces. Beyond it, this node does not know the holders of a further one. */
const maxForeignSpaces = 2 * limits.spaces
/** Maximum number of spaces that the message of `last_copy` names. Its details list all. */
const maxNamedSpaces = 50

export class SpaceHolders {
  readonly #node: SpaceHoldersHost
  /** The latest known generation of each foreign space, by name. */
  readonly #foreign = new Map<string, ForeignSpace>()
  #isPersisting = false

  constructor(node: SpaceHoldersHost) {
    this.#node = node
  }

  /** Restores the state of the previous run. Call it after the replica and the peers have loaded. */
  async load(): Promise<void> {
    for await (const page of this.#node.store.range(prefixRange(localKey(rowPrefix)))) {
      for (const [, row] of page) {
        const { name, generation, holders } = asFields(tryParseJson(new TextDecoder().decode(row)))
        if (typeof name !== 'string' || typeof generation !== 'number') continue
        const id = spaceIdOf(name, generation)
        this.#foreign.set(name, { id, name, generation, holders: new Set(asList(holders) as readonly NodeId[]) })
      }
    }
  }

  /** Returns the latest generation in which a peer has listed a space that is not on this node's disk. */
  generationOf(name: string): number | undefined {
    return this.#foreign.get(name)?.generation
  }

  /** Called when a peer's list of spaces has been processed. */
  listed(peer: Peer, { listed, unlisted }: ListUpdate): void {
    const candidates = unlisted?.flatMap(({ name }) => this.#foreign.get(name) ?? []) ?? this.#foreign.values()
    for (const space of candidates) {
      if (peer.spaces?.has(space.id) !== true && space.holders.delete(peer.node)) this.#save(space)
    }
    if (this.#foreign.size + listed.length > maxForeignSpaces) this.#prune()
    for (const space of listed) this.#add(space, peer)
  }

  /** Called when a peer reports a deletion. A holder that is down will delete the space too, so no copy is at risk. */
  deleted({ name, generation }: Generation): void {
    const space = this.#foreign.get(name)
    if (space === undefined || space.generation > generation) return
    // A linked holder says so itself when it deletes the space.
    for (const node of space.holders) if (this.#node.machine.links.peer(node) === undefined) space.holders.delete(node)
    this.#save(space)
  }

  /** Called when this node has dropped a space, which makes it foreign. */
  dropped(space: ReplicatedSpace): void {
    for (const peer of this.#node.machine.links.peers) if (peer.spaces?.has(space.id) === true) this.#add(space, peer)
  }

  #add({ id, name, generation }: ReplicatedSpace, { node, isDiskless }: Peer): void {
    const { replica } = this.#node
    let space = this.#foreign.get(name)
    if (this.#isOnDisk(name)) return space && this.#remove(space)
    if (generation <= (replica.tombstones.get(name) ?? 0)) return
    if (space === undefined ? this.#foreign.size >= maxForeignSpaces : generation < space.generation) return
    if (space?.generation !== generation) {
      space = { id, name, generation, holders: new Set() }
      this.#foreign.set(name, space)
    }
    if (isDiskless || space.holders.has(node)) return
    space.holders.add(node)
    this.#save(space)
  }

  #isOnDisk(name: string): boolean {
    return this.#node.store.supports.persistent && this.#node.replica.find(name) !== undefined
  }

  /** Removes the spaces that only diskless or retired members have listed. */
  #prune(): void {
    const hosts = new Set(
      this.#node
        .peers()
        .hosts()
        .map(({ node }) => node),
    )
    for (const space of this.#foreign.values()) if (!overlap(space.holders, hosts)) this.#remove(space)
  }

  #remove(space: ForeignSpace): void {
    space.holders.clear()
    this.#save(space)
  }

  /** Stores the space with the next batch, or removes it if it has no holders. */
  #save({ name, generation, holders }: ForeignSpace): void {
    const { replica, store } = this.#node
    if (holders.size === 0) this.#foreign.delete(name)
    if (!store.supports.persistent || replica.broken !== undefined) return
    const encode = (): Uint8Array => Buffer.from(JSON.stringify({ name, generation, holders: [...holders] }))
    replica.putLocal(localKey(`${rowPrefix}${name}`), holders.size === 0 ? undefined : encode)
    if (this.#isPersisting) return
    this.#isPersisting = true
    // The caller is within a step of the machine.
    queueMicrotask(() => {
      this.#isPersisting = false
      if (this.#node.isOpen()) this.#node.persist()
    })
  }

  /** Lists the spaces that have fewer than two live holders. Only hosts count. */
  redundancy(): Redundancy {
    const { id, replica, machine, store, peers } = this.#node
    const hosts = peers().hosts()
    const known = new Set(hosts.map(({ node }) => node))
    const live = hosts.filter(isReachable).map(({ node }) => node as NodeId)
    const own = store.supports.persistent ? [id] : []
    const unavailable: SpaceAtRisk[] = []
    const single: SpaceAtRisk[] = []
    // A host that has not listed its spaces on a link of this node may hold any.
    const mayHold = (space: SpaceId) => (node: NodeId) => machine.replicaSets.holds({ id: space }, node) !== false
    for (const { id: space, name, holders } of this.#foreign.values()) {
      if (this.#isOnDisk(name) || !overlap(holders, known)) continue
      const [holder, ...others] = live.filter((node) => holders.has(node))
      if (holder === undefined)
        unavailable.push({ space: name, holders: [...holders].filter((node) => known.has(node)) })
      else if (others.length === 0 && !live.some((node) => node !== holder && mayHold(space)(node)))
        single.push({ space: name, holders: [holder] })
    }
    for (const space of own.length === 0 ? [] : replica.spaces) {
      // Peers need a moment to list a new space.
      const isShared = machine.replicaSets.isNew(space) ? live.length > 0 : live.some(mayHold(space.id))
      if (!isShared && space.vector.size > 0) single.push({ space: space.name, holders: own })
    }
    return { unavailable, single: hosts.length + own.length > 1 ? single : [] }
  }

  /** Returns the spaces that a host holds, whether or not it is reachable, and that this node does not. */
  notHeld(): string[] {
    const { replica, peers } = this.#node
    const hosts = peers().hosts()
    const known = new Set(hosts.map(({ node }) => node))
    return [...this.#foreign.values()]
      .filter(({ name, holders }) => replica.find(name) === undefined && overlap(holders, known))
      .map(({ name }) => name)
      .sort()
  }

  /** Returns the spaces that one of these members holds, and no other live host is known to hold. */
  lastCopiesOn(nodes: readonly string[]): string[] {
    const hosts = this.#node.peers().hosts()
    const removed = new Set(hosts.map(({ node }) => node).filter((node) => nodes.includes(node)))
    const others = new Set(hosts.filter((host) => isReachable(host) && !removed.has(host.node)).map(({ node }) => node))
    return [...this.#foreign.values()]
      .filter(({ name, holders }) => !this.#isOnDisk(name) && overlap(holders, removed))
      .filter(({ holders }) => !overlap(holders, others))
      .map(({ name }) => name)
      .sort()
  }

  /** Throws `last_copy` if removing these members from the fleet may remove the last copy of a space. */
  checkRemovable(nodes: readonly string[]): void {
    const spaces = this.lastCopiesOn(nodes)
    if (spaces.length === 0) return
    const names = listText(nodes.map((node) => this.#node.peers().nameOf(node)))
    const message = `${names} may have the last copy of ${countText(spaces.length, 'space')}, which no other live host holds: ${listText(spaces, maxNamedSpaces)}`
    throw new SkeinError('last_copy', message, { spaces })
  }
}

function overlap(holders: ReadonlySet<string>, nodes: ReadonlySet<string>): boolean {
  return [...holders].some((node) => nodes.has(node))
}
