/**
 * The fleet as the HTTP API presents it. A node without peers is a fleet of one.
 *
 * A version consists of dots, which are unique only within a space, so every query about a version also names the
 * space.
 */
import { SkeinError } from '../base/errors.ts'
import { durationText } from '../base/readable.ts'
import type { Value } from '../base/value.ts'
import { covers, type Dot } from '../crdt/dot.ts'
import type { Space } from '../replica/space.ts'
import type { MemberOfSpace, SpaceLag, SyncReport as FleetReport } from '../node/fleet/fleet.ts'
import type { JournalName } from '../node/journal.ts'
import type { SkeinNode } from '../node/node.ts'
import type { PeerStatus } from '../node/fleet/peers.ts'
import type { reached } from './operations/answers.ts'
import type { peer, session, verdict } from './operations/fleet.ts'
import type { Serializable, ValueOf } from '../base/schema.ts'

export interface PeerView extends Serializable<ValueOf<typeof peer>> {}
type SyncReport = ValueOf<typeof session>

export interface VerifiedSpace extends Serializable<ValueOf<typeof verdict>> {}

export interface Visibility extends Omit<Reached, 'met'> {
  /** Whether this node has applied everything that the version names. */
  readonly here: boolean
}

export type Reached = ValueOf<typeof reached>

/** Time limit for a comparison with all members. Untuned; allows several rounds of anti-entropy. */
const compareTimeoutMs = 20_000

/**
 * How long a status request waits for members to respond. Untuned; allows one disk sync and one intercontinental round
 * trip.
 */
const confirmTimeoutMs = 200

/** How long to wait for unresponsive peers while joining, since this node may be the first of a new fleet. Untuned. */
const joinTimeoutMs = 30_000

export class FleetView {
  readonly #node: SkeinNode
  readonly #closing: AbortSignal
  /** True until this node has everything that its peers had when it joined. */
  isJoining: boolean

  /** `closing` aborts all waits when the server closes. */
  constructor(node: SkeinNode, closing: AbortSignal) {
    this.#node = node
    this.#closing = closing
    this.isJoining = !node.isEarlier && (node.joinsOthers || node.replica.cut.roster.length > 0)
    // A failed join, as when the node closes in the meantime, also ends the joining state.
    const ended = (): void => void (this.isJoining = false)
    if (this.isJoining) void this.#join().then(ended, ended)
  }

