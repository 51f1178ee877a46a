/**
 * Decides which spaces this node holds, names the holders of the others, and drops a space from this node. See
 * docs/internals/decisions/fleet.md#partial-replicas.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, tryParseJson } from '../../../base/encoding/value.ts'
import { SkeinError } from '../../../base/errors.ts'
import { covers, originId, type Dot, type ReadonlyVector } from '../../../crdt/version-vector.ts'
import { localKey } from '../../../replica/rows/row-keys.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeId, SpaceId } from '../../../wire/frame-types.ts'
import { spaceIdOf } from '../../../wire/short-ids.ts'
import type { Driver } from '../../driver/driver.ts'
import type { MachineEvent } from '../../machine/input-output.ts'
import type { Peer } from '../../machine/links.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { DropHandover, NodeHooks } from '../../hooks.ts'
import type { SpaceHolders } from './space-holders.ts'
import { PeerRpc } from '../../driver/peer-rpc.ts'
import { rpcChannel, type Channel, type RpcMessage } from '../../../wire/channels.ts'
import { spaceId, textPart } from '../../../wire/frame-fields.ts'
import { wireLimits } from '../../../base/wire-limits.ts'

export interface DropOptions {
  /** How long to wait for another holder to confirm. The default is 10 s. */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

const rowKey = localKey('dropped-spaces')
const dropTimeoutMs = 10_000
/** How long a drop waits for one holder's response before it asks the next. This allows for a few round trips. */
const responseTimeoutMs = 1_000
const retryIntervalMs = 50
/** The response of a holder that keeps its copy. Any other response is the reason why it cannot be relied on. */
const keeps = 'yes'

/** Asks a peer whether it keeps its copy of a space. */
export const keepChannel: Channel<RpcMessage<SpaceId, string>> = rpcChannel(
  'keep',
  spaceId,
  textPart(wireLimits.rejectReasonBytes, 'bytes of a reason'),
)

interface SpacesSetting {
  /** The names and patterns of the setting. */
  readonly spaces?: readonly string[]
  holds(name: string): boolean
}

interface HeldSpacesHost extends Pick<
  NodeCore,
  'replica' | 'machine' | 'store' | 'isOpen' | 'checkWritable' | 'requestCommit' | 'whenStored'
> {
  readonly driver: Pick<Driver, 'feed'>
  readonly hooks: readonly NodeHooks[]
  readonly holders: Pick<SpaceHolders, 'generationOf' | 'dropped'>
  readonly peers: { names(): ReadonlyMap<string, string> }
}

export class HeldSpaces {
  readonly #node: HeldSpacesHost
  readonly #network: SpacesSetting
  readonly #rpc: PeerRpc<SpaceId, string>
  /** For each space that is being dropped, what the peer of each link has reported as stored since the drop began. */
  readonly #reports = new Map<Space, WeakMap<Peer, ReadonlyVector>>()

  constructor(node: HeldSpacesHost, network: SpacesSetting) {
    this.#node = node
    this.#network = network
    this.#rpc = new PeerRpc(node, keepChannel, (_, space) => this.#respond(space))
  }

  /** Restores the list of dropped spaces. */
  load(): void {
    const { store, replica } = this.#node
    const row = asFields(tryParseJson(new TextDecoder().decode(store.get(rowKey))))
    for (const [name, generation] of Object.entries(row)) {
      if (typeof generation !== 'number') continue
      replica.dropped.set(name, generation)
      if (replica.find(name) === undefined) replica.beginAfter(name, generation - 1)
    }
  }

  /** Reports whether the node may create the space, for a local write or because a peer has it. */
  wants(name: string): boolean {
    return this.#node.replica.dropped.has(name) ? this.#isNamed(name) : this.#network.holds(name)
  }

