/**
 * Tracks which member has which deltas of a space, and lets callers wait on that: until a write has been replicated,
 * until this node is in sync, or until all replicas are equal. To find out, this node sends requests to its peers,
 * awaits their reports, and retries requests that may have been lost. It does not wait for members that it cannot
 * reach, because it cannot learn what they have stored.
 */
import type { MachineEvent } from '../machine/input-output.ts'
import type { ReplicaMember } from '../machine/replica-sets.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Comparison, AntiEntropyReport, SessionReport, SyncEvent } from '../../anti-entropy/outputs-and-limits.ts'
import type { Dot, ReadonlyVector, Seen } from '../../crdt/version-vector.ts'
import { maxTimerMs } from '../../base/async/await-durable.ts'
import type { StoredVector } from '../../replica/durable-vectors.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { GapAges } from './missing-delta-ages.ts'
import type { Peer } from '../machine/links.ts'
import type { NodeCore } from '../node-core-interface.ts'
import type { Driver } from '../driver/driver.ts'

/**
 * How many members must acknowledge. `peers` is either a number, which does not count this node, or `all`: every member
 * that is alive, replicates the space and is reachable from here. A member is unreachable if it has neither a link to
 * this node nor an address.
 */
export interface ReachOptions {
  readonly peers?: number | 'all'
  /** The default is 10 s. */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

export interface SpaceLag {
  readonly space: string
  /** Deltas on this node that the peer has not confirmed as stored. */
  readonly missingOnPeer: number
  /** Deltas stored by the peer that this node is missing. */
  readonly missingLocally: number
}

export interface MemberComparison {
  readonly node: string
  /**
   * The result of the last comparison. `unresponsive`: no comparison completed before the timeout, or the member is
   * unreachable from here. `name_collision`: the member has, or has deleted, a different space with the same name, so
   * there is nothing to compare.
   */
  readonly result: Comparison | 'unresponsive' | 'name_collision'
  readonly lag: SpaceLag
  /** If `result` is `unequal`, the entry keys that are known to differ between the member and this node. */
  readonly keys: readonly string[]
}

export interface VerifyResult {
  readonly space: string
  /**
   * Whether every replica of the space reported the same version vector and Merkle root as this node before the
   * timeout.
   */
  readonly equal: boolean
  readonly root: string
  readonly entries: number
  readonly members: readonly MemberComparison[]
}

const exchangeCounters = ['deltasIn', 'deltasOut', 'cellsIn', 'cellsOut', 'bytesIn', 'bytesOut', 'roundTrips'] as const

export interface SyncStats extends Pick<SessionReport, (typeof exchangeCounters)[number]> {
  readonly space: string
  readonly node: string
}

export interface SyncReport {
  readonly spaces: readonly VerifyResult[]
  readonly stats: readonly SyncStats[]
}

export interface FleetHealth {
  /** Deltas that are known to exist but are not applied here yet. */
  readonly gaps: number
  /** Milliseconds since this node learned of the oldest of these deltas. */
  readonly lagMs: number
  /** Bytes queued for all peers. */
  readonly queueBytes: number
}

const reachTimeoutMs = 10_000
/** The interval for retrying a request without a response: a few round trips. */
const retryIntervalMs = 300

interface FleetHost extends Pick<NodeCore, 'machine' | 'now'> {
  readonly driver: Pick<Driver, 'step' | 'lastConnectError'>
}

export class Fleet {
  readonly #node: FleetHost
  readonly #listeners = new Set<(event: MachineEvent) => void>()
  readonly #gaps = new GapAges()
  /** For each link, the spaces whose state the peer has reported since the link was opened. */
  readonly #reported = new WeakMap<Peer, WeakSet<Space>>()
  /**
   * For each space and peer, the keys of the entries that were found to differ between the peer and this node. A peer's
   * keys are cleared when the two replicas are equal again.
   */
  readonly #differing = new WeakMap<Space, Map<string, Set<string>>>()
  #closed = false

  constructor(node: FleetHost) {
    this.#node = node
  }