  async #join(): Promise<void> {
    const { fleet, replica } = this.#node
    const signal = this.#closing
    const isMissingData = (): boolean =>
      fleet.awaitsReports || fleet.health().gaps > 0 || replica.spaces.some(({ catchingUp }) => catchingUp)
    const succeeds = (work: Promise<void>): Promise<boolean> =>
      work.then(
        () => true,
        () => false,
      )
    let isWaiting = (await succeeds(fleet.met({ timeoutMs: joinTimeoutMs, signal }))) || fleet.awaitsReports
    while (isWaiting && !signal.aborted && this.#node.status().state !== 'closed')
      isWaiting = !(await succeeds(this.#node.synced({ signal }))) && isMissingData()
  }

  /** Lists the peers, after querying those whose durable state is unknown and waiting briefly for their responses. */
  async peers(): Promise<readonly PeerView[]> {
    if (this.#node.isEarlier) {
      const { journal } = this.#node
      return [...journal.all('node')].map((record) =>
        peerAsOf(record, this.#node.now(), journal.get('name', record[0][1] ?? '')),
      )
    }
    await this.#node.fleet.confirm(confirmTimeoutMs)
    return this.#node.peers.list().map((peer) => peerView(peer, this.#node))
  }

  /** Runs anti-entropy now, for one space or for all, with every peer that replicates it. */
  async sync(name?: string): Promise<readonly SyncReport[]> {
    const { spaces, exchanged } = await this.#compare(name)
    return spaces.flatMap(({ space, members }) =>
      members.map(({ node, found }): SyncReport => {
        const session = exchanged.find((stats) => stats.space === space && stats.node === node)
        const deltas = session === undefined ? 0 : session.deltasIn + session.deltasOut
        const cells = session === undefined ? 0 : session.cellsIn + session.cellsOut
        const sizeBytes = session === undefined ? 0 : session.bytesIn + session.bytesOut
        const outcome = found !== 'equal' ? 'failed' : deltas + cells > 0 ? 'synced' : 'equal'
        return { space, peer: node, outcome, deltas, cells, sizeBytes }
      }),
    )
  }

  /** Compares this node with its peers. */
  async verify(name?: string): Promise<readonly VerifiedSpace[]> {
    const { spaces } = await this.#compare(name)
    return spaces.map(({ space, root, members }) => ({
      space,
      root,
      peers: members.map(({ node, found, keys }) => {
        return { node, verdict: verdicts[found], root: found === 'equal' ? root : undefined, keys }
      }),
    }))
  }

  #compare(name: string | undefined): Promise<FleetReport> {
    const spaces = name === undefined ? {} : { spaces: [this.#find(name).name] }
    return this.#node.verify({ timeoutMs: compareTimeoutMs, ...spaces })
  }

  visibility(name: string, dots: readonly Dot[]): Visibility {
    const space = this.#find(name)
    return { here: dots.every((dot) => covers(space.vector, dot)), ...this.#node.fleet.visibility(space, dots) }
  }

  /**
   * Resolves once the given number of peers have the version on disk, or on timeout. `all` means the live, reachable
   * members that replicate the space. Rejects with `closed` if the server closes.
   */
  async reached(
    name: string,
    dots: readonly Dot[],
    target: { readonly peers: number } | 'all',
    timeoutMs: number,
  ): Promise<Reached> {
    const space = this.#find(name)
    const { fleet } = this.#node
    const peers = target === 'all' ? target : target.peers
    let met = true
    try {
      await fleet.reached(space, dots, { peers, timeoutMs, signal: this.#closing })
    } catch (error) {
      this.#closing.throwIfAborted()
      if (!(error instanceof SkeinError) || error.code !== 'not_reached') throw error
      met = false
    }
    return { met, ...fleet.visibility(space, dots) }
  }

  barrier(name: string, timeoutMs: number): Promise<readonly string[]> {
    return this.#node.fleet.barrier(this.#find(name), { timeoutMs, signal: this.#closing })
  }

  #find(name: string): Space {
    const space = this.#node.replica.find(name)
    if (space === undefined) throw new SkeinError('not_found', `there is no space ${name} here`, { space: name })
    return space
  }
}

function peerView({ address, blocksMs, lastSeenMs, spaces, ...peer }: PeerStatus, host: SkeinNode): PeerView {
  return {
    ...peer,
    address: address === '' ? undefined : address,
    heardMs: lastSeenMs === undefined ? undefined : Math.max(0, host.now() - lastSeenMs),
    lacks: { here: sum(spaces, 'thisLacks'), there: sum(spaces, 'peerLacks') },
    queueBytes: [...host.machine.links.peers].find((link) => link.node === peer.node)?.queue.heldBytes ?? 0,
    stuck: blocksMs === undefined ? undefined : `keeps logs from being pruned for ${durationText(blocksMs)}`,
  }
}

/** Builds the view of a peer at a past time, from the little that the journal records. */
function peerAsOf(
  [[, node = ''], value]: readonly [name: JournalName, value: Value],
  atMs: number,
  name: Value | undefined,
): PeerView {
  const lacks = Number(value)
  return {
    node,
    ...(typeof name === 'string' && { name }),
    address: undefined,
    state: lacks < 0 ? 'dead' : 'alive',
    heardMs: lacks < 0 ? atMs + lacks : 0,
    lacks: { here: 0, there: Math.max(0, lacks) },
    apart: [],
    unheld: 0,
    zone: '',
    version: '',
    linked: lacks >= 0,
    onRoster: true,
    queueBytes: 0,
    stuck: undefined,
  }
}

function sum(spaces: readonly SpaceLag[], field: 'thisLacks' | 'peerLacks'): number {
  return spaces.reduce((total, lag) => total + lag[field], 0)
}

const verdicts: Readonly<Record<MemberOfSpace['found'], VerifiedSpace['peers'][number]['verdict']>> = {
  equal: 'equal',
  unequal: 'different',
  apart: 'undecided',
  'catching-up': 'undecided',
  silent: 'unreachable',
  namesake: 'namesake',
}
