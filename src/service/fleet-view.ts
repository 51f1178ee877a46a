/**
 * The fleet as the HTTP API presents it. A node without peers is a fleet of one.
 *
 * A version consists of dots, which are unique only within a space, so every query about a version also names the
 * space.
 */
import { SkeinError } from '../base/errors.ts'
import { durationText } from '../base/text/format.ts'
import { covers, type Dot } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type {
  MemberComparison,
  ReachOptions,
  SpaceLag,
  SyncReport as FleetReport,
} from '../node/fleet/replication/replication-progress.ts'
import type { SkeinNode } from '../node/node.ts'
import type { PeerStatus } from '../node/fleet/membership/peer-status.ts'
import type { peer, session, verdict, reached } from './response-schemas.ts'
import type { Serializable, ValueOf } from '../base/schema.ts'

export interface PeerView extends Serializable<ValueOf<typeof peer>> {}
type SyncReport = ValueOf<typeof session>

export interface VerifiedSpace extends Serializable<ValueOf<typeof verdict>> {}

export interface Visibility extends Omit<Reached, 'met'> {
  /** Whether this node has applied everything that the version names. */
  readonly here: boolean
}

export type Reached = ValueOf<typeof reached>

/** Time limit for a comparison with all members. This allows several rounds of anti-entropy. */
const compareTimeoutMs = 20_000

/**
 * How long a status request waits for members to respond. This allows one disk sync and one intercontinental round
 * trip.
 */
const confirmTimeoutMs = 200

export class FleetView {
  readonly #node: SkeinNode
  readonly #closing: AbortSignal
  /** True until a restarted node has what its reachable peers stored in the meantime. */
  isResuming: boolean

  /** `closing` aborts all waits when the server closes. */
  constructor(node: SkeinNode, closing: AbortSignal) {
    this.#node = node
    this.#closing = closing
    this.isResuming = node.firstCatchUp.isRejoining
    // The wait fails if the node closes in the meantime.
    const ended = (): void => void (this.isResuming = false)
    if (this.isResuming) void node.firstCatchUp.whileResuming().then(ended, ended)
  }

  /**
   * Lists the peers. If this node does not know which deltas a linked peer has stored, it first asks that peer, and
   * waits briefly for the response.
   */
  async peers(): Promise<readonly PeerView[]> {
    await this.#node.fleet.confirm(confirmTimeoutMs)
    return this.#node.peers.list().map((peer) => peerView(peer, this.#node))
  }

  /** Runs anti-entropy now, for one space or for all, with every peer that replicates it. */
  async sync(name?: string): Promise<readonly SyncReport[]> {
    const { spaces, stats } = await this.#compare(name)
    return spaces.flatMap(({ space, members }) =>
      members.map(({ node, result }): SyncReport => {
        const session = stats.find((entry) => entry.space === space && entry.node === node)
        const deltas = session === undefined ? 0 : session.deltasIn + session.deltasOut
        const cells = session === undefined ? 0 : session.cellsIn + session.cellsOut
        const sizeBytes = session === undefined ? 0 : session.bytesIn + session.bytesOut
        const outcome = result !== 'equal' ? 'failed' : deltas + cells > 0 ? 'synced' : 'equal'
        return { space, peer: node, outcome, deltas, cells, sizeBytes }
      }),
    )
  }

  /** Checks this node's rows, and compares it with its peers. */
  async verify(name?: string): Promise<readonly VerifiedSpace[]> {
    const scope = name === undefined ? {} : { spaces: [this.#find(name).name] }
    const { spaces } = await this.#node.verify({ timeoutMs: compareTimeoutMs, ...scope })
    return spaces.map(({ space, root, rows, damagedKeys, members }) => ({
      space,
      root,
      rows,
      damagedKeys,
      peers: members.map(({ node, result, keys }) => {
        return { node, verdict: verdicts[result], root: result === 'equal' ? root : undefined, keys }
      }),
    }))
  }

  async #compare(name: string | undefined): Promise<FleetReport> {
    const { fleet, replica, peers, hasSeeds } = this.#node
    const options = { timeoutMs: compareTimeoutMs }
    const named = name === undefined ? undefined : [this.#find(name)]
    if (hasSeeds && peers.roster.length === 0) await fleet.awaitFirstPeer(options)
    return fleet.verify(named ?? replica.spaces, options)
  }

  visibility(name: string, dots: readonly Dot[]): Visibility {
    const space = this.#find(name)
    return { here: dots.every((dot) => covers(space.vector, dot)), ...this.#node.fleet.visibility(space, dots) }
  }

  /**
   * Resolves once the given number of peers have the version on disk, or on timeout. Rejects with `closed` if the server closes.
   */
  async reached(
    name: string,
    dots: readonly Dot[],
    target: { readonly peers: number } | 'all' | 'alive',
    timeoutMs: number,
  ): Promise<Reached> {
    const space = this.#find(name)
    const { fleet } = this.#node
    const peers = typeof target === 'string' ? target : target.peers
    try {
      await fleet.reached(space, dots, { peers, timeoutMs, signal: this.#closing })
      return { met: true, ...fleet.visibility(space, dots) }
    } catch (error) {
      this.#closing.throwIfAborted()
      if (!(error instanceof SkeinError) || error.code !== 'replication_timeout') throw error
      const { reached, missing } = error.details as Pick<Reached, 'reached' | 'missing'>
      return { met: false, reached, missing }
    }
  }

  /** Waits like `node.synced()`, for the spaces that pass the filter. */
  async synced(includes: (space: string) => boolean, options: ReachOptions): Promise<void> {
    const { fleet, replica } = this.#node
    const wait = { ...options, signal: AbortSignal.any([this.#closing, options.signal ?? this.#closing]) }
    try {
      await fleet.synced(() => replica.spaces.filter(({ name }) => includes(name)), wait)
    } catch (error) {
      this.#closing.throwIfAborted()
      throw error
    }
  }

  barrier(name: string, timeoutMs: number): Promise<readonly string[]> {
    return this.#node.fleet.barrier(this.#find(name), { timeoutMs, signal: this.#closing })
  }

  #find(name: string): Space {
    const space = this.#node.replica.find(name)
    if (space === undefined)
      throw new SkeinError('not_found', `space ${name} does not exist on this node`, { space: name })
    return space
  }
}

function peerView({ address, blocksMs, lastSeenMs, spaces, ...peer }: PeerStatus, host: SkeinNode): PeerView {
  return {
    ...peer,
    address: address === '' ? undefined : address,
    lastSeenAgoMs: lastSeenMs === undefined ? undefined : Math.max(0, host.now() - lastSeenMs),
    missing: { locally: sum(spaces, 'missingLocally'), onPeer: sum(spaces, 'missingOnPeer') },
    queueBytes: [...host.machine.links.peers].find((link) => link.node === peer.node)?.queue.heldBytes ?? 0,
    pruning: blocksMs === undefined ? undefined : `blocked for ${durationText(blocksMs)}`,
  }
}

function sum(spaces: readonly SpaceLag[], field: 'missingLocally' | 'missingOnPeer'): number {
  return spaces.reduce((total, lag) => total + lag[field], 0)
}

const verdicts: Readonly<Record<MemberComparison['result'], VerifiedSpace['peers'][number]['verdict']>> = {
  equal: 'equal',
  unequal: 'different',
  lagging: 'undecided',
  'catching-up': 'undecided',
  unresponsive: 'unreachable',
  name_collision: 'name_collision',
}