  /** Handles an event of the state machine. */
  event(event: MachineEvent): void {
    if (event.kind === 'peer-report') this.#onPeerReport(event.report)
    else if (event.kind === 'sync' && event.event.kind === 'integrity') this.#recordDiffering(event.event)
    for (const listener of this.#listeners) listener(event)
  }

  #onPeerReport(report: Exclude<AntiEntropyReport, SessionReport>): void {
    const { space, peer } = report
    const link = this.#node.machine.links.peer(peer)
    if (link !== undefined && (report.kind === 'stored' || report.found === 'equal')) {
      const reported = this.#reported.get(link)
      if (reported === undefined) this.#reported.set(link, new WeakSet([space]))
      else reported.add(space)
    }
    if (report.kind === 'stored') {
      const nowMs = this.#node.now()
      for (const dot of report.updates) this.#gaps.since(space, dot, nowMs)
    } else if (report.found === 'equal') this.#differing.get(space)?.delete(peer)
  }

  /**
   * Remembers the keys of the entries that differ between a peer and this node. Anti-entropy reports these keys only
   * once, possibly before `verify` is called.
   */
  #recordDiffering({ space, peer, keys }: SyncEvent & { readonly kind: 'integrity' }): void {
    if (peer === undefined) return
    let nodes = this.#differing.get(space)
    if (nodes === undefined) this.#differing.set(space, (nodes = new Map<string, Set<string>>()))
    nodes.set(peer, new Set([...(nodes.get(peer) ?? []), ...keys]))
  }