  /** Reports whether the `spaces` setting lists this exact name, as opposed to a pattern that matches it. */
  #isNamed(name: string): boolean {
    return this.#network.spaces?.includes(name) === true
  }

  /** Throws `not_held` unless the node has the space or may create it. */
  check(name: string): void {
    if (this.#node.replica.find(name) === undefined && !this.wants(name)) throw this.notHeld(name)
  }

  notHeld(name: string): SkeinError {
    const { machine, peers, replica } = this.#node
    const generation = this.#node.holders.generationOf(name) ?? replica.dropped.get(name) ?? 1
    const space = { id: spaceIdOf(name, generation) }
    const names = peers.names()
    const holders = [...machine.membership.members()]
      .filter(({ node }) => machine.replicaSets.holds(space, node) === true)
      .map(({ node }) => ({ node, name: names.get(node) ?? node }))
    const reason = replica.dropped.has(name) ? 'it was dropped here' : 'the `spaces` setting excludes it'
    const where =
      holders.length === 0 ? 'no live holder is known' : `it is held by ${holders.map(({ name }) => name).join(', ')}`
    return new SkeinError('not_held', `this node does not hold space ${name} (${reason}); ${where}`, {
      space: name,
      holders,
    })
  }

  event(event: MachineEvent): void {
    if (event.kind !== 'peer-report' || event.report.kind !== 'stored') return
    const { space, peer, vector } = event.report
    const link = this.#node.machine.links.peer(peer)
    if (link !== undefined) this.#reports.get(space)?.set(link, new Map(vector))
  }

  /** Answers a peer that wants to drop a space and asks whether this node keeps its copy. */
  #respond(id: SpaceId): string {
    const { replica, machine, store, isOpen } = this.#node
    const space = replica.byId(id)
    if (space === undefined) return 'does not hold it'
    if (!store.supports.persistent) return 'has no disk'
    if (space.isDropping) return 'is dropping it too'
    if (machine.departure !== 'none') return 'is leaving the fleet'
    return isOpen() ? keeps : 'is stopping'
  }

  /**
   * Removes a space from this node once a holder with a disk has confirmed two things, in this order: it has stored
   * every delta that this node has, and it is not dropping the space itself. If that holder drops the space later, it
   * must therefore pass these deltas on in turn. Returns the holder's id.
   */
  async drop(space: Space, { timeoutMs = dropTimeoutMs, signal }: DropOptions): Promise<string> {
    const { name } = space
    if (!(timeoutMs >= 0)) throw new SkeinError('invalid_argument', 'timeoutMs must be a non-negative number')
    if (this.#isNamed(name)) {
      const message = `the \`spaces\` setting of this node names ${name}, so the next start would fetch it again: remove the name and restart first`
      throw new SkeinError('invalid_argument', message, { space: name })
    }
    // Prepare before writes are blocked, because searching a large space takes a while.
    const handovers = await Promise.all(this.#node.hooks.flatMap((hooks) => hooks.prepareDrop?.(space) ?? []))
    if (space.isDropping) throw new SkeinError('busy', `space ${name} is already being dropped`, { space: name })
    space.isDropping = true
    this.#reports.set(space, new WeakMap())
    try {
      const heir = await this.#dropOnceConfirmed(space, handovers, timeoutMs, signal)
      const { batch } = this.#node.replica
      this.#node.requestCommit('disk')
      await this.#node.whenStored(batch)
      return heir
    } finally {
      space.isDropping = false
      this.#reports.delete(space)
    }
  }

  async #dropOnceConfirmed(
    space: Space,
    handovers: readonly DropHandover[],
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<NodeId> {
    const { machine, driver } = this.#node
    const endMs = performance.now() + timeoutMs
    for (;;) {
      const refusals = new Map<NodeId, string>()
      const candidates = machine.replicaSets.of(space).map(({ node }) => node)
      this.#checkDroppable(space, signal)
      // The first request asks for the peers' whole version vectors. The second makes them take a checkpoint.
      for (const dots of [[], dotsOf(space)]) driver.feed({ kind: 'request-stored', space, vector: dots })
      for (const node of candidates) {
        const link = machine.links.peer(node)
        if (link === undefined) continue
        const stored = this.#reports.get(space)?.get(link)
        const response = await this.#ask(node, space)
        this.#checkDroppable(space, signal)
        if (response === undefined || machine.links.peer(node) !== link) continue
        if (response !== keeps) refusals.set(node, response)
        else if (this.#handOver(space, handovers, link, stored)) return node
      }
      if (refusals.size === candidates.length) throw this.#lastCopy(space, refusals)
      if (performance.now() >= endMs) {
        const nodes = candidates.filter((node) => !refusals.has(node))
        const message = `space ${space.name} was not dropped: ${this.#namesOf(nodes)} did not confirm all of its writes within ${timeoutMs} ms`
        throw new SkeinError('replication_timeout', message, { space: space.name, nodes })
      }
      await sleep(retryIntervalMs)
    }
  }

  #checkDroppable(space: Space, signal: AbortSignal | undefined): void {
    this.#node.checkWritable()
    if (signal?.aborted === true) throw new SkeinError('aborted', 'the drop was aborted', {}, signal.reason)
    if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted`)
  }

  /** Asks a peer whether it keeps its copy. Returns undefined if it does not respond in time. */
  #ask(node: NodeId, space: Space): Promise<string | undefined> {
    const response = this.#rpc.call(node, space.id).catch(() => undefined)
    return Promise.race([response, sleep(responseTimeoutMs, undefined, { ref: false })])
  }

  /**
   * Lets the features hand over to a holder that keeps its copy. Then drops the space if `stored`, which
   * that holder reported before it was asked, covers every local delta. Returns whether the space was dropped.
   */
  #handOver(space: Space, handovers: readonly DropHandover[], heir: Peer, stored: ReadonlyVector | undefined): boolean {
    const { replica } = this.#node
    for (const handOver of handovers) handOver(originId(heir.node + heir.epoch))
    if (stored === undefined || !dotsOf(space).every((dot) => covers(stored, dot))) return false
    replica.dropSpace(space)
    this.#node.holders.dropped(space)
    replica.putLocal(rowKey, new TextEncoder().encode(JSON.stringify(Object.fromEntries(replica.dropped))))
    return true
  }

  #lastCopy({ name }: Space, refusals: ReadonlyMap<NodeId, string>): SkeinError {
    const reasons = [...refusals].map(([node, reason]) => `${this.#namesOf([node])} ${reason}`)
    const detail = reasons.length === 0 ? 'no other live member holds it' : reasons.join('; ')
    const message = `space ${name} was not dropped, because this node may have its last copy: ${detail}`
    return new SkeinError('last_copy', message, { space: name })
  }

  #namesOf(nodes: readonly NodeId[]): string {
    const names = this.#node.peers.names()
    return nodes.map((node) => names.get(node) ?? node).join(', ')
  }
}

function dotsOf({ vector }: Space): Dot[] {
  return [...vector].flatMap(([origin, seq]) => (seq > 0 ? [{ origin, seq }] : []))
}