  close(): void {
    this.#closed = true
    for (const listener of this.#listeners) listener({ kind: 'failed', code: 'closed', reason: '' })
  }

  /** Splits the live replicas into those that have stored these dots and those that have not confirmed them. */
  visibility(space: Space, dots: readonly Dot[]): { readonly reached: string[]; readonly missing: string[] } {
    const reached: string[] = []
    const missing: string[] = []
    for (const { node } of this.#replicas(space)) (this.#hasStored(space, node, dots) ? reached : missing).push(node)
    return { reached, missing }
  }

  /** Waits until enough members have stored the dots, and resolves with those members. */
  async reached(space: Space, dots: readonly Dot[], options: ReachOptions = {}): Promise<readonly string[]> {
    const { peers = 'all', timeoutMs = reachTimeoutMs, signal } = options
    const isEnough = (): boolean => {
      if (space.deleted) return true
      if (peers === 'all') return this.#reachableReplicas(space).every(({ node }) => this.#hasStored(space, node, dots))
      return this.visibility(space, dots).reached.length >= peers
    }
    const isDone = isEnough() || (await this.#wait(isEnough, timeoutMs, signal, () => this.#requestStored(space, dots)))
    if (space.deleted)
      throw new SkeinError('space_deleted', `space ${space.name} was deleted while waiting for replication`)
    const { reached, missing } = this.visibility(space, dots)
    if (isDone) return reached
    const liveCount = reached.length + missing.length
    const reason =
      peers !== 'all' && liveCount < peers
        ? `${peers} ${peers === 1 ? 'acknowledgement' : 'acknowledgements'} required, but only ${liveCount} live ${liveCount === 1 ? 'peer replicates' : 'peers replicate'} this space`
        : `no acknowledgement from ${missing.join(', ')}`
    throw new SkeinError('replication_timeout', `replication timed out after ${timeoutMs} ms: ${reason}`, {
      reached,
      missing,
    })
  }

  /**
   * Counts the replicas that receive a change promptly: live members and buckets, but not git remotes, which accept
   * only a few pushes a minute.
   */
  countPromptReplicas(space: Space): number {
    return this.#reachableReplicas(space).filter(({ address }) => !address.startsWith('git:')).length
  }

  /**
   * Waits until at least one other member has stored the dots. Also resolves if no live member replicates the space, or
   * when the timeout expires.
   */
  async awaitHandover(space: Space, dots: readonly Dot[], timeoutMs: number): Promise<void> {
    const isOver = (): boolean => {
      const { reached, missing } = this.visibility(space, dots)
      return reached.length > 0 || missing.length === 0
    }
    await this.#wait(isOver, timeoutMs, undefined, () => this.#requestStored(space, dots))
  }

  #requestStored(space: Space, dots: readonly Dot[]): void {
    this.#node.driver.step(() => this.#node.machine.requestStored(space, dots, this.#node.now()))
  }

  /**
   * Refreshes this node's knowledge of what its peers have stored, so that the status is accurate right after a write
   * or a start. Members otherwise report their state only periodically.
   *
   * A member is queried only if it has not confirmed all of this node's deltas, or has not reported since it was
   * linked. A member that does not respond in time counts as lagging.
   */
  async confirm(timeoutMs: number): Promise<void> {
    const { machine, driver } = this.#node
    const haveAnnounced = (): boolean => [...machine.links.peers].every(({ spaces }) => spaces !== undefined)
    if (!haveAnnounced()) await this.#wait(haveAnnounced, timeoutMs, undefined, () => undefined)
    const open = machine.replica.spaces
      .map((space) => ({ space, dots: this.#unconfirmed(space) }))
      .filter(({ space, dots }) => dots.length > 0 || this.#awaitsReport(space))
    if (open.length === 0) return
    // `areConfirmed` takes time proportional to origins × members, so call it only after an event that may have changed
    // its result.
    let isDirty = false
    const listener = ({ kind }: MachineEvent): void => {
      isDirty ||= kind === 'peer-report' || kind === 'member'
    }
    const areConfirmed = incrementalEvery(
      open,
      ({ space, dots }) =>
        !this.#awaitsReport(space) &&
        this.#confirmedReplicas(space).every((node) => this.#hasStored(space, node, dots)),
    )
    const isDone = (): boolean => {
      if (!isDirty) return false
      isDirty = false
      return areConfirmed()
    }
    this.#listeners.add(listener)
    try {
      await this.#wait(isDone, timeoutMs, undefined, () => {
        for (const { space, dots } of open) {
          // Request the peers' full version vectors first (an empty list of dots). A response about specific dots says
          // nothing about other origins.
          if (this.#awaitsReport(space)) driver.step(() => machine.requestStored(space, [], this.#node.now()))
          if (dots.length > 0) driver.step(() => machine.requestStored(space, dots, this.#node.now()))
        }
      })
    } finally {
      this.#listeners.delete(listener)
    }
  }

  /**
   * Whether some linked peer has not yet announced its spaces, or has not yet reported which deltas of those spaces it
   * has stored. Until then, this node cannot know which deltas it is missing.
   */
  get awaitsReports(): boolean {
    const { links, replica } = this.#node.machine
    return (
      [...links.peers].some(({ spaces }) => spaces === undefined) ||
      replica.spaces.some((space) => this.#awaitsReport(space))
    )
  }

  /** Reports whether a linked replica of the space has yet to report its state. */
  #awaitsReport(space: Space): boolean {
    return this.#confirmedReplicas(space).some((node) => {
      const link = this.#node.machine.links.peer(node)
      return link !== undefined && this.#reported.get(link)?.has(space) !== true
    })
  }

  /** Returns the newest dot of each origin that some live member has not confirmed as stored. */
  #unconfirmed(space: Space): Dot[] {
    const { frontier } = this.#node.machine.replica
    const nodes = this.#confirmedReplicas(space)
    return [...space.vector]
      .filter(([origin, seq]) => nodes.some((node) => frontier.storedBy(space.id, node, origin) < seq))
      .map(([origin, seq]) => ({ origin, seq }))
  }

  #confirmedReplicas(space: Space): NodeId[] {
    const { machine } = this.#node
    return this.#reachableReplicas(space)
      .map(({ node }) => node)
      .filter((node) => machine.replicaSets.holds(space, node) === true)
  }

  /** Resolves once a peer has reported its spaces. Before that, there is nothing to be in sync with. */
  async awaitFirstPeer({ timeoutMs = reachTimeoutMs, signal }: ReachOptions = {}): Promise<void> {
    const isMet = (): boolean => this.#node.machine.links.hasPeerAnnouncement
    if (isMet() || (await this.#wait(isMet, timeoutMs, signal, () => undefined))) return
    const { lastConnectError } = this.#node.driver
    const cause = lastConnectError === undefined ? '' : `: ${lastConnectError.message}`
    const message = `could not connect to any join address within ${timeoutMs} ms${cause}`
    throw new SkeinError('replication_timeout', message, { nodes: [] }, lastConnectError)
  }

  /**
   * Resolves once the members have stored everything that this node has now, and this node has everything that the
   * members had. Writes may continue meanwhile.
   */
  async synced(spaces: readonly Space[], options: ReachOptions = {}, among?: readonly ReplicaMember[]): Promise<void> {
    const { peers = 'all', timeoutMs = reachTimeoutMs, signal } = options
    const { machine, driver } = this.#node
    const stages = spaces.map((space) => ({
      space,
      dots: [...space.vector].map(([origin, seq]) => ({ origin, seq })),
      /** What members have reported as stored since this call began. */
      reported: new Map<string, ReadonlyVector>(),
    }))
    const bySpace = new Map(stages.map((stage) => [stage.space, stage]))
    const listener = (event: MachineEvent): void => {
      if (event.kind !== 'peer-report') return
      const { report } = event
      const stage = bySpace.get(report.space)
      if (report.kind === 'stored') stage?.reported.set(report.peer, new Map(report.vector))
      else if (report.found === 'equal' && report.durable)
        stage?.reported.set(report.peer, new Map(report.space.vector))
    }
    const isInSync = ({ space, dots, reported }: (typeof stages)[number], node: NodeId): boolean => {
      const theirs = reported.get(node)
      // During a snapshot transfer (`catchingUp`), the local version vector advances before all entries are readable,
      // so the vector alone does not prove that this node is in sync.
      return (
        theirs !== undefined &&
        !space.catchingUp &&
        countMissing(theirs, space.vector) === 0 &&
        this.#hasStored(space, node, dots)
      )
    }
    const laggingNodes = (stage: (typeof stages)[number]): string[] => {
      const replicas = among ?? this.#reachableReplicas(stage.space)
      const late = replicas.filter(({ node }) => !isInSync(stage, node))
      const enough = peers === 'all' || stage.space.deleted ? replicas.length : peers
      if (replicas.length - late.length >= enough) return []
      const nodes: string[] = late.map(({ node }) => node)
      if (replicas.length < enough) nodes.push(`${enough - replicas.length} more replicas of ${stage.space.name}`)
      return nodes
    }
    this.#listeners.add(listener)
    try {
      const isDone = await this.#wait(
        incrementalEvery(stages, (stage) => laggingNodes(stage).length === 0),
        timeoutMs,
        signal,
        () => {
          for (const stage of stages) {
            if (laggingNodes(stage).length === 0) continue
            const { space, dots } = stage
            const replicas = this.#reachableReplicas(space)
            const open = dots.filter((dot) => replicas.some(({ node }) => !this.#hasStored(space, node, [dot])))
            if (open.length > 0) driver.step(() => machine.requestStored(space, open, this.#node.now()))
            driver.step(() => machine.requestStored(space, [], this.#node.now()))
            driver.step(() => machine.compare(space, this.#node.now()))
          }
        },
      )
      if (isDone) return
      const nodes = [...new Set(stages.flatMap(laggingNodes))]
      throw new SkeinError(
        'replication_timeout',
        `sync timed out after ${timeoutMs} ms: waiting for ${nodes.join(', ')}`,
        {
          nodes,
        },
      )
    } finally {
      this.#listeners.delete(listener)
    }
  }

  /**
   * Compares the spaces with every live member until all replicas are equal or the timeout expires. It does not wait
   * for roster members that are down, but a space with such a member is not reported as equal.
   */
  async verify(spaces: readonly Space[], options: ReachOptions = {}): Promise<SyncReport> {
    const { timeoutMs = reachTimeoutMs, signal } = options
    const { machine, driver } = this.#node
    const comparisons = new Map<Space, Map<string, Comparison>>(spaces.map((space) => [space, new Map()]))
    const sums = new Map<string, SyncStats>()
    const listener = (event: MachineEvent): void => {
      if (event.kind === 'peer-report' && event.report.kind === 'compared') {
        const { space, peer, found: state } = event.report
        const members = comparisons.get(space)
        // A member that was found equal stays so for this call. Later writes do not count.
        if (members?.get(peer) !== 'equal') members?.set(peer, state)
      } else if (event.kind === 'session') addUp(sums, event.report)
    }
    const isCompared = (space: Space): boolean =>
      this.#reachableReplicas(space).every(({ node }) => comparisons.get(space)?.get(node) === 'equal')
    this.#listeners.add(listener)
    try {
      await this.#wait(incrementalEvery(spaces, isCompared), timeoutMs, signal, () => {
        for (const space of spaces) {
          if (!isCompared(space)) driver.step(() => machine.compare(space, this.#node.now()))
        }
      })
    } finally {
      this.#listeners.delete(listener)
    }
    const liveSpaces = spaces.filter(({ deleted }) => !deleted)
    const verdicts = liveSpaces.map((space): VerifyResult => {
      const nameCollisions = this.nameCollisions(space)
      const replicas = this.#replicas(space).map(({ node }) => node)
      const nodes = [...new Set([...replicas, ...this.#downMembers(space), ...nameCollisions])].sort()
      const members = nodes.map((node): MemberComparison => {
        const state = nameCollisions.includes(node)
          ? 'name_collision'
          : (comparisons.get(space)?.get(node) ?? 'unresponsive')
        return {
          node,
          result: state,
          lag: this.lag(space, node),
          keys: state === 'unequal' ? [...(this.#differing.get(space)?.get(node) ?? [])] : [],
        }
      })
      const { tree, entries, name } = space
      return {
        space: name,
        equal: members.every((member) => member.result === 'equal'),
        root: rootText(tree.root),
        entries: entries.count,
        members,
      }
    })
    return { spaces: verdicts, stats: [...sums.values()] }
  }

  health(): FleetHealth {
    const { machine } = this.#node
    const nowMs = this.#node.now()
    let gaps = 0
    let sinceMs = nowMs
    for (const space of machine.replica.spaces) {
      // Several peers may have the same deltas that this node is missing, so take the maximum over peers instead of the
      // sum.
      let maxMissing = space.causalBuffer.size
      sinceMs = Math.min(sinceMs, space.causalBuffer.sinceMs)
      for (const { node } of this.#replicas(space)) {
        maxMissing = Math.max(maxMissing, this.lag(space, node).missingLocally)
        for (const [origin, seq] of machine.replica.frontier.vectorOf(space.id, node) ?? []) {
          sinceMs = Math.min(sinceMs, this.#gaps.since(space, { origin, seq }, nowMs) ?? nowMs)
        }
      }
      gaps += maxMissing
    }
    let queueBytes = 0
    for (const { queue } of machine.links.peers) queueBytes += queue.heldBytes
    return { gaps, lagMs: nowMs - sinceMs, queueBytes }
  }

  /** Returns how many deltas this node and a member are known to be missing from each other. */
  lag(space: Space, node: string): SpaceLag {
    const theirs = this.#node.machine.replica.frontier.vectorOf(space.id, node as NodeId)
    return {
      space: space.name,
      missingOnPeer: countMissing(space.vector, theirs ?? new Map()),
      missingLocally: theirs === undefined ? 0 : countMissing(theirs, space.vector),
    }
  }

  /** Returns the live members that have, or have deleted, a different space with the same name. */
  nameCollisions(space: Space): NodeId[] {
    return this.#node.machine.announcements.nameCollisions(space).filter((node) => this.#isAlive(node))
  }

  /** Returns the roster members that are known to replicate the space and appear to be down. */
  #downMembers(space: Space): NodeId[] {
    return this.#node.machine.replica.frontier.waitedFor(space.id).filter((node) => !this.#isAlive(node))
  }

  #isAlive(node: NodeId): boolean {
    if (this.#node.machine.replicaSets.buckets.has(node)) return this.#node.machine.links.peer(node) !== undefined
    const state = this.#node.machine.membership.member(node)?.state
    return state === 'alive' || state === 'suspect'
  }

  #replicas(space: Space): readonly ReplicaMember[] {
    if (this.#closed) throw new SkeinError('closed', 'the node is closed')
    return this.#node.machine.replicaSets.withBuckets(space).sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /** Returns the replicas that are reachable from here; none if the space was deleted. */
  #reachableReplicas(space: Space): readonly ReplicaMember[] {
    if (space.deleted) return []
    return this.#replicas(space).filter((member) => this.#node.machine.replicaSets.reaches(space, member))
  }

  #hasStored(space: Space, node: NodeId, dots: readonly Dot[]): boolean {
    const { frontier } = this.#node.machine.replica
    return dots.every(({ origin, seq }) => frontier.storedBy(space.id, node, origin) >= seq)
  }

  /** Reports whether every member that may replicate the space, reachable or not, has stored this dot. */
  isStoredEverywhere(space: Space, dot: Dot): boolean {
    return this.#membersMissing(space, [dot]).length === 0
  }

  /**
   * Exchanges state with every member that may replicate the space, in two phases. First, it waits until each member
   * has stored this node's current deltas. Then it waits until this node has every write that the members had made up
   * to that point.
   *
   * Returns the members that prevented completion, so an empty list means success. Unlike `synced`, it requires all
   * roster members: if any are absent, it returns them without waiting.
   */
  async barrier(space: Space, options: Pick<ReachOptions, 'timeoutMs' | 'signal'>): Promise<readonly string[]> {
    const { timeoutMs = reachTimeoutMs, signal } = options
    const { replicaSets, membership, replica } = this.#node.machine
    const members = [
      ...new Set([...replica.frontier.waitedFor(space.id), ...replicaSets.of(space).map(({ node }) => node)]),
    ]
    const present = this.#reachableReplicas(space).filter(
      ({ node }) => members.includes(node) && membership.member(node)?.state === 'alive',
    )
    const absent = members.filter((member) => !present.some(({ node }) => node === member))
    if (absent.length > 0 || members.length === 0) return absent
    const dots = [...space.vector].map(([origin, seq]) => ({ origin, seq }))
    const unconfirmed = (): NodeId[] => members.filter((node) => !this.#hasStored(space, node, dots))
    const endMs = this.#node.now() + timeoutMs
    // The order of the two waits matters. `synced` below fetches what each member reports having. Only a report sent
    // after the member has confirmed the dots is certain to include all writes that it made before receiving them.
    const isStored = (): boolean => unconfirmed().length === 0
    if (!isStored() && !(await this.#wait(isStored, timeoutMs, signal, () => this.#requestStored(space, dots))))
      return unconfirmed()
    try {
      await this.synced(
        [space],
        { timeoutMs: Math.max(0, endMs - this.#node.now()), ...(signal && { signal }) },
        present,
      )
      return []
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'replication_timeout') throw error
      return error.details['nodes'] as readonly string[]
    }
  }

  #membersMissing(space: Space, dots: readonly Dot[]): NodeId[] {
    const { machine } = this.#node
    const members = [...machine.membership.members()].map(({ node }) => node)
    const replicas = members.filter((node) => machine.replicaSets.holds(space, node) !== false)
    const all = new Set([...machine.replica.frontier.waitedFor(space.id), ...replicas])
    return [...all].filter((node) => !this.#hasStored(space, node, dots))
  }

  /**
   * Waits for the members to confirm that they have stored this node's current deltas, and returns those that have not:
   * - `late`: members that did not confirm in time. Unlike in `reached`, this includes members that are down, unless
   *   they left cleanly.
   * - `beyond`: live members that only other nodes can query, because neither this node nor the member can dial the
   *   other.
   */
  async missing(spaces: readonly Space[]): Promise<Readonly<Record<'late' | 'beyond', readonly NodeId[]>>> {
    const { machine } = this.#node
    const stages = spaces.map((space) => {
      return { space, dots: [...space.vector].map(([origin, seq]): Dot => ({ origin, seq })) }
    })
    const unconfirmed = (isBeyond: boolean): NodeId[] => {
      const nodes = stages.flatMap(({ space, dots }) =>
        this.#membersMissing(space, dots).filter((node) => {
          const member = machine.membership.member(node)
          if (member?.state === 'left') return false
          return (
            isBeyond === (member !== undefined && this.#isAlive(node) && !machine.replicaSets.reaches(space, member))
          )
        }),
      )
      return [...new Set(nodes)]
    }
    const isDone = (): boolean => unconfirmed(false).length === 0
    const request = (): void => stages.forEach(({ space, dots }) => this.#requestStored(space, dots))
    if (!isDone()) await this.#wait(isDone, reachTimeoutMs, undefined, request)
    return { late: unconfirmed(false), beyond: unconfirmed(true) }
  }

  /** Calls `request` now and at intervals until `isDone`. Returns false on timeout. */
  async #wait(
    isDone: () => boolean,
    timeoutMs: number,
    signal: AbortSignal | undefined,
    request: () => void,
  ): Promise<boolean> {
    if (!(timeoutMs >= 0)) throw new SkeinError('invalid_argument', 'timeoutMs must be a non-negative number')
    const abortError = (): SkeinError => new SkeinError('aborted', 'the wait was aborted', {}, signal?.reason)
    if (signal?.aborted === true) throw abortError()
    const { promise, resolve, reject } = Promise.withResolvers<boolean>()
    const check = (): void => {
      if (this.#closed) reject(new SkeinError('closed', 'the node was closed during the wait'))
      else if (isDone()) resolve(true)
      else return
      // Unsubscribe now: hundreds of reports may arrive in this tick before the waiting caller resumes.
      this.#listeners.delete(check)
    }
    const abort = (): void => reject(abortError())
    this.#listeners.add(check)
    signal?.addEventListener('abort', abort)
    const retryTimer = setInterval(() => {
      request()
      check()
    }, retryIntervalMs)
    const deadlineTimer = setTimeout(() => resolve(isDone()), Math.min(timeoutMs, maxTimerMs))
    try {
      request()
      check()
      return await promise
    } finally {
      clearInterval(retryTimer)
      clearTimeout(deadlineTimer)
      this.#listeners.delete(check)
      signal?.removeEventListener('abort', abort)
    }
  }
}

/**
 * Returns a function equivalent to `items.every(predicate)` that is cheap enough to call on every peer report. The
 * function skips the items that have already passed. Once all have passed, it tests them all again, because an item may
 * have stopped passing.
 */
function incrementalEvery<Item>(items: readonly Item[], predicate: (item: Item) => boolean): () => boolean {
  let open = [...items]
  return () => {
    while (open.length > 0 && predicate(open.at(-1) as Item)) open.pop()
    if (open.length > 0) return false
    open = items.filter((item) => !predicate(item))
    return open.length === 0
  }
}

/** Counts the deltas in `vector` that are missing from `other`. */
function countMissing(vector: StoredVector, other: Seen): number {
  let count = 0
  for (const [origin, seq] of vector) count += Math.max(0, seq - (other.get(origin) ?? 0))
  return count
}

function addUp(sums: Map<string, SyncStats>, report: SessionReport): void {
  const { peer: node, space } = report
  const id = `${node} ${space.name}`
  const sum = { space: space.name, node, ...sums.get(id) } as { -readonly [Key in keyof SyncStats]: SyncStats[Key] }
  for (const name of exchangeCounters) sum[name] = report[name] + (sum[name] ?? 0)
  sums.set(id, sum)
}

function rootText(root: Uint32Array): string {
  return [...root.subarray(0, 4)].map((lane) => lane.toString(16).padStart(8, '0')).join('')
}
